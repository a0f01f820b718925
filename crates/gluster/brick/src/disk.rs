//! The brick's port to its file system: one method for each system call, with the kernel's flags and errors.
//!
//! A server runs on `Local`. The simulation has a file system in memory behind the same trait, which loses what was not synced.

mod local;
mod xattr_at;

use std::any::Any;
use std::fmt::Debug;
use std::ops::ControlFlow;
use std::sync::Arc;

use rustix::fs::{
    Access, AtFlags, FallocateFlags, FileType, Mode, OFlags, SeekFrom, Stat, StatVfs, Timestamps, XattrFlags,
};
use rustix::io::Result;

pub use local::Local;

/// An open file or directory, closed with its last clone.
pub type Fd = Arc<dyn Descriptor>;

/// The path that means the descriptor's own inode, as with `AT_EMPTY_PATH`.
pub const ITSELF: &[u8] = b"";

/// An entry of a directory (getdents64(2)).
#[derive(Clone, Copy, Debug)]
pub struct DirEntry<'a> {
    /// `d_name`.
    pub name: &'a [u8],
    /// `d_ino`.
    pub ino: u64,
    /// `d_type`; a file system may leave it unknown.
    pub kind: FileType,
    /// `d_off`: where a listing continues after this entry.
    pub next: u64,
}

/// What is made durable.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Flush {
    /// fdatasync(2).
    Data,
    /// fsync(2).
    Inode,
    /// syncfs(2).
    FileSystem,
}

/// The system calls on a file descriptor. Paths are relative to it, and a symbolic link at their end is never followed. Two descriptors
/// in one call must be of the same file system (`EXDEV`).
pub trait Descriptor: Any + Debug + Send + Sync {
    /// openat(2). `ITSELF` opens the inode again, without the need to search the directories above it.
    fn open(&self, path: &[u8], flags: OFlags, mode: Mode) -> Result<Fd>;
    /// fstatat(2); takes `ITSELF`.
    fn stat(&self, path: &[u8]) -> Result<Stat>;
    /// fstatvfs(3).
    fn statvfs(&self) -> Result<StatVfs>;
    /// faccessat(2) with `AT_EACCESS`.
    fn access(&self, access: Access) -> Result<()>;
    /// chown(2).
    fn chown(&self, uid: Option<u32>, gid: Option<u32>) -> Result<()>;
    /// chmod(2).
    fn chmod(&self, mode: Mode) -> Result<()>;
    /// utimensat(2).
    fn set_times(&self, times: &Timestamps) -> Result<()>;

    /// getxattr(2): the value's length; takes `ITSELF`.
    fn get_xattr(&self, path: &[u8], name: &str, value: &mut [u8]) -> Result<usize>;
    /// listxattr(2): the list's length; takes `ITSELF`.
    fn list_xattrs(&self, path: &[u8], list: &mut [u8]) -> Result<usize>;
    /// setxattr(2); takes `ITSELF`.
    fn set_xattr(&self, path: &[u8], name: &str, value: &[u8], flags: XattrFlags) -> Result<()>;
    /// removexattr(2); takes `ITSELF`.
    fn remove_xattr(&self, path: &[u8], name: &str) -> Result<()>;

    /// mkdirat(2).
    fn mkdir(&self, path: &[u8], mode: Mode) -> Result<()>;
    /// mknodat(2).
    fn mknod(&self, path: &[u8], kind: FileType, mode: Mode, device: u64) -> Result<()>;
    /// symlinkat(2).
    fn symlink(&self, path: &[u8], target: &[u8]) -> Result<()>;
    /// readlinkat(2).
    fn read_link(&self, path: &[u8]) -> Result<Vec<u8>>;
    /// linkat(2); takes `ITSELF` as `path`.
    fn link(&self, path: &[u8], to: &dyn Descriptor, to_path: &[u8]) -> Result<()>;
    /// renameat(2).
    fn rename(&self, path: &[u8], to: &dyn Descriptor, to_path: &[u8]) -> Result<()>;
    /// unlinkat(2).
    fn unlink(&self, path: &[u8], flags: AtFlags) -> Result<()>;
    /// Visits a directory's entries from `offset` on, `.` and `..` among them. Moves the descriptor's position: one caller at a time.
    fn list(&self, offset: u64, visit: &mut dyn FnMut(DirEntry<'_>) -> ControlFlow<()>) -> Result<()>;

    /// pread(2): at most `size` bytes.
    fn read(&self, offset: u64, size: usize) -> Result<Vec<u8>>;
    /// pwrite(2): how many bytes were written.
    fn write(&self, offset: u64, bytes: &[u8]) -> Result<usize>;
    /// copy_file_range(2): how many bytes were copied.
    fn copy(&self, offset: u64, to: &dyn Descriptor, to_offset: u64, size: usize) -> Result<usize>;
    /// ftruncate(2).
    fn truncate(&self, size: u64) -> Result<()>;
    /// fallocate(2).
    fn allocate(&self, flags: FallocateFlags, offset: u64, size: u64) -> Result<()>;
    /// lseek(2), for the next data or hole.
    fn seek(&self, to: SeekFrom) -> Result<u64>;
    /// Waits for stable storage.
    fn sync(&self, what: Flush) -> Result<()>;
}

impl dyn Descriptor {
    /// Opens a directory for reading.
    pub fn open_directory(&self, path: &[u8]) -> Result<Fd> {
        self.open(path, OFlags::DIRECTORY, Mode::empty())
    }

    /// The first `most` wanted names of a directory, without `.` and `..`.
    pub fn names(&self, is_wanted: impl Fn(&[u8]) -> bool, most: usize) -> Result<Vec<Vec<u8>>> {
        let mut names = Vec::new();
        self.list(0, &mut |entry| {
            if !matches!(entry.name, b"." | b"..") && is_wanted(entry.name) {
                names.push(entry.name.to_vec());
            }
            if names.len() < most { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
        Ok(names)
    }
}
