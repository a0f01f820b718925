//! Regression scripts for distribution and rebalance.

use super::Replication::{self, Dispersed, Single, Three};
use super::{Shape, check, volume};
use crate::gluster::shape::Rebalance;

/// The configuration of a simulation in which `add-brick` adds a second subvolume, to which the file `a`
/// migrates.
pub fn growing(replication: Replication) -> Shape {
    Shape { rebalance: Some(Rebalance::AddBrick), ..volume(2, replication) }
}

#[test]
fn a_lookup_ends_the_interrupted_rename_of_a_directory() {
    check(
        &volume(3, Single),
        "c0 Mkdir d; c0 Mkdir e; c0 Write d/a w0; c0 Write d/b w0; c0 Write d/c w0
         within 9: kill c0; c0 RenameDirectory d e",
    );
}

#[test]
fn the_rename_of_a_directory_outlasts_a_power_cut() {
    check(
        &volume(2, Single),
        "c0 Mkdir d; c0 Write d/a w0; c0 Write d/b w0; sync
         c0 RenameDirectory d e; c0 Mkdir d; power b1",
    );
}

#[test]
fn a_resurrected_directory_is_removed_again() {
    check(
        &volume(3, Single),
        "c0 Mkdir d; c0 Write d/a; c0 Write d/b; sync
         c0 Unlink d/a; c0 Unlink d/b; c0 Rmdir d; c0 Mkdir d; c0 Write d/a w0 s
         power b0; power b1; power b2",
    );
}

#[test]
fn a_restarted_brick_flushes_the_rmdirs_of_its_predecessor() {
    check(
        &volume(3, Single),
        "c0 Mkdir d; c0 Write d/a; c0 Write d/b; sync
         c0 Unlink d/a; c0 Unlink d/b; c0 Rmdir d; kill b0; kill b1; kill b2; c1 Mkdir d; c1 Write d/a w0 s
         power b0; power b1; power b2",
    );
}

#[test]
fn a_file_is_found_without_its_link_file() {
    check(
        &volume(3, Single),
        "c0 Mkdir d; c0 Write a w0; c0 Write b w0; sync; c0 Rename a d/a; c0 Rename b d/c
         power b0; power b1; power b2",
    );
}

#[test]
fn a_name_is_listed_while_a_rename_replaces_its_file() {
    check(&volume(3, Single), "c0 Write a; c0 Write b; c1 List &; c0 Rename a b");
}

#[test]
fn an_extended_attribute_is_not_lost_in_the_switch() {
    check(
        &growing(Single),
        "c0 Write a w0; remount; c3 rebalance &; until Fsync #1 &; until c3>b1 SetXattr #1 &; c0 SetXattr a",
    );
}

#[test]
fn rebalance_does_not_spread_the_mode_of_a_stale_brick() {
    check(&growing(Three), "c0 Write a w0; cut b0; c0 Chmod a; mend; remount; c3 rebalance");
}

#[test]
fn the_emptied_source_of_a_removed_file_is_not_read() {
    check(
        &growing(Single),
        "c0 Write a w0; remount; c3 rebalance &; until SetAttr #1 &
         c0 Write a r r r r r r r r &; c1 Unlink a",
    );
}

#[test]
fn a_parked_name_does_not_keep_a_file_on_a_decommissioned_brick() {
    check(
        &Shape { rebalance: Some(Rebalance::RemoveBrick), ..volume(2, Three) },
        "c0 Mkdir d; c0 Write d/a w0; c0 Write d/b w0
         cut b3; c0 Rename d/a a; c0 Rename d/b b; mend; c2 heal b4; remount",
    );
}

#[test]
fn an_xattr_that_a_killed_rebalance_set_on_one_brick_reaches_all() {
    check(
        &growing(Three),
        "c0 Write a w0; c0 SetXattr a; remount; on c3>b3 SetXattr #1 user.tag: kill c3; c3 rebalance",
    );
}

#[test]
fn a_hard_link_is_not_placed_by_an_outdated_layout() {
    check(
        &growing(Single),
        "c0 Write b w0; remount; c0 Stat b; c3 rebalance &; until ReadDirP &
         c0 Link b a &; c1 Write a; c1 Unlink a",
    );
}

#[test]
fn a_create_that_only_a_stale_replica_has_accepted_is_taken_back() {
    check(
        &growing(Three),
        "remount; c0 List; on c3>b3 SetAttr #0: cut b0; c3 rebalance; mend
         c0 Write a w0 &; c1 Write a w1; c1 Unlink a",
    );
}

#[test]
fn an_interrupted_rename_and_a_create_do_not_share_a_name() {
    check(
        &Shape { rebalance: Some(Rebalance::RemoveBrick), ..volume(3, Single) },
        "c0 Write a w0; c0 Rename a b &; until dht.entry.sync 2 b &
         c1 Write b w0 &; until #0/b #1 &; kill c0; remount",
    );
}

#[test]
fn a_chmod_stops_the_roll_forward_of_a_migration() {
    check(
        &growing(Single),
        "c0 Write a w0; remount; on c3>b1 SetXattr #1 trusted.glusterfs.mdata: kill c3; c3 rebalance
         c3 rebalance &; until dht.file.migrate &; c0 Chmod a &; until c0>b0 SetAttr &; c0 Write a w1 w2",
    );
}

#[test]
fn a_refused_create_does_not_come_back_with_the_replica_that_has_accepted_it() {
    check(
        &growing(Three),
        "remount; c0 List; on c3>b3 SetAttr #0: cut b0; c3 rebalance; mend
         on c0>b0 Create: cut b0; c0 Write a w0; mend",
    );
}

#[test]
fn of_two_directories_that_move_into_each_other_one_does() {
    for shape in [volume(2, Single), volume(1, super::Replication::TwoFixed)] {
        check(
            &shape,
            "c0 Mkdir d; c0 Mkdir e; c0 Mkdir d/d; c0 Mkdir e/e; c1 Stat d/d; c1 Stat e/e
             c0 RenameDirectory d e/e &; c1 RenameDirectory e d/d",
        );
    }
}

#[test]
fn a_half_made_copy_of_a_directory_does_not_hide_a_later_attribute() {
    check(
        &volume(2, Single),
        "c0 Mkdir e; on c1>b1 Lookup #0/e: cut b0 c1; c1 Stat e; power b0; mend; c1 SetXattr #1",
    );
}

#[test]
fn a_mkdir_that_races_with_the_removal_and_the_rename_of_its_parent_fails_only_without_effect() {
    check(
        &volume(2, Single),
        "c0 Mkdir d; c0 Mkdir e; c1 Stat e
         c1 Rmdir e &; until c1>b0 FsyncDir &; c0 RenameDirectory e d/e &; c1 Mkdir e/e",
    );
}

#[test]
fn an_rmdir_that_has_lost_its_lock_is_not_acknowledged() {
    check(
        &volume(3, Single),
        "c0 Mkdir d; c0 Rmdir d &; until c0>b1 FsyncDir &; cut b0 c0 &; mend &; c1 Stat d",
    );
}

#[test]
fn stat_never_shows_the_mode_of_a_half_published_destination() {
    check(
        &growing(Replication::TwoAuto),
        "c0 Write a w0; remount; c0 Stat a; c3 rebalance &; until SetAttr #1 700 &; c0 Stat #1",
    );
}

#[test]
fn a_power_cut_does_not_leave_only_the_stale_copy_of_a_migrated_file() {
    check(
        &growing(Replication::Arbiter),
        "c0 Write a w0 s; cut b1; c0 Write a w0 s; mend; sync; remount
         on c3>b0 Unlink: kill c3, power b1, power b2; c3 rebalance",
    );
}

#[test]
fn a_copy_that_a_degraded_disperse_set_has_torn_does_not_replace_the_file() {
    check(
        &growing(Replication::Dispersed(2, 1)),
        "c0 Write a w0 s; sync; remount; c3 rebalance &; until c3>b3 Truncate &; cut b5 &
         until c3>b3 FXattrOp #1 fd 0 size &; kill c3; mend
         c3 rebalance &; until c3>b3 FXattrOp #1 fd 0 size [4] &; sync &
         until c3>b3 Write &; stall c3 b0 &; wait 50 &; power b3",
    );
}

#[test]
fn a_dispersed_destination_survives_a_power_cut_in_a_version_step() {
    check(
        &growing(Replication::Dispersed(2, 1)),
        "c0 Write a w0 s; sync; remount; c3 rebalance &; until c3>b3 Truncate &; stall c3 b4 &; kill b3 &
         on c3>b5 FXattrOp: kill c3, power b4",
    );
}

#[test]
fn a_half_healed_copy_of_a_directory_gets_its_xattrs_before_a_hash_range() {
    check(
        &volume(3, Single),
        "c0 Mkdir d; power b0; cut b1; c0 Stat d; mend; c0 SetXattr #1; on c0>b0 MkDir: kill c0; c0 Stat d",
    );
}

#[test]
fn an_xattr_is_not_acknowledged_by_a_drained_subvolume_alone() {
    check(
        &Shape { rebalance: Some(Rebalance::RemoveBrick), ..volume(2, Three) },
        "c0 Mkdir d; sync; remount; c3 rebalance; cut b1; within 9: kill b0; c1 SetXattr d",
    );
}

#[test]
fn a_rename_by_link_and_unlink_keeps_the_only_good_copy() {
    check(
        &volume(2, Replication::Arbiter),
        "c0 Mkdir d; c1 Write d/a w0; cut b1; c0 Write b w0 s; mend; on c0>b2 Link: kill b0; c0 Rename b d/a",
    );
}

#[test]
fn a_migration_keeps_a_hard_link_that_one_fragment_has_missed() {
    check(
        &growing(Replication::Dispersed(2, 1)),
        "c0 Mkdir d; c1 Write a w0 s; sync; remount; cut b0; c0 Link a d/b; mend; cut b1; c3 rebalance",
    );
}

#[test]
fn a_link_in_one_bricks_landfill_does_not_prevent_a_migration() {
    check(
        &Shape { rebalance: Some(Rebalance::RemoveBrick), ..volume(2, Replication::Arbiter) },
        "c0 Mkdir d; c1 Write d/b w0; sync; remount; cut b3; c0 Rename d/b a; c0 Rmdir d",
    );
}

#[test]
fn a_subdirectory_is_healed_after_its_parked_parent_is_created_again() {
    check(
        &volume(2, Replication::Three),
        "c0 Mkdir e; c0 Mkdir e/d; cut b4; c0 RenameDirectory e/d d; on RmDir: kill c0; c0 Rmdir e; mend; c1 Stat e",
    );
}

#[test]
fn a_rename_replaces_a_file_that_took_the_place_of_its_link_file() {
    check(
        &volume(2, Single),
        "c0 Mkdir d; c0 Write a; c0 Write b; c1 Write d/a &; until c1>b0 Lookup #1/a &; stall c1 b1 &
         c0 Rename a d/a + Rename b d/a !&; on c0>b0 Rename #0/b: stall c0 b1, unlink b1 d/a",
    );
}

#[test]
fn a_rename_to_a_free_name_leaves_one_file_if_its_link_file_is_removed() {
    check(
        &volume(2, Single),
        "c0 Mkdir d; c0 Write a; c1 Write d/a &; until c1>b0 Lookup #1/a &; stall c1 b1 &
         c0 Rename a d/a !&; on c0>b1 MkNod: stall c0 b0, unlink b1 d/a",
    );
}

#[test]
fn a_parked_directory_does_not_block_the_recovery_of_a_rename() {
    check(
        &volume(2, Three),
        "c0 Mkdir e; c0 Mkdir e/e; cut b1; on FsyncDir #1: kill c0; c0 RenameDirectory e/e d; c0 Rmdir e
         on >b0 RmDir #0/d: kill c0; c0 Rmdir d; mend; c1 Mkdir e",
    );
}

#[test]
fn a_source_that_a_power_cut_restores_is_removed_with_its_file() {
    check(
        &growing(Three),
        "c0 Write b w0; sync; remount; on c3>b2 Unlink: power b1; c3 rebalance; c0 Unlink b; c1 Stat b",
    );
}

#[test]
fn an_rmdir_that_has_lost_its_lock_keeps_the_hashed_copy() {
    check(
        &volume(3, Single),
        "c0 Mkdir e; c0 Chmod e
         on c1>b1 FsyncDir: stall c1 b1 then on c1>b0 RmDir: kill b2 then on c0>b0 MkDir: kill b0
         c1 Rmdir e &; wait 100 &; c0 Stat e",
    );
}

#[test]
fn a_rename_that_has_lost_its_locks_replaces_nothing() {
    check(
        &volume(2, Dispersed(2, 1)),
        "c0 Mkdir d; c0 Write d/b w0; c0 Write a w0
         on c0>b3 Link: kill b0, kill b2, stall c0 b4 then on sync 2 b: mend then on Lookup #0/b: stall c1 b1
         c0 Rename d/b a &; wait 200 &; c1 Rename a b",
    );
}

#[test]
fn a_lookup_that_has_lost_its_lock_creates_no_directory() {
    check(
        &Shape { rebalance: Some(Rebalance::AddBrick), ..volume(2, Single) },
        "c0 Mkdir d; remount; on c0>b1 Lookup #1: cut b0 c0, mend, stall c0 b1
         c0 Stat d &; wait 100 &; c1 RenameDirectory d e",
    );
}

#[test]
fn a_subvolume_takes_new_files_as_soon_as_it_returns() {
    check(&volume(2, Single), "c0 Mkdir d; cut b0; wait 1000; c0 Write d/b; mend; c0 Write a!");
}

#[test]
fn a_full_disk_does_not_cost_the_directory_that_a_rename_replaces() {
    // `e` hashes to the first subvolume, which keeps the space for a rollback.
    for (replication, faults) in [(Single, "fill b1"), (Three, "fill b3, fill b4, fill b5")] {
        check(
            &volume(2, replication),
            &format!(
                "c0 Mkdir d; c0 Write d/a w0 s; c0 Mkdir e; on c0>b0 Rename: {faults}; c0 RenameDirectory d e
                 c1 Stat e; c1 Stat d; mend; c1 Stat e !"
            ),
        );
    }
}

#[test]
fn the_recovery_of_a_switch_does_not_lose_a_lock() {
    for (replication, destination) in [(Single, 1), (Three, 3)] {
        check(
            &growing(replication),
            &format!(
                "c0 Write a w0; remount; on c3>b{destination} SetAttr #1 0 valid 30: kill c3; c3 rebalance
                 c0 Write a l p p p p p w0 &; wait 300 &; c1 Chmod a &; wait 300 &; c1 Write a l"
            ),
        );
    }
}

#[test]
fn a_write_that_a_migration_holds_up_outlasts_the_move_of_its_descriptor() {
    check(
        &Shape { leasing: 0, ..growing(Single) },
        "c0 Write a w0; remount; c0 Stat a; c3 rebalance &; until hold-writes 1 &; c0 Write a w0 &
         until c3>b0 FTruncate &; wait 15 &; c0 Unlink a",
    );
}
