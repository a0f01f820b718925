//! The membership simulation detects a violated invariant, and passes the seeds that once found bugs.

/// The simulation must report a fault when clocks drift more than the engine assumes, because a vote is then
/// given again before the previous holder's write lease has expired.
#[test]
fn overlapping_write_leases_are_detected() {
    let faults = (0..400).filter_map(|seed| sim::cluster::run_with_drift(seed, false, 150).fault);
    let is_double =
        |fault: &String| fault.contains("may write in") && !fault.contains("all faults have ended");
    assert!(faults.filter(is_double).count() > 0);
}

/// In these seeds, a node once learned only of the latest cluster membership and missed an earlier one.
#[test]
fn regression_seeds_pass() {
    for seed in [23934, 58669, 89954, 99227, 178859, 179472, 956837] {
        assert_eq!(sim::cluster::run(seed, false).fault, None, "seed {seed}");
    }
}

/// The agents' checks must notice a start that does not wait for a lost node's fencing.
#[test]
fn a_resource_that_is_active_twice_is_detected() {
    let mut faults = (0..200).filter_map(|seed| sim::cluster::resources::run_with(seed, false, false).fault);
    assert!(faults.any(|fault| fault.contains("twice")));
}

/// A blocked dependent keeps the promoted instance from being demoted, and a location prefers another node.
#[test]
fn a_promotion_waits_for_a_blocked_demotion() {
    assert_eq!(sim::cluster::resources::run(2389, false).fault, None);
}
