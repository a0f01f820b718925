//! The feature flags that INIT negotiates.

/// INIT's `flags` (low half) and `flags2` (high half). Features that a server does not request stay off,
/// except those that the session itself needs.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct InitFlags(pub u64);

impl InitFlags {
    /// `FUSE_ASYNC_READ`: the kernel may send several READs for one file at a time.
    pub const ASYNC_READ: Self = Self(1 << 0);
    /// `FUSE_POSIX_LOCKS`: fcntl(2) locks arrive as GETLK, SETLK and SETLKW. Without it, the kernel handles
    /// them locally.
    pub const POSIX_LOCKS: Self = Self(1 << 1);
    /// `FUSE_ATOMIC_O_TRUNC`: OPEN with `O_TRUNC` truncates; without it a SETATTR follows.
    pub const ATOMIC_O_TRUNC: Self = Self(1 << 3);
    /// `FUSE_EXPORT_SUPPORT`: LOOKUP answers `.` and `..`, so that NFS can find inodes that the kernel has forgotten.
    pub const EXPORT_SUPPORT: Self = Self(1 << 4);
    /// `FUSE_BIG_WRITES`: a WRITE may be larger than one page.
    pub const BIG_WRITES: Self = Self(1 << 5);
    /// `FUSE_DONT_MASK`: the umask is passed separately instead of being applied to the mode. Needed for
    /// default ACLs.
    pub const DONT_MASK: Self = Self(1 << 6);
    /// `FUSE_FLOCK_LOCKS`: flock(2) locks come as SETLK and SETLKW with `LK_FLOCK`.
    pub const FLOCK_LOCKS: Self = Self(1 << 10);
    /// `FUSE_HAS_IOCTL_DIR`: IOCTL is also sent for directories.
    pub const HAS_IOCTL_DIR: Self = Self(1 << 11);
    /// `FUSE_AUTO_INVAL_DATA`: cached pages are dropped when the attributes show a different size or mtime.
    pub const AUTO_INVAL_DATA: Self = Self(1 << 12);
    /// `FUSE_DO_READDIRPLUS`: directory listings include each entry's attributes.
    pub const DO_READDIRPLUS: Self = Self(1 << 13);
    /// `FUSE_READDIRPLUS_AUTO`: READDIRPLUS is used only while applications look up the listed entries.
    pub const READDIRPLUS_AUTO: Self = Self(1 << 14);
    /// `FUSE_ASYNC_DIO`: direct I/O on one file is submitted asynchronously, so a loop device can queue
    /// several requests.
    pub const ASYNC_DIO: Self = Self(1 << 15);
    /// `FUSE_WRITEBACK_CACHE`: the kernel buffers writes and owns size, mtime and ctime. Safe only without
    /// other writers.
    pub const WRITEBACK_CACHE: Self = Self(1 << 16);
    /// `FUSE_NO_OPEN_SUPPORT`: the kernel takes ENOSYS on OPEN as "no open needed".
    pub const NO_OPEN_SUPPORT: Self = Self(1 << 17);
    /// `FUSE_PARALLEL_DIROPS`: lookups and listings of one directory in parallel.
    pub const PARALLEL_DIROPS: Self = Self(1 << 18);
    /// `FUSE_POSIX_ACL`: the kernel enforces and caches `system.posix_acl_*`. Implies `default_permissions`.
    pub const POSIX_ACL: Self = Self(1 << 20);
    /// `FUSE_ABORT_ERROR`: an aborted connection reads as ECONNABORTED, an unmounted one as ENODEV.
    pub const ABORT_ERROR: Self = Self(1 << 21);
    /// `FUSE_MAX_PAGES`: the server sets the maximum number of pages per request.
    pub const MAX_PAGES: Self = Self(1 << 22);
    /// `FUSE_CACHE_SYMLINKS`: READLINK's answers stay in the page cache.
    pub const CACHE_SYMLINKS: Self = Self(1 << 23);
    /// `FUSE_NO_OPENDIR_SUPPORT`: the kernel takes ENOSYS on OPENDIR as "no open needed".
    pub const NO_OPENDIR_SUPPORT: Self = Self(1 << 24);
    /// `FUSE_EXPLICIT_INVAL_DATA`: cached pages are dropped only by `invalidate_inode`, regardless of the
    /// attributes.
    pub const EXPLICIT_INVAL_DATA: Self = Self(1 << 25);
    /// `FUSE_HANDLE_KILLPRIV_V2`: the server clears setuid, setgid and capabilities on request
    /// (`WRITE_KILL_SUIDGID`, `FATTR_KILL_SUIDGID`, `OPEN_KILL_SUIDGID`) and on a change of owner. Without
    /// it, the kernel reads `security.capability` before every write.
    pub const HANDLE_KILLPRIV_V2: Self = Self(1 << 28);
    /// `FUSE_SETXATTR_EXT`: SETXATTR has flags of its own (`SETXATTR_ACL_KILL_SGID`).
    pub const SETXATTR_EXT: Self = Self(1 << 29);
    /// `FUSE_INIT_EXT`: `flags2` is valid.
    pub const INIT_EXT: Self = Self(1 << 30);
    /// `FUSE_SECURITY_CTX`: requests that create an inode carry its security labels (`Extensions::labels`).
    pub const SECURITY_CTX: Self = Self(1 << 32);
    /// `FUSE_CREATE_SUPP_GROUP`: requests that create an inode carry the parent's group if it is one of the
    /// caller's supplementary groups (`Extensions::groups`).
    pub const CREATE_SUPP_GROUP: Self = Self(1 << 34);
    /// `FUSE_HAS_EXPIRE_ONLY`: `Notifier::expire_entry` works.
    pub const HAS_EXPIRE_ONLY: Self = Self(1 << 35);
    /// `FUSE_DIRECT_IO_ALLOW_MMAP`: shared mappings of files opened with `FOPEN_DIRECT_IO`.
    pub const DIRECT_IO_ALLOW_MMAP: Self = Self(1 << 36);
    /// `FUSE_NO_EXPORT_SUPPORT`: file handles do not outlive the kernel's inode, and stale ones are refused
    /// at once.
    pub const NO_EXPORT_SUPPORT: Self = Self(1 << 38);
    /// `FUSE_HAS_RESEND`: the kernel understands `FUSE_NOTIFY_RESEND` (7.40).
    pub const HAS_RESEND: Self = Self(1 << 39);
    /// `FUSE_OVER_IO_URING`: requests arrive through io_uring, which no server of this crate supports.
    pub const OVER_IO_URING: Self = Self(1 << 41);

    /// Whether all bits of `other` are set.
    pub const fn contains(self, other: Self) -> bool {
        self.0 & other.0 == other.0
    }

    /// The flags that are set in both `self` and `other`.
    pub const fn and(self, other: Self) -> Self {
        Self(self.0 & other.0)
    }

    /// The flags that are set in `self` or in `other`.
    pub const fn or(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    /// The bits of `self` that are not set in `other`.
    pub const fn without(self, other: Self) -> Self {
        Self(self.0 & !other.0)
    }
}
