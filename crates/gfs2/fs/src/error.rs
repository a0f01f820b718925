//! The errors of operations, and the reasons for aborting an attempt.

use std::io;

use gfs2_format::Malformed;
use gfs2_format::quota::QuotaId;
use rustix::io::Errno;

use crate::glock::name::{LockMode, LockName};

/// The reason why an attempt at an operation was rolled back. Most reasons lead to a retry.
#[derive(Debug)]
pub(crate) enum Abort {
    /// The operation fails with this error number.
    Refused(Errno),
    /// These blocks are not cached. The operation is retried after they are read.
    MissingBlocks(Vec<u64>),
    /// The changes do not fit into the journal or redo log. The operation is retried after a commit and
    /// checkpoint.
    LogFull,
    /// This node does not hold the glock of the `rindex` file.
    NeedsRindex,
    /// The shared quota record for this ID is not cached.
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

/// Converts a validation error into an abort that names the corrupt block.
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
