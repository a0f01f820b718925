//! Scripts for dispersed volumes.

use super::{check, volume};
use crate::gluster::shape::{Rebalance, Replication, Shape};

/// One disperse set, with a stripe for each block.
fn dispersed(data: usize, redundancy: usize) -> Shape {
    let shape = volume(1, Replication::Dispersed(data, redundancy));
    Shape { block_bytes: shape.stripe_bytes(), ..shape }
}

#[test]
fn one_crawl_heals_a_file_that_is_being_written() {
    check(
        &dispersed(2, 1),
        "c0 Write a w0 w1 w2; cut b0; c0 Write a w0; mend
         c0 Write a w0 w1 w2 w0 w1 w2 w0 w1 w2 w0 w1 w2 w0 w1 w2 w0 w1 w2 w0 w1 w2 w0 w1 w2 &; c2 heal b1 !",
    );
}

#[test]
fn a_lost_append_leaves_the_synced_stripes_readable() {
    check(&dispersed(2, 1), "c0 Write a w0 s; c0 Write a w1 w2; power b0; power b1; power b2");
}

#[test]
fn a_file_keeps_a_name_when_each_brick_loses_other_renames() {
    check(
        &dispersed(2, 1),
        "c0 Write a w0 s; sync; c0 Rename a b; c0 Rename b c; power b0; power b1; power b2",
    );
}

#[test]
fn the_root_survives_a_power_cut_after_a_heal() {
    check(
        &dispersed(3, 1),
        "cut b0; c0 Mkdir d; mend; c2 heal b1; c0 Mkdir e; power b0; power b1; power b2; power b3; c1 List !",
    );
}

#[test]
fn an_interrupted_rename_over_a_degraded_file_leaves_a_readable_one() {
    check(
        &dispersed(2, 1),
        "c0 Write a w0; c0 Write b w0; cut b2; c0 Write b w0; mend
         on c0>b1 Rename: kill c0; c0 Rename a b; c1 Read b !",
    );
}

#[test]
fn a_name_that_is_being_replaced_is_never_missing() {
    check(
        &dispersed(2, 1),
        "c0 Write a w0; c0 Write b w0; c0 Write b w0 w1 w2 &; until c0>b0 Write &; c1 Stat b &; c0 Rename a b",
    );
}

#[test]
fn a_torn_stripe_does_not_turn_into_zeros_by_healing() {
    check(
        &dispersed(2, 1),
        "c0 Write a w0 w1; cut b2; on c0>b0 Write: cut b1; c0 Write a w1; mend; c2 heal b0
         cut b0; c0 Write a w0; mend; c2 heal b1; cut b1; c0 Write a w0; mend; c2 heal b0; c2 heal b0",
    );
}

#[test]
fn a_hard_link_reaches_a_brick_that_is_stale_for_its_directory() {
    check(
        &dispersed(2, 1),
        "c0 Write a w0; c0 Mkdir d; cut b0; c0 Write a w1; mend; cut b1; c0 Mkdir d/e; mend
         c0 Link a d/b !; c0 Unlink a !; c1 Read d/b !",
    );
}

#[test]
fn an_unlink_keeps_the_fragment_of_a_brick_that_has_missed_a_hard_link() {
    check(
        &dispersed(2, 1),
        "c0 Write a w0; c0 Mkdir d; cut b1; c0 Link a d/b !; mend; cut b0; c0 Write a w1; mend
         c0 Unlink a !; c1 Read d/b !",
    );
}

#[test]
fn a_rename_keeps_the_fragment_of_a_brick_that_has_missed_a_hard_link_of_its_target() {
    check(
        &dispersed(2, 1),
        "c0 Write a w0; c0 Write c w0; c0 Mkdir d; cut b1; c0 Link a d/b !; mend; cut b0; c0 Write a w1; mend
         c0 Rename c a !; c1 Read d/b !",
    );
}

#[test]
fn an_unlink_fails_while_a_missed_hard_link_cannot_be_healed() {
    check(
        &dispersed(2, 1),
        "c0 Write a w0; c0 Mkdir d; cut b1; c0 Link a d/b !; mend; cut b0; c0 Write a w1; c0 Unlink a; mend
         c1 Read d/b !",
    );
}

#[test]
fn a_stale_fragment_does_not_stand_for_a_file_that_has_migrated() {
    check(
        &Shape { rebalance: Some(Rebalance::RemoveBrick), subvolumes: 2, ..dispersed(2, 1) },
        "c0 Mkdir d; c0 Write d/a w0; cut b3; c0 Write d/a w1; remount; c1 Stat d/a
         on c3>b4 Unlink: kill c3; c3 rebalance; mend; c1 Stat #2",
    );
}

#[test]
fn the_torn_copy_of_an_abandoned_migration_is_discarded() {
    check(
        &Shape { rebalance: Some(Rebalance::RemoveBrick), subvolumes: 2, ..dispersed(2, 1) },
        "c0 Mkdir d; c0 Write d/a w0; remount; cut b2; on c3>b0 Write: kill c3; c3 rebalance",
    );
}

#[test]
fn an_interrupted_rename_is_not_undone_once_it_has_destroyed_its_target() {
    check(
        &dispersed(2, 1),
        "c0 Write a w0; c1 Stat a; cut b2; c0 Write b w0; on c0>b1 Rename: kill c0; c0 Rename a b; mend
         c1 Chmod #1; c1 Stat a; c1 Stat b",
    );
}

#[test]
fn a_synced_file_survives_while_one_brick_has_lost_it_and_another_is_down() {
    check(
        &dispersed(2, 1),
        "c0 Write a; sync; c0 Write b; cut b0; c0 Write b w0 s; power b0; mend; cut b2; c1 Stat b; mend
         c1 Read b !",
    );
}

#[test]
fn a_rollback_by_the_self_heal_daemon_leaves_no_mark() {
    check(
        &Shape { rebalance: Some(Rebalance::AddBrick), subvolumes: 2, ..dispersed(2, 1) },
        "c0 Mkdir d; c0 Write d/a w0 w1 w2; c0 Write a w0 w1 w2; remount; on c3>b3 Write: kill c3; c3 rebalance",
    );
}

#[test]
fn a_mount_heals_a_file_that_it_looks_up() {
    check(
        &Shape { mounts_heal: true, ..dispersed(2, 1) },
        "c0 Write a w0; cut b0; c0 Write a w0; mend; c0 Stat a; c1 Write b p p p; cut b1; c1 Read a !",
    );
}

#[test]
fn an_undone_rename_keeps_the_directory_that_it_had_replaced() {
    check(
        &dispersed(2, 1),
        "c0 Mkdir d; c0 Mkdir e; cut b0; c0 Write a; on c0>b2 Rename: kill c0; c0 RenameDirectory e d; mend
         c1 Stat e; cut b0; c1 Stat d",
    );
}

#[test]
fn marking_a_short_fragment_does_not_tear_a_stripe_with_a_hole() {
    check(&dispersed(4, 2), "c0 Write a; sync; c0 Write a w0 w1; power b0; power b4; c1 Stat a; c1 Read a");
}

#[test]
fn an_interrupted_heal_does_not_remove_the_target_of_a_rename() {
    check(
        &dispersed(2, 1),
        "c0 Write a w0; cut b1; c0 Write b w0; on c0>b2 Rename: kill c0; c0 Rename a b; mend
         c1 Stat a; within 8: kill c1; c1 Stat b",
    );
}

#[test]
fn a_brick_that_is_being_healed_does_not_become_a_source_of_metadata() {
    check(
        &dispersed(2, 1),
        "c0 Write a w0; cut b1; c0 Write a w0; mend; on c2>b1 Truncate: kill c2; c2 heal b0; c0 Chmod a
         within 3: kill c1; c1 Write a w0",
    );
}

#[test]
fn a_power_cut_after_a_rename_leaves_its_source_or_its_target() {
    check(
        &dispersed(3, 1),
        "c0 Write a w0; sync; c0 Write b; c0 Rename b a; sync b0; sync b1; power b2; power b3; c1 Stat a",
    );
}

#[test]
fn the_first_version_step_names_only_bricks_with_a_version() {
    check(
        &Shape { rebalance: Some(Rebalance::AddBrick), subvolumes: 2, ..dispersed(3, 1) },
        "c0 Write a; remount; cut b6; on ec.version: kill b7; c0 Mkdir d; mend",
    );
}

#[test]
fn a_brick_without_the_directory_does_not_hide_a_half_marked_file() {
    check(
        &dispersed(2, 1),
        "cut b1; c0 Mkdir d; c0 Write d/a; on c0>b0 FXattrOp: kill c0; c0 Write d/a w0; mend; c1 Stat d/a !",
    );
}

#[test]
fn undoing_a_rename_restores_the_directory_that_it_has_replaced() {
    check(
        &dispersed(2, 1),
        "c0 Mkdir d; cut b2; c0 Mkdir e; on c0>b0 Rename: kill c0; c0 RenameDirectory d e; mend; c1 Stat d",
    );
}

#[test]
fn an_rmdir_waits_for_a_creation_in_its_directory() {
    check(&dispersed(3, 1), "c0 Mkdir d; c1 Mkdir d/d &; c0 Rmdir d");
    check(&dispersed(3, 1), "c0 Mkdir d; c0 Rmdir d &; c1 Write d/a");
}

#[test]
fn a_torn_stripe_stays_torn_when_its_overwrite_is_rolled_back() {
    check(
        &dispersed(3, 2),
        "c0 Write a w0 s; on c0>b0 Write: kill c0; c0 Write a w0; on c1>b4 FSetXattr: kill c1; c1 Write a w0
         c2 heal b0; c0 Read a; on c0>b1 Write: kill c0; c0 Write a w0; on c1>b3 FSetXattr: kill c1; c1 Write a w0
         c2 heal b0; c0 Read a; on c0>b2 FSetXattr: kill c0; c0 Write a w0; on c1>b0 FSetXattr: kill c1; c1 Write a w0",
    );
}

#[test]
fn a_name_survives_an_interrupted_rename_over_a_file_that_stale_bricks_have_too() {
    check(
        &dispersed(3, 2),
        "c0 Write a w0; c0 Write b w0; c0 Write c w0; cut b0; cut b4; c0 Rename b a; sync
         on c0>b3 Rename: power b3; c0 Rename c a; mend; c0 Stat c; c0 Stat a",
    );
}

#[test]
fn a_held_lock_does_not_take_a_restored_fragment_for_the_one_that_it_has_seen() {
    check(
        &dispersed(2, 1),
        "c0 Write a w0 w1 s; c1 Stat a; on c0>b0 Unlink: kill c0; c0 Unlink a &; c1 Chmod #1
         on c0>b0 MkNod: kill c0; c0 Stat a; cut b1; c1 Truncate #1; c1 Read #1; mend",
    );
}

#[test]
fn the_quorum_count_does_not_prevent_a_heal() {
    for fault in ["kill b0", "cut b0, kill c0", "power b0"] {
        let script = format!(
            "c0 Write a w0 w1 s; sync; within 36: {fault}; c0 Write a w0 t1 w2 + Chmod a + Rename a b"
        );
        check(&Shape { quorum_count: 3, ..dispersed(2, 1) }, &script);
    }
}

#[test]
fn a_listing_has_a_name_that_an_interrupted_heal_has_taken_from_one_brick() {
    for brick in 0..3 {
        let script = format!(
            "c0 Mkdir d; c0 Mkdir e; on c0>b{brick} Rename: kill c0; c0 RenameDirectory d e
             on c1>b{brick} Rename: kill c1; c1 Stat e; c0 List; c1 List"
        );
        check(&dispersed(2, 1), &script);
    }
}

#[test]
fn a_parked_link_does_not_replace_the_old_name_of_a_half_renamed_file() {
    check(
        &dispersed(2, 1),
        "c0 Write b; sync; cut b0; c0 Write a; sync; on c0>b1 Rename: kill c0; c0 Rename a b
         c0 Stat b &; until c0>b1 InodeLk &; mend &; on Link: kill c0; c1 Stat a",
    );
}

#[test]
fn a_healer_may_die_while_it_undoes_a_rename_over_a_directory() {
    check(
        &dispersed(2, 1),
        "c0 Mkdir d; cut b2; c0 Mkdir e; on c0>b0 Rename: kill c0; c0 RenameDirectory d e; mend
         within 9: kill c1; c1 Stat d",
    );
}

#[test]
fn undoing_a_rename_restores_its_target_in_another_directory() {
    check(
        &dispersed(2, 1),
        "c0 Mkdir d; c0 Mkdir e; cut b2; c0 Mkdir e/e; on c0>b0 Rename: kill c0; c0 RenameDirectory d e/e; mend
         c1 Stat d",
    );
}

#[test]
fn an_interrupted_removal_does_not_restore_the_name_that_a_stale_brick_has() {
    for script in [
        "c0 Write b w0 s; cut b2; c0 Rename b a; on Unlink: kill c1; c1 Unlink a",
        "c0 Mkdir e; cut b2; c0 RenameDirectory e d; on RmDir: kill c1; c1 Rmdir d",
    ] {
        check(&dispersed(2, 1), script);
    }
}

#[test]
fn a_half_replaced_inode_does_not_get_the_name_that_a_stale_brick_has() {
    for script in [
        "c0 Write b w0; cut b2; c0 Rename b a; c1 Write b w0; on Rename: kill b1; c0 Rename b a",
        "c0 Mkdir d; cut b2; c0 RenameDirectory d e; c1 Mkdir d; on Rename: kill c1; c1 RenameDirectory d e",
    ] {
        check(&dispersed(2, 1), script);
    }
}

#[test]
fn a_rename_is_completed_before_its_old_name_is_used_again() {
    check(
        &dispersed(2, 1),
        "c1 Write b w0; c0 Write a w0 s; on Rename: kill c1; c1 Rename a b; on Create: power b2; c1 Write a",
    );
}

#[test]
fn a_healers_own_lock_does_not_hide_an_abandoned_dirty_mark() {
    check(
        &dispersed(2, 1),
        "c0 Mkdir d; c0 Write d/a w1 s; cut b2; c1 Link d/a b; on Unlink: kill c0; c0 Unlink b",
    );
}

#[test]
fn a_file_stays_usable_when_bricks_lose_different_first_steps() {
    check(
        &dispersed(2, 1),
        "c0 Write a; sync; c0 Chmod a; wait 1500; c0 Write a w0; wait 1500; power b0; power b1; c1 Chmod a !",
    );
}

#[test]
fn a_rename_whose_source_is_replaced_meanwhile_does_not_lose_its_target() {
    check(&Shape { locks_eagerly: false, ..dispersed(2, 1) },
        "c0 Mkdir d; c0 Write d/a w0 s; c0 Write b; sync; c0 Rename b d/a &
         until c0>b0 InodeLk #2 dht.file.migrate &; stall c0 b0 &; c1 Unlink b &
         until c0>b2 EntryLk #1 dht.entry.sync &; stall c0 b2 &; wait 20 &; c1 Write b w0; power b1; cut b0; c1 Stat d/a",
    );
}

#[test]
fn a_truncation_that_is_visible_succeeds_although_the_file_is_removed() {
    check(
        &dispersed(2, 1),
        "c0 Write a w2; c0 Unlink a &; until c0>b0 Lookup #0/a &; stall c0 b0 &; wait 100 &
         c1 Truncate a !&; until c1>b0 XattrOp #1 size &; stall c1 b0 &; stall c1 b1 &; stall c1 b2",
    );
}

#[test]
fn a_fragment_left_by_a_migration_does_not_turn_a_link_file_into_an_empty_file() {
    check(
        &Shape { subvolumes: 2, rebalance: Some(Rebalance::AddBrick), ..dispersed(2, 1) },
        "c1 Write b w2 w2 s; sync; remount; c1 Mkdir e; cut b0; c3 rebalance; mend; c1 Rename b e/b; cut b1; c2 heal b2",
    );
}

#[test]
fn a_replaced_directory_does_not_return_under_a_stale_name() {
    check(
        &volume(2, Replication::Dispersed(2, 1)),
        "c0 Mkdir d; cut b2; c0 RenameDirectory d e; c1 Mkdir d; on Rename: kill c1; c1 RenameDirectory d e",
    );
}

#[test]
fn a_stale_link_that_cannot_be_removed_does_not_return() {
    for when in ["c1>b0 Lookup #1/c", "c1>b0 Lookup #1/c: mend then on c1>b2 Lookup #2"] {
        let script = format!(
            "c0 Mkdir d; c0 Write d/c; c0 Link d/c a; wait 2000; cut b0; c0 Unlink d/c; mend
             on {when}: cut b2; c1 Unlink a"
        );
        check(&volume(1, Replication::Dispersed(2, 1)), &script);
    }
}

#[test]
fn a_rename_is_not_undone_into_a_removed_directory() {
    check(
        &volume(1, Replication::Dispersed(2, 1)),
        "c0 Mkdir e; c0 Write a s; c0 Write e/a s; sync; cut b0; c0 Rename e/a a; c0 Rmdir e; mend
         on c2>b0 Rename: mend then on c2>b0 RmDir: power b2, kill c2; c2 heal b1",
    );
}

#[test]
fn a_healer_that_has_lost_its_lock_empties_no_sink() {
    check(
        &dispersed(2, 1),
        "c0 Write a w0; cut b1; c0 Write a w0; mend; wait 2000
         on b1 InodeLk #1 v-disperse-0 2: cut b0, cut b1, cut b2, mend, stall c2 b0, stall c2 b1, stall c2 b2
         c2 heal b0 &; wait 550 &; c1 heal b0",
    );
}
