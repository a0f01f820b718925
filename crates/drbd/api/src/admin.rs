//! The requests and responses on the daemon's control socket. The commands correspond to those of
//! `drbdsetup`.

use std::net::SocketAddr;
use std::path::PathBuf;

use drbd_format::meta::{AlSize, Placement};
use serde::{Deserialize, Serialize};

use crate::secret::Secret;
use crate::status::ResourceStatus;

/// Path of the daemon's control socket, relative to Lockstep's runtime directory.
pub const SOCKET: &str = "drbd/control.sock";

/// Flags of `drbdsetup connect` that apply to the next handshake only (`connect_parms`).
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[serde(default, rename_all = "kebab-case")]
pub struct ConnectParams {
    /// Resolve a split brain by discarding this node's changes.
    pub discard_my_data: bool,
    /// Dry run: log the direction of the resync that would start, then disconnect.
    pub tentative: bool,
}

/// An administrative command to the DRBD daemon, sent over its control socket. Commands that set options
/// carry the complete set, not only the changes.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Command {
    /// Creates a resource. If the resource exists already, it keeps its options.
    NewResource {
        resource: String,
        #[serde(default)]
        options: ResourceOptions,
    },
    /// Replaces the options of a resource.
    ResourceOptions { resource: String, options: ResourceOptions },
    /// Adds a volume to a resource.
    NewMinor {
        resource: String,
        /// The N in /dev/drbdN.
        minor: u32,
        /// The volume number within the resource.
        volume: u16,
        /// The configuration has no `volume` section, so the symlink in /dev/drbd/by-res has no volume
        /// number.
        #[serde(default)]
        is_implicit: bool,
        /// The file name from `device /dev/drbd_NAME minor N`.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        alias: Option<String>,
    },
    /// Attaches a backing device.
    Attach {
        minor: u32,
        /// The backing device.
        disk: PathBuf,
        /// The device that holds the metadata; equal to `disk` for internal metadata.
        meta_disk: PathBuf,
        meta_index: MetaIndex,
        options: DiskOptions,
    },
    /// Detaches the backing device.
    Detach {
        minor: u32,
        /// Detach at once, without the peer's consent and without waiting for pending I/O.
        force: bool,
    },
    /// Replaces the disk options of an attached device.
    DiskOptions { minor: u32, options: DiskOptions },
    /// Configures the network and starts connecting to the peer.
    Connect {
        resource: String,
        local: SocketAddr,
        peer: SocketAddr,
        options: NetOptions,
        #[serde(rename = "meeting")]
        params: ConnectParams,
    },
    /// Replaces the net options of a configured connection.
    NetOptions { resource: String, options: NetOptions },
    /// Closes the connection and goes StandAlone.
    Disconnect {
        resource: String,
        /// Disconnect without the peer's consent.
        force: bool,
    },
    /// Promotes a device to Primary.
    Primary {
        minor: u32,
        /// Promote even if the data is not UpToDate, and declare it UpToDate.
        force: bool,
    },
    /// Demotes a device to Secondary.
    Secondary { minor: u32 },
    /// Demotes all volumes of a resource, or none if one of them is in use.
    SecondaryAll { resource: String },
    /// Pauses the device's resync until `ResumeSync`.
    PauseSync { minor: u32 },
    /// Resumes a resync that `PauseSync` paused.
    ResumeSync { minor: u32 },
    /// Discards the local data: starts a full resync from the peer.
    Invalidate { minor: u32 },
    /// Discards the peer's data: starts a full resync to the peer.
    InvalidateRemote { minor: u32 },
    /// Starts an online verify, which compares both disks block by block.
    Verify {
        minor: u32,
        /// The first sector to verify. `None` continues an interrupted verify, or starts at 0.
        start_sector: Option<u64>,
        /// The verify stops before this sector. `None` means the end of the device.
        stop_sector: Option<u64>,
    },
    /// Suspends application I/O on the whole resource.
    SuspendIo {
        /// The minor of any device of the resource. The command applies to the whole resource.
        minor: u32,
    },
    /// Resumes application I/O, whatever the reason for the suspension was.
    ResumeIo { minor: u32 },
    /// Until the resource is Secondary, fails I/O that would otherwise be suspended, so that applications can
    /// close the device.
    GiveUp {
        /// The minor of any one of the DRBD resource's devices. It only serves to identify the resource.
        minor: u32,
    },
    /// Renews the write lease, the time-limited permission from the cluster manager for this node to write.
    /// It applies to the resources with `fencing resource-and-stonith`.
    Permit {
        /// When this node's permission to write expires, in nanoseconds of `CLOCK_BOOTTIME`, which also runs
        /// during system suspend. `None` never expires.
        until_ns: Option<u64>,
    },
    /// Marks the local data as Outdated.
    Outdate { minor: u32 },
    /// Grows the device to fit enlarged backing devices, or sets an explicit size.
    Resize {
        minor: u32,
        #[serde(rename = "wish")]
        params: ResizeParams,
    },
    /// Starts a new data generation by generating a new current UUID.
    NewCurrentUuid {
        minor: u32,
        /// Declare both disks identical. On a new device this skips the initial resync.
        clear_bitmap: bool,
    },
    /// Removes a volume, which must be Diskless and Secondary.
    DelMinor { minor: u32 },
    /// Removes a resource, which must have no volumes and no connection.
    DelResource { resource: String },
    /// Demotes, disconnects, detaches and removes the resource.
    Down { resource: String },
    /// Long-polls for state changes. The daemon replies at once if `seen` is `None`, and otherwise at the
    /// next change or after a timeout.
    Follow {
        /// The number of state changes that the client has seen, from the `count` of the previous
        /// [`Response::Changes`].
        seen: Option<u64>,
    },
    /// Queries the state of one resource or of all.
    Status {
        /// The name of the resource to query, or `None` for all resources.
        resource: Option<String>,
    },
    /// Queries the configuration of one resource or of all.
    Show {
        /// The name of the resource to query, or `None` for all resources.
        resource: Option<String>,
    },
    /// Changes nothing. Refused if `command` would now be refused, as far as this node knows that in advance. It checks
    /// `Detach`, `Primary`, `Invalidate`, `InvalidateRemote` and `Verify`; any other passes.
    Check { command: Box<Command> },
    /// Changes nothing. Refused if an [`Upgrade`](Self::Upgrade) would now cost applications more than a pause.
    CheckUpgrade,
    /// Drains I/O and hands the block devices over to a newly started daemon binary.
    Upgrade,
    /// Stops the daemon. Refused while any resource is configured.
    Shutdown,
}

/// Reports that a resource changed its state or was removed.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub struct StateChange {
    pub resource: String,
    /// The new state, or `None` if the resource was removed.
    pub status: Option<ResourceStatus>,
}

/// The daemon's reply to a [`Command`].
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Response {
    /// The command succeeded or had nothing to do (`NO_ERROR`, `SS_SUCCESS`).
    Done {
        /// Warnings about a command that succeeded, for drbdsetup or drbdadm to print on stderr.
        warnings: Vec<String>,
    },
    /// The command was refused and changed nothing.
    Refused(Refusal),
    /// The reply to [`Command::Status`], sorted by resource name.
    Status(Vec<ResourceStatus>),
    /// The reply to [`Command::Show`], sorted by resource name.
    Configuration(Vec<Configuration>),
    /// The reply to a long poll for changes in the resources' states ([`Command::Follow`]).
    Changes {
        /// The total number of state changes so far. The client passes it as `seen` in its next
        /// [`Command::Follow`].
        count: u64,
        /// The state changes that the client has not seen yet. `None` if the daemon no longer has all of
        /// them, in which case the client must query the full status.
        changes: Option<Vec<StateChange>>,
    },
}

/// The current configuration of a resource, as `drbdsetup show` prints it.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub struct Configuration {
    pub name: String,
    #[serde(default)]
    pub options: ResourceOptions,
    /// The configuration of each of the resource's volumes, sorted by minor.
    pub minors: Vec<ConfiguredMinor>,
    /// The resource's network configuration, or `None` if it has none.
    pub connection: Option<ConfiguredConnection>,
}

/// The configuration of one volume.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub struct ConfiguredMinor {
    /// The N in /dev/drbdN.
    pub minor: u32,
    pub volume: u16,
    /// The configuration of the backing device, or `None` if none is attached.
    pub disk: Option<ConfiguredDisk>,
}

/// The configuration of an attached backing device.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub struct ConfiguredDisk {
    /// The backing device.
    pub disk: PathBuf,
    /// The device that holds the metadata.
    pub meta_disk: PathBuf,
    pub meta_index: MetaIndex,
    pub options: DiskOptions,
}

/// The network configuration of a resource, whether or not it is connected.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub struct ConfiguredConnection {
    pub local: SocketAddr,
    pub peer: SocketAddr,
    /// The net options. They include the shared secret, which must not be displayed.
    pub options: NetOptions,
}

/// The reason for a refused command, as a DRBD error code.
#[derive(Clone, Debug, Deserialize, PartialEq, Eq, Serialize)]
pub struct Refusal {
    /// An `enum drbd_state_rv` (negative) or `enum drbd_ret_code` (above 100), such as -2 "Need access to
    /// UpToDate data" or 158 "Unknown resource".
    pub code: i32,
    /// Additional text for the user; may be empty.
    pub detail: String,
}

/// The arguments of `drbdsetup resize` (`struct resize_parms`).
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct ResizeParams {
    /// The new size. 0 selects the largest size that both disks allow.
    pub size_sectors: u64,
    /// While disconnected, assume that the peer's disk is as large as the local one. Also allows changing the
    /// activity log's size.
    pub assume_peer_has_space: bool,
    /// Treat the added space as in sync, so that it is not resynced.
    pub assume_clean: bool,
    /// The new number of activity log stripes. `None` keeps the current number.
    pub al_stripes: Option<u32>,
    /// The new size of an activity log stripe. `None` keeps the current size.
    pub al_stripe_size_kib: Option<u32>,
}

impl ResizeParams {
    /// Returns the requested activity log size if it differs from `present`.
    pub fn new_al_size(&self, present: AlSize) -> Option<AlSize> {
        let stripe_size_4k = self.al_stripe_size_kib.map_or(present.stripe_size_4k, |kib| kib / 4);
        let wanted = AlSize { stripes: self.al_stripes.unwrap_or(present.stripes), stripe_size_4k };
        (wanted != present).then_some(wanted)
    }
}

/// The location of the metadata on its device (the `meta-disk` setting).
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum MetaIndex {
    /// The metadata is at the end of the backing device (`meta-disk internal`).
    Internal,
    /// On a dedicated device, with a flexible size.
    FlexExternal,
    /// In the given 128 MiB slot of a shared metadata device.
    Index(u32),
}

impl From<MetaIndex> for Placement {
    fn from(index: MetaIndex) -> Self {
        match index {
            MetaIndex::Internal => Self::Internal,
            MetaIndex::FlexExternal => Self::FlexExternal,
            MetaIndex::Index(slot) => Self::Indexed(slot),
        }
    }
}

/// The `options` section of a resource. The defaults are those of DRBD 8.4.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct ResourceOptions {
    /// What happens to I/O when no UpToDate data is reachable (`enum drbd_on_no_data`): 0 fails it, 1
    /// suspends it.
    pub on_no_data_accessible: u32,
    /// The CPU affinity of the resource's thread, as a hexadecimal mask. Empty allows all CPUs.
    pub cpu_mask: String,
}

/// The `disk` section, in the units of the configuration file. The defaults are those of DRBD 8.4
/// (`drbd_limits.h`).
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct DiskOptions {
    /// The device size. 0 selects the largest possible size.
    pub size_sectors: u64,
    /// The fixed resync rate, or the initial rate of the resync controller.
    pub resync_rate_kib_per_s: u32,
    /// The minor of a device that must finish its resync before this one may resync.
    pub resync_after: Option<u32>,
    /// The number of 4 MiB extents in the activity log.
    pub al_extents: u32,
    /// The fencing policy for a lost peer (`enum drbd_fencing_p`).
    pub fencing: u32,
    /// The reaction to an I/O error of the backing device (`enum drbd_io_error_p`).
    pub on_io_error: u32,
    /// The backing device is detached if a request takes longer than this many tenths of a second. 0 disables
    /// the timeout.
    pub disk_timeout_ds: u32,
    /// Selects the node that serves a read when both are UpToDate (`enum drbd_read_balancing`).
    pub read_balancing: u32,
    /// Flush the backing device where write ordering requires it.
    pub disk_flushes: bool,
    /// Without flushes, order writes by draining each epoch before the next starts.
    pub disk_drain: bool,
    /// Flush the metadata device after metadata writes.
    pub md_flushes: bool,
    /// Write the activity log. Without it, a crash of the Primary causes a full resync.
    pub al_updates: bool,
    /// The resync controller's planning horizon in tenths of a second. 0 disables the controller and selects
    /// the fixed rate.
    pub c_plan_ahead_ds: u32,
    /// The resync controller's target for the delay of requests, in tenths of a second. Used if the fill
    /// target is 0.
    pub c_delay_target_ds: u32,
    /// The amount of resync data that the controller tries to keep in flight.
    pub c_fill_target_sectors: u32,
    /// The upper limit for the resync controller's rate.
    pub c_max_rate_kib_per_s: u32,
    /// The resync is throttled to this rate while applications use the device. 0 disables throttling.
    pub c_min_rate_kib_per_s: u32,
    /// Thin resync: the target requests chunks of this size and discards those that hold only zeroes. 0
    /// disables thin resync.
    pub rs_discard_granularity_bytes: u32,
    /// Trust that discarded blocks read as zeroes. Otherwise zeroes are written instead of a discard.
    pub discard_zeroes_if_aligned: bool,
}

impl Default for DiskOptions {
    fn default() -> Self {
        Self {
            size_sectors: 0,
            resync_rate_kib_per_s: 250,
            resync_after: None,
            al_extents: 1237,
            fencing: 0,
            on_io_error: 2,
            disk_timeout_ds: 0,
            read_balancing: 0,
            disk_flushes: true,
            disk_drain: true,
            md_flushes: true,
            al_updates: true,
            c_plan_ahead_ds: 20,
            c_delay_target_ds: 10,
            c_fill_target_sectors: 100,
            c_max_rate_kib_per_s: 100 * 1024,
            c_min_rate_kib_per_s: 250,
            rs_discard_granularity_bytes: 0,
            discard_zeroes_if_aligned: true,
        }
    }
}

/// `protocol A|B|C`, which decides when a write completes. The wire encoding is 1, 2 and 3.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub enum ReplicationProtocol {
    /// Asynchronous: a write completes when it is on the local disk and in the send buffer.
    A,
    /// Memory-synchronous: a write completes when it is on the local disk and the peer has received it.
    B,
    /// Synchronous: a write completes when it is on both disks.
    C,
}

/// The `net` section, in the units of the configuration file. The defaults are those of DRBD 8.4.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct NetOptions {
    pub protocol: ReplicationProtocol,
    /// The hash for challenge-response authentication. Empty disables authentication.
    pub cram_hmac_alg: String,
    /// The key for authentication, at most 64 bytes.
    pub shared_secret: Secret,
    /// How long the peer may take to answer, in tenths of a second. See also `ko_count`.
    pub timeout_ds: u32,
    /// Seconds between keep-alive pings on an idle connection.
    pub ping_int_s: u32,
    /// Tenths of a second to wait for the answer to a ping.
    pub ping_timeout_ds: u32,
    /// Seconds between connection attempts.
    pub connect_int_s: u32,
    /// Allow both nodes to be Primary at the same time.
    pub allow_two_primaries: bool,
    /// The split-brain recovery policy if neither node is Primary (`enum drbd_after_sb_p`).
    pub after_sb_0pri: u32,
    /// The split-brain recovery policy if one node is Primary (`enum drbd_after_sb_p`).
    pub after_sb_1pri: u32,
    /// The split-brain recovery policy if both nodes are Primary (`enum drbd_after_sb_p`).
    pub after_sb_2pri: u32,
    /// Apply the `after-sb` policies even if the nodes share only a history UUID.
    pub always_asbp: bool,
    /// The policy for a Primary that would have to become a sync target (`enum drbd_after_sb_p`).
    pub rr_conflict: u32,
    /// The maximum number of writes between two barriers.
    pub max_epoch_size: u32,
    /// The maximum number of 4 KiB buffers that the peer's requests may occupy.
    pub max_buffers: u32,
    /// The socket send buffer size in bytes. 0 lets the kernel choose.
    pub sndbuf_size: u32,
    /// The socket receive buffer size in bytes. 0 lets the kernel choose.
    pub rcvbuf_size: u32,
    /// The connection is dropped if a request is stuck for this many `timeout` periods. 0 disables the limit.
    pub ko_count: u32,
    /// The reaction to a peer that cannot keep up with application writes (`enum drbd_on_congestion`).
    pub on_congestion: u32,
    /// The connection counts as congested with this many unconfirmed sectors. 0 disables the threshold.
    pub congestion_fill_sectors: u32,
    /// The connection counts as congested with this many activity log extents in use.
    pub congestion_extents: u32,
    /// How long both sockets must stay open before the handshake starts, in tenths of a second.
    pub socket_check_timeout_ds: u32,
    /// Compress the bitmap exchange with run-length encoding.
    pub use_rle: bool,
    /// Use `TCP_CORK` to merge consecutive sends into full segments.
    pub tcp_cork: bool,
    /// The digest that protects each data packet. Empty disables it.
    pub data_integrity_alg: String,
    /// The digest for checksum-based resync. Empty disables it.
    pub csums_alg: String,
    /// Use checksum-based resync only after a crash of the Primary.
    pub csums_after_crash_only: bool,
    /// The digest for online verify. Empty disables online verify.
    pub verify_alg: String,
    /// Both sockets use TLS with the node's certificate.
    pub tls: bool,
}

impl Default for NetOptions {
    fn default() -> Self {
        Self {
            protocol: ReplicationProtocol::C,
            cram_hmac_alg: String::new(),
            shared_secret: Secret::default(),
            timeout_ds: 60,
            ping_int_s: 10,
            ping_timeout_ds: 5,
            connect_int_s: 10,
            allow_two_primaries: false,
            after_sb_0pri: 0,
            after_sb_1pri: 0,
            after_sb_2pri: 0,
            always_asbp: false,
            rr_conflict: 0,
            max_epoch_size: 2048,
            max_buffers: 2048,
            sndbuf_size: 0,
            rcvbuf_size: 0,
            ko_count: 7,
            on_congestion: 0,
            congestion_fill_sectors: 0,
            congestion_extents: 1237,
            socket_check_timeout_ds: 0,
            use_rle: true,
            tcp_cork: true,
            data_integrity_alg: String::new(),
            csums_alg: String::new(),
            csums_after_crash_only: false,
            verify_alg: String::new(),
            tls: false,
        }
    }
}
