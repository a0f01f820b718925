//! The state of one volume on this node (`struct drbd_device`).

use drbd_api::status::Counters;
use drbd_format::meta::MetaFlags;
use drbd_format::names::{ConnectionState as C, DiskState as D, Role};
use units::SectorRange;

use crate::admin::fencing::DONT_CARE;
use crate::event::Tag;
use crate::metadata::activity_log::Extents;
use crate::metadata::disk::{BLOCK_SECTORS, Disk};
use crate::metadata::exposed::ExposedData;
use crate::metadata::peer_disk::PeerDisk;
use crate::metadata::resize_state::ResizeState;
use crate::metadata::uuid_exchange::UuidExchange;
use crate::request::app_requests::AppRequests;
use crate::request::disk_ops::DiskOps;
use crate::request::peer_requests::{PeerReads, PeerWrites};
use crate::request::range_locks::{LockOwner, RangeLocks};
use crate::request::read_balancing::ReadBalancer;
use crate::resync::catch_up::CatchUp;
use crate::resync::load::ApplicationLoad;
use crate::resync::session::ResyncState;
use crate::resync::setup::ResyncSetup;
use crate::state::State;
use crate::state::sync_handshake::Mismatch;
use crate::state::transition::TransitionPermit;
use crate::step::Step;
use crate::time::Instant;
use crate::verify::run::is_verifying;
use crate::verify::session::VerifyState;

/// The smallest possible logical block size.
const SECTOR_BYTES: u32 = 512;

/// One volume of a resource (`struct drbd_device`).
///
/// It owns the volume's identity, state and size, and groups the parts. Each part has private fields and
/// states its own invariants.
#[derive(Debug)]
pub struct Device {
    volume: u16,
    minor: u32,
    state: State,
    size_sectors: u64,
    /// The counters for /proc/drbd.
    pub counters: Counters,

    /// The backing device. Present from disk state Attaching until the device is Diskless again.
    pub disk: Option<Disk>,
    /// Why the comparison with the peer has detached the disk that was attached last.
    pub attach_mismatch: Option<Mismatch>,
    /// The disk that was detached last had blocks that a verify had found to differ.
    pub detached_with_differences: bool,
    pub peer_disk: PeerDisk,
    pub uuid_exchange: UuidExchange,
    pub exposed: ExposedData,
    pub resize: ResizeState,

    pub requests: AppRequests,
    pub read_balancer: ReadBalancer,
    pub peer_writes: PeerWrites,
    pub peer_reads: PeerReads,
    pub disk_ops: DiskOps,
    /// Serializes overlapping operations on the local disk.
    pub locks: RangeLocks<LockOwner>,
    /// The resync gate. It keeps application writes out of ranges that a resync or verify has requested,
    /// because the reply would overwrite a later local write. Peer writes bypass the gate: they precede the
    /// reply on the same socket, and the reply includes them.
    pub gate: RangeLocks<Tag>,

    pub resync_setup: ResyncSetup,
    pub resync: ResyncState,
    pub catch_up: CatchUp,
    pub verify: VerifyState,
    pub load: ApplicationLoad,
}

impl Device {
    /// Creates a device that is Diskless and Secondary. `conn` is the state of its resource's connection.
    pub fn new(volume: u16, minor: u32, conn: C) -> Self {
        Self {
            volume,
            minor,
            state: State { conn, ..State::NEW },
            size_sectors: 0,
            counters: Counters::default(),
            disk: None,
            attach_mismatch: None,
            detached_with_differences: false,
            peer_disk: PeerDisk::default(),
            uuid_exchange: UuidExchange::default(),
            exposed: ExposedData::default(),
            resize: ResizeState::default(),
            requests: AppRequests::default(),
            read_balancer: ReadBalancer::default(),
            peer_writes: PeerWrites::default(),
            peer_reads: PeerReads::default(),
            disk_ops: DiskOps::default(),
            locks: RangeLocks::new(),
            gate: RangeLocks::new(),
            resync_setup: ResyncSetup::default(),
            resync: ResyncState::default(),
            catch_up: CatchUp::default(),
            verify: VerifyState::IDLE,
            load: ApplicationLoad::default(),
        }
    }

    /// Returns the volume number within the resource.
    pub fn volume(&self) -> u16 {
        self.volume
    }

    /// Returns the N in /dev/drbdN.
    pub fn minor(&self) -> u32 {
        self.minor
    }

    /// Returns the device's roles, connection state and disk states.
    pub fn state(&self) -> State {
        self.state
    }

    /// Records the outcome of a state change. Only `Resource::apply_state_change` can call this, because it performs
    /// the side effects that every change requires.
    pub fn enter_state(&mut self, state: State, _permit: TransitionPermit) {
        self.state = state;
    }

    /// Records whether a fencing policy applies. It must be true exactly while a disk is attached whose
    /// `fencing` option is not `dont-care`.
    pub fn set_fences(&mut self, fences: bool) {
        self.state.fences = fences;
    }

    /// Returns the device size, or 0 while it is unknown.
    pub fn size_sectors(&self) -> u64 {
        self.size_sectors
    }

    /// Sets the size against which all new requests are checked. The caller must see to it that an attached
    /// disk's bitmap covers that size, and that the driver is told.
    pub fn set_size(&mut self, sectors: u64) {
        self.size_sectors = sectors;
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
        conn && disk && !self.resize.is_shrinking()
    }

    /// Describes a lock or request that is still outstanding, or returns `None` if the device is idle.
    pub fn leftovers(&self) -> Option<&'static str> {
        let kinds = [
            (!self.locks.is_idle() || !self.gate.is_idle(), "a locked range"),
            (self.disk_ops.count() != 0, "a disk operation"),
            (self.peer_writes.count() != 0, "a write of the peer"),
            (self.peer_reads.count() != 0, "a read of the peer"),
            (self.resync.running().is_some(), "a resync"),
            (self.resize.is_active(), "a resize"),
            (self.verify.running().is_some(), "a verify"),
        ];
        kinds
            .into_iter()
            .find_map(|(is_left, what)| is_left.then_some(what))
            .or_else(|| self.requests.leftovers())
    }

    /// Returns the larger of the two disks' logical block sizes. (Upstream considers only the local disk, so
    /// smaller writes fail on the peer.)
    pub fn block_bytes(&self) -> u32 {
        let own = self.disk.as_ref().map_or(0, |disk| disk.logical_block_bytes());
        own.max(self.peer_disk.logical_block_bytes()).max(SECTOR_BYTES)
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

    /// Releases one activity log reference to each of `extents`. Does nothing without a disk.
    pub fn release_extents(&mut self, extents: Extents, now: Instant) {
        if let Some(disk) = &mut self.disk {
            disk.activity_log.release(extents, now);
        }
    }

    /// Returns the number of out-of-sync blocks.
    pub fn dirty_blocks(&self) -> u64 {
        self.disk.as_ref().map_or(0, |disk| disk.bitmap.count())
    }

    /// Whether the peer's disk was missing or not UpToDate when it was last seen, even before the local disk was attached.
    pub fn was_peer_stale(&self) -> bool {
        match self.state.pdsk {
            D::UpToDate => false,
            D::DUnknown | D::Attaching | D::Negotiating => {
                self.disk.as_ref().is_some_and(|disk| disk.superblock.extension.is_peer_stale)
            }
            _ => true,
        }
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
        set(MetaFlags::CRASHED_PRIMARY, disk.crashed_primary());
        set(MetaFlags::AL_DISABLED, !disk.options.al_updates || disk.has_unlogged_extents());
        set(MetaFlags::PRIMARY_IND, primary);
        set(MetaFlags::CONNECTED_IND, s.conn > C::WFReportParams);
        set(MetaFlags::CONSISTENT, s.disk > D::Inconsistent);
        set(MetaFlags::WAS_UP_TO_DATE, s.disk > D::Outdated && !disk.is_left_behind());
        set(MetaFlags::PEER_OUT_DATED, s.pdsk <= D::Outdated && s.pdsk >= D::Inconsistent);
        flags
    }

    pub fn check_invariants(&self, step: Step) {
        let state = self.state;
        assert_eq!(State::sanitized(state), state, "the state is not sanitized");
        assert_eq!(self.disk.is_none(), state.disk == D::Diskless, "the disk does not match {state:?}");
        assert!(
            !matches!(state.disk, D::Attaching | D::Failed),
            "a transient disk state has outlived its event"
        );
        assert_eq!(
            state.fences,
            self.fencing() != DONT_CARE,
            "the state has missed a change of the fencing policy"
        );
        assert!(
            self.resync.running().is_some() || !state.resync_activity().syncs,
            "no resync runs in {state:?}"
        );
        assert!(self.verify.running().is_none() || is_verifying(state.conn), "a verify runs in {state:?}");
        if let Some(disk) = &self.disk {
            assert_eq!(
                disk.bitmap.bits(),
                self.size_sectors.div_ceil(BLOCK_SECTORS),
                "the bitmap does not match the size"
            );
            disk.check_invariants(step);
        }
        if let Some(resync) = self.resync.running() {
            assert!(self.disk.is_some(), "a resync has outlived its disk");
            resync.check_invariants(step);
        }
        self.requests.check_invariants(step);
        self.peer_writes.check_invariants(step);
        self.peer_reads.check_invariants(step);
        self.locks.check_invariants(step);
        self.gate.check_invariants(step);
    }
}
