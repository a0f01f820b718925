//! Scripts for sharded volumes. Each block is in a shard of its own.

use super::{check, volume};
use crate::gluster::shape::{Rebalance, Replication, Shape};

fn sharded(subvolumes: usize, replication: Replication) -> Shape {
    Shape { shard_bytes: Some(4), ..volume(subvolumes, replication) }
}

#[test]
fn a_write_completes_a_size_that_reached_only_some_replicas() {
    check(
        &sharded(1, Replication::Three),
        "c0 Write a w0; on c0>b0 XattrOp #1: kill c0; c0 Write a w1; c1 Write a w1 !; cut b0; c1 Read a !",
    );
}

#[test]
fn a_shard_that_another_client_has_replaced_is_resolved_again() {
    check(
        &sharded(2, Replication::Single),
        "c0 Write a w2 r r w2 r w2 r &; c1 Write a t0 w2 t1 w2; c0 Read a !",
    );
}

#[test]
fn a_dead_clients_deletion_is_finished() {
    check(&sharded(1, Replication::Three), "c0 Write a w1 w2; within 20: kill c0; c0 Unlink a");
}

#[test]
fn an_fsync_covers_the_shards_and_the_size() {
    check(&sharded(2, Replication::Single), "c0 Write a w1 w2 s; power b0; power b1; c1 Read a !");
}

#[test]
fn a_later_fdatasync_covers_what_has_changed_in_the_base_file() {
    for replication in [Replication::Single, Replication::TwoAuto] {
        for change in ["w0", "w2", "t1 w1"] {
            let script = format!("c0 Write a w0 w1 s d d {change} d; power b0; power b1; c1 Read a !");
            check(&sharded(2, replication), &script);
        }
    }
}

#[test]
fn a_later_fdatasync_covers_the_size_that_another_client_has_stored() {
    for replication in [Replication::Single, Replication::TwoAuto] {
        check(
            &sharded(2, replication),
            "c0 Write a w1 s d d p r w2 d &; wait 100 &; c1 Write a w2; power b0; power b1; c1 Read a !",
        );
    }
}

#[test]
fn the_size_follows_a_migrating_base_file() {
    check(
        &Shape { rebalance: Some(Rebalance::RemoveBrick), ..sharded(2, Replication::TwoAuto) },
        "c0 Write a w0; c0 Write b w0; c0 Write c w0; remount; c3 rebalance &; until c3>b2 Open &
         c0 Write a w1 w2 &; c0 Write b w1 t1 w2 &; c1 Write c w2",
    );
}

#[test]
fn a_dead_writer_leaves_no_shard_beyond_a_concurrent_truncation() {
    check(
        &sharded(1, Replication::Three),
        "c0 Write a w2; on c1>b0 MkNod: kill c1; c1 Write a w1 &; c0 Write a t0",
    );
}

#[test]
fn a_truncation_of_an_unlinked_open_file_succeeds_or_has_no_effect() {
    check(
        &sharded(1, Replication::Three),
        "c0 Write a w0; c0 Write a w0 r r r r r r r r r r r r &; c1 Truncate a &; c1 Unlink a",
    );
}

#[test]
fn an_interrupted_truncation_keeps_the_only_good_copy_of_a_shard() {
    check(
        &sharded(1, Replication::Arbiter),
        "c0 Write a w1; cut b1; c0 Write a w1; mend; within 12: kill c0; c0 Write a t1",
    );
}

#[test]
fn a_shard_that_a_truncation_has_only_emptied_is_removed_later() {
    check(
        &sharded(1, Replication::Arbiter),
        "c0 Write a w1 w2; cut b1; c0 Write a w1; within 20: kill c0; c0 Write a t0",
    );
}

#[test]
fn a_rename_over_a_new_file_leaves_no_shard_of_a_dead_writer() {
    check(
        &sharded(1, Replication::Single),
        "c0 Write a w0; c0 Rename a b &; until c0>b0 EntryLk &; until c0>b0 Lookup #0/b &; stall c0 b0 &
         c1 Write b w1 &; until c1>b0 Write &; kill c1",
    );
}

#[test]
fn a_removed_file_that_a_stale_brick_still_has_leaves_no_shard() {
    check(
        &sharded(1, Replication::Three),
        "c1 Write a; cut b0 c0; c1 Write a p w1 &; until c1>b0 Open &; c0 Unlink a",
    );
}

#[test]
fn a_file_does_not_grow_over_the_data_of_a_failed_write() {
    let shape = Shape { shard_bytes: Some(8), ..volume(1, Replication::Single) };
    check(&shape, "c0 Write a w0; on c0>b0 Write: kill c0; c0 Write a w1; c1 Write a t2 z1");
    check(&shape, "c0 Write a w0; on c0>b0 Write: kill c0; c0 Write a w1; c1 Write a w2 z1");
    check(
        &sharded(1, Replication::Three),
        "c0 Write a w0; on Write #3: kill c0; c0 Write a w1; c1 Write a t3 z1",
    );
}

#[test]
fn a_write_beyond_a_truncation_is_not_taken_for_a_failed_one() {
    let shape = Shape { shard_bytes: Some(6), ..volume(2, Replication::Single) };
    check(&shape, "c0 Write a w2 p w2 &; until Write &; c1 Write a t2 p p t3 &; until to 2 &; stall c0 b0");
    check(&shape, "c0 Write a w2 p w2 &; until Write &; c1 Write a t2 p p t3 &; until to 2 &; stall c0 b1");
}

#[test]
fn a_marker_stays_if_a_brick_is_lost_while_a_deletion_is_resumed() {
    check(
        &sharded(1, Replication::Three),
        "c0 Write a w1; c0 Unlink a &; until Unlink internal/#1.1 &; kill c0
         c1 Stat a &; until b2 Lookup internal/#1.1 &; cut b2; c1 Write a p",
    );
}

#[test]
fn a_marker_that_comes_back_without_its_xattrs_is_removed() {
    check(
        &sharded(1, Replication::Three),
        "c0 Write a w1; c0 Link a b; c0 Unlink b; cut b1; on b2 MkNod internal/#1: kill c0; c0 Unlink a; mend
         c1 Stat a &; until b1 MkNod internal/#1 &; kill b1; c1 Unlink a &; until Unlink internal/#1: &; kill c1",
    );
}

#[test]
fn a_handle_that_a_killed_brick_has_left_does_not_keep_the_shards() {
    for replication in [Replication::Single, Replication::Three] {
        check(&sharded(1, replication), "c0 Write a w1 w2; within 12: kill b0; c0 Unlink a");
    }
}

#[test]
fn a_replica_that_only_one_brick_blames_gets_the_right_size() {
    check(
        &sharded(1, Replication::Three),
        "c0 Write a w0; cut b2; on c0>b0 XattrOp #1 dirty [0, -1, 0]: kill c0; c0 Write a t0; mend
         c1 Write a w0 !; cut b0; c1 Stat a !",
    );
}

#[test]
fn a_truncation_removes_a_shard_that_only_a_disconnected_brick_has() {
    check(
        &sharded(1, Replication::Three),
        "c0 Write a w0; on c0>b1 MkNod internal/#1.2: kill c0; c0 Write a w2; cut b1; c1 Write a t1; mend",
    );
}

#[test]
fn an_interrupted_truncation_leaves_enough_fragments_of_a_shard() {
    check(
        &sharded(1, Replication::Dispersed(3, 2)),
        "c0 Write a w0; cut b0; cut b4; c0 Write a w2; mend; c0 Read a; within 12: kill c0; c0 Write a t1",
    );
}

#[test]
fn a_handle_without_a_name_does_not_keep_a_parked_file() {
    check(
        &sharded(1, Replication::TwoAuto),
        "c0 Write a w1; cut b1; c0 Write b; on c0>b0 Unlink #0/a: kill b0; c0 Unlink a; mend",
    );
}

#[test]
fn the_size_comes_from_good_metadata_while_no_brick_has_good_data() {
    check(
        &sharded(1, Replication::Three),
        "c0 Write a w0; cut b2; c0 Write a w0; mend; cut b0; c0 Write a w0 w1; mend
         c1 Write a p w2 &; until c1>b1 Open &; on c1>b1 Lookup #1: kill b1",
    );
}

#[test]
fn a_power_cut_during_a_truncation_does_not_bring_a_shard_back() {
    check(
        &sharded(1, Replication::Three),
        "c0 Write a w1 s; sync; on c0>b1 FTruncate #1: power b0; c0 Write a t0 p t0 s w2 r",
    );
}

#[test]
fn a_marker_outlasts_the_remnant_of_a_dispersed_file() {
    check(
        &sharded(1, Replication::Dispersed(2, 1)),
        "c0 Write a w1; cut b2; c0 Write a w0; mend; on c0>b0 Unlink #0/a: kill c0; c0 Unlink a; c0 Write b p",
    );
}

#[test]
fn a_shard_directory_that_a_power_cut_has_undone_is_restored() {
    for replication in [Replication::Three, Replication::Dispersed(2, 1)] {
        for script in [
            "c0 Write a w0; sync; on c0>b1 MkNod: power b0, cut b1; c0 Write a w1; mend; c0 Write a w1 w2 r !",
            "c0 Write a w0; sync; c0 Write a w1; power b0; power b1; c0 Write b w1 s r !",
        ] {
            check(&sharded(1, replication), script);
        }
    }
}

#[test]
fn a_healed_size_survives_a_power_cut() {
    check(
        &sharded(1, Replication::Three),
        "c0 Write a w2 s; cut b0; c0 Write a t2; mend; c0 Write a s; on c2>b0 XattrOp #1: power b0; c2 heal b1
         c1 Write a w0; c1 Stat a",
    );
}

#[test]
fn a_change_that_relies_on_an_interrupted_size_update_lasts() {
    for (first, change) in [("w1", "w2"), ("w2", "t0")] {
        for (missed, next) in [(0, 1), (2, 0)] {
            let script = format!(
                "c0 Write a {first}; sync; within 30: cut b{missed}, kill c0; c0 Write a {change}; mend
                 c1 Write a {change}; wait 2500; cut b{next}; c0 Stat a"
            );
            check(&Shape { shard_bytes: Some(6), ..sharded(1, Replication::Dispersed(2, 1)) }, &script);
        }
    }
}

#[test]
fn an_interrupted_truncation_does_not_undo_a_concurrent_write() {
    check(
        &Shape { shard_bytes: Some(8), ..sharded(1, Replication::TwoAuto) },
        "c0 Write a w2; cut b1 c1; c1 Chmod a; c1 Write a p w2 &; wait 80 &; c0 Write a t1 &
         until c0>b0 EntryLk internal &; stall c0 b0 &; stall c0 b1 &; on c0>b0 Unlink: kill c0",
    );
}

#[test]
fn a_replica_that_misses_an_fsync_does_not_restore_the_old_size() {
    check(
        &sharded(1, Replication::Three),
        "c0 Write a w1 s; sync; c0 Write a t1 p s &; wait 150 &; cut b1; power b1; mend; c1 Stat a",
    );
}

#[test]
fn a_truncation_is_not_repeated_after_its_size_lock_is_lost() {
    check(
        &Shape { shard_bytes: Some(12), ..sharded(1, Replication::Three) },
        "c0 Write a; on c0>b0 Write: kill c0; c0 Write a w0; cut b2 c1
         c1 Write a t2 &; until c1>b0 FXattrOp &; stall c1 b0 &; cut b1 c1 &; mend &; wait 20 &
         cut b0 c0 &; c0 Write a w0 s",
    );
}

#[test]
fn a_shard_directory_that_was_created_twice_is_no_split_brain() {
    check(
        &sharded(1, Replication::Three),
        "c0 Write a; sync; cut b0; on c0>b2 XattrOp internal: kill c0, power b1; c0 Write a w1; mend
         cut b2; on c0>b0 XattrOp internal: kill c0, power b1; c0 Write a w1; mend; c1 Write a w1",
    );
}

#[test]
fn a_healed_unlink_leaves_no_parked_name_that_keeps_a_removed_file() {
    check(
        &sharded(1, Replication::Three),
        "c0 Write a w2; c0 Link a b; cut b1; c0 Unlink a; mend; c2 heal b0; cut b0; c0 Write b t0; mend
         cut b2; c0 Unlink b; mend; c2 heal b0",
    );
}

#[test]
fn a_dispersed_size_does_not_overshoot_when_the_bricks_settle_on_another() {
    check(
        &sharded(1, Replication::Dispersed(2, 1)),
        "on c0>b0 FXattrOp #1 fd 0 size 4: kill c0; c0 Write a t1
         c1 Write a t1 &; until c1>b0 FInodeLk #1 v-shard &; until c1>b2 Lookup #1 &; until c1>b2 Lookup #1 &
         wait 1 &; cut b2 &; on c1>b0 FXattrOp #1 fd 0 size 4: kill c1",
    );
}

#[test]
fn a_shard_is_not_created_after_the_size_lock_is_lost() {
    check(
        &sharded(1, Replication::Dispersed(2, 1)),
        "c1 Write b w1; c0 Write a t2; c1 Write a w2 &; until c1>b0 Lookup internal/#3.2 &; stall c1 b2 &
         cut b0 c1 &; cut b1 c1 &; mend &; c0 Write a t1 &; until c1>b1 MkNod &; wait 1 &; kill c1",
    );
}

#[test]
fn a_file_without_a_name_keeps_no_shard_beyond_its_size() {
    check(
        &sharded(1, Replication::Three),
        "c0 Write a w1; cut b1; c0 Write a w1 t0; c0 Write b; on Unlink #0/a: kill c0; c0 Unlink a
         mend; cut b0; c2 heal b2 full; mend; cut b2; c1 Write a",
    );
}

#[test]
fn a_verified_migration_has_one_size_after_a_power_cut() {
    check(
        &Shape { rebalance: Some(Rebalance::AddBrick), ..sharded(2, Replication::Single) },
        "c0 Write b w2 s; remount; c3 rebalance &; until c3>b0 Fsync #1 &; stall c3 b1 &; c1 Write b t0 &
         on c3>b1 GetXattr #1: kill c3, power b0; c0 Write b w1 s",
    );
}

#[test]
fn a_half_renamed_file_keeps_a_name_although_its_size_was_stored() {
    check(
        &sharded(1, Replication::Three),
        "c0 Mkdir d; c0 Mkdir e; cut b0; c0 Write d/a w0 s; on c0>b1 Rename: kill c0; c0 Rename d/a e/a
         mend; cut b1; c0 Write e/c; mend; cut b2; c0 Write d/c",
    );
}

#[test]
fn the_temporary_name_of_an_orphaned_handle_is_removed() {
    check(
        &sharded(1, Replication::Single),
        "c0 Write a w1; on c0>b0 Unlink #0/a: kill b0 then on Link internal/#1.0: kill c0; c0 Unlink a; wait 1500",
    );
}

#[test]
fn a_marker_that_could_not_be_stored_is_stored_later() {
    check(
        &sharded(1, Replication::TwoAuto),
        "c1 Unlink a; on c0>b0 Unlink #0/a: kill b0 then on Link internal/#1.0: kill c0; c0 Unlink a",
    );
}

#[test]
fn a_file_without_shards_is_truncated_while_another_subvolume_is_down() {
    check(&sharded(2, Replication::Single), "c0 Write a w0; cut b1; c0 Write a t0 !");
}
