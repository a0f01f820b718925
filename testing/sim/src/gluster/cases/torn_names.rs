//! Regression scripts in which faults leave an inode under different names on different bricks.

use super::Replication::{Arbiter, Dispersed, Three, TwoAuto};
use super::{Shape, check, volume};
use crate::gluster::shape::Rebalance;

#[test]
fn an_interrupted_rename_does_not_restore_a_former_name() {
    check(
        &volume(1, Arbiter),
        "c0 Mkdir d; c1 Write d/a t1 s; c0 Write d/b w0 t1 s; cut b0; c1 Rename d/b a; on Rename: kill c0
         c0 Rename a d/a; mend; cut b2; c0 Stat a",
    );
}

#[test]
fn an_interrupted_unlink_does_not_return_after_a_rebalance() {
    check(
        &Shape { rebalance: Some(Rebalance::AddBrick), ..volume(2, Three) },
        "c1 Write a t1 w2; sync; remount; on Unlink: kill c1; c1 Unlink a; mend; c3 rebalance; cut b2
         c1 Write a t0 w2 s; c0 Unlink a",
    );
}

#[test]
fn a_replicated_file_is_not_hidden_by_another_subvolume() {
    check(
        &volume(2, Three),
        "c0 Mkdir d; c0 Write a w0 s; cut b1; c1 Rename a b; on c1>b0 Rename: kill c1; c1 Rename b d/b
         mend; cut b0; c0 Write d/b; mend; cut b2; c0 Unlink c",
    );
}

#[test]
fn a_dispersed_file_is_not_hidden_by_another_subvolume() {
    check(
        &volume(2, Dispersed(2, 1)),
        "c0 Mkdir d; c0 Write a w0 s; cut b1; c1 Rename a b; on c1>b0 Rename: kill c1; c1 Rename b d/b
         mend; cut b0; c0 Write d/b",
    );
}

#[test]
fn truncated_shards_do_not_return() {
    check(
        &Shape { shard_bytes: Some(4), ..volume(1, Arbiter) },
        "c0 Write a w1 w2; power b1; power b2; cut b0; c0 Write a t0; c0 Write a t2",
    );
}

#[test]
fn a_name_stays_removed_after_two_renames() {
    check(
        &volume(1, Arbiter),
        "c0 Mkdir d; c0 Write d/b w0; c0 Write a w0; cut b1; c0 Rename a d/a; on Rename: kill b2
         c1 Rename d/a d/b; mend; cut b2; c0 Stat d/a; cut b2; c1 Unlink d/a",
    );
}

#[test]
fn a_sharded_file_does_not_return_to_its_first_name() {
    check(
        &Shape { shard_bytes: Some(4), ..volume(1, Arbiter) },
        "c0 Mkdir d; c0 Write d/b w0; c0 Write a w0; cut b1; c0 Rename a d/a; on Rename: kill b2
         c1 Rename d/a d/b; mend; cut b2; c0 Stat d/a",
    );
}

#[test]
fn a_sharded_file_does_not_take_back_a_reused_name() {
    check(
        &Shape { shard_bytes: Some(4), ..volume(1, Arbiter) },
        "c0 Mkdir d; c0 Write a w0 s; cut b1; c1 Rename a b; on c1>b0 Rename: kill c1; c1 Rename b d/b
         mend; cut b0; c0 Write d/b; mend; cut b2; c1 Write b w1 s; mend; c1 Write b t1",
    );
}

#[test]
fn a_former_name_does_not_return_after_a_second_fault() {
    check(
        &volume(1, Three),
        "c0 Mkdir d; c0 Write d/b w0; c0 Write a w0; cut b1; c0 Rename a d/a; on Rename: kill b2
         c1 Rename d/a d/b; mend; cut b2; c0 Unlink d/c; mend; within 12: kill b1; c0 Rename d/c d/a",
    );
}

#[test]
fn a_half_replaced_file_stays_removed() {
    check(
        &volume(1, Dispersed(2, 1)),
        "c0 Write b w0; cut b2; c0 Rename b a; c1 Write b w0; on Rename: kill b1; c0 Rename b a; mend
         within 12: kill c1; c1 Unlink a",
    );
}

#[test]
fn a_half_removed_file_does_not_get_a_stale_name() {
    check(
        &volume(1, Dispersed(2, 1)),
        "c0 Write b w0 s; cut b2; c0 Rename b a; on Unlink: kill c1; c1 Unlink a; c0 Unlink c; mend
         within 1: cut b2 then within 2: mend; c2 heal b2",
    );
}

#[test]
fn a_name_stays_removed_after_two_power_cuts() {
    check(
        &Shape { mounts_heal: true, ..volume(1, Dispersed(2, 1)) },
        "c0 Write a w0 s; c0 Rename a b; c0 Rename b c; power b1; power b2; c1 Stat a
         within 5: cut b2 then on Lk: mend; c1 Unlink b",
    );
}

#[test]
fn both_bricks_get_a_name_that_one_has_lost() {
    check(
        &Shape { mounts_heal: true, ..volume(1, TwoAuto) },
        "c0 Mkdir d; c0 Write b w0; c0 Write d/c; cut b1 c0; c0 Write d/c w0 s; c1 Rename b d/c; power b1
         cut b1; c1 Write b; mend; c0 Unlink b; c0 Stat b",
    );
}

#[test]
fn a_rename_does_not_remove_an_empty_directory() {
    check(
        &volume(1, Arbiter),
        "c0 Mkdir d; mend; cut b1; c0 Mkdir e; on Rename: kill c0; c0 Rename d e; mend; within 2: cut b2
         c0 RenameDirectory e d",
    );
}

#[test]
fn a_heal_does_not_remove_an_empty_directory() {
    check(
        &Shape { mounts_heal: true, ..volume(1, Dispersed(2, 1)) },
        "c0 Mkdir d; c0 Mkdir e; cut b2; c0 Mkdir e/e; on c0>b0 Rename: kill c0; c0 RenameDirectory d e/e
         mend; c1 Stat e",
    );
}

#[test]
fn a_listing_has_the_name_of_a_renamed_link() {
    check(
        &volume(1, Dispersed(2, 1)),
        "c0 Write b; c0 Link b c; on c0>b0 Rename: kill b1, kill c0; c0 Rename b a; cut b1; c0 Rename c a
         mend; c0 List",
    );
}

#[test]
fn a_heal_does_not_wait_for_the_lock_of_a_second_name() {
    check(
        &volume(1, Arbiter),
        "c1 Mkdir d; c0 Write d/a t0; cut b1; c0 Rename d/a b; c0 Rename b d/b; on Rename: kill c0
         c0 Rename d/b d/a; mend; c0 Stat d/b",
    );
}
