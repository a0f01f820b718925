//! The simulations of membership and of resources detect a violated invariant.

/// The simulation must report a fault when clocks drift more than the engine assumes, because a vote is then
/// given again before the previous holder's write lease has expired.
#[test]
fn overlapping_write_leases_are_detected() {
    let mut faults =
        (0..400).filter_map(|seed| sim::cluster::membership::run_with_drift(seed, false, 400).fault);
    assert!(faults.any(|fault| fault.contains("may write in") && !fault.contains("eviction")));
}

#[test]
fn a_resource_that_is_active_twice_is_detected() {
    let mut faults = (0..200).filter_map(|seed| sim::cluster::resources::run_with_false_fencing(seed).fault);
    assert!(faults.any(|fault| fault.contains("twice")));
}
