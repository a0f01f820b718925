//! Scripts for changes of bricks under open files. Unless a fault is injected, no call may fail.

use super::Replication::{self, Arbiter, Dispersed, Single, Three, TwoAuto};
use super::{Shape, check, volume};
use crate::gluster::membership::BrickChange::{self, AddReplicas, RemoveReplicas, Replace, Reset};

fn changing(replication: Replication, change: BrickChange) -> Shape {
    Shape { change: Some(change), writes_behind: true, ..volume(1, replication) }
}

#[test]
fn an_open_file_survives_new_replicas_that_outnumber_the_old() {
    let script = "c0 Mkdir d; c0 Write d/a w0 w1 p w2 s r &; wait 100 &; change";
    check(&changing(Arbiter, AddReplicas(1)), script);
    check(&Shape { shard_bytes: Some(4), ..changing(Three, AddReplicas(1)) }, script);
}

/// Checks each action as the first on an inode that two new replicas lack.
fn check_before_self_heal(actions: &[&str]) {
    for action in actions {
        let script =
            format!("c0 Mkdir d; c0 Write d/a w0; c0 SetXattr #2; c0 SetAcl #2; change; c0 {action} !");
        check(&changing(Three, AddReplicas(1)), &script);
    }
}

#[test]
fn a_cached_inode_is_usable_before_self_heal_has_reached_it() {
    check_before_self_heal(&["Chmod #2 + Read #2", "Truncate #2", "Write d/a w1", "Chmod #1"]);
}

#[test]
fn xattrs_change_before_self_heal_has_reached_them() {
    check_before_self_heal(&["SetXattr #2", "RemoveXattr #2", "SetAcl #2", "RemoveAcl #2", "SetXattr #1"]);
}

#[test]
fn names_change_before_self_heal_has_reached_them() {
    check_before_self_heal(&["Link d/a d/b", "Rename d/a b", "Unlink d/a", "Mkdir d/e"]);
}

#[test]
fn new_replicas_do_not_accept_a_name_that_exists() {
    for create in ["Mkdir d", "Write a w1", "Link d/b a"] {
        let script = format!(
            "c0 Mkdir d; c0 Write d/b w0 s; c0 Write a w0 s; change; c1 {create}; c0 Read a + Read d/b !"
        );
        check(&changing(Three, AddReplicas(1)), &script);
    }
}

#[test]
fn a_closed_file_is_truncated_before_self_heal_has_reached_it() {
    check(&changing(TwoAuto, Replace(1)), "c0 Write a w0; change; c0 Truncate #1 !");
}

#[test]
fn the_loser_of_a_name_learns_that_although_a_new_brick_has_no_layout() {
    check(&changing(Three, Replace(1)), "change; c0 Write a w0 &; c1 Write a w1");
}

#[test]
fn a_new_brick_counts_for_the_quorum_before_it_is_filled() {
    check(&changing(Three, Replace(1)), "c0 Mkdir d; c0 Write d/a w0; change; cut b1; c1 Read d/a !");
}

#[test]
fn an_unlinked_open_file_moves_to_new_bricks() {
    let open = "c0 Write a w0 w1 p p p p w2 s r &; wait 50 &; c1 Unlink a &; wait 50 &";
    check(&changing(Three, AddReplicas(1)), &format!("{open}; change"));
    check(&changing(TwoAuto, Replace(2)), &format!("{open}; change &; change"));
}

#[test]
fn a_lock_stays_with_its_holder_while_another_client_waits() {
    let contend = "c0 Write a l p p p p p w0 &; wait 50 &; c1 Write a L w1 &; wait 50 &";
    for (replication, change) in [(TwoAuto, Replace(2)), (Three, Reset(2)), (Dispersed(2, 1), Replace(2))] {
        check(&changing(replication, change), &format!("{contend}; change &; change"));
    }
    check(&changing(Single, RemoveReplicas(2)), &format!("{contend}; change"));
}

#[test]
fn the_deletion_of_shards_blames_no_brick_that_is_leaving() {
    let shape = Shape { shard_bytes: Some(4), ..changing(TwoAuto, RemoveReplicas(1)) };
    check(
        &shape,
        "c0 Write a w1 w2; c0 Write b w1 w2; c0 Write c w1 w2; c0 Unlink a; c0 Unlink b; c0 Unlink c &; wait 3 &; change",
    );
}
