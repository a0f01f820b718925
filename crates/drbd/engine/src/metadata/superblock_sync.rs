//! [`SuperblockSync`]: tracks which changes of the superblock are durable.

use crate::event::IoFault;

/// Version numbers for the in-memory superblock and its copy on disk.
///
/// Invariants: at most one superblock write is in flight, and `durable <= version`. After a new current UUID,
/// application writes are blocked until the version that carries it is durable.
#[derive(Debug)]
pub struct SuperblockSync {
    /// The version of the in-memory superblock, incremented by each change.
    version: u64,
    is_writing: bool,
    /// The newest version of the superblock that is known to be on the disk.
    durable: u64,
    /// The version of the superblock that first carries the newest current UUID.
    uuid_version: u64,
    /// The UUID that applications have seen, to fall back to if the disk fails before the newest current UUID
    /// is durable.
    fallback_uuid: u64,
    /// The version number of the in-memory superblock that first records the end of the latest resync with
    /// this disk as its source.
    resync_end_version: u64,
    /// The same for the latest resync with this disk as its target.
    own_resync_version: u64,
    /// The version that first says that the activity log applies after a crash (`PRIMARY_IND`).
    primary_version: u64,
    /// The version that first omits the lost sectors that were written last.
    written_version: u64,
}

impl SuperblockSync {
    /// Returns the tracking state for a disk that is being attached, whose superblock must still be written.
    pub fn dirty() -> Self {
        Self {
            version: 1,
            is_writing: false,
            durable: 0,
            uuid_version: 0,
            fallback_uuid: 0,
            resync_end_version: 0,
            own_resync_version: 0,
            primary_version: 0,
            written_version: 0,
        }
    }

    /// Records that the superblock must be written again (`drbd_md_mark_dirty`).
    pub fn mark_dirty(&mut self) {
        self.version += 1;
    }

    /// Returns the version number of the in-memory superblock, which includes all changes so far.
    pub fn version(&self) -> u64 {
        self.version
    }

    pub fn is_durable(&self, version: u64) -> bool {
        self.durable >= version
    }

    /// Whether every change made to the in-memory DRBD superblock has been written durably to disk.
    pub fn is_clean(&self) -> bool {
        self.is_durable(self.version)
    }

    /// Returns the superblock version to write, or `None` if the superblock is clean or a write is in flight.
    pub fn begin_write(&mut self) -> Option<u64> {
        if self.is_writing || self.version == self.durable {
            return None;
        }
        self.is_writing = true;
        Some(self.version)
    }

    pub fn write_done(&mut self, version: u64, outcome: Result<(), IoFault>) {
        self.is_writing = false;
        if outcome.is_ok() {
            self.durable = version;
        }
    }

    /// Marks the superblock dirty because of a new current UUID. `fallback_uuid` is the UUID to return to if
    /// the disk fails before the new one is durable. If the previous current UUID is not durable either, the
    /// earlier fallback is kept.
    pub fn new_uuid(&mut self, fallback_uuid: u64) {
        if self.is_durable(self.uuid_version) {
            self.fallback_uuid = fallback_uuid;
        }
        self.mark_dirty();
        self.uuid_version = self.version;
    }

    /// Marks the DRBD superblock as needing a write because a resync with this disk as its source has ended,
    /// and remembers which version of the superblock records that.
    pub fn resync_ended(&mut self) {
        self.mark_dirty();
        self.resync_end_version = self.version;
    }

    /// Whether a crash now would leave a superblock in which the latest resync from this disk has not ended.
    pub fn is_resync_end_pending(&self) -> bool {
        !self.is_durable(self.resync_end_version)
    }

    /// Marks the superblock dirty because a resync to this disk has ended.
    pub fn own_resync_ended(&mut self) {
        self.mark_dirty();
        self.own_resync_version = self.version;
    }

    /// Whether a crash now would leave this disk Inconsistent, although the resync to it has ended.
    pub fn is_own_resync_pending(&self) -> bool {
        !self.is_durable(self.own_resync_version)
    }

    /// Records that the current version is the first with `PRIMARY_IND`.
    pub fn primary_flag_set(&mut self) {
        self.primary_version = self.version;
    }

    pub fn is_primary_flag_pending(&self) -> bool {
        !self.is_durable(self.primary_version)
    }

    /// Marks the superblock dirty because lost sectors were written. Application writes are blocked until that is
    /// durable, because after a crash those sectors would be unreadable again.
    pub fn lost_sectors_written(&mut self) {
        self.mark_dirty();
        self.written_version = self.version;
    }

    /// Whether the superblock omits lost sectors whose new data may not be durable yet.
    pub fn needs_data_flush(&self) -> bool {
        !self.is_durable(self.written_version)
    }

    /// Returns the superblock version that must become durable before an application write may complete, if
    /// any.
    pub fn blocking_version(&self) -> Option<u64> {
        let version = self.uuid_version.max(self.written_version);
        (!self.is_durable(version)).then_some(version)
    }

    /// Returns the UUID that applications have seen, if the newest current UUID is not durable yet.
    pub fn fallback_uuid(&self) -> Option<u64> {
        (!self.is_durable(self.uuid_version)).then_some(self.fallback_uuid)
    }

    pub fn check_invariants(&self) {
        let newest = self
            .durable
            .max(self.uuid_version)
            .max(self.resync_end_version)
            .max(self.own_resync_version)
            .max(self.primary_version)
            .max(self.written_version);
        assert!(newest <= self.version, "a superblock version lies in the future: {self:?}");
        assert!(!(self.is_writing && self.is_clean()), "a clean superblock is being written");
    }
}
