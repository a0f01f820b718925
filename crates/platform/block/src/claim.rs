//! Claims a regular file that serves as a disk. `O_EXCL` does that only for a block device.

use std::fs::{File, TryLockError};
use std::io;

/// Who else may claim a file.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Claim {
    Exclusive,
    /// Other shared claims are allowed, because each uses its own part of the file.
    Shared,
}

/// Takes a flock(2) lock on a regular file, which lasts until `file` is closed. Does nothing for other kinds of files,
/// or on a file system without locks.
///
/// # Errors
/// `EBUSY` if another claim conflicts.
pub fn claim_file(file: &File, claim: Claim) -> io::Result<()> {
    if !file.metadata()?.is_file() {
        return Ok(());
    }
    let locked = match claim {
        Claim::Exclusive => file.try_lock(),
        Claim::Shared => file.try_lock_shared(),
    };
    match locked {
        Err(TryLockError::WouldBlock) => Err(rustix::io::Errno::BUSY.into()),
        Ok(()) | Err(TryLockError::Error(_)) => Ok(()),
    }
}
