//! The flags of open(2), as GlusterFS sends them.

/// The mask of the access mode in open flags. Its bits are zero for a read-only open.
pub(crate) const O_ACCMODE: u32 = 3;
pub(crate) const O_WRONLY: u32 = 1;
pub(crate) const O_RDWR: u32 = 2;
pub(crate) const O_CREAT: u32 = 0o100;
pub(crate) const O_EXCL: u32 = 0o200;
pub(crate) const O_TRUNC: u32 = 0o1000;
pub(crate) const O_APPEND: u32 = 0o2000;
/// The open flag `O_DSYNC`, which `O_SYNC` includes.
pub(crate) const O_DSYNC: u32 = 0o10_000;
pub(crate) const O_DIRECT: u32 = 0o40_000;

/// The flags that must not be repeated when a file is reopened.
pub(crate) const CREATION_FLAGS: u32 = O_CREAT | O_EXCL | O_TRUNC;
