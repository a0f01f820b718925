//! The state of one volume on this node (`struct drbd_device`).

use std::collections::{BTreeMap, VecDeque};

use drbd_api::admin::{DiskOptions, ResizeParams};
use drbd_api::status::Counters;
use drbd_format::bitmap::{Bitmap, BitmapReceiver};
use drbd_format::meta::{DiskSizes, Layout, MetaFlags, Placement, SuperBlock};
use drbd_format::names::{ConnectionState as C, DiskState as D, Role};
use drbd_format::wire::Uuids;
use units::SectorRange;

use crate::event::{CommandId, IoRequest, IoRequestId, Payload, Tag};
use crate::generations::Generations;
use crate::handlers::HandlerRun;
use crate::hot_extents::ActivityLog;
use crate::ranges::RangeLocks;
use crate::remote_reads::RemoteRead;
use crate::resize::Resizing;
use crate::resync::Resync;
use crate::state::State;
use crate::time::Instant;
use crate::verify::Verify;

/// The number of sectors that one bitmap bit covers.
pub const BLOCK_SECTORS: u64 = 8;

/// The smallest possible logical block size.
const SECTOR_BYTES: u32 = 512;

/// An attached backing device and the in-memory copy of its metadata.
#[derive(Debug)]
pub struct Disk {
    /// The superblock as last read or written. Its UUIDs, flags and size are refreshed only before a write.
    pub superblock: SuperBlock,
    /// The local data generation UUIDs.
    pub uuids: Generations,
    /// The blocks that differ, or may differ, from the peer's.
    pub bitmap: Bitmap,
    /// The extents that may differ from the peer's after a crash.
    pub activity_log: ActivityLog<Tag>,
    pub placement: Placement,
    pub layout: Layout,
    /// The sizes of the data and metadata devices when they were last measured.
    pub sizes: DiskSizes,
    /// The size of the data device when it was last reported to the peer (`known_size`).
    pub known_bytes: u64,
    pub options: DiskOptions,
    pub logical_block_bytes: u32,
    /// The backing device's discard granularity, or 0 if it does not support discards.
    pub discard_granularity_bytes: u32,
    /// Some active extents are missing from the on-disk activity log, because of `al-updates no`.
    pub has_unlogged_extents: bool,
    /// This node crashed as Primary and has not been in sync with the peer since.
    pub crashed_primary: bool,
    /// The disk state to enter when the Negotiating state ends (`new_state_tmp`).
    pub negotiated: D,
    /// The version of the in-memory superblock, incremented by each change.
    pub version: u64,
    /// The superblock version that is being written.
    pub writing: Option<u64>,
    /// The newest durable superblock version.
    pub stable: u64,
    /// Application writes may complete only once this superblock version is durable.
    pub completions_after: u64,
    /// The exposed UUID to fall back to if the disk fails before `completions_after` is durable.
    pub previous_exposed_uuid: u64,
}

/// The progress of a write on one of the two nodes.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum IoState {
    /// The write does not go to this node.
    None,
    /// Submitted or sent, and not completed yet.
    Pending,
    /// Protocol A: waits in the send queue, and completes when the socket has accepted it.
    Queued,
    Done,
    /// The write failed, or the connection was lost.
    Failed,
}

impl IoState {
    /// Whether the write is pending or queued.
    pub fn is_in_flight(self) -> bool {
        matches!(self, Self::Pending | Self::Queued)
    }
}

/// The kind of a request that modifies data.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum WriteKind {
    /// Writes the request's payload.
    Write {
        /// Force unit access: the data must be durable before the write completes.
        fua: bool,
    },
    Discard,
    /// Fills the range with zeroes.
    Zeroes {
        /// The device may deallocate the range.
        may_unmap: bool,
    },
}

/// A piece of an application write. Discards and zeroing requests are split at extent boundaries; other
/// writes have one fragment.
#[derive(Debug)]
pub struct WriteFragment {
    pub request: IoRequestId,
    pub range: SectorRange,
    pub kind: WriteKind,
    /// The activity log extents that the fragment references.
    pub extents: Vec<u32>,
    /// The fragment has its extents and its range lock, and was submitted.
    pub started: bool,
    /// The progress on the local disk.
    pub local: IoState,
    /// The progress on the peer.
    pub remote: IoState,
    /// The epoch in which the fragment was sent. That epoch's confirmation releases the extents.
    pub epoch: Option<u32>,
    /// The fragment must be resubmitted once the local disk is done with it, for example after a write
    /// conflict.
    pub needs_restart: bool,
    /// The fragment failed while I/O is suspended. It is completed or resubmitted when I/O resumes
    /// (`RQ_COMPLETION_SUSP`).
    pub frozen: bool,
    /// When the fragment was submitted to the disks.
    pub started_at: Instant,
    /// The number of this fragment's packets that the peer has not acknowledged.
    pub acks_left: u32,
    /// The ranges acknowledged so far, if the fragment was sent in several packets.
    pub acked: Vec<SectorRange>,
    /// The peer sent a negative acknowledgement for one of the packets.
    pub has_neg_ack: bool,
}

/// An application write, discard or zeroing request in flight.
#[derive(Debug)]
pub struct AppWrite {
    pub payload: Option<Payload>,
    /// The number of fragments that have not finished.
    pub fragments_left: u32,
    /// At least one fragment failed.
    pub failed: bool,
    /// At least one fragment did not reach the peer.
    pub is_local_only: bool,
}

/// An application read in flight.
#[derive(Debug)]
pub struct AppRead {
    pub request: IoRequestId,
    pub range: SectorRange,
    /// The requests sent to the peer, or `None` for a local read.
    pub remote: Option<RemoteRead>,
    /// When the read was submitted.
    pub started_at: Instant,
}

/// An application flush in flight.
#[derive(Debug)]
pub struct FrontFlush {
    /// `None` for the engine's own flush before a demotion.
    pub request: Option<IoRequestId>,
    /// The progress of the local flush.
    pub local: IoState,
    /// The epoch that the peer must confirm before the flush completes.
    pub epoch: Option<u32>,
    pub started_at: Instant,
}

/// A write, discard or zeroing request received from the peer.
#[derive(Debug)]
pub struct PeerWrite {
    pub range: SectorRange,
    pub kind: WriteKind,
    /// The peer's request identifier, echoed in the acknowledgement.
    pub block_id: u64,
    pub payload: Option<Payload>,
    /// The peer expects a `P_WRITE_ACK` (protocol C).
    pub needs_write_ack: bool,
    /// The write was acknowledged on receipt (protocol B), so the peer relies on it.
    pub is_receive_acked: bool,
    /// The write itself was submitted, not only the preceding flush.
    pub written: bool,
    /// The disk must be flushed before this write.
    pub flush_first: bool,
    /// The local number of the peer's epoch that contains this write.
    pub epoch: u64,
    /// The peer was diskless when the write arrived. Only the local disk gets the data, so the write goes
    /// through the activity log.
    pub is_peer_diskless: bool,
    /// The activity log extents that the write references. Empty unless the peer is diskless.
    pub extents: Vec<u32>,
    /// The sequence number from the peer's packet.
    pub sequence: u32,
    /// The number of this write's disk operations in flight.
    pub steps_left: u32,
    /// At least one disk operation failed.
    pub failed: bool,
}

/// The purpose of a read request from the peer. Resync and verify reads hold a range lock until the reply is
/// queued.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum ReadKind {
    /// An application read on the peer (`P_DATA_REQUEST`).
    Application,
    /// A plain resync request (`P_RS_DATA_REQUEST`).
    Resync,
    /// A resync request that accepts `P_RS_DEALLOCATED` for a range of zeroes (`P_RS_THIN_REQ`).
    Thin,
    /// A resync request with the digest of the target's copy (`P_CSUM_RS_REQUEST`).
    Checksum(Payload),
    /// An online verify request for the block's digest (`P_OV_REQUEST`).
    Verify,
}

/// A read request received from the peer.
#[derive(Debug)]
pub struct PeerRead {
    pub range: SectorRange,
    /// The peer's request identifier, echoed in the reply.
    pub block_id: u64,
    pub kind: ReadKind,
    /// The verify read waits at the resync gate for local writes in flight.
    pub waits_for_gate: bool,
    /// The incarnation of the connection that delivered the request. No reply is sent on a later one.
    pub connection: u64,
}

/// Identifies what a disk operation is for, so that its completion can be dispatched.
#[derive(Debug)]
pub enum DiskOpKind {
    /// Writes the fragment that has the same tag as the operation.
    Fragment,
    /// Serves an application read.
    Read,
    /// Serves an application flush.
    Flush,
    /// Writes all or part of a peer write, or flushes before it.
    PeerWrite {
        /// The tag of the peer write.
        write: Tag,
    },
    /// Serves a read request from the peer.
    PeerRead,
    /// Computes or compares a digest of data read for the peer, or checks it for zeroes.
    PeerReadInspection,
    /// Reads the local copy of a block for online verify.
    VerifyRead { range: SectorRange },
    /// Compares a local block with the peer's digest, for online verify.
    VerifyCompare {
        range: SectorRange,
        /// The local data.
        block: Payload,
        /// The digest that the peer sent.
        digest: Payload,
    },
    /// Reads a block on the sync target, for checksum-based resync.
    ChecksumRead { range: SectorRange },
    /// Computes the digest of a block, for checksum-based resync.
    Checksum { range: SectorRange, block: Payload },
    /// Writes a block received from the sync source.
    ResyncWrite { sector: u64 },
    /// Writes a block of a resync that has been aborted since.
    OrphanedResyncWrite {
        /// Stays locked until the write completes.
        range: SectorRange,
        payload: Option<Payload>,
    },
    /// Flushes the disk before the peer's epochs are confirmed.
    EpochFlush {
        /// The incarnation of the connection. A late completion must not confirm the epochs of a newer one.
        connection: u64,
    },
    /// Writes an activity log transaction.
    ActivityLog,
    /// Writes this version of the superblock.
    SuperBlock(u64),
    /// Reinitializes the activity log of a newly attached disk.
    FreshActivityLog,
    /// Writes dirty bitmap pages; nothing waits for the completion.
    BitmapPages,
    /// Writes the bitmap before it is sent to the peer.
    BitmapBeforeExchange,
    /// Writes the bitmap with all bits set, before the full resync of `invalidate` or `invalidate-remote`.
    BitmapBeforeFullSync,
    /// Writes the merged bitmap before the sync target requests its first block.
    BitmapBeforeResync,
    /// Flushes the data and writes the bitmap at the end of a resync.
    ResyncEnd,
    /// Rewrites the metadata for a new size or location.
    Resize,
}

/// The operation that holds or waits for a range lock.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum LockOwner {
    /// A fragment of an application write.
    Fragment(Tag),
    /// A write received from the peer.
    PeerWrite(Tag),
    /// A resync or verify read for the peer.
    PeerRead(Tag),
    /// A received resync block, identified by its first sector.
    Resync(u64),
    /// A block under online verify, identified by its first sector.
    Verify(u64),
}

/// An application request that has not started, because the state is transient or I/O is suspended.
#[derive(Debug)]
pub struct QueuedRequest {
    pub request: IoRequestId,
    pub op: IoRequest,
    pub payload: Option<Payload>,
}

/// What must finish before the sync source sends its bitmap: everything that could still set a bit.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum BitmapDue {
    /// The application writes in flight.
    AfterWrites,
    /// The confirmation of this epoch. With protocols A and B, a completed write can get a NegAck until then.
    AfterEpoch(u32),
}

/// One volume of a resource: its state, its disk, and all requests in flight.
#[derive(Debug)]
pub struct Device {
    /// The volume number within the resource.
    pub volume: u16,
    /// The N in /dev/drbdN.
    pub minor: u32,
    pub state: State,
    /// The backing device. Present from disk state Attaching until the device is Diskless again.
    pub disk: Option<Disk>,
    /// The device size, or 0 while it is unknown.
    pub size_sectors: u64,
    /// The UUIDs that the peer sent last (`p_uuid`).
    pub peer_uuids: Option<Uuids>,
    /// The out-of-sync block count last sent to the peer, so that both nodes resolve a split brain from the
    /// same numbers (`comm_bm_set`).
    pub bits_sent: u64,
    /// The logical block size of the peer's disk, or 0 if it is unknown.
    pub peer_block_bytes: u32,
    /// The usable size of the peer's disk (`p_size`).
    pub peer_disk_sectors: u64,
    /// The resize in progress.
    pub resizing: Option<Resizing>,
    /// The `resize` commands that wait for the resize in progress.
    pub queued_resizes: VecDeque<(CommandId, ResizeParams)>,
    /// A `resize` command has grown the device. The new space is resynced when the peer reports its new size
    /// (`RESIZE_PENDING`).
    pub resize_pending: bool,
    /// The device grew while a disk was detached. The new space is resynced once both disks are attached
    /// (`RESYNC_AFTER_NEG`).
    pub resync_after_negotiation: bool,
    /// The current UUID that the target of the last resync had before it started, or 0.
    pub last_target_uuid: u64,
    /// The UUID of the data that applications saw last (`ed_uuid`).
    pub exposed_uuid: u64,
    /// This diskless node has completed writes on the peer's disk, and the peer has not sent its new UUID
    /// yet. A local disk would lack those writes even if it had the exposed UUID.
    pub is_overtaken: bool,
    /// A new UUID whose disk failed before the UUID was durable, and the exposed UUID before it. A disk with
    /// the new UUID still holds everything that applications saw, unless another UUID was exposed or the peer
    /// took writes since.
    pub unexposed_uuid: Option<(u64, u64)>,
    /// The peer's UUIDs arrived after the local disk was attached. So its next state is a reply to the
    /// attach, not an older packet.
    pub has_peer_uuids_since_attach: bool,
    /// Both disks were Inconsistent and the peer was forced to Primary. Its next state must trigger a UUID
    /// comparison (`CONSIDER_RESYNC`).
    pub consider_resync: bool,
    /// Set while the sync source waits to send its bitmap.
    pub bitmap_due: Option<BitmapDue>,
    /// The bitmap write that the resync handshake waits for. Completions from earlier handshakes are ignored.
    pub bitmap_job: Option<Tag>,
    /// A sync UUID that arrived before the local bitmap of a full resync was durable.
    pub early_sync_uuid: Option<u64>,
    /// The peer's disk was lost while I/O is suspended. A new UUID is generated if I/O resumes without the
    /// peer (`NEW_CUR_UUID`).
    pub new_uuid_due: bool,
    /// The `before-resync-*` handler that the resync waits for. Results from earlier handshakes are ignored.
    pub before_resync_handler: Option<HandlerRun>,
    /// The resync attempt that starts once its sync UUID is durable. Earlier attempts are ignored.
    pub sync_uuid_attempt: Option<Tag>,
    /// This node has agreed to become the target of a full resync that has not started yet.
    pub is_invalidated: bool,
    /// In state Ahead, the time at which the resync starts.
    pub catch_up_at: Option<Instant>,
    /// The number of resync replies that the target has not acknowledged (`rs_pending_cnt`).
    pub resync_unacked: u64,
    /// The progress of receiving the peer's bitmap.
    pub bitmap_receiver: BitmapReceiver,
    /// Serializes overlapping operations on the local disk.
    pub locks: RangeLocks<LockOwner>,
    /// Keeps application writes out of ranges that a resync or verify has requested, because the reply would
    /// overwrite a later local write. Peer writes bypass the gate: they precede the reply on the same socket,
    /// and the reply includes them.
    pub gate: RangeLocks<Tag>,
    /// The disk operations in flight.
    pub operations: BTreeMap<Tag, DiskOpKind>,
    /// The metadata jobs in flight, with their start times.
    pub meta_jobs: BTreeMap<Tag, Instant>,
    /// The fragments of the application writes in flight.
    pub fragments: BTreeMap<Tag, WriteFragment>,
    pub writes: BTreeMap<IoRequestId, AppWrite>,
    /// With `read-balancing round-robin`, whether the last read went to the peer.
    pub read_by_peer: bool,
    pub reads: BTreeMap<Tag, AppRead>,
    pub flushes: BTreeMap<Tag, FrontFlush>,
    pub peer_writes: BTreeMap<Tag, PeerWrite>,
    /// Peer writes that wait for acknowledgements with earlier sequence numbers.
    pub early_writes: VecDeque<Tag>,
    /// When the first of `early_writes` started to wait.
    pub early_since: Instant,
    /// The highest sequence number received from the peer (`peer_seq`).
    pub peer_sequence: u32,
    /// Peer writes that wait until an overlapping local write is acknowledged.
    pub conflicting_writes: Vec<Tag>,
    pub peer_reads: BTreeMap<Tag, PeerRead>,
    /// Application requests that wait for a stable state or for the write lease.
    pub queued: VecDeque<QueuedRequest>,
    /// Finished writes that may not complete while I/O is suspended or the write lease has expired.
    pub withheld: Vec<IoRequestId>,
    pub resync: Option<Resync>,
    pub verify: Option<Verify>,
    /// The default start sector of the next online verify (`ov_start_sector`).
    pub verify_start: u64,
    /// The sector at which the online verify stops (`ov_stop_sector`).
    pub verify_stop: u64,
    /// The counters for /proc/drbd.
    pub counters: Counters,
    /// The total of application I/O on the local disk, from either node.
    pub application_sectors: u64,
    /// The value of `application_sectors` at the last resync throttling check.
    pub application_seen_sectors: u64,
    /// The peer's resync and verify reads that are throttled in favour of application I/O, oldest first.
    pub throttled_reads: VecDeque<Tag>,
    /// When the next throttled read may start.
    pub throttled_until: Instant,
}

impl Device {
    /// Creates a device that is Diskless, Secondary and StandAlone.
    pub fn new(volume: u16, minor: u32) -> Self {
        Self {
            volume,
            minor,
            state: State::NEW,
            disk: None,
            size_sectors: 0,
            peer_uuids: None,
            bits_sent: 0,
            peer_block_bytes: 0,
            peer_disk_sectors: 0,
            resizing: None,
            queued_resizes: VecDeque::new(),
            resize_pending: false,
            resync_after_negotiation: false,
            last_target_uuid: 0,
            exposed_uuid: 0,
            is_overtaken: false,
            unexposed_uuid: None,
            has_peer_uuids_since_attach: false,
            consider_resync: false,
            bitmap_due: None,
            bitmap_job: None,
            early_sync_uuid: None,
            new_uuid_due: false,
            before_resync_handler: None,
            sync_uuid_attempt: None,
            is_invalidated: false,
            catch_up_at: None,
            resync_unacked: 0,
            bitmap_receiver: BitmapReceiver::new(),
            locks: RangeLocks::new(),
            gate: RangeLocks::new(),
            operations: BTreeMap::new(),
            meta_jobs: BTreeMap::new(),
            fragments: BTreeMap::new(),
            writes: BTreeMap::new(),
            read_by_peer: false,
            reads: BTreeMap::new(),
            flushes: BTreeMap::new(),
            peer_writes: BTreeMap::new(),
            early_writes: VecDeque::new(),
            early_since: Instant(0),
            peer_sequence: 0,
            conflicting_writes: Vec::new(),
            peer_reads: BTreeMap::new(),
            queued: VecDeque::new(),
            withheld: Vec::new(),
            resync: None,
            verify: None,
            verify_start: 0,
            verify_stop: u64::MAX,
            counters: Counters::default(),
            application_sectors: 0,
            application_seen_sectors: 0,
            throttled_reads: VecDeque::new(),
            throttled_until: Instant(0),
        }
    }

    /// Returns the disk if its state is Inconsistent or better.
    pub fn usable_disk(&mut self) -> Option<&mut Disk> {
        let usable = self.state.disk >= D::Inconsistent;
        self.disk.as_mut().filter(|_| usable)
    }

    /// Whether a disk is attached and its state is Inconsistent or better.
    pub fn has_usable_disk(&self) -> bool {
        self.disk.is_some() && self.state.disk >= D::Inconsistent
    }

    /// Whether new application requests may start, which they may not in transient states
    /// (`drbd_state_is_stable`).
    pub fn is_stable(&self) -> bool {
        let conn = matches!(
            self.state.conn,
            C::StandAlone
                | C::WFConnection
                | C::Connected
                | C::SyncSource
                | C::SyncTarget
                | C::VerifyS
                | C::VerifyT
                | C::PausedSyncS
                | C::PausedSyncT
                | C::Ahead
                | C::Behind
        );
        let disk = !matches!(self.state.disk, D::Attaching | D::Failed | D::Negotiating);
        conn && disk && !self.resizing.as_ref().is_some_and(Resizing::holds_requests)
    }

    /// Whether any application request is in flight.
    pub fn is_busy(&self) -> bool {
        !self.writes.is_empty()
            || !self.reads.is_empty()
            || self.flushes.values().any(|f| f.request.is_some())
    }

    /// Describes a lock or request that is still outstanding, or returns `None` if the device is idle.
    pub fn leftovers(&self) -> Option<&'static str> {
        let kinds = [
            (!self.locks.is_idle() || !self.gate.is_idle(), "a locked range"),
            (!self.operations.is_empty(), "a disk operation"),
            (!self.fragments.is_empty() || !self.writes.is_empty(), "an application write"),
            (!self.reads.is_empty(), "an application read"),
            (!self.flushes.is_empty(), "a flush"),
            (!self.peer_writes.is_empty(), "a write of the peer"),
            (!self.peer_reads.is_empty(), "a read of the peer"),
            (!self.queued.is_empty() || !self.withheld.is_empty(), "a queued request"),
            (self.resync.is_some(), "a resync"),
            (self.resizing.is_some(), "a resize"),
            (self.verify.is_some(), "a verify"),
        ];
        kinds.into_iter().find_map(|(is_left, what)| is_left.then_some(what))
    }

    /// Returns the larger of the two disks' logical block sizes. (Upstream considers only the local disk, so
    /// smaller writes fail on the peer.)
    pub fn block_bytes(&self) -> u32 {
        let own = self.disk.as_ref().map_or(0, |disk| disk.logical_block_bytes);
        own.max(self.peer_block_bytes).max(SECTOR_BYTES)
    }

    /// Whether a discard may be used to zero a range.
    pub fn discards_zero(&self) -> bool {
        self.disk.as_ref().is_some_and(|disk| disk.options.discard_zeroes_if_aligned)
    }

    /// Marks `range` as out of sync. Does nothing without a disk.
    pub fn set_out_of_sync(&mut self, range: SectorRange) {
        if let Some(disk) = &mut self.disk {
            disk.bitmap.set_range(range);
        }
    }

    /// Marks the whole device as out of sync. Does nothing without a disk.
    pub fn set_all_out_of_sync(&mut self) {
        if let Some(disk) = &mut self.disk {
            disk.bitmap.set_all();
        }
    }

    /// Returns the number of out-of-sync blocks.
    pub fn dirty_blocks(&self) -> u64 {
        self.disk.as_ref().map_or(0, |disk| disk.bitmap.count())
    }

    /// Derives the metadata flags from the current state (`_drbd_set_state`).
    pub fn meta_flags(&self) -> MetaFlags {
        let Some(disk) = &self.disk else { return MetaFlags(0) };
        let s = self.state;
        // A disk that is being attached keeps its on-disk flags until its state is decided.
        if s.disk <= D::Negotiating {
            return disk.superblock.flags;
        }
        let mut flags = disk.superblock.flags;
        let mut set = |flag: MetaFlags, on: bool| {
            flags = if on { flags.with(flag) } else { flags.without(flag) };
        };
        let primary = s.role == Role::Primary || s.serves_diskless_primary();
        set(MetaFlags::AL_CLEAN, false);
        set(MetaFlags::CRASHED_PRIMARY, disk.crashed_primary);
        set(MetaFlags::AL_DISABLED, !disk.options.al_updates || disk.has_unlogged_extents);
        set(MetaFlags::PRIMARY_IND, primary);
        set(MetaFlags::CONNECTED_IND, s.conn > C::WFReportParams);
        set(MetaFlags::CONSISTENT, s.disk > D::Inconsistent);
        set(MetaFlags::WAS_UP_TO_DATE, s.disk > D::Outdated);
        set(MetaFlags::PEER_OUT_DATED, s.pdsk <= D::Outdated && s.pdsk >= D::Inconsistent);
        flags
    }
}
