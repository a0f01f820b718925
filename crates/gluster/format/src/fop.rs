//! Requests and replies of the file operations (fops): RPC program 1298437, version 400.

mod data_change;
mod footprint;
mod listing;
mod locks;
mod reply;
mod request;

pub use data_change::{ChangedFile, DataChange, DataChangeKind};
pub use footprint::{Effect, Footprint};
pub use listing::{Entry, EntryPlus, Listing};
pub use locks::{ActiveLock, EntryLockCommand, LeaseOf, LockCommand, LockKind, LockRange};
pub use reply::{
    Attributes, Checksum, Created, Linked, OpenedFd, PrePost, ReadReply, Renamed, Reply, SeekOffset, StatFs,
    Target, Values,
};
pub use request::{
    Access, CopyFileRange, Create, Discard, EntryLk, FEntryLk, FGetXattr, FInodeLk, FRemoveXattr, FSetAttr,
    FSetXattr, FStat, FTruncate, FXattrOp, Fallocate, Flush, Fsync, GetActiveLk, GetXattr, ICreate, InodeLk,
    Ipc, Lease, Link, Lk, Lookup, MkDir, MkNod, NameLink, Open, OpenDir, Put, RChecksum, Read, ReadDir,
    ReadLink, Release, RemoveXattr, Rename, Request, RmDir, Seek, SetActiveLk, SetAttr, SetXattr, Stat,
    StatFsOf, SymLink, Truncate, Unlink, Write, XattrOp, ZeroFill,
};

/// The `fd` of a request that addresses an inode without an open descriptor (an anonymous fd).
pub const ANONYMOUS_FD: i64 = -2;

/// Prefix of the virtual xattr that cancels a blocked lock request after a signal (`GF_XATTR_INTRLK_CMD`).
/// The lock's range follows as `WHENCE,START-LENGTH`.
pub const INTERRUPT_LOCK: &str = "glusterfs.intrlk.tposix.kblocked.";

/// Lockstep's xdata key of an LK that takes a lock again after a reconnect. It fails with EAGAIN if another owner has
/// had the lock in between.
pub const RETAKE_LOCK: &str = "lockstep.retake-lock";
