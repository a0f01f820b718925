//! [`Disk`]: an attached backing device and its metadata.

use drbd_api::admin::DiskOptions;
use drbd_format::bitmap::Bitmap;
use drbd_format::meta::{DiskSizes, Layout, MetaFlags, Placement, SuperBlock};
use drbd_format::names::DiskState as D;
use units::SectorRange;

use crate::event::Tag;
use crate::metadata::activity_log::ActivityLog;
use crate::metadata::generations::Generations;
use crate::metadata::lost_sectors::LostSectors;
use crate::metadata::superblock_sync::SuperblockSync;
use crate::request::final_flush::FinalFlush;
use crate::request::unreadable::UnreadableBlocks;
use crate::step::Step;

/// The number of sectors that one bitmap bit covers.
pub const BLOCK_SECTORS: u64 = 8;

/// The cost of recounting one bitmap page, in the entries that [`Step`] counts.
const PAGE_CHECK_ENTRIES: usize = 64;

/// The geometry and limits of a backing device, as measured for an attach.
#[derive(Clone, Copy, Debug)]
pub struct Backing {
    pub placement: Placement,
    pub layout: Layout,
    pub sizes: DiskSizes,
    pub logical_block_bytes: u32,
    pub discard_granularity_bytes: u32,
}

/// An attached backing device and the in-memory copy of its metadata.
#[derive(Debug)]
pub struct Disk {
    /// The superblock as last read or written. Its UUIDs, flags and size are refreshed only before a write.
    pub superblock: SuperBlock,
    /// This disk's data generation UUIDs (current, bitmap and history). The handshake compares them with the
    /// peer's to decide whether to resync, and in which direction.
    pub uuids: Generations,
    /// The blocks that differ, or may differ, from the peer's.
    pub bitmap: Bitmap,
    /// The extents that may differ from the peer's after a crash.
    pub activity_log: ActivityLog<Tag>,
    /// The sectors that the last sync source could not supply.
    pub lost: LostSectors,
    /// The blocks that this disk has failed to read since it was attached.
    pub unreadable: UnreadableBlocks,
    pub(super) placement: Placement,
    pub(super) layout: Layout,
    /// The sizes of the data and metadata devices when they were last measured.
    pub(super) sizes: DiskSizes,
    /// The size of the data device when it was last reported to the peer (`known_size`).
    pub(super) known_bytes: u64,
    pub options: DiskOptions,
    logical_block_bytes: u32,
    discard_granularity_bytes: u32,
    pub(super) has_unlogged_extents: bool,
    crashed_primary: bool,
    is_left_behind: bool,
    negotiated: D,
    pub sync: SuperblockSync,
    pub final_flush: FinalFlush,
}

impl Disk {
    /// Creates a disk that is being attached, with the UUIDs of `superblock`, which still has to be written.
    /// `negotiated` is the disk state to enter when the Negotiating state ends.
    pub fn new(
        backing: Backing,
        superblock: SuperBlock,
        bitmap: Bitmap,
        activity_log: ActivityLog<Tag>,
        options: DiskOptions,
        crashed_primary: bool,
        negotiated: D,
    ) -> Self {
        Self {
            uuids: Generations(superblock.uuids),
            lost: LostSectors::of(&superblock.extension),
            unreadable: UnreadableBlocks::default(),
            superblock,
            bitmap,
            activity_log,
            placement: backing.placement,
            layout: backing.layout,
            sizes: backing.sizes,
            known_bytes: backing.sizes.data_bytes,
            options,
            logical_block_bytes: backing.logical_block_bytes,
            discard_granularity_bytes: backing.discard_granularity_bytes,
            has_unlogged_extents: false,
            crashed_primary,
            is_left_behind: false,
            negotiated,
            sync: SuperblockSync::dirty(),
            final_flush: FinalFlush::Done,
        }
    }

    /// Returns the backing device's logical block size.
    pub fn logical_block_bytes(&self) -> u32 {
        self.logical_block_bytes
    }

    /// Returns the backing device's discard granularity, or 0 if it does not support discards.
    pub fn discard_granularity_bytes(&self) -> u32 {
        self.discard_granularity_bytes
    }

    /// Whether some active extents are missing from the on-disk activity log, because of `al-updates no`.
    pub fn has_unlogged_extents(&self) -> bool {
        self.has_unlogged_extents
    }

    /// Returns the disk state to enter when the Negotiating state ends (`new_state_tmp`).
    pub fn negotiated(&self) -> D {
        self.negotiated
    }

    /// Whether this node crashed as Primary and has not been in sync with the peer since.
    pub fn crashed_primary(&self) -> bool {
        self.crashed_primary
    }

    /// Records that this disk may hold writes that never completed, as after a crash of a Primary. The mark
    /// must stay until both disks are UpToDate.
    pub fn mark_crashed_primary(&mut self) {
        self.crashed_primary = true;
    }

    /// Forgets a crash as Primary. Allowed only once both disks are UpToDate.
    pub fn clear_crashed_primary(&mut self) {
        self.crashed_primary = false;
    }

    /// Whether this disk is being detached while a Primary continues on the peer's, so that its metadata must say
    /// Outdated.
    pub fn is_left_behind(&self) -> bool {
        self.is_left_behind
    }

    pub fn leave_behind(&mut self) {
        self.is_left_behind = true;
    }

    /// Records that a verify has found a block that differs from the peer's. The mark ends when no block is out of sync.
    pub(crate) fn mark_differing(&mut self) {
        if !std::mem::replace(&mut self.superblock.extension.has_differences, true) {
            self.mark_dirty();
        }
    }

    /// Forgets the bad sectors beyond the end of a device of `size_sectors`.
    pub(crate) fn truncate_bad_sectors(&mut self, size_sectors: u64) {
        self.mark_written(SectorRange::new(size_sectors, u64::MAX - size_sectors));
        self.unreadable.truncate(size_sectors.div_ceil(BLOCK_SECTORS));
    }

    /// Marks the superblock as dirty (`drbd_md_mark_dirty`).
    pub(crate) fn mark_dirty(&mut self) {
        self.sync.mark_dirty();
    }

    /// Whether the durable superblock says that the activity log must be applied after a crash.
    pub(crate) fn would_apply_activity_log(&self) -> bool {
        self.superblock.flags.has(MetaFlags::PRIMARY_IND) && !self.sync.is_primary_flag_pending()
    }

    /// Whether activity log writes may be skipped: `al-updates no` is set and durable in the superblock, so a
    /// crash causes a full resync.
    pub(crate) fn is_al_disabled(&self) -> bool {
        let is_recorded = self.superblock.flags.has(MetaFlags::AL_DISABLED) && self.sync.is_clean();
        !self.options.al_updates && is_recorded
    }

    /// Returns the usable size of the backing device, as reported to the peer (`drbd_get_max_capacity`).
    pub fn capacity_sectors(&self) -> u64 {
        self.layout.usable_sectors
    }

    /// Returns the metadata layout for the disks' latest measured sizes, or the current layout if they are
    /// too small for one.
    pub(crate) fn present_layout(&self) -> Layout {
        Layout::of(self.placement, self.sizes, self.layout.al_size()).unwrap_or(self.layout)
    }

    pub fn check_invariants(&self, step: Step) {
        self.sync.check_invariants();
        self.activity_log.check_invariants(step);
        if step.affords(self.bitmap.pages() as usize + PAGE_CHECK_ENTRIES) {
            self.bitmap.check_invariants(step.pick(self.bitmap.pages()));
        }
    }
}
