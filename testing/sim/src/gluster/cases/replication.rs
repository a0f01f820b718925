//! Regression scripts for replication and self-heal within one replica set.

use super::Replication::{Arbiter, Three, TwoAuto, TwoFixed};
use super::{Shape, check, volume};

#[test]
fn a_healer_may_die_at_any_call() {
    for replication in [TwoAuto, Three, Arbiter] {
        check(
            &volume(1, replication),
            "c0 Write a w0 w1; c0 Mkdir d
             cut b1; c0 Write a w1 s; c0 Rename a d/b; c0 Write c w2; c0 RenameDirectory d e; mend
             within 30: kill c2; c2 heal b0
             cut b0; c1 Read e/b; c1 Read c",
        );
    }
}

#[test]
fn half_of_a_healers_copy_is_not_adopted() {
    check(&volume(1, TwoFixed), "c0 Mkdir d; power b1; sync; c1 Stat d; c0 Rmdir d; power b1");
}

#[test]
fn two_interrupted_accusations_beside_an_arbiter_are_no_split_brain() {
    check(
        &volume(1, Arbiter),
        "c0 Write a w0 s; sync
         cut b1 c0; on c0>b0 FXattrOp #1 fd 0 v-client-1: kill c0; c0 Write a w1
         cut b0 c1; on c1>b1 FXattrOp #1 fd 0 v-client-0: kill c1; c1 Write a w0",
    );
}

#[test]
fn a_brick_that_only_the_arbiter_blames_is_a_source() {
    check(
        &volume(1, Arbiter),
        "c0 Write a w0 s; cut b0; c0 Write a w0 s; mend
         on c2>b1 XattrOp #1 v-client-0: kill b1; c2 heal b1
         cut b1; on v-client-1 [1, 0, 0]: kill b0, cut b0; c0 Write a w1",
    );
}

#[test]
fn a_directory_keeps_its_handle_when_a_brick_dies_renaming_it() {
    check(
        &volume(1, Three),
        "c0 Mkdir d; cut b2; on c0>b1 XattrOp: kill c0; c0 Chmod d; mend
         on c0>b1 Rename: kill b1, kill c0; c0 RenameDirectory d e",
    );
}

#[test]
fn a_link_that_loses_to_an_unlink_leaves_no_name() {
    check(
        &volume(1, TwoFixed),
        "c0 Write a; c1 Stat a; c1 Link a b &; c0 Unlink a
         c0 Write c; c1 Link c a &; c0 Unlink c",
    );
}

#[test]
fn a_handle_without_a_name_gets_it_back() {
    check(
        &volume(1, Three),
        "c0 Write a; cut b1; c0 Write a w0 s; power b1; c0 Write b; mend; c2 heal b0; sync
         c0 Write c; on c0>b0 Fsync: power b1; c0 Write c w0 s",
    );
}

#[test]
fn a_name_is_replaced_in_one_step() {
    check(
        &volume(1, Three),
        "c0 Write a; c0 Write b; cut b2; c0 Write c; mend; sync
         cut b1; on c0>b2 Rename: kill c0; c0 Rename a b; mend
         within 4: kill c1; c1 Stat b; cut b0; c1 Stat b",
    );
}

#[test]
fn a_rename_between_directories_with_different_sources_keeps_a_name() {
    check(
        &volume(1, TwoAuto),
        "on c0>b1 MkDir: kill b0; c0 Mkdir d; c0 Mkdir d/e; c0 Mkdir e; cut b1; c0 Write c; mend
         on c0>b0 Rename: kill b1; c0 RenameDirectory e d/e",
    );
}

#[test]
fn a_file_rename_between_directories_with_different_sources_keeps_a_name() {
    check(
        &volume(1, TwoAuto),
        "on c0>b1 MkDir: kill b0; c0 Mkdir d; c0 Write d/b; c0 Write a; cut b1; c0 Write c; mend
         on c0>b0 Rename: kill b1; c0 Rename a d/a",
    );
}

#[test]
fn a_synced_file_survives_the_power_cut_of_its_directorys_source() {
    check(
        &volume(1, TwoAuto),
        "on c0>b1 MkDir: kill b0; c0 Mkdir d; c0 Stat d; sync
         on c0>b0 Fsync: power b1; c0 Write d/a w0 s
         sync; c0 Write d/b; on c0>b0 Write: cut b1; c0 Write d/b w0 s; power b1",
    );
}

#[test]
fn a_healer_does_not_link_to_a_file_that_has_just_gone() {
    check(
        &volume(1, TwoAuto),
        "c0 Write a w0; c1 Stat a; on c0>b1 Link: kill c0; c0 Link a b
         c1 Stat b &; c0 Unlink a",
    );
}

#[test]
fn two_stale_names_do_not_bring_a_removed_file_back() {
    check(
        &volume(1, Three),
        "c0 Mkdir d; c0 Write d/a; cut b1; c0 Rename d/a a; mend; c0 Stat a; cut b0; c0 Unlink a; mend; c1 Stat a",
    );
}

#[test]
fn a_directory_has_its_handle_before_its_gfid() {
    check(&volume(1, TwoFixed), "c0 Mkdir d; c0 RenameDirectory d e; power b0; c1 Stat e; c1 Stat d");
}

#[test]
fn a_file_keeps_a_name_if_a_majority_undoes_its_rename() {
    check(
        &volume(1, Three),
        "c0 Write a; cut b1; c0 Write c; mend; cut b0; c0 Write b
         on c0>b2 Rename: kill b1; c0 Rename b a",
    );
}

#[test]
fn a_listing_avoids_the_brick_that_a_quorum_blames() {
    check(
        &volume(1, Three),
        "cut b0; on c0>b1 XattrOp #0 dirty [0, 0, -1]: kill b2; c0 Write a; mend
         cut b2; on c0>b1 XattrOp #0 dirty [0, 0, -1]: kill b0; c0 Write b; mend
         cut b1; c0 Write c; mend; c0 List; c1 List",
    );
}

#[test]
fn a_file_is_kept_if_both_its_names_are_taken() {
    check(
        &volume(1, Three),
        "c0 Write a; cut b1; c0 Write c; mend; cut b0; c0 Write b
         on c0>b2 Rename: kill b1; c0 Rename b a; c0 Write b; mend
         c2 heal b2; c2 heal b2; c2 heal b1; c2 heal b2; c2 heal b1; c2 heal b2",
    );
}

#[test]
fn a_layout_that_one_replica_lacks_fails_no_creation() {
    check(&volume(1, TwoFixed), "on c0>b0 SetXattr: kill c0; c0 Mkdir d; c1 Write d/a !");
}

#[test]
fn a_rename_onto_a_stale_name_of_the_same_file_removes_the_old_name() {
    check(&volume(1, Three), "c0 Write b; cut b2; c0 Rename b a; mend; c0 Stat a; cut b0; c0 Rename a b");
}

#[test]
fn a_healer_blames_no_copy_that_is_as_good_as_its_source() {
    check(
        &volume(1, TwoAuto),
        "c0 Write a w0 s; on c0>b1 FXattrOp: kill c0; c0 Write a w0
         on RChecksum: kill c2; c2 heal b1
         cut b1; c0 Write a w0; mend; c1 Read a !",
    );
}

#[test]
fn a_brick_that_returns_during_a_rename_keeps_the_only_good_copy_of_another_file() {
    check(
        &volume(1, Three),
        "c0 Write a; c0 Write b w0; cut b1; c0 Write b w1; mend; cut b2; c0 Write b w0; mend
         on c1>b1 EntryLk #0 v-replicate-0 2: cut b0; c1 Rename b c
         on InodeLk: mend; c1 Rename a b",
    );
}

#[test]
fn a_link_that_a_stale_brick_refuses_does_not_bring_an_unlinked_name_back() {
    for replication in [Three, Arbiter] {
        check(
            &volume(1, replication),
            "c0 Mkdir d; c0 Write d/a; c0 Write b; cut b1; c0 Write c
             on c0>b2 Unlink: kill b0; c0 Unlink b; mend
             cut b0; c0 Link d/a b; c0 Unlink d/a; mend; c1 Stat b",
        );
    }
}

#[test]
fn a_link_that_only_the_arbiter_made_does_not_bring_an_unlinked_name_back() {
    check(
        &volume(1, Arbiter),
        "c0 Mkdir d; c0 Write d/a w0; cut b1; c0 Write c; mend
         cut b0; on c0>b2 Link: kill b1; c0 Link d/a b; c0 Unlink d/a; mend; c1 Stat d/a",
    );
}

#[test]
fn a_file_keeps_its_new_name_if_a_failed_create_takes_the_old_one() {
    check(
        &volume(1, Three),
        "c0 Mkdir d; cut b0; c0 Write d/c; mend; cut b1; c0 Write b
         on c0>b0 Rename: kill b2; c0 Rename b d/a; mend
         cut b2; on c0>b0 Create: kill c0; c0 Write b; mend; c1 Stat b",
    );
}

#[test]
fn a_directory_that_a_healer_half_made_is_adopted_with_its_mode() {
    check(
        &volume(1, Three),
        "c0 Mkdir d; power b2; sync; cut b2; c0 Chmod d; mend; c1 Stat d
         on c0>b2 RmDir: power b2, kill c0; c0 Rmdir d",
    );
}

#[test]
fn a_directory_that_the_first_brick_serves_alone_survives_its_parents_heal() {
    check(
        &volume(1, TwoAuto),
        "on c0>b1 MkDir: kill b0; c0 Mkdir d; c0 Stat d
         on EntryLk #1: kill c2; c2 heal b1; sync
         c0 Mkdir d/e; power b1; cut b1 c0; c0 Write d/e/a &; c1 Stat d/e",
    );
}

#[test]
fn a_parked_file_gets_the_name_that_its_brick_has_lost_in_a_power_cut() {
    check(
        &volume(1, TwoAuto),
        "c0 Mkdir d; c0 Write b w0; sync; c0 Write d/c; cut b1 c0; c0 Write d/c w0 s; c1 Rename b d/c; mend
         power b1; cut b1; c1 Write b; mend",
    );
}

#[test]
fn a_rename_between_links_of_one_file_blames_an_absent_brick() {
    check(
        &volume(1, Three),
        "c0 Write a; c0 Write b; c0 Link b c; on c0>b0 Rename: kill b1, kill c0; c0 Rename b a
         cut b1; c0 Rename c a; mend; c0 List",
    );
}

#[test]
fn a_file_that_one_brick_has_missed_keeps_a_name_although_both_holders_are_blamed() {
    check(
        &volume(1, Three),
        "c0 Mkdir d; c0 Mkdir e; cut b0; c0 Write d/a w0 s; on c0>b1 Rename: kill c0; c0 Rename d/a e/a; mend
         cut b1; c0 Write e/c; mend; cut b2; c0 Write d/c; mend",
    );
}

#[test]
fn two_links_stay_removed_although_different_bricks_have_missed_that() {
    check(
        &volume(1, Three),
        "c0 Mkdir d; c0 Mkdir e; c0 Write d/a; c0 Link d/a e/a; cut b0; c0 Write d/a w0 s; mend
         cut b2; c0 Unlink d/a; mend; cut b1; c0 Unlink e/a; mend",
    );
}

#[test]
fn a_file_stays_removed_although_each_brick_has_missed_one_step_of_its_life() {
    check(
        &volume(1, Three),
        "c0 Mkdir d; c0 Mkdir e; cut b0; c0 Write d/a w0 s; mend
         cut b2; c0 Rename d/a e/a; mend; cut b1; c0 Unlink e/a; mend",
    );
}

#[test]
fn a_parked_file_gets_the_name_that_only_the_arbiter_has() {
    check(
        &volume(1, Arbiter),
        "cut b1; c0 Write a w0 s; c0 Mkdir d; on c0>b2 Rename: kill b0; c0 Rename a d/b; mend
         cut b0; c1 Write c; mend; c2 heal b0",
    );
}

#[test]
fn a_file_keeps_one_of_three_different_names() {
    check(
        &volume(1, Arbiter),
        "c0 Mkdir d; c0 Write d/b w0; c0 Write a w0; cut b1; c0 Rename a d/a; on Rename: kill b2; c1 Rename d/a d/b",
    );
}

#[test]
fn the_only_good_copy_outlasts_its_name_if_its_brick_has_missed_a_link() {
    for removal in ["Unlink a", "Rename c a"] {
        let script = format!(
            "c0 Write a w0; c0 Write c; cut b0; c0 Link a b; mend; cut b1; c0 Write a w0 s; mend
             c0 {removal}; c1 Read b !"
        );
        check(&Shape { parks_inodes: false, ..volume(1, Arbiter) }, &script);
        check(&volume(1, Arbiter), &script);
    }
}

#[test]
fn a_file_keeps_the_arbiters_name_if_the_data_bricks_have_stale_ones() {
    check(
        &volume(1, Arbiter),
        "c0 Mkdir d; c0 Write a w0 s; cut b1; c1 Rename a b; on c1>b0 Rename: kill c1; c1 Rename b d/b; mend
         cut b0; c0 Write d/b",
    );
}

#[test]
fn a_name_can_be_created_although_the_second_brick_has_missed_its_removal() {
    let create = "c0 Write a; cut b0; c1 Rename a b; mend; cut b2; c0 Write a !; mend; cut b1; c0 Rename b c";
    check(&volume(1, Three), create);
    check(&volume(1, Three), "c0 Mkdir d; cut b0; c1 Rmdir d; mend; cut b2; c0 Mkdir d !");
    check(&volume(1, Three), "c0 Write a; c0 Write b; cut b0; c1 Unlink b; mend; cut b2; c0 Link a b !");
}

#[test]
fn a_blamed_root_is_healed_although_it_is_in_no_index() {
    check(
        &Shape { is_granular: false, ..volume(1, Three) },
        "cut b2; c0 Write a; c0 Unlink a; wait 2000; unindex b0; unindex b1",
    );
}

#[test]
fn a_directory_that_is_empty_only_on_a_stale_brick_is_not_replaced_there() {
    check(
        &volume(1, Three),
        "c0 Mkdir e; c0 Write e/a w0 s; c0 Mkdir d; cut b1; c0 Write b; mend; cut b0 c0
         c1 Rename e d &; until c1>b0 EntryLk #0 dht.entry.sync &; stall c1 b0 &; c0 Write d/a; mend; cut b2; c1 Mkdir e",
    );
}

#[test]
fn a_link_left_by_a_missed_rename_does_not_bring_back_a_removed_file() {
    check(
        &volume(1, Three),
        "c0 Mkdir d; c0 Write d/c w0; cut b2; c0 Write d/c w1 s; c0 Write d/a; mend
         cut b1; c0 Rename d/c c; mend; c0 Stat c; cut b0; c0 Unlink c",
    );
}

#[test]
fn a_file_that_a_healer_has_parked_on_the_third_brick_keeps_a_name() {
    check(
        &volume(1, Three),
        "c0 Mkdir e; c0 Write b w0 s; cut b0; on c0>b2 XattrOp #0 dirty [0, 0, -1]: cut b2; c0 Rename b e/b; mend
         cut b2; c1 Write e/a; mend; cut b1; c0 Write e/b",
    );
}

#[test]
fn reusing_the_old_name_of_an_interrupted_rename_completes_it() {
    check(
        &volume(1, Three),
        "c0 Mkdir e; c0 Write e/b w0 s; c0 Mkdir d; cut b0; c0 Write a; mend
         on Rename: kill c0; c0 Rename e d; cut b2; c1 Mkdir e",
    );
}

#[test]
fn a_file_that_its_unlink_has_parked_stays_removed() {
    check(
        &volume(1, Arbiter),
        "c0 Mkdir e; cut b2 c0; c1 Write e/a t2; c0 Rename e/a a; mend; c1 Rename b a; cut b0 c0; c0 Unlink a",
    );
}

#[test]
fn a_rename_that_only_the_arbiter_has_is_taken_back() {
    check(
        &volume(1, Arbiter),
        "c0 Mkdir d; cut b1; c1 Write a; on Rename: kill c0; c0 Rename a d/a; mend; c1 Write d/a; cut b0; c0 Write b",
    );
}

#[test]
fn an_undone_rename_restores_the_directory_that_it_had_replaced() {
    check(
        &volume(1, Three),
        "c0 Mkdir d; cut b0; c1 Write a; mend; cut b1; c0 Mkdir e; on Rename: kill c0; c0 Rename d e",
    );
}

#[test]
fn restoring_a_replaced_directory_does_not_deadlock() {
    check(
        &volume(1, Three),
        "cut b0; c0 Mkdir e; c0 Mkdir d; on Rename: kill c0; c0 Rename e d; mend; c1 Stat e",
    );
}

#[test]
fn a_removed_name_does_not_pass_for_half_of_a_rename() {
    check(
        &volume(1, Three),
        "c0 Mkdir d; c1 Write a w2 w1; c0 Write d/a w2; cut b1; c0 Link d/a d/b; on Rename: kill c0; c0 Rename d/b a; mend; cut b2; c0 Unlink d/a",
    );
}

#[test]
fn a_synced_empty_file_keeps_its_name_against_a_stale_one() {
    check(
        &volume(1, TwoAuto),
        "c0 Write b w1; sync; c0 Rename b a; c0 Write b; cut b1; c0 Write b s; power b1",
    );
}

#[test]
fn undoing_a_rename_leaves_the_first_brick_with_its_target_name() {
    check(
        &volume(1, TwoAuto),
        "c0 Mkdir d; c0 Write a w0; c0 Write d/a; cut b1; on XattrOp #1 dirty [0, 0, -1]: kill c0
         c0 Rename d/a a; mend; within 2: cut b1; c1 Stat a",
    );
}

#[test]
fn a_brick_that_loses_a_renames_target_gets_the_old_name_back() {
    check(
        &Shape { mounts_heal: true, ..volume(1, Arbiter) },
        "c0 Mkdir d; cut b1; c0 Stat d/a; c1 Write a; on Rename: kill c0; c0 Rename a d/a; mend
         c1 Write d/a; cut b0; c0 Write b",
    );
}

#[test]
fn an_unlink_without_the_arbiter_leaves_a_tombstone() {
    check(
        &volume(1, Arbiter),
        "c0 Mkdir d; c1 Write a w2 w1; c0 Write d/a w2; cut b1; c0 Link d/a d/b; on Rename: kill c0
         c0 Rename d/b a; mend; cut b2; c0 Unlink d/a",
    );
}

#[test]
fn a_failed_pre_op_takes_its_blame_back() {
    check(
        &volume(1, Arbiter),
        "c0 Write a w0 s; sync; cut b0; on v-client-0 [1: power b2, cut b2; c0 Write a w0; mend
         cut b1; on v-client-1 [1: power b2, cut b2; c1 Write a w0",
    );
}
