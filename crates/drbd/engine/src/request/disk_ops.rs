//! [`DiskOps`]: the operations that one device has pending on its disk.

use std::collections::BTreeMap;

use units::SectorRange;

use crate::event::{Payload, Tag};
use crate::metadata::activity_log::Unit;
use crate::time::Instant;

/// Identifies what a disk operation is for, so that its completion can be dispatched.
#[derive(Debug)]
pub enum DiskOpKind {
    /// Writes one fragment (a part of an application write) to the local disk. The disk operation has the
    /// same tag as the fragment.
    Fragment,
    /// Serves an application read.
    Read,
    /// Tests whether one block is readable.
    Probe,
    /// Serves an application flush.
    Flush,
    /// Writes all or part of a peer write, or flushes before it.
    PeerWrite {
        /// The tag of the peer write that this disk operation is part of.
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
        /// The buffer with the block as read from the local disk.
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
        /// The range being written, which stays locked until the write completes.
        range: SectorRange,
        payload: Option<Payload>,
    },
    /// Flushes the disk before the peer's epochs are confirmed.
    EpochFlush {
        /// Identifies the connection whose epochs are flushed. A late completion must not confirm the epochs
        /// of a newer connection.
        incarnation: u64,
    },
    /// Flushes the unconfirmed writes of a lost connection.
    FinalFlush,
    /// Writes an activity log transaction.
    ActivityLog(Unit),
    /// Writes the DRBD metadata superblock. The number identifies which in-memory version of it is being
    /// written.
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

/// The disk operations and buffer computations (digests, checks for zeroes) that were issued to the driver
/// and have not completed.
///
/// Invariant: every operation is finished exactly once, by its completion or by a forced detach.
#[derive(Debug, Default)]
pub struct DiskOps {
    operations: BTreeMap<Tag, DiskOpKind>,
    /// The start times of the pending metadata jobs, by their tags.
    meta_jobs: BTreeMap<Tag, Instant>,
}

impl DiskOps {
    pub fn start(&mut self, tag: Tag, kind: DiskOpKind) {
        self.operations.insert(tag, kind);
    }

    /// Registers a metadata job, which `disk-timeout` applies to.
    pub fn start_meta_job(&mut self, tag: Tag, kind: DiskOpKind, now: Instant) {
        self.start(tag, kind);
        self.meta_jobs.insert(tag, now);
    }

    /// Registers a disk write whose resync was aborted, so that its range lock and payload are still released
    /// when it completes.
    pub fn orphan_resync_write(&mut self, tag: Tag, range: SectorRange, payload: Option<Payload>) {
        self.start(tag, DiskOpKind::OrphanedResyncWrite { range, payload });
    }

    /// Removes an operation. Returns `None` if it is not pending on this device.
    pub fn finish(&mut self, tag: Tag) -> Option<DiskOpKind> {
        self.meta_jobs.remove(&tag);
        self.operations.remove(&tag)
    }

    pub fn count(&self) -> usize {
        self.operations.len()
    }

    /// Returns when the oldest pending metadata job was issued.
    pub fn oldest_meta_job(&self) -> Option<Instant> {
        self.meta_jobs.values().next().copied()
    }

    /// Returns the pending operations that a hanging disk would block. Digest computations and checks for
    /// zeroes are excluded.
    pub fn at_disk(&self) -> Vec<Tag> {
        self.operations.iter().filter(|(_, kind)| !kind.is_inspection()).map(|(&tag, _)| tag).collect()
    }

    pub fn kinds(&self) -> impl Iterator<Item = &DiskOpKind> {
        self.operations.values()
    }
}

impl DiskOpKind {
    fn is_inspection(&self) -> bool {
        matches!(self, Self::PeerReadInspection | Self::VerifyCompare { .. } | Self::Checksum { .. })
    }
}
