//! Regression scripts for faults that strike a replica set before it has healed an earlier one.

use super::Replication::{Arbiter, Three, TwoAuto, TwoFixed};
use super::{Shape, check, volume};

#[test]
fn cleared_blame_does_not_return_after_a_power_cut() {
    check(
        &volume(1, TwoAuto),
        "on c0>b1 MkDir: kill b0; c0 Mkdir d; c0 Mkdir d/e; c2 heal b1; power b1; cut b1 c0
         c0 Write d/e/a &; c1 Stat d/e",
    );
}

#[test]
fn a_staged_file_gets_its_name_before_its_data() {
    check(
        &Shape { mounts_heal: true, ..volume(1, TwoAuto) },
        "c0 Write b w1; sync; c0 Rename b a; c0 Write b; cut b1; c0 Write b s; power b1; mend
         within 12: kill c1; c1 Write b t0",
    );
}

#[test]
fn an_unlink_on_one_of_two_bricks_leaves_a_tombstone() {
    check(
        &volume(1, TwoAuto),
        "c0 Mkdir d; c0 Write a w0; c0 Write d/a; cut b1; on XattrOp #1 dirty [0, 0, -1]: kill c0
         c0 Rename d/a a; mend; within 2: cut b1; c1 Unlink d/a",
    );
}

#[test]
fn a_name_that_the_arbiter_vouches_for_beats_a_former_one() {
    check(
        &volume(1, Arbiter),
        "c0 Write b w0 s; c0 Mkdir d; c0 Write a w0 s; cut b1; c1 Rename a b; on c1>b0 Rename: kill c1
         c1 Rename b d/b; mend; cut b0; c0 Write d/b",
    );
}

#[test]
fn two_bricks_do_not_remove_both_names_of_a_rename() {
    check(
        &volume(1, Three),
        "c0 Mkdir e; c0 Write b w0 s; cut b0; on c0>b2 XattrOp #0 dirty [0, 0, -1]: cut b2; c0 Rename b e/b
         mend; cut b2; c1 Write e/a; mend; cut b1; c0 Write e/b; c2 heal b2",
    );
}

#[test]
fn a_directory_that_loses_a_renames_target_moves_back() {
    check(
        &volume(1, Three),
        "c0 Mkdir d; c0 Mkdir e; c0 Write d/a s; cut b1; c0 Write b; on c0>b0 Rename: cut b2, kill c0
         c0 RenameDirectory d e; mend; c1 Stat e; cut b2; c1 Write c; mend; cut b1; c1 Mkdir d",
    );
}

#[test]
fn a_sink_that_loses_an_old_name_gets_the_new_one() {
    check(
        &volume(1, Arbiter),
        "c0 Mkdir d; c0 Mkdir e; c0 Write d/a s; mend; cut b1; c0 Write b; on Rename #: kill c0
         c0 RenameDirectory d e/e; mend; cut b0; c1 Rmdir d; mend; cut b2; c0 Rmdir e/e",
    );
}

#[test]
fn an_unacknowledged_unlink_does_not_revive_a_former_name() {
    check(
        &volume(1, Three),
        "c0 Mkdir d; c0 Write d/a; cut b0; c0 Write d/a w0; c0 Write d/c; mend; cut b1; c0 Rename d/a b; mend
         on c0>b1 Link: cut b2 then on b1 XattrOp #0 dirty [0, 0, -1]: kill c0; c0 Unlink b",
    );
}

#[test]
fn a_rename_keeps_a_directory_with_half_of_another_rename() {
    check(
        &volume(1, Three),
        "c0 Mkdir d; c0 Mkdir e; cut b0; c0 Write d/a w0 s; on c0>b1 Rename: kill c0; c0 Rename d/a e/a
         mend; cut b2; c0 Write d/c; mend; c1 RenameDirectory d e",
    );
}

#[test]
fn a_rename_between_subvolumes_keeps_the_only_good_copy() {
    check(
        &volume(2, Arbiter),
        "c0 Mkdir d; c1 Write d/a w0; cut b1; c0 Write b w0 s; mend
         on c0>b1 EntryLk #1: cut b0 then on c0>b1 Lookup #4: mend; c0 Rename b d/a",
    );
}

#[test]
fn a_rename_that_the_first_brick_made_alone_prevails() {
    check(
        &volume(1, TwoAuto),
        "c0 Mkdir d; c0 Write a w0; c0 Write d/a; cut b1; on XattrOp #1 dirty [0, 0, -1]: kill c0
         c0 Rename d/a a; c0 Unlink d/a; within 2: cut b1; c1 Unlink d/a",
    );
}

#[test]
fn the_old_name_of_an_undecided_rename_is_not_free() {
    check(
        &volume(1, Three),
        "c0 Mkdir d; c0 Mkdir e; c0 Mkdir e/e; c0 Write d/a s; cut b1; c0 Write b; on Rename #: kill c0
         c0 RenameDirectory d e/e; mend; cut b0; c1 Rmdir d",
    );
}

#[test]
fn a_stale_link_is_not_renamed_to_another_stale_one() {
    check(
        &volume(1, Three),
        "c1 Mkdir d; c0 Mkdir e; c0 Write d/a; c0 Link d/a e/a; cut b0; c0 Write d/a w0 s; c0 Unlink e/a
         mend; cut b2; c0 Unlink d/a; mend; cut b1; c0 Unlink e/a",
    );
}

#[test]
fn undoing_a_rename_restores_the_directory_that_a_majority_has() {
    check(
        &volume(1, Arbiter),
        "c0 Mkdir d; c0 Mkdir e; cut b0; c0 Write a; on c0>b2 Rename: kill c0; c0 RenameDirectory e d; mend
         c1 Stat e; mend; cut b1; c1 Rmdir d",
    );
}

#[test]
fn a_file_with_three_stale_names_keeps_one() {
    check(
        &volume(1, Arbiter),
        "c0 Mkdir d; c0 Write a w0 s; cut b1; c1 Rename a b; on c1>b0 Rename: kill c1; c1 Rename b d/b
         mend; cut b0; c0 Write d/b; mend; cut b2; c0 Unlink c",
    );
}

#[test]
fn a_file_with_three_names_loses_the_oldest() {
    check(
        &volume(1, Arbiter),
        "c0 Mkdir d; c0 Write d/b w0; c0 Write a w0; cut b1; c0 Rename a d/a; on Rename: kill b2
         c1 Rename d/a d/b; mend; cut b2; c0 Unlink d/c",
    );
}

#[test]
fn undoing_a_rename_leaves_a_source_with_its_target_name() {
    check(
        &volume(1, Arbiter),
        "c0 Mkdir d; c0 Write d/b w0; c0 Write a w0; cut b1; c0 Rename a d/a; on Rename: kill b2
         c1 Rename d/a d/b; mend; within 2: cut b2 then on Lookup: mend, cut b2; c1 Unlink d/b",
    );
}

#[test]
fn a_directory_returns_from_a_parked_tree() {
    check(
        &volume(2, Three),
        "c0 Mkdir e; c0 Mkdir e/e; cut b1; c0 RenameDirectory e/e d; c0 Rmdir e; on >b0 RmDir #0/d: kill c0
         c0 Rmdir d; mend; cut b2; c0 Unlink c",
    );
}

#[test]
fn a_directory_keeps_its_new_name_once_the_old_one_is_reused() {
    check(
        &Shape { shard_bytes: Some(4), ..volume(1, Three) },
        "c0 Mkdir d; c0 Mkdir e; c0 Mkdir e/e; c0 Write d/a s; cut b1; c0 Write b; on Rename #: kill c0
         c0 RenameDirectory d e/e; mend; within 12: power b2; c1 Mkdir d",
    );
}

#[test]
fn a_file_keeps_its_new_name_once_the_old_one_is_reused() {
    check(
        &volume(1, Arbiter),
        "c0 Mkdir d; c0 Write d/b w0; c0 Write a w0; cut b1; c0 Rename a d/a; on Rename: kill b2
         c1 Rename d/a d/b; mend; cut b2; c0 Stat d/a",
    );
}

#[test]
fn an_rmdir_waits_for_an_undecided_rename() {
    check(
        &volume(2, Three),
        "c0 Mkdir d; c0 Mkdir e; c0 Mkdir e/e; cut b1; c0 Write b; on Rename #: kill c0
         c0 RenameDirectory d e/e; mend; cut b0; c1 Rmdir d",
    );
}

#[test]
fn concurrent_heals_do_not_park_both_names_of_a_directory() {
    check(
        &volume(1, TwoFixed),
        "on c0>b0 MkDir: kill b0; c0 Mkdir e; c0 Stat e; c0 Mkdir d; c0 Write d/a s
         on c0>b1 Rename: kill b1; c0 RenameDirectory d e/d",
    );
}

#[test]
fn a_file_from_before_a_power_cut_does_not_take_a_last_name() {
    check(
        &volume(1, Arbiter),
        "cut b0; c0 Write c; mend; cut b2; c0 Unlink c; mend; c0 Write a; c0 Write b; sync; c0 Unlink b
         c0 Write b; cut b1; c0 Write b w0 s; mend; on c0>b2 Rename: kill c0; c0 Rename b a; power b1",
    );
}

#[test]
fn a_name_in_a_removed_directory_does_not_count() {
    check(
        &volume(1, Three),
        "c0 Mkdir d; c0 Mkdir e; cut b0; c0 Write d/a w0 s; on c0>b1 Rename: kill c0; c0 Rename d/a e/a
         mend; cut b2; c0 Write d/c; mend; c1 Rmdir e",
    );
}
