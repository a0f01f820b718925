//! Snapshots of a resource's state, for tools, metrics and tests.

use std::net::SocketAddr;

use drbd_format::names::{ConnectionState, DiskState, Role};
use serde::{Deserialize, Serialize};
use units::SectorRange;

use crate::admin::ReplicationProtocol;

/// The state of one resource and its volumes.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub struct ResourceStatus {
    pub name: String,
    /// Primary if any local volume is Primary.
    pub role: Role,
    /// The highest role among the peer's volumes.
    pub peer_role: Role,
    /// The state of the connection as a whole. Resync states appear only per device.
    pub connection: ConnectionState,
    /// The replication protocol, or `None` if the resource has no network configuration.
    pub protocol: Option<ReplicationProtocol>,
    /// The local and the peer's address, if the network is configured.
    pub addresses: Option<(SocketAddr, SocketAddr)>,
    /// The status of each of the resource's volumes, sorted by volume number.
    pub devices: Vec<DeviceStatus>,
}

/// The state and counters of one volume on this node.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub struct DeviceStatus {
    /// The volume number within the resource.
    pub volume: u16,
    /// The N in /dev/drbdN.
    pub minor: u32,
    pub role: Role,
    pub peer_role: Role,
    /// The connection state, including the resync and verify states.
    pub connection: ConnectionState,
    pub disk: DiskState,
    pub peer_disk: DiskState,
    /// The device size, or 0 while it is unknown.
    pub size_sectors: u64,
    /// The logical block size: the larger of the two disks' block sizes.
    #[serde(default)]
    pub block_bytes: u32,
    /// The path of the backing device, or empty if there is none.
    pub backing: String,
    /// The generation UUIDs: current, bitmap, and two history entries.
    pub uuids: [u64; 4],
    /// The metadata flags (`MDF_*`).
    pub md_flags: u32,
    /// The flags that follow the protocol letter in /proc/drbd.
    pub flags: DeviceFlags,
    pub counters: Counters,
    /// The progress of a running resync or online verify.
    pub sync: Option<SyncProgress>,
    /// At attach time, the metadata showed that this node had stopped as a Primary without a peer. Set by the
    /// daemon.
    #[serde(default)]
    pub was_degraded: bool,
    /// The device was Primary under the daemon's previous worker, and its I/O waits until it is promoted
    /// again. Set by the daemon.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_recovering: bool,
    /// The sectors that the local disk cannot read, or lacks because its sync source could not read them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unreadable: Vec<SectorRange>,
    /// The resync has copied everything but unreadable sectors.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub awaits_unreadable: bool,
    /// A verify has found blocks that differ, and no resync has made them equal.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_differences: bool,
}

/// The reasons why I/O or a resync is suspended, as /proc/drbd shows them.
#[derive(Clone, Copy, Debug, Default, Deserialize, PartialEq, Eq, Serialize)]
pub struct DeviceFlags {
    /// Application I/O is suspended or the write lease has expired (`s` instead of `r`).
    pub io_suspended: bool,
    /// I/O is suspended by `suspend-io`.
    #[serde(default)]
    pub suspended_user: bool,
    /// I/O is suspended because no UpToDate data is reachable.
    #[serde(default)]
    pub suspended_no_data: bool,
    /// I/O is suspended until the lost peer is fenced.
    #[serde(default)]
    pub suspended_fencing: bool,
    /// The resync waits for a `resync-after` dependency (flag `a`).
    pub resync_after: bool,
    /// The peer has paused the resync (flag `p`).
    pub resync_paused_by_peer: bool,
    /// `pause-sync` on this node has paused the resync (flag `u`).
    pub resync_paused_by_user: bool,
    /// Activity log updates are suspended (the final flag `s`).
    pub al_suspended: bool,
}

/// The per-device counters of /proc/drbd.
#[derive(Clone, Copy, Debug, Default, Deserialize, PartialEq, Eq, Serialize)]
pub struct Counters {
    /// `ns`: data sent to the peer.
    pub sent_kib: u64,
    /// `nr`: data received from the peer.
    pub received_kib: u64,
    /// `dw`: data written to the local disk.
    pub disk_written_kib: u64,
    /// `dr`: data read from the local disk.
    pub disk_read_kib: u64,
    /// `al`: activity log transactions written.
    pub al_writes: u64,
    /// `bm`: bitmap pages written.
    pub bm_writes: u64,
    /// `lo`: operations pending on the local disk.
    pub local_count: u64,
    /// `pe`: requests that the peer has not answered.
    pub pending: u64,
    /// `ua`: requests from the peer that this node has not answered.
    pub unacked: u64,
    /// `ap`: application requests in flight.
    pub application_pending: u64,
    /// `ep`: epochs that the peer has not confirmed; at least 1.
    pub epochs: u64,
    /// `wo`: the write ordering method.
    pub write_ordering: WriteOrdering,
    /// `oos`: data marked as out of sync.
    pub out_of_sync_kib: u64,
}

/// The method that keeps the peer's epochs in order on the local disk.
#[derive(Clone, Copy, Debug, Default, Deserialize, PartialEq, Eq, Serialize)]
pub enum WriteOrdering {
    /// The disk is flushed between epochs.
    #[default]
    Flush,
    /// Each epoch's writes complete before it is confirmed, without a flush.
    Drain,
    /// Writes from the peer may reach the local disk in any order, even across epochs (`WO_NONE`).
    None,
}

/// The progress of a resync or an online verify.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Eq, Serialize)]
pub struct SyncProgress {
    /// The amount of data that the resync or verify had to process when it started.
    pub total_kib: u64,
    pub left_kib: u64,
    /// The speed over roughly the last 20 seconds.
    pub speed_kib_per_s: u64,
    /// The average speed since the start, without pauses.
    pub average_kib_per_s: u64,
    /// The rate that the resync controller aims at. Set only on a sync target or verify source.
    pub wanted_kib_per_s: Option<u64>,
    /// The estimated seconds until completion, at the recent speed.
    pub finish_s: u64,
    /// The resync or online verify has made no progress for three minutes.
    pub is_stalled: bool,
}
