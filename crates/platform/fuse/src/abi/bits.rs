//! Bits of single fields.

/// `FATTR_MODE` of `setattr_in.valid`: which fields are to be set.
pub const FATTR_MODE: u32 = 1 << 0;
/// `FATTR_UID`.
pub const FATTR_UID: u32 = 1 << 1;
/// `FATTR_GID`.
pub const FATTR_GID: u32 = 1 << 2;
/// `FATTR_SIZE`.
pub const FATTR_SIZE: u32 = 1 << 3;
/// `FATTR_ATIME`.
pub const FATTR_ATIME: u32 = 1 << 4;
/// `FATTR_MTIME`.
pub const FATTR_MTIME: u32 = 1 << 5;
/// `FATTR_FH`: `fh` is valid.
pub const FATTR_FH: u32 = 1 << 6;
/// `FATTR_ATIME_NOW`: the server's time instead of `atime`.
pub const FATTR_ATIME_NOW: u32 = 1 << 7;
/// `FATTR_MTIME_NOW`: the server's time instead of `mtime`.
pub const FATTR_MTIME_NOW: u32 = 1 << 8;
/// `FATTR_LOCKOWNER`: `lock_owner` is valid.
pub const FATTR_LOCKOWNER: u32 = 1 << 9;
/// `FATTR_CTIME`: only with the kernel's writeback cache.
pub const FATTR_CTIME: u32 = 1 << 10;
/// `FATTR_KILL_SUIDGID`: suid goes, and sgid of what the group may execute; with `HANDLE_KILLPRIV_V2`.
pub const FATTR_KILL_SUIDGID: u32 = 1 << 11;

/// `FOPEN_DIRECT_IO` of `open_out.open_flags`: past the page cache.
pub const FOPEN_DIRECT_IO: u32 = 1 << 0;
/// `FOPEN_KEEP_CACHE`: pages cached by an earlier open are still right.
pub const FOPEN_KEEP_CACHE: u32 = 1 << 1;
/// `FOPEN_NONSEEKABLE`.
pub const FOPEN_NONSEEKABLE: u32 = 1 << 2;
/// `FOPEN_CACHE_DIR`: the listing may be cached; `FOPEN_KEEP_CACHE` beside it keeps an earlier one.
pub const FOPEN_CACHE_DIR: u32 = 1 << 3;
/// `FOPEN_STREAM`: no file position at all.
pub const FOPEN_STREAM: u32 = 1 << 4;
/// `FOPEN_NOFLUSH`: no FLUSH at close.
pub const FOPEN_NOFLUSH: u32 = 1 << 5;
/// `FOPEN_PARALLEL_DIRECT_WRITES`: direct writes to one file in parallel.
pub const FOPEN_PARALLEL_DIRECT_WRITES: u32 = 1 << 6;

/// `FUSE_GETATTR_FH` of `getattr_in.getattr_flags`: `fh` is valid.
pub const GETATTR_FH: u32 = 1 << 0;
/// `FUSE_OPEN_KILL_SUIDGID` of `open_in.open_flags`: as `FATTR_KILL_SUIDGID`, where `O_TRUNC` truncates.
pub const OPEN_KILL_SUIDGID: u32 = 1 << 0;
/// `FUSE_RELEASE_FLUSH` of `release_in.release_flags`.
pub const RELEASE_FLUSH: u32 = 1 << 0;
/// `FUSE_RELEASE_FLOCK_UNLOCK`: the owner's flock(2) locks go, too.
pub const RELEASE_FLOCK_UNLOCK: u32 = 1 << 1;
/// `FUSE_WRITE_CACHE` of `write_in.write_flags`: written back from the page cache; whose write it was is not known.
pub const WRITE_CACHE: u32 = 1 << 0;
/// `FUSE_WRITE_LOCKOWNER`: `lock_owner` is valid.
pub const WRITE_LOCKOWNER: u32 = 1 << 1;
/// `FUSE_WRITE_KILL_SUIDGID`: as `FATTR_KILL_SUIDGID`.
pub const WRITE_KILL_SUIDGID: u32 = 1 << 2;
/// `FUSE_READ_LOCKOWNER` of `read_in.read_flags`: `lock_owner` is valid.
pub const READ_LOCKOWNER: u32 = 1 << 1;
/// `FUSE_FSYNC_FDATASYNC` of `fsync_in.fsync_flags`: data, and of the attributes only what is needed to read them.
pub const FSYNC_FDATASYNC: u32 = 1 << 0;
/// `FUSE_LK_FLOCK` of `lk_in.lk_flags`: flock(2), not fcntl(2).
pub const LK_FLOCK: u32 = 1 << 0;
/// `FUSE_SETXATTR_ACL_KILL_SGID` of `setxattr_in.setxattr_flags`: sgid goes with this `system.posix_acl_access`.
pub const SETXATTR_ACL_KILL_SGID: u32 = 1 << 0;
/// `FUSE_IOCTL_COMPAT` of `ioctl_in.flags`: the caller is a program of 32 bits.
pub const IOCTL_COMPAT: u32 = 1 << 0;
/// `FUSE_IOCTL_32BIT`.
pub const IOCTL_32BIT: u32 = 1 << 3;
/// `FUSE_IOCTL_DIR`: the node is a directory.
pub const IOCTL_DIR: u32 = 1 << 4;
/// `FUSE_EXPIRE_ONLY` of `notify_inval_entry_out.flags`.
pub(crate) const EXPIRE_ONLY: u32 = 1 << 0;
