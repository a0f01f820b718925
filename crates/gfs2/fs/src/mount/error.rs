//! The reasons why a mount can fail.

use gfs2_format::Malformed;
use rustix::io::Errno;

use crate::error::Error;
use crate::journal::disk::JournalError;

/// The reason why a mount failed. Nothing was written, except by journal replay.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// The device has no valid GFS2 superblock of a supported format.
    #[error("the device has no valid GFS2 superblock: {0}")]
    NotGfs2(Malformed),
    #[error("fsck.gfs2 is repairing it, or was interrupted; run that to its end")]
    UnderRepair,
    /// The device is smaller than the file system.
    #[error("the device is too small: it has {has} blocks, but the file system needs {needs}")]
    TooShort {
        /// The size of the device, in file system blocks. It is less than the file system needs.
        has: u64,
        /// The number of blocks that the file system spans, which is more than its device has.
        needs: u64,
    },
    /// The file system uses a cluster lock protocol, but no lock manager was supplied. Holds the lock table
    /// name.
    #[error(
        "the file system was made for a cluster ({0}); if no other node has it mounted, use `-o lockproto=lock_nolock`"
    )]
    NeedsCluster(String),
    /// Writing one block would rewrite its neighbors in the sector, which other nodes may have locked.
    #[error(
        "the block size ({block_bytes}) is smaller than the device's logical sector size ({sector_bytes}), which is unsupported \
         with lock_dlm; recreate the file system with `mkfs.gfs2 -b {sector_bytes}`, or copy it to a device with smaller sectors"
    )]
    BlockSize {
        /// The file system's block size.
        block_bytes: u64,
        /// The logical sector size of the device that was to be mounted, which exceeds the file system's
        /// block size.
        sector_bytes: u64,
    },
    /// Another node holds the live lock exclusively, because it mounted with `lock_nolock`.
    #[error("another node has the file system mounted with lock_nolock; unmount it there first")]
    MountedNolock,
    /// A request to the cluster's lock manager failed.
    #[error("the cluster's lock manager failed: {0}")]
    LockModule(#[from] Errno),
    /// The control lock's value block has the generation that forbids mounts.
    #[error(
        "a node has disabled further mounts through the control lock; unmount the file system on all nodes first"
    )]
    MountsDisabled,
    /// The journal assigned to this node does not exist.
    #[error("there is no journal {jid}, only 0 to {last}; add journals with gfs2_jadd(8)")]
    NoJournal {
        /// The ID of the journal that this node was to use, but that the file system does not have.
        jid: u32,
        /// The highest existing journal ID.
        last: u32,
    },
    /// The journal with this ID needs replay, which a spectator mount cannot do.
    #[error(
        "journal {0} needs to be replayed; mount the file system once on a writable device and without `spectator`"
    )]
    Dirty(u32),
    /// A journal is corrupt or unreadable.
    #[error("{0}; fsck.gfs2 can repair it")]
    Journal(String),
    /// A system file is missing, corrupt or unreadable.
    #[error(transparent)]
    Damaged(#[from] Error),
}

impl From<JournalError> for OpenError {
    fn from(why: JournalError) -> Self {
        Self::Journal(why.to_string())
    }
}
