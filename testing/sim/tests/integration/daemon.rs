//! The simulation of the cluster daemon is deterministic and detects a violated invariant.

#[test]
fn a_seed_replays() {
    for seed in 2..4 {
        let first = sim::daemon::run(seed, false);
        let again = sim::daemon::run(seed, false);
        assert_eq!((first.trace_hash, first.events), (again.trace_hash, again.events), "seed {seed}");
        assert!(first.requests > 0, "seed {seed} does something");
    }
}

#[test]
fn a_resource_that_survives_its_nodes_fencing_is_detected() {
    let mut faults = (0..50).filter_map(|seed| sim::daemon::run_with_false_fencing(seed).fault);
    assert!(faults.any(|fault| fault.contains("and is active on") || fault.contains("may write on")));
}
