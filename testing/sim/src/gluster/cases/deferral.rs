//! Scripts for deferred entry operations, with longer chains than most seeds have.

use super::Replication::{Arbiter, Single, Three, TwoAuto};
use super::{Shape, check, volume};

/// Runs a script that builds a tree and removes most of it, during which `fault` occurs and another mount looks. It may
/// look before the tree exists, and the simulation accepts ENOENT only once a name has been removed.
fn check_tree(fault: &str) {
    let script = format!(
        "c0 Write b; c0 Unlink b; c0 List
         within 24: {fault}
         c0 Mkdir d + Mkdir d/e + Write d/e/a + Write d/e/b + Chmod d + Write d/c w0 w1 + \
            Unlink d/e/a + Unlink d/e/b + Rmdir d/e + Unlink d/c + Write d/c &
         wait 14 &; c1 List d + Stat d/c"
    )
    .leak();
    for (subvolumes, replication) in [(2, Single), (2, TwoAuto), (1, Three), (1, Arbiter)] {
        check(
            &Shape { writes_behind: true, defers_after: Some(0), ..volume(subvolumes, replication) },
            script,
        );
    }
}

#[test]
fn a_successor_completes_deferred_operations() {
    check_tree("kill c0");
}

#[test]
fn deferred_operations_outlast_a_lost_quorum() {
    check_tree("cut b0 c0, cut b1 c0, mend");
}

#[test]
fn deferred_operations_outlast_a_restart_of_mount_and_bricks() {
    check_tree("kill b0, kill b1, kill c0");
}

#[test]
fn a_power_cut_of_the_client_leaves_a_consistent_tree() {
    check_tree("power c0");
}

#[test]
fn the_changes_of_a_walk_outlast_faults() {
    for fault in ["kill c0", "power c0", "cut b0 c0, cut b1 c0, mend", "kill b0, kill b1, kill c0"] {
        let script = format!(
            "c0 Write a w0; c0 Write b w0; c0 Write c w0; c0 Stat a + Stat b + Stat c
             c0 Chmod a; within 4: {fault}
             c0 Chmod b + Chmod c + Chmod b + Unlink c &
             wait 8 &; c1 Stat b + Chmod b"
        );
        check(&Shape { writes_behind: true, defers_after: Some(0), ..volume(1, Three) }, &script);
    }
}

#[test]
fn a_walk_does_not_hide_a_dirty_file_from_self_heal() {
    check(
        &Shape { writes_behind: true, defers_after: Some(0), ..volume(1, Three) },
        "c0 Write a; c0 Write b; on c0>b1 Write: kill c0; c0 Write b w0; c0 Stat a + Stat b + Chmod a",
    );
}

#[test]
fn a_stale_entry_on_the_only_source_does_not_fail_an_rmdir() {
    check(
        &Shape { writes_behind: true, defers_after: Some(0), ..volume(1, Three) },
        "c0 List
         on c0>b1 MkDir: kill b1 then on c0>b0 XattrOp #0 dirty [0, 0, -1]: kill b0 \
            then on c0>b2 Unlink: kill b2 then on self-heal: kill b0
         c0 Mkdir d + Write d/a + Write d/b + Unlink d/a + Unlink d/b + Rmdir d + Write a + Mkdir e",
    );
}
