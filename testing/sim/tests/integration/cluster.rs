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

/// Two nodes that were apart each reloaded other votes, and had no rule in common.
#[test]
fn reloads_on_both_sides_of_a_partition_make_no_second_writer() {
    assert_eq!(sim::cluster::run(1918, false).fault, None);
}

/// The agents' checks must notice a start that does not wait for a lost node's fencing.
#[test]
fn a_resource_that_is_active_twice_is_detected() {
    let mut faults = (0..200).filter_map(|seed| sim::cluster::resources::run_with(seed, false, false).fault);
    assert!(faults.any(|fault| fault.contains("twice")));
}

#[test]
fn regression_seeds_of_the_resource_manager_pass() {
    let seeds: [(u64, &str); 13] = [
        (2389, "a promotion did not wait for a demotion that a blocked dependent prevented"),
        (3082, "unique instances traded places without end"),
        (3488, "a clone stopped under a blocked primitive"),
        (5054, "an instance stopped under its dependent after a failed probe"),
        (5149, "a resource started although its migration's target was lost and not fenced"),
        (8771, "promotion scores interrupted a move again and again"),
        (14671, "a cloned group was promoted although a blocked member was still promoted elsewhere"),
        (14696, "promotion scores interrupted a restart again and again"),
        (20343, "an instance started on the node of a blocked one"),
        (28550, "a primitive stopped under a clone that a blocked dependent kept active"),
        (65476, "a dependent started on a node to which its base's instance could not move"),
        (75641, "a cleanup hid a migration whose target was then lost"),
        (78101, "an instance stopped under a dependent clone after a failed probe"),
    ];
    for (seed, defect) in seeds {
        assert_eq!(sim::cluster::resources::run(seed, false).fault, None, "{defect}");
    }
}
