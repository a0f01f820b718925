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
