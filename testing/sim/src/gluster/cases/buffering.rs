//! Scripts for write-behind and prefetching, whose preconditions few seeds meet.

use super::Replication::{self, Arbiter, Dispersed, Single, Three, TwoAuto};
use super::distribution::growing;
use super::{Shape, check, volume};

fn buffering(replication: Replication) -> Shape {
    Shape { writes_behind: true, ..volume(1, replication) }
}

#[test]
fn another_client_sees_buffered_writes() {
    check(&buffering(Single), "c0 Write a w0 w1 w2 w0 p &; wait 7 &; c1 Read a");
}

#[test]
fn a_successor_replays_buffered_writes_before_another_client_writes() {
    for replication in [Single, TwoAuto, Arbiter] {
        check(&buffering(replication), "c0 Write a w0 w1 w2 w0 p &; wait 7 &; kill c0 &; c1 Write a r w1");
    }
}

#[test]
fn buffered_writes_avoid_a_brick_that_has_lost_the_delegation() {
    for replication in [Single, Three] {
        check(&buffering(replication), "c0 Write a w0 w1 p &; wait 5 &; kill b0 &; wait 3 &; c1 Write a w1");
    }
}

#[test]
fn buffered_writes_and_locks_outlast_a_silence() {
    let script = "c0 Write a l w0 w1 w2 p w0 p s &; wait 100 &; silence c0 25 &; c1 Write a L r w1";
    check(&buffering(Three), script);
}

#[test]
fn prefetched_data_follows_changes() {
    check(
        &buffering(TwoAuto),
        "c0 Write a w0; c0 Write b w0; c0 Write c w0
         c0 List; c0 Read a; c0 Read b; c0 Write c w1; c0 Read c
         c0 List; c0 Read a; c0 Read b; c1 Write c w2; c0 Read c",
    );
}

#[test]
fn a_buffered_chmod_does_not_wait_for_a_migration_that_waits_for_it() {
    check(
        &Shape { writes_behind: true, ..growing(Single) },
        "c0 Write a w0; remount; c3 rebalance &; until c3>b0 RemoveXattr #1 &; stall c3 b1 &; c0 Write a w0 w1 m",
    );
}

/// Block 1 reaches into the first shard, and block 2 lies within it.
fn sharded(replication: Replication) -> Shape {
    Shape { shard_bytes: Some(7), ..buffering(replication) }
}

#[test]
fn appends_to_a_shard_precede_another_clients_changes() {
    check_appends(&sharded(Three));
}

#[test]
fn appends_to_fragments_precede_another_clients_changes() {
    check_appends(&buffering(Dispersed(2, 1)));
}

#[test]
fn appends_to_a_dispersed_shard_precede_another_clients_changes() {
    check_appends(&sharded(Dispersed(2, 1)));
}

fn check_appends(shape: &Shape) {
    check(shape, "c0 Write a t0 w0 w1 w2 p &; wait 12 &; c1 Write a r w2 r");
    check(shape, "c0 Write a t0 w0 w1 w2 p &; wait 12 &; kill c0 &; c1 Write a r w2 r");
    check(shape, "c0 Write a t0 w0 w1 w2 p &; wait 12 &; c1 Rename a b; c1 Read b");
}

#[test]
fn a_size_from_before_a_truncation_does_not_hide_appends_to_a_shard() {
    for access in ["r", "w2"] {
        let script = format!(
            "c1 Write a w0 w1 w2 s r p {access} p p p p r &; wait 100 &; c0 Write a t2 w2 t2 w2 p p p p r &
             until c0>b0 Write &; until c0>b0 Truncate &; until c0>b0 XattrOp &; stall c0 b0"
        );
        check(&sharded(Single), &script);
    }
}
