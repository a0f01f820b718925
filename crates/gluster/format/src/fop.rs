//! File operations, program 1298437 version 400: requests and replies of each.

mod listing;
mod locks;
mod reach;
mod reply;
mod request;

pub use listing::{Entry, EntryPlus, Listing};
pub use locks::{ActiveLock, EntryLockCommand, LeaseOf, LockCommand, LockKind, LockRange};
pub use reach::{Effect, Reach};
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

/// `fd` of a request that goes to the inode, opened by nobody.
pub const ANONYMOUS_FD: i64 = -2;

/// Asked for as an attribute: a signal has come for a program that waits for a lock (`GF_XATTR_INTRLK_CMD`). What follows is where the
/// lock is: `WHENCE,START-LENGTH`.
pub const INTERRUPT_LOCK: &str = "glusterfs.intrlk.tposix.kblocked.";
