//! The errors of operations, and the reasons for aborting an attempt.

use std::io;

use gfs2_format::Malformed;
use gfs2_format::quota::QuotaId;
use rustix::io::Errno;

use crate::glock::name::{LockMode, LockName};

/// The reason why an attempt at a file system operation was rolled back. For most reasons, such as a missing
/// glock or an uncached block, the cause is removed and the operation is retried.
#[derive(Debug)]
pub(crate) enum Abort {
    /// The operation fails with this error number.
    Refused(Errno),
    /// These blocks are not cached. The operation is retried after they are read.
    MissingBlocks(Vec<u64>),
    /// The changes do not fit into the journal or redo log. The operation is retried after a commit and
    /// checkpoint.
    LogFull,
    /// The operation needs the glock of the `rindex` file, which this node does not hold.
    NeedsRindex,
    /// The operation needs this user's or group's record from the cluster-wide `quota` file, and that record
    /// is not cached.
    NeedsQuota(QuotaId),
    /// This node does not hold these glocks in the required modes.
    NeedsGlocks(Vec<(LockName, LockMode)>),
    /// The file system is frozen. The operation is retried after the thaw.
    Frozen,
    /// On-disk metadata is invalid, which makes the file system withdraw.
    Corrupt(Corruption),
}

pub(crate) type Attempt<T> = Result<T, Abort>;

/// Invalid on-disk metadata, and the block in which it was found.
#[derive(Clone, Debug, thiserror::Error)]
#[error("block {block}: {cause}")]
pub struct Corruption {
    pub block: u64,
    pub cause: Malformed,
}

impl Abort {
    pub(crate) fn corrupt(block: u64, cause: Malformed) -> Self {
        Self::Corrupt(Corruption { block, cause })
    }
}

impl From<Errno> for Abort {
    fn from(errno: Errno) -> Self {
        Self::Refused(errno)
    }
}

/// Converts the error from validating an on-disk structure into an [`Abort`] of the current operation, adding
/// the address of the corrupt block.
pub(crate) trait AtBlock<T> {
    fn at(self, block: u64) -> Attempt<T>;
}

impl<T> AtBlock<T> for Result<T, Malformed> {
    fn at(self, block: u64) -> Attempt<T> {
        self.map_err(|why| Abort::corrupt(block, why))
    }
}

/// The reason why a file system operation failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The operation was rejected with this error number, and changed nothing.
    #[error("{0}")]
    Refused(Errno),
    /// The file system has stopped for the given reason: corruption, a failed write, or the loss of its
    /// locks.
    #[error("the file system has withdrawn: {0}")]
    Withdrawn(String),
    /// An I/O request to the device failed.
    #[error("device I/O failed: {0}")]
    Disk(#[from] io::Error),
}

impl Error {
    /// The error number to return from the system call. A withdraw and device errors map to EIO.
    pub fn errno(&self) -> Errno {
        match self {
            Self::Refused(errno) => *errno,
            Self::Withdrawn(_) | Self::Disk(_) => Errno::IO,
        }
    }
}
