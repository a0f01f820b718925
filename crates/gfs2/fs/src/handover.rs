//! The state of a shared mount that its next daemon needs, and that neither the disk, the redo log nor the lock
//! manager has.

/// What a value in a [`HandoverStore`] stands for.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub enum HandoverKey {
    /// The number of daemons that have served the mount before the current one.
    Restarts,
    /// The latest lockspace generation whose journal recovery this node has seen through.
    RecoveredGeneration,
    /// The lock ID of a flock(2) lock.
    Flock { ino: u64, owner: u64 },
    /// An owner that may hold POSIX locks through an open file. The value is unused.
    PlockOwner { ino: u64, owner: u64, open_file: u64 },
    /// The ID of a POSIX lock request that may be waiting. The value is unused.
    PlockWait(u64),
    /// An open file through which an inode's pages may be modified by a mapping. The value is unused.
    Mapping { ino: u64, open_file: u64 },
    /// The offset of the unanswered FUSE WRITE with this ID.
    WriteOffset(u64),
    /// The offset of the unanswered FUSE WRITE with this ID, which has been executed.
    Written(u64),
}

/// A map in memory that outlives the daemon. Each change is atomic, even if the daemon is killed.
pub trait HandoverStore: Send + Sync {
    fn get(&self, key: HandoverKey) -> Option<u64>;

    fn set(&self, key: HandoverKey, value: u64);

    /// Returns the value that the key had.
    fn remove(&self, key: HandoverKey) -> Option<u64>;

    fn entries(&self) -> Vec<(HandoverKey, u64)>;

    /// Whether a daemon has begun or executed the WRITE with this ID, without having answered it.
    fn has_write(&self, request: u64) -> bool {
        self.get(HandoverKey::WriteOffset(request)).or(self.get(HandoverKey::Written(request))).is_some()
    }

    /// The lowest of the IDs that the current daemon may hand out. It exceeds all those of earlier daemons.
    fn first_id(&self) -> u64 {
        (self.get(HandoverKey::Restarts).unwrap_or(0) << 44) + 1
    }
}
