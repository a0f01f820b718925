//! Why an operation ends early.

use std::io;

use gfs2_format::Malformed;
use gfs2_format::quota::QuotaId;
use rustix::io::Errno;

use crate::cluster::{LockMode, LockName};

/// Why an attempt at an operation did not come to its end. Everything it had changed is as it was before.
#[derive(Debug)]
pub(crate) enum Stop {
    /// The caller is told no.
    Refused(Errno),
    /// These blocks are to be read first; then the operation is tried again.
    Missing(Vec<u64>),
    /// The journal has no room for what was changed; it is to be written, then the operation is tried again.
    LogFull,
    /// This node does not have the lock of the file that says which resource groups there are.
    NoIndex,
    /// What the file `quota` says of somebody is not known, or not any more.
    NoQuota(QuotaId),
    /// This node does not have these locks.
    Unlocked(Vec<(LockName, LockMode)>),
    /// Nothing changes until the file system is thawed.
    Frozen,
    /// What is on the disk makes no sense.
    Damaged(Damage),
}

pub(crate) type Attempt<T> = Result<T, Stop>;

/// Something on the disk that no correct implementation writes.
#[derive(Clone, Debug, thiserror::Error)]
#[error("block {block}: {why}")]
pub struct Damage {
    /// Where.
    pub block: u64,
    /// What.
    pub why: Malformed,
}

impl Stop {
    pub(crate) fn damaged(block: u64, why: Malformed) -> Self {
        Self::Damaged(Damage { block, why })
    }
}

impl From<Errno> for Stop {
    fn from(errno: Errno) -> Self {
        Self::Refused(errno)
    }
}

/// Says where the malformed bytes are.
pub(crate) trait At<T> {
    fn at(self, block: u64) -> Attempt<T>;
}

impl<T> At<T> for Result<T, Malformed> {
    fn at(self, block: u64) -> Attempt<T> {
        self.map_err(|why| Stop::damaged(block, why))
    }
}

/// Why an operation failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// As the system call says it; nothing was changed.
    #[error("{0}")]
    Refused(Errno),
    /// The file system has withdrawn: it found damage, or its disk failed, and writes no more.
    #[error("withdrawn: {0}")]
    Withdrawn(String),
    /// The disk failed.
    #[error("disk: {0}")]
    Disk(#[from] io::Error),
}

impl Error {
    /// What a system call returns for it.
    pub fn errno(&self) -> Errno {
        match self {
            Self::Refused(errno) => *errno,
            Self::Withdrawn(_) | Self::Disk(_) => Errno::IO,
        }
    }
}
