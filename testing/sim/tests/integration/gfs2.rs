//! The GFS2 simulation is deterministic, detects a violated invariant, and passes the seeds that once found
//! bugs.

/// Running a seed twice gives the same sequence of events.
#[test]
fn a_seed_replays() {
    for seed in 0..20 {
        let (first, again) = (sim::gfs2::run(seed, false), sim::gfs2::run(seed, false));
        assert_eq!((first.trace_hash, first.events), (again.trace_hash, again.events), "seed {seed}");
        assert!(first.requests > 0, "seed {seed} does something");
    }
}

/// The simulation must report a fault when clocks drift more than the engine assumes, because a node then
/// still relies on locks that were granted to others.
#[test]
fn conflicting_locks_are_detected() {
    let mut faults = (0..1000).filter_map(|seed| sim::gfs2::run_with_drift(seed, false, 150).fault);
    assert!(faults.any(|fault| fault.contains("which conflicts") || fault.contains("may write in")));
}

/// Runs the seeds that exposed bugs in a search over one million seeds of the GFS2 simulation.
#[test]
fn regression_seeds_pass() {
    for seed in [
        12242, 38940, 40599, 44283, 48835, 69943, 87077, 97636, 101546, 111596, 128812, 129206, 159835,
        203419, 518971, 571273, 798911,
    ] {
        assert_eq!(sim::gfs2::run(seed, false).fault, None, "seed {seed}");
    }
}
