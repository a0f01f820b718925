//! The simulation of `glusterd` is deterministic, and detects false answers and lost copies.

use procedures::{Episode, Sequence};
use sim::glusterd::{Defect, run, run_drill, run_with_defect};

fn is_skipped(name: &str) -> bool {
    let is_root = rustix::process::geteuid().is_root();
    if !is_root {
        println!("skip {name}: trusted xattrs need root");
    }
    !is_root
}

#[test]
fn a_seed_replays() {
    if is_skipped("a_seed_replays") {
        return;
    }
    let first = run(1, false);
    let again = run(1, false);
    assert_eq!(first.fault, None);
    assert_eq!((first.trace_hash, first.events), (again.trace_hash, again.events));
    assert!(first.requests > 0, "some commands succeed");
}

#[test]
fn a_refusal_of_a_command_that_takes_effect_is_detected() {
    if is_skipped("a_refusal_of_a_command_that_takes_effect_is_detected") {
        return;
    }
    let mut faults = (0..200).filter_map(|seed| run_with_defect(seed, Defect::DoubtIsRefusal).fault);
    assert!(faults.any(|fault| fault.starts_with("a refused")));
}

#[test]
fn the_removal_of_a_last_copy_is_detected() {
    if is_skipped("the_removal_of_a_last_copy_is_detected") {
        return;
    }
    let mut faults = (0..200).filter_map(|seed| run_with_defect(seed, Defect::LossIsAccepted).fault);
    assert!(faults.any(|fault| fault.contains("with the last copy of")));
}

#[test]
fn a_disk_with_a_restored_brick_is_replaced_as_printed() {
    if is_skipped("a_disk_with_a_restored_brick_is_replaced_as_printed") {
        return;
    }
    let episodes = ["restore", "replace-disk"].map(Episode::as_printed).into();
    assert_eq!(run_drill(Sequence { seed: 0, episodes }).fault, None);
}
