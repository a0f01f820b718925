//! The scenarios: which programs meet which fault on which kind of storage.

use super::pool::Shape;
use super::programs::Program::{self, Appender, Chmod, Close, Cp, Fcntl, Flock, Fsync, Git, Image};
use super::programs::Program::{OpenCopy, Queue, Rename, Rsync, Sqlite, Syncfs, SyncfsData, Tar};
use super::safeguards::Safeguard::{self, GeoReplication, Snapshots};
use super::verdict::Finding;
use super::volume::Change::{AddReplicas, AddSet, RemoveReplicas, RemoveSet, Replace, Reset};
use super::volume::Fault::{Change, ClientOutage, ClientPowerCut, FrozenBrick, FrozenClient, FullDisk};
use super::volume::Fault::{PoolPowerCut, Rot, ServerOutage, ServerPowerCut};
use super::{Trial, gfs2, shared_limits, volume};

/// One scenario.
pub struct Day {
    pub name: &'static str,
    pub quick: bool,
    pub plan: Plan,
}

#[derive(Clone, Copy)]
pub enum Plan {
    Volume {
        programs: &'static [Program],
        shape: Shape,
        fault: volume::Fault,
    },
    Gfs2 {
        programs: &'static [Program],
        fault: gfs2::Fault,
    },
    /// Provokes a loss that the original must show.
    SharedLimit(fn(&Trial<'_>) -> anyhow::Result<Finding>),
}

const fn volume(name: &'static str, fault: volume::Fault, programs: &'static [Program], shape: Shape) -> Day {
    Day { name, quick: false, plan: Plan::Volume { programs, shape, fault } }
}

const fn gfs2(name: &'static str, fault: gfs2::Fault, programs: &'static [Program]) -> Day {
    Day { name, quick: false, plan: Plan::Gfs2 { programs, fault } }
}

const fn limit(name: &'static str, provoke: fn(&Trial<'_>) -> anyhow::Result<Finding>) -> Day {
    Day { name, quick: false, plan: Plan::SharedLimit(provoke) }
}

const fn quick(day: Day) -> Day {
    Day { quick: true, ..day }
}

const ONE_BRICK: Shape = Shape { kind: "", set_size: 1, sets: 1, options: &[], safeguard: None };
pub const DISTRIBUTED: Shape = Shape { sets: 3, ..ONE_BRICK };
pub const REPLICA_2: Shape = Shape { kind: "replica 2", set_size: 2, ..ONE_BRICK };
pub const REPLICA_3: Shape = Shape { kind: "replica 3", set_size: 3, ..ONE_BRICK };
const ARBITER: Shape = Shape { kind: "replica 3 arbiter 1", ..REPLICA_3 };
pub const TWO_BY_TWO: Shape = Shape { sets: 2, ..REPLICA_2 };
const DISPERSED: Shape = Shape { kind: "disperse 3 redundancy 1", set_size: 3, ..ONE_BRICK };
const SHARDED: Shape =
    Shape { options: &["features.shard on", "features.shard-block-size 4MB"], ..REPLICA_2 };

const SIGNED: Shape = Shape { options: &[volume::SIGNS_AT_ONCE], ..REPLICA_3 };

const fn guarded(safeguard: Safeguard, shape: Shape) -> Shape {
    Shape { safeguard: Some(safeguard), ..shape }
}

const COPIES: &[Program] = &[Tar, Cp, Rsync];
const DATABASES: &[Program] = &[Git, Sqlite];
const WRITERS: &[Program] = &[Appender, Image];
const LOCKS: &[Program] = &[Flock, Fcntl];
const SYNCED: &[Program] = &[Fsync, Image];
const MIXED: &[Program] = &[Tar, Sqlite, Appender, Image, Queue, Flock];
/// Neither implementation migrates a file that a program keeps locked, and both then refuse `remove-brick commit`.
const MIXED_WITHOUT_LOCKS: &[Program] = &[Tar, Appender, Image, Queue];

pub const DAYS: &[Day] = &[
    volume("outage-5s-mixed", ClientOutage(5), MIXED, REPLICA_2),
    quick(volume("outage-12s-appender", ClientOutage(12), &[Appender], ONE_BRICK)),
    quick(volume("outage-20s-queue", ClientOutage(20), &[Queue], ONE_BRICK)),
    volume("outage-20s-copies", ClientOutage(20), COPIES, DISTRIBUTED),
    volume("outage-20s-sharded", ClientOutage(20), WRITERS, SHARDED),
    volume("outage-30s-databases", ClientOutage(30), DATABASES, REPLICA_3),
    volume("outage-30s-locks", ClientOutage(30), LOCKS, REPLICA_2),
    volume("outage-30s-dispersed", ClientOutage(30), WRITERS, DISPERSED),
    volume("outage-60s-copies", ClientOutage(60), COPIES, REPLICA_2),
    volume("outage-60s-queue", ClientOutage(60), &[Queue], REPLICA_2),
    volume("outage-60s-databases", ClientOutage(60), DATABASES, ONE_BRICK),
    volume("outage-60s-writers", ClientOutage(60), WRITERS, REPLICA_2),
    volume("outage-60s-locks", ClientOutage(60), LOCKS, ONE_BRICK),
    volume("server-outage-20s-distributed", ServerOutage(20), MIXED, DISTRIBUTED),
    volume("server-outage-20s-dispersed", ServerOutage(20), MIXED, DISPERSED),
    volume("server-outage-60s-arbiter", ServerOutage(60), MIXED, ARBITER),
    volume("frozen-client-20s-writers", FrozenClient(20), WRITERS, REPLICA_2),
    volume("frozen-client-20s-copies", FrozenClient(20), COPIES, ONE_BRICK),
    volume("frozen-client-20s-queue", FrozenClient(20), &[Queue], DISTRIBUTED),
    quick(volume("frozen-client-35s-locks", FrozenClient(35), LOCKS, ONE_BRICK)),
    volume("frozen-client-60s-locks", FrozenClient(60), LOCKS, REPLICA_2),
    volume("frozen-client-60s-writers", FrozenClient(60), WRITERS, ONE_BRICK),
    volume("frozen-brick-20s-mixed", FrozenBrick(20), MIXED, ONE_BRICK),
    volume("frozen-brick-30s-copies", FrozenBrick(30), COPIES, REPLICA_2),
    volume("frozen-brick-60s-mixed", FrozenBrick(60), MIXED, REPLICA_3),
    volume("full-disk-copies", FullDisk, COPIES, ONE_BRICK),
    quick(volume("full-disk-queue", FullDisk, &[Queue], ONE_BRICK)),
    volume("full-disk-databases", FullDisk, DATABASES, REPLICA_2),
    volume("full-disk-writers", FullDisk, WRITERS, REPLICA_2),
    volume("full-disk-dispersed", FullDisk, &[Cp, Close, Fsync], DISPERSED),
    volume("client-power-cut-after-close", ClientPowerCut, &[Close], REPLICA_2),
    volume("client-power-cut-after-rename", ClientPowerCut, &[Rename], DISTRIBUTED),
    volume("client-power-cut-after-syncfs", ClientPowerCut, &[Syncfs, SyncfsData], ONE_BRICK),
    volume("client-power-cut-after-chmod", ClientPowerCut, &[Chmod], ONE_BRICK),
    volume("client-power-cut-copies", ClientPowerCut, COPIES, ONE_BRICK),
    volume("client-power-cut-databases", ClientPowerCut, DATABASES, REPLICA_2),
    volume("server-power-cut-mixed", ServerPowerCut, MIXED, REPLICA_3),
    volume("pool-power-cut-one-brick", PoolPowerCut, SYNCED, ONE_BRICK),
    volume("pool-power-cut-replicas", PoolPowerCut, SYNCED, REPLICA_2),
    volume("bitrot-server-power-cut", ServerPowerCut, MIXED, SIGNED),
    volume("bitrot-pool-power-cut", PoolPowerCut, SYNCED, Shape { options: SIGNED.options, ..ONE_BRICK }),
    volume("bitrot-full-disk", FullDisk, WRITERS, SIGNED),
    volume("bitrot-on-one-replica", Rot, &[Tar, Sqlite, Image], SIGNED),
    volume("snapshots-server-power-cut", ServerPowerCut, MIXED, guarded(Snapshots, DISPERSED)),
    volume("snapshots-pool-power-cut", PoolPowerCut, SYNCED, guarded(Snapshots, REPLICA_2)),
    volume("snapshots-frozen-client", FrozenClient(20), WRITERS, guarded(Snapshots, SHARDED)),
    volume("snapshots-full-disk", FullDisk, WRITERS, guarded(Snapshots, REPLICA_2)),
    volume("geo-server-power-cut", ServerPowerCut, MIXED, guarded(GeoReplication, REPLICA_3)),
    volume("geo-pool-power-cut", PoolPowerCut, SYNCED, guarded(GeoReplication, REPLICA_2)),
    volume("geo-server-outage", ServerOutage(20), MIXED, guarded(GeoReplication, DISPERSED)),
    volume("geo-full-disk", FullDisk, WRITERS, guarded(GeoReplication, REPLICA_2)),
    volume("add-brick-distributed", Change(AddSet), MIXED, ONE_BRICK),
    volume("add-brick-replicated", Change(AddSet), MIXED, REPLICA_2),
    volume("remove-brick-distributed", Change(RemoveSet), MIXED_WITHOUT_LOCKS, DISTRIBUTED),
    volume("remove-brick-replicated", Change(RemoveSet), MIXED_WITHOUT_LOCKS, TWO_BY_TWO),
    volume("replace-brick-replicated", Change(Replace), MIXED, REPLICA_2),
    volume("replace-brick-dispersed", Change(Replace), MIXED, DISPERSED),
    volume("replace-brick-sharded", Change(Replace), WRITERS, SHARDED),
    volume("reset-brick-replicated", Change(Reset), MIXED, REPLICA_3),
    volume("replica-1-to-2", Change(AddReplicas("replica 2", 1)), MIXED, ONE_BRICK),
    quick(volume("replica-1-to-arbiter", Change(AddReplicas(ARBITER.kind, 2)), WRITERS, ONE_BRICK)),
    volume("replica-2-to-3", Change(AddReplicas("replica 3", 1)), MIXED, REPLICA_2),
    volume("replica-3-to-2", Change(RemoveReplicas(1)), MIXED, REPLICA_3),
    volume("replica-3-to-1", Change(RemoveReplicas(2)), MIXED, REPLICA_3),
    volume("replica-2-to-1", Change(RemoveReplicas(1)), MIXED, REPLICA_2),
    quick(gfs2("gfs2-copy-of-open-file", gfs2::Fault::None, &[OpenCopy])),
    gfs2("gfs2-full-disk-writers", gfs2::Fault::FullDisk, WRITERS),
    gfs2("gfs2-full-disk-copies", gfs2::Fault::FullDisk, &[Tar, Cp, Close]),
    gfs2("gfs2-power-cut-after-fsync", gfs2::Fault::PowerCut, &[Fsync, Image, Sqlite]),
    gfs2("gfs2-power-cut-after-rename", gfs2::Fault::PowerCut, &[Rename]),
    gfs2("gfs2-power-cut-after-syncfs", gfs2::Fault::PowerCut, &[Syncfs, SyncfsData]),
    limit("limit-forced-removal", shared_limits::forced_removal),
    limit("limit-only-current-replica-replaced", shared_limits::only_current_replica_replaced),
    limit("limit-unsynced-block", shared_limits::unsynced_block),
    quick(limit("limit-unsynced-files", shared_limits::unsynced_files)),
    limit("limit-half-a-rename", shared_limits::half_a_rename),
    limit("limit-renumbered-set", shared_limits::renumbered_set),
    limit("limit-missed-rename", shared_limits::missed_rename),
];
