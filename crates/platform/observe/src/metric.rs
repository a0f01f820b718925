//! The catalogue of metrics. Every sample is labelled with its subject, as in `mirror="r0/0"` or `volume="www"`.

/// An OpenMetrics family.
#[derive(Debug)]
pub struct Metric {
    /// The family's name, without the `_total` of a counter. It ends with the unit, if there is one.
    pub name: &'static str,
    pub kind: MetricType,
    /// The `HELP` text, which is also the description in the manual.
    pub help: &'static str,
}

/// The OpenMetrics type of a family.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum MetricType {
    /// A value that only grows, and starts from zero after a restart.
    Counter,
    /// A value that goes up and down.
    Gauge,
}

macro_rules! metrics {
    ($($id:ident: $kind:ident $name:literal $help:literal;)*) => {
        $(
            #[doc = $help]
            pub const $id: Metric = Metric { name: $name, kind: MetricType::$kind, help: $help };
        )*

        /// Every metric that daemons measure, in the order of the manual.
        pub const ALL: &[Metric] = &[$($id),*];
    };
}

metrics! {
    MIRROR_CONNECTED: Gauge "lockstep_mirror_connected"
        "Whether the peer is connected.";
    MIRROR_PRIMARY: Gauge "lockstep_mirror_primary"
        "Whether this node is Primary.";
    MIRROR_UP_TO_DATE: Gauge "lockstep_mirror_up_to_date"
        "Whether the local disk is UpToDate.";
    MIRROR_SIZE_BYTES: Gauge "lockstep_mirror_size_bytes"
        "Size of the device.";
    MIRROR_OUT_OF_SYNC_BYTES: Gauge "lockstep_mirror_out_of_sync_bytes"
        "Data that differs from the peer's copy.";
    MIRROR_READ_BYTES: Counter "lockstep_mirror_read_bytes"
        "Data read from the local disk.";
    MIRROR_WRITTEN_BYTES: Counter "lockstep_mirror_written_bytes"
        "Data written to the local disk.";
    MIRROR_SENT_BYTES: Counter "lockstep_mirror_sent_bytes"
        "Data sent to the peer.";
    MIRROR_RECEIVED_BYTES: Counter "lockstep_mirror_received_bytes"
        "Data received from the peer.";
    MIRROR_ACTIVITY_LOG_WRITES: Counter "lockstep_mirror_activity_log_writes"
        "Updates of the activity log.";
    MIRROR_PENDING_REQUESTS: Gauge "lockstep_mirror_pending_requests"
        "Requests that the peer has not answered.";
    MIRROR_REQUESTS: Counter "lockstep_mirror_requests"
        "Application requests completed since this node became Primary.";
    MIRROR_REQUEST_MICROSECONDS: Counter "lockstep_mirror_request_microseconds"
        "Total time that application requests have spent in the daemon since this node became Primary.";
    CLUSTER_QUORATE: Gauge "lockstep_cluster_quorate"
        "Whether this node has quorum and may write.";
    CLUSTER_VOTES: Gauge "lockstep_cluster_votes"
        "Votes of this node's partition, including the witness's.";
    CLUSTER_QUORUM_VOTES: Gauge "lockstep_cluster_quorum_votes"
        "Votes needed for quorum.";
    CLUSTER_NODE_UP: Gauge "lockstep_cluster_node_up"
        "Whether the node is a member; by `node`.";
    CLUSTER_FENCED_NODES: Counter "lockstep_cluster_fenced_nodes"
        "Nodes that this node has fenced.";
    WITNESS_HEARTBEATS: Counter "lockstep_witness_heartbeats"
        "Valid heartbeats received.";
    WITNESS_NODES: Gauge "lockstep_witness_nodes"
        "Nodes that the witness hears.";
    RESOURCE_RUNNING: Gauge "lockstep_resource_running"
        "Whether the resource runs on this node.";
    RESOURCE_FAILURES: Gauge "lockstep_resource_failures"
        "Fail count on this node; 1000000 after a failed start.";
    LOCKSPACE_MEMBERS: Gauge "lockstep_lockspace_members"
        "Nodes in the lockspace.";
    LOCKSPACE_LOCKS: Gauge "lockstep_lockspace_locks"
        "Locks that this node holds or has requested.";
    LOCKSPACE_WAITING_LOCKS: Gauge "lockstep_lockspace_waiting_locks"
        "Lock requests of this node that are not granted yet.";
    FILESYSTEM_OPERATIONS: Counter "lockstep_filesystem_operations"
        "Requests from the kernel.";
    FILESYSTEM_OPERATION_MICROSECONDS: Counter "lockstep_filesystem_operation_microseconds"
        "Total time spent on requests from the kernel, without waits for file locks; estimated from one in 17.";
    FILESYSTEM_READ_BYTES: Counter "lockstep_filesystem_read_bytes"
        "Data that the kernel asked to read; hits in the page cache are not included.";
    FILESYSTEM_WRITTEN_BYTES: Counter "lockstep_filesystem_written_bytes"
        "Data that the kernel asked to write.";
    FILESYSTEM_SIZE_BYTES: Gauge "lockstep_filesystem_size_bytes"
        "Capacity (GFS2).";
    FILESYSTEM_FREE_BYTES: Gauge "lockstep_filesystem_free_bytes"
        "Free space (GFS2).";
    FILESYSTEM_BRICK_CONNECTED: Gauge "lockstep_filesystem_brick_connected"
        "Whether the mount reaches the brick (GlusterFS); by `brick`.";
    POOL_QUORATE: Gauge "lockstep_pool_quorate"
        "Whether the pool's configuration can be changed.";
    POOL_PEER_UP: Gauge "lockstep_pool_peer_up"
        "Whether the server's glusterd answers; by `peer`.";
    VOLUME_STARTED: Gauge "lockstep_volume_started"
        "Whether the volume is started.";
    BRICK_UP: Gauge "lockstep_brick_up"
        "Whether the brick's process is known to run, on any server; by `brick`.";
    BRICK_OPERATIONS: Counter "lockstep_brick_operations"
        "File operations served; by `brick`.";
    BRICK_OPERATION_MICROSECONDS: Counter "lockstep_brick_operation_microseconds"
        "Total time spent on file operations; by `brick`.";
    BRICK_READ_BYTES: Counter "lockstep_brick_read_bytes"
        "Data read by clients; by `brick`.";
    BRICK_WRITTEN_BYTES: Counter "lockstep_brick_written_bytes"
        "Data written by clients; by `brick`.";
    BRICK_CLIENTS: Gauge "lockstep_brick_clients"
        "Connected clients, including self-heal daemons; by `brick`.";
    BRICK_LOCKS: Gauge "lockstep_brick_locks"
        "Locks held or waited for; by `brick`.";
    BRICK_SIZE_BYTES: Gauge "lockstep_brick_size_bytes"
        "Capacity; by `brick`.";
    BRICK_FREE_BYTES: Gauge "lockstep_brick_free_bytes"
        "Space available to clients; by `brick`.";
    BRICK_PENDING_HEALS: Gauge "lockstep_brick_pending_heals"
        "Files whose changes another replica has missed, counted up to 100000; by `brick`.";
    VOLUME_SNAPSHOTS: Gauge "lockstep_volume_snapshots"
        "Snapshots of the volume, if it has any or a schedule.";
    VOLUME_SNAPSHOT_TIME: Gauge "lockstep_volume_snapshot_time_seconds"
        "When the newest snapshot was taken, or 0.";
    GEO_LAG: Gauge "lockstep_geo_lag_seconds"
        "The age up to which changes may be missing; by `secondary`, from the server that runs the session.";
    GEO_BACKLOG: Gauge "lockstep_geo_backlog_bytes"
        "Unread records in the bricks' journals; by `secondary`.";
    GEO_FAILURES: Gauge "lockstep_geo_failed_files"
        "Names and files that could not be copied, and are tried again; by `secondary`.";
    BITROT_DAMAGED_FILES: Gauge "lockstep_bitrot_damaged_files"
        "Copies that do not match their signatures; by `brick`.";
    BITROT_FOUND_FILES: Counter "lockstep_bitrot_found_files"
        "Damaged copies found; by `brick`.";
    BITROT_REPAIRED_FILES: Counter "lockstep_bitrot_repaired_files"
        "Damaged copies handed to self-heal; by `brick`.";
    BITROT_SIGNED_FILES: Counter "lockstep_bitrot_signed_files"
        "Files signed; by `brick`.";
    BITROT_UNSIGNED_FILES: Gauge "lockstep_bitrot_unsigned_files"
        "Files that wait for a signature; by `brick`.";
    SCRUB_RUNNING: Gauge "lockstep_scrub_running"
        "1 during a scrub; by `brick`.";
    SCRUB_FILES: Gauge "lockstep_scrub_files"
        "Files checked by the running or last scrub; by `brick`.";
    SCRUB_READ_BYTES: Counter "lockstep_scrub_read_bytes"
        "Data read by scrubs; by `brick`.";
    SCRUB_END_TIME: Gauge "lockstep_scrub_end_time_seconds"
        "When the last scrub ended, or 0; by `brick`.";
    HEAL_FILES: Counter "lockstep_heal_files"
        "Files healed by this server.";
    HEAL_COPIED_BYTES: Counter "lockstep_heal_copied_bytes"
        "Data copied by this server's heals.";
    HEAL_SPLIT_BRAIN_FILES: Gauge "lockstep_heal_split_brain_files"
        "Files in split brain at the last crawl of this server's bricks.";
    HEAL_FAILED_FILES: Gauge "lockstep_heal_failed_files"
        "Files that the last crawl of this server's bricks could not heal.";
    REBALANCE_FILES: Counter "lockstep_rebalance_files"
        "Files moved by this server.";
    REBALANCE_MOVED_BYTES: Counter "lockstep_rebalance_moved_bytes"
        "Data moved by this server.";
    REBALANCE_FAILURES: Counter "lockstep_rebalance_failures"
        "Files that this server could not move.";
}
