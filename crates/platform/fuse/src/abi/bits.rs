//! The flag bits used in fields of FUSE requests and replies.

/// In `setattr_in.valid`: set the mode.
pub const FATTR_MODE: u32 = 1 << 0;
/// In `setattr_in.valid`: set the owner.
pub const FATTR_UID: u32 = 1 << 1;
/// In `setattr_in.valid`: set the group.
pub const FATTR_GID: u32 = 1 << 2;
/// In `setattr_in.valid`: set the size.
pub const FATTR_SIZE: u32 = 1 << 3;
/// In `setattr_in.valid`: set the access time.
pub const FATTR_ATIME: u32 = 1 << 4;
/// In `setattr_in.valid`: set the modification time.
pub const FATTR_MTIME: u32 = 1 << 5;
/// In `setattr_in.valid`: `fh` is valid.
pub const FATTR_FH: u32 = 1 << 6;
/// In `setattr_in.valid`: use the server's current time instead of `atime`.
pub const FATTR_ATIME_NOW: u32 = 1 << 7;
/// In `setattr_in.valid`: use the server's current time instead of `mtime`.
pub const FATTR_MTIME_NOW: u32 = 1 << 8;
/// In `setattr_in.valid`: `lock_owner` is valid.
pub const FATTR_LOCKOWNER: u32 = 1 << 9;
/// In `setattr_in.valid`: set the change time. Sent only with the writeback cache.
pub const FATTR_CTIME: u32 = 1 << 10;
/// In `setattr_in.valid`: clear setuid, and setgid if the file is group-executable. Sent with
/// `HANDLE_KILLPRIV_V2`.
pub const FATTR_KILL_SUIDGID: u32 = 1 << 11;

/// In `open_out.open_flags`: bypass the page cache.
pub const FOPEN_DIRECT_IO: u32 = 1 << 0;
/// In `open_out.open_flags`: keep the pages cached by an earlier open.
pub const FOPEN_KEEP_CACHE: u32 = 1 << 1;
/// In `open_out.open_flags`: the file is not seekable.
pub const FOPEN_NONSEEKABLE: u32 = 1 << 2;
/// In `open_out.open_flags`: the directory listing may be cached. Add `FOPEN_KEEP_CACHE` to keep an earlier
/// listing.
pub const FOPEN_CACHE_DIR: u32 = 1 << 3;
/// In `open_out.open_flags`: the file has no position.
pub const FOPEN_STREAM: u32 = 1 << 4;
/// In `open_out.open_flags`: send no FLUSH on close.
pub const FOPEN_NOFLUSH: u32 = 1 << 5;
/// In `open_out.open_flags`: allow concurrent direct writes to the file.
pub const FOPEN_PARALLEL_DIRECT_WRITES: u32 = 1 << 6;

/// `FUSE_GETATTR_FH` of `getattr_in.getattr_flags`: `fh` is valid.
pub const GETATTR_FH: u32 = 1 << 0;
/// `FUSE_OPEN_KILL_SUIDGID` of `open_in.open_flags`: clear setuid and setgid when `O_TRUNC` truncates the
/// file.
pub const OPEN_KILL_SUIDGID: u32 = 1 << 0;
/// `FUSE_RELEASE_FLUSH` of `release_in.release_flags`: flush the file as well.
pub const RELEASE_FLUSH: u32 = 1 << 0;
/// `FUSE_RELEASE_FLOCK_UNLOCK`: also release the owner's flock(2) locks.
pub const RELEASE_FLOCK_UNLOCK: u32 = 1 << 1;
/// `FUSE_WRITE_CACHE` of `write_in.write_flags`: a writeback from the page cache, so the original writer is
/// unknown.
pub const WRITE_CACHE: u32 = 1 << 0;
/// `FUSE_WRITE_LOCKOWNER`: `lock_owner` is valid.
pub const WRITE_LOCKOWNER: u32 = 1 << 1;
/// `FUSE_WRITE_KILL_SUIDGID`: the write must clear setuid and setgid.
pub const WRITE_KILL_SUIDGID: u32 = 1 << 2;
/// `FUSE_READ_LOCKOWNER` of `read_in.read_flags`: `lock_owner` is valid.
pub const READ_LOCKOWNER: u32 = 1 << 1;
/// `FUSE_FSYNC_FDATASYNC` of `fsync_in.fsync_flags`: sync only the data and the metadata needed to read it.
pub const FSYNC_FDATASYNC: u32 = 1 << 0;
/// `FUSE_LK_FLOCK` of `lk_in.lk_flags`: flock(2), not fcntl(2).
pub const LK_FLOCK: u32 = 1 << 0;
/// `FUSE_SETXATTR_ACL_KILL_SGID` of `setxattr_in.setxattr_flags`: setting `system.posix_acl_access` must
/// clear setgid.
pub const SETXATTR_ACL_KILL_SGID: u32 = 1 << 0;
/// `FUSE_IOCTL_COMPAT` of `ioctl_in.flags`: the caller is a 32-bit program on a 64-bit kernel.
pub const IOCTL_COMPAT: u32 = 1 << 0;
/// `FUSE_IOCTL_32BIT` of `ioctl_in.flags`: the ioctl uses 32-bit structures.
pub const IOCTL_32BIT: u32 = 1 << 3;
/// `FUSE_IOCTL_DIR`: the node is a directory.
pub const IOCTL_DIR: u32 = 1 << 4;
/// `FUSE_EXPIRE_ONLY` of `notify_inval_entry_out.flags`: revalidate the entry instead of dropping it.
pub(crate) const EXPIRE_ONLY: u32 = 1 << 0;
