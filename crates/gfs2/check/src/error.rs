//! The reasons why a check cannot finish.

use std::io;

pub(crate) type Result<T = ()> = std::result::Result<T, Error>;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("cannot read block {block}: {source}. Copy a failing disk with ddrescue, and repair the copy")]
    Read { block: u64, source: io::Error },
    #[error("cannot write: {0}. Run fsck.gfs2 again to finish the repair")]
    Write(io::Error),
    #[error("cannot keep the repairs in a temporary file: {0}. Set TMPDIR to a directory with more room")]
    Scratch(io::Error),
    #[error("no superblock and no inode was found: this does not look like a GFS2 file system")]
    NotGfs2,
    #[error("the format version is {0}, which needs a later fsck.gfs2")]
    LaterFormat(u32),
    #[error(
        "the file system has at least {needed} blocks, but the device only {has}. Restore the device's size"
    )]
    ShortDevice { needed: u64, has: u64 },
    #[error("no resource group was found")]
    NoGroups,
    #[error("too few blocks are free for the repairs")]
    Full,
    #[error("the repairs do not come to an end")]
    Endless,
    #[error("canceled")]
    Canceled,
}
