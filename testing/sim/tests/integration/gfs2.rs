//! The GFS2 simulation is deterministic and detects a violated invariant.

/// Running a seed twice gives the same sequence of events.
#[test]
fn a_seed_replays() {
    for seed in 0..4 {
        let first = sim::gfs2::run(seed, false);
        let again = sim::gfs2::run(seed, false);
        assert_eq!((first.trace_hash, first.events), (again.trace_hash, again.events), "seed {seed}");
        assert!(first.requests > 0, "seed {seed} does something");
    }
}

/// The simulation must report a fault when clocks drift more than the engine assumes, because a node then
/// still relies on locks that were granted to others.
#[test]
fn conflicting_locks_are_detected() {
    let mut faults = (0..100).filter_map(|seed| sim::gfs2::run_with_drift(seed, false, 850).fault);
    assert!(faults.any(|fault| fault.contains("which conflicts") || fault.contains("may write in")));
}
