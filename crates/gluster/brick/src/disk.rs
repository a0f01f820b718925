//! The brick's interface to its file system: one method per system call, with the kernel's flags and errors.
//!
//! A server uses [`Local`]. The simulation implements the same trait with an in-memory file system that loses
//! unsynced data in a crash.

mod local;
mod writeback;
mod xattr_at;

use std::any::Any;
use std::fmt::Debug;
use std::io::PipeReader;
use std::ops::{ControlFlow, Range};
use std::sync::Arc;

use rustix::fs::{
    Access, AtFlags, FallocateFlags, FileType, Mode, OFlags, SeekFrom, Stat, StatVfs, Timestamps, XattrFlags,
};
use rustix::io::Result;

pub use local::Local;

/// A shared descriptor of an open file or directory. Dropping the last clone closes it.
pub type Fd = Arc<dyn Descriptor>;

/// The path that refers to the descriptor's own inode, as with `AT_EMPTY_PATH`.
pub const EMPTY_PATH: &[u8] = b"";

/// A directory entry as getdents64(2) returns it.
#[derive(Clone, Copy, Debug)]
pub struct DirEntry<'a> {
    pub name: &'a [u8],
    /// `d_ino`: the inode number in the local file system, unrelated to the gfid.
    pub ino: u64,
    /// `d_type`. Some file systems leave it unknown.
    pub kind: FileType,
    /// `d_off`: the offset at which a listing continues after this entry.
    pub next: u64,
}

/// Selects how much [`Descriptor::sync`] makes durable.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum SyncScope {
    /// The file's data, as fdatasync(2).
    Data,
    /// The file's data and metadata, as fsync(2).
    Inode,
    /// The whole file system, as syncfs(2).
    FileSystem,
}

/// The system calls on a file descriptor. Paths are relative to the descriptor, and a final symbolic link is
/// never followed. Two descriptors in one call must belong to the same file system (`EXDEV`).
pub trait Descriptor: Any + Debug + Send + Sync {
    /// openat(2). The path [`EMPTY_PATH`] reopens the inode without needing search permission on its
    /// ancestors.
    fn open(&self, path: &[u8], flags: OFlags, mode: Mode) -> Result<Fd>;
    /// fstatat(2). Accepts [`EMPTY_PATH`].
    fn stat(&self, path: &[u8]) -> Result<Stat>;
    fn statvfs(&self) -> Result<StatVfs>;
    /// Checks access with the thread's effective credentials: faccessat(2) with `AT_EACCESS`.
    fn access(&self, access: Access) -> Result<()>;
    fn chown(&self, uid: Option<u32>, gid: Option<u32>) -> Result<()>;
    fn chmod(&self, mode: Mode) -> Result<()>;
    /// Sets the atime and mtime, as utimensat(2).
    fn set_times(&self, times: &Timestamps) -> Result<()>;

    /// getxattr(2). Returns the value's length. Accepts [`EMPTY_PATH`].
    fn get_xattr(&self, path: &[u8], name: &str, value: &mut [u8]) -> Result<usize>;
    /// listxattr(2). Returns the list's length. Accepts [`EMPTY_PATH`].
    fn list_xattrs(&self, path: &[u8], list: &mut [u8]) -> Result<usize>;
    /// setxattr(2). Accepts [`EMPTY_PATH`].
    fn set_xattr(&self, path: &[u8], name: &str, value: &[u8], flags: XattrFlags) -> Result<()>;
    /// removexattr(2). Accepts [`EMPTY_PATH`].
    fn remove_xattr(&self, path: &[u8], name: &str) -> Result<()>;

    fn mkdir(&self, path: &[u8], mode: Mode) -> Result<()>;
    fn mknod(&self, path: &[u8], kind: FileType, mode: Mode, device: u64) -> Result<()>;
    fn symlink(&self, path: &[u8], target: &[u8]) -> Result<()>;
    fn read_link(&self, path: &[u8]) -> Result<Vec<u8>>;
    /// linkat(2). Accepts [`EMPTY_PATH`] as `path`.
    fn link(&self, path: &[u8], to: &dyn Descriptor, to_path: &[u8]) -> Result<()>;
    fn rename(&self, path: &[u8], to: &dyn Descriptor, to_path: &[u8]) -> Result<()>;
    fn unlink(&self, path: &[u8], flags: AtFlags) -> Result<()>;
    /// Visits a directory's entries from `offset` on, including `.` and `..`. Moves the descriptor's
    /// position, so calls must not overlap.
    fn list(&self, offset: u64, visit: &mut dyn FnMut(DirEntry<'_>) -> ControlFlow<()>) -> Result<()>;

    /// pread(2). Returns at most `size` bytes.
    fn read(&self, offset: u64, size: usize) -> Result<Vec<u8>>;
    /// Like [`Self::read`], with splice(2). Returns the pipe and the length, or `None` if the data must be read instead.
    fn splice(&self, _offset: u64, _size: usize) -> Option<(PipeReader, usize)> {
        None
    }
    /// A hint that the file has grown by this range.
    fn note_append(&self, _appended: Range<u64>) {}
    /// A hint to drop the cached pages of this range, as `POSIX_FADV_DONTNEED`.
    fn evict(&self, _range: Range<u64>) {}
    /// pwrite(2). Returns the number of bytes written.
    fn write(&self, offset: u64, bytes: &[u8]) -> Result<usize>;
    /// copy_file_range(2). Returns the number of bytes copied.
    fn copy(&self, offset: u64, to: &dyn Descriptor, to_offset: u64, size: usize) -> Result<usize>;
    fn truncate(&self, size: u64) -> Result<()>;
    /// Allocates, zeroes or punches a range, as fallocate(2).
    fn allocate(&self, flags: FallocateFlags, offset: u64, size: u64) -> Result<()>;
    /// Finds the next data or hole, as lseek(2).
    fn seek(&self, to: SeekFrom) -> Result<u64>;
    /// Blocks until the file's data, the file's data and metadata, or the whole file system is on stable
    /// storage, as `what` selects.
    fn sync(&self, what: SyncScope) -> Result<()>;
}

impl dyn Descriptor {
    pub fn open_directory(&self, path: &[u8]) -> Result<Fd> {
        self.open(path, OFlags::DIRECTORY, Mode::empty())
    }

    /// Lists up to `limit` names that pass the filter, without `.` and `..`.
    pub fn names(&self, is_wanted: impl Fn(&[u8]) -> bool, limit: usize) -> Result<Vec<Vec<u8>>> {
        let mut names = Vec::new();
        self.list(0, &mut |entry| {
            if !matches!(entry.name, b"." | b"..") && is_wanted(entry.name) {
                names.push(entry.name.to_vec());
            }
            if names.len() < limit { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
        Ok(names)
    }
}
