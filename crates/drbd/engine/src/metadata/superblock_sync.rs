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
    /// The newest version that is known to be on the disk.
    durable: u64,
    /// The version that carries the newest current UUID.
    uuid_version: u64,
    /// The exposed UUID to fall back to if the disk fails before `uuid_version` is durable.
    fallback_uuid: u64,
}

impl SuperblockSync {
    /// Returns the state of a disk that is being attached, whose superblock must be written.
    pub fn dirty() -> Self {
        Self { version: 1, is_writing: false, durable: 0, uuid_version: 0, fallback_uuid: 0 }
    }

    /// Records that the superblock must be written again (`drbd_md_mark_dirty`).
    pub fn mark_dirty(&mut self) {
        self.version += 1;
    }

    /// Returns the version that includes all changes so far.
    pub fn version(&self) -> u64 {
        self.version
    }

    pub fn is_durable(&self, version: u64) -> bool {
        self.durable >= version
    }

    /// Whether all changes so far are durable.
    pub fn is_clean(&self) -> bool {
        self.is_durable(self.version)
    }

    /// Returns the version to write, or `None` if the superblock is clean or a write is in flight.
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

    /// Records a new current UUID. If the previous one is not durable yet either, its fallback stays.
    pub fn new_uuid(&mut self, fallback_uuid: u64) {
        if self.is_durable(self.uuid_version) {
            self.fallback_uuid = fallback_uuid;
        }
        self.mark_dirty();
        self.uuid_version = self.version;
    }

    /// Returns the version that must become durable before an application write may complete, if any.
    pub fn blocking_version(&self) -> Option<u64> {
        (!self.is_durable(self.uuid_version)).then_some(self.uuid_version)
    }

    /// Returns the UUID that applications have seen, if the newest current UUID is not durable yet.
    pub fn fallback_uuid(&self) -> Option<u64> {
        self.blocking_version().map(|_| self.fallback_uuid)
    }
}
