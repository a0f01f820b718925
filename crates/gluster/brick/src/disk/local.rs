//! Implements [`Descriptor`] with real system calls.

use std::any::Any;
use std::io::PipeReader;
use std::num::NonZeroU64;
use std::ops::{ControlFlow, Range};
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::sync::Arc;

use rustix::fs::{
    self, Access, AtFlags, CWD, FallocateFlags, FileType, Gid, Mode, OFlags, RawDir, SeekFrom, Stat, StatVfs,
    Timestamps, Uid, XattrFlags,
};
use rustix::io::{Errno, Result};
use rustix::pipe::{self, SpliceFlags};

use crate::disk::{Descriptor, DirEntry, EMPTY_PATH, Fd, SyncScope, writeback, xattr_at};

/// The buffer size for one getdents64(2).
const LISTING_BYTES: usize = 32 << 10;

/// A kernel file descriptor on a local file system.
#[derive(Debug)]
pub struct Local {
    fd: OwnedFd,
    flags: OFlags,
    /// The absolute path, if this is a brick's root. It resolves faster than a path through /proc.
    root: Option<Vec<u8>>,
}

impl Local {
    /// Opens a brick's root directory, the starting point for all other descriptors.
    pub fn root(path: &Path) -> Result<Fd> {
        let flags = OFlags::DIRECTORY | OFlags::CLOEXEC;
        let fd = fs::open(path, flags, Mode::empty())?;
        Ok(Arc::new(Self { fd, flags, root: Some(path.as_os_str().as_bytes().to_vec()) }))
    }

    /// The /proc link to exactly this inode. It works even for a user without search permission on the
    /// ancestors.
    fn proc_link(&self) -> String {
        format!("/proc/self/fd/{}", self.fd.as_raw_fd())
    }

    /// Builds an absolute path, for system calls that take no directory descriptor.
    fn absolute(&self, path: &[u8]) -> Vec<u8> {
        match &self.root {
            Some(root) => [root, &b"/"[..], path].concat(),
            None => [self.proc_link().as_bytes(), b"/", path].concat(),
        }
    }

    /// Whether the descriptor was opened with `O_PATH`, which the `f*xattr` calls reject.
    const fn is_path_only(&self) -> bool {
        self.flags.contains(OFlags::PATH)
    }

    /// Whether the descriptor was opened with `O_DIRECT`, which needs aligned buffers.
    const fn is_direct(&self) -> bool {
        self.flags.contains(OFlags::DIRECT)
    }
}

fn local(other: &dyn Descriptor) -> Result<&OwnedFd> {
    (other as &dyn Any).downcast_ref::<Local>().map(|other| &other.fd).ok_or(Errno::XDEV)
}

impl Descriptor for Local {
    fn open(&self, path: &[u8], flags: OFlags, mode: Mode) -> Result<Fd> {
        let flags = flags | OFlags::CLOEXEC | OFlags::NOCTTY;
        let fd = match path {
            EMPTY_PATH => fs::open(self.proc_link(), flags - OFlags::NOFOLLOW, mode),
            _ => fs::openat(&self.fd, path, flags | OFlags::NOFOLLOW, mode),
        }?;
        Ok(Arc::new(Self { fd, flags, root: None }))
    }

    fn stat(&self, path: &[u8]) -> Result<Stat> {
        match path {
            EMPTY_PATH => fs::fstat(&self.fd),
            _ => fs::statat(&self.fd, path, AtFlags::SYMLINK_NOFOLLOW),
        }
    }

    fn statvfs(&self) -> Result<StatVfs> {
        fs::fstatvfs(&self.fd)
    }

    fn access(&self, access: Access) -> Result<()> {
        fs::accessat(CWD, self.proc_link(), access, AtFlags::EACCESS)
    }

    fn chown(&self, uid: Option<u32>, gid: Option<u32>) -> Result<()> {
        let uid = uid.map(Uid::from_raw_unchecked);
        let gid = gid.map(Gid::from_raw_unchecked);
        fs::chownat(&self.fd, EMPTY_PATH, uid, gid, AtFlags::EMPTY_PATH)
    }

    fn chmod(&self, mode: Mode) -> Result<()> {
        if self.is_path_only() { fs::chmod(self.proc_link(), mode) } else { fs::fchmod(&self.fd, mode) }
    }

    fn set_times(&self, times: &Timestamps) -> Result<()> {
        if self.is_path_only() {
            fs::utimensat(CWD, self.proc_link(), times, AtFlags::empty())
        } else {
            fs::futimens(&self.fd, times)
        }
    }

    fn get_xattr(&self, path: &[u8], name: &str, value: &mut [u8]) -> Result<usize> {
        match path {
            EMPTY_PATH if self.is_path_only() => fs::getxattr(self.proc_link(), name, value),
            EMPTY_PATH => fs::fgetxattr(&self.fd, name, value),
            _ => xattr_at::get(&self.fd, path, name, value)
                .unwrap_or_else(|| fs::lgetxattr(self.absolute(path), name, value)),
        }
    }

    fn list_xattrs(&self, path: &[u8], list: &mut [u8]) -> Result<usize> {
        match path {
            EMPTY_PATH if self.is_path_only() => fs::listxattr(self.proc_link(), list),
            EMPTY_PATH => fs::flistxattr(&self.fd, list),
            _ => xattr_at::list(&self.fd, path, list)
                .unwrap_or_else(|| fs::llistxattr(self.absolute(path), list)),
        }
    }

    fn set_xattr(&self, path: &[u8], name: &str, value: &[u8], flags: XattrFlags) -> Result<()> {
        match path {
            EMPTY_PATH if self.is_path_only() => fs::setxattr(self.proc_link(), name, value, flags),
            EMPTY_PATH => fs::fsetxattr(&self.fd, name, value, flags),
            _ => fs::lsetxattr(self.absolute(path), name, value, flags),
        }
    }

    fn remove_xattr(&self, path: &[u8], name: &str) -> Result<()> {
        match path {
            EMPTY_PATH if self.is_path_only() => fs::removexattr(self.proc_link(), name),
            EMPTY_PATH => fs::fremovexattr(&self.fd, name),
            _ => fs::lremovexattr(self.absolute(path), name),
        }
    }

    fn mkdir(&self, path: &[u8], mode: Mode) -> Result<()> {
        fs::mkdirat(&self.fd, path, mode)
    }

    fn mknod(&self, path: &[u8], kind: FileType, mode: Mode, device: u64) -> Result<()> {
        fs::mknodat(&self.fd, path, kind, mode, device)
    }

    fn symlink(&self, path: &[u8], target: &[u8]) -> Result<()> {
        fs::symlinkat(target, &self.fd, path)
    }

    fn read_link(&self, path: &[u8]) -> Result<Vec<u8>> {
        Ok(fs::readlinkat(&self.fd, path, Vec::new())?.into_bytes())
    }

    fn link(&self, path: &[u8], to: &dyn Descriptor, to_path: &[u8]) -> Result<()> {
        match path {
            // `AT_EMPTY_PATH` needs a capability that the thread loses while it has a user's credentials.
            EMPTY_PATH => match fs::linkat(&self.fd, EMPTY_PATH, local(to)?, to_path, AtFlags::EMPTY_PATH) {
                Err(Errno::NOENT) => {
                    fs::linkat(CWD, self.proc_link(), local(to)?, to_path, AtFlags::SYMLINK_FOLLOW)
                }
                linked => linked,
            },
            _ => fs::linkat(&self.fd, path, local(to)?, to_path, AtFlags::empty()),
        }
    }

    fn rename(&self, path: &[u8], to: &dyn Descriptor, to_path: &[u8]) -> Result<()> {
        fs::renameat(&self.fd, path, local(to)?, to_path)
    }

    fn unlink(&self, path: &[u8], flags: AtFlags) -> Result<()> {
        fs::unlinkat(&self.fd, path, flags)
    }

    fn list(&self, offset: u64, visit: &mut dyn FnMut(DirEntry<'_>) -> ControlFlow<()>) -> Result<()> {
        fs::seek(&self.fd, SeekFrom::Start(offset))?;
        let mut buffer = Vec::with_capacity(LISTING_BYTES);
        let mut entries = RawDir::new(&self.fd, buffer.spare_capacity_mut());
        while let Some(entry) = entries.next() {
            let entry = entry?;
            let name = entry.file_name().to_bytes();
            let next = entry.next_entry_cookie();
            if visit(DirEntry { name, ino: entry.ino(), kind: entry.file_type(), next }).is_break() {
                break;
            }
        }
        Ok(())
    }

    fn read(&self, offset: u64, size: usize) -> Result<Vec<u8>> {
        // `spare_capacity` panics on a buffer with no capacity.
        let mut bytes = Vec::with_capacity(size.max(1));
        match rustix::io::pread(&self.fd, rustix::buffer::spare_capacity(&mut bytes), offset) {
            Err(Errno::INVAL) if self.is_direct() => {
                let mut buffer = block::Buffer::new(bytes.capacity());
                let length = rustix::io::pread(&self.fd, &mut buffer[..], offset)?;
                bytes.extend_from_slice(&buffer[..length]);
            }
            other => other.map(drop)?,
        }
        bytes.truncate(size);
        Ok(bytes)
    }

    fn evict(&self, range: Range<u64>) {
        let _ = fs::fadvise(
            &self.fd,
            range.start,
            NonZeroU64::new(range.end - range.start),
            fs::Advice::DontNeed,
        );
    }

    fn splice(&self, mut offset: u64, size: usize) -> Option<(PipeReader, usize)> {
        if self.is_direct() {
            return None;
        }
        let (reader, writer) = std::io::pipe().ok()?;
        pipe::fcntl_setpipe_size(&writer, size + offset as usize % rustix::param::page_size()).ok()?;
        let mut length: usize = 0;
        while length < size {
            match pipe::splice(
                &self.fd,
                Some(&mut offset),
                &writer,
                None,
                size - length,
                SpliceFlags::NONBLOCK,
            )
            .ok()?
            {
                0 => break,
                moved => length += moved,
            }
        }
        Some((reader, length))
    }

    fn note_append(&self, appended: Range<u64>) {
        writeback::note_append(&self.fd, &appended);
    }

    fn write(&self, offset: u64, bytes: &[u8]) -> Result<usize> {
        if self.is_direct() {
            return rustix::io::pwrite(&self.fd, &block::Buffer::copy_of(bytes)[..], offset);
        }
        rustix::io::pwrite(&self.fd, bytes, offset)
    }

    fn copy(&self, mut offset: u64, to: &dyn Descriptor, mut to_offset: u64, size: usize) -> Result<usize> {
        fs::copy_file_range(&self.fd, Some(&mut offset), local(to)?, Some(&mut to_offset), size)
    }

    fn truncate(&self, size: u64) -> Result<()> {
        fs::ftruncate(&self.fd, size)
    }

    fn allocate(&self, flags: FallocateFlags, offset: u64, size: u64) -> Result<()> {
        fs::fallocate(&self.fd, flags, offset, size)
    }

    fn seek(&self, to: SeekFrom) -> Result<u64> {
        fs::seek(&self.fd, to)
    }

    fn sync(&self, scope: SyncScope) -> Result<()> {
        match scope {
            SyncScope::Data => fs::fdatasync(&self.fd),
            SyncScope::Inode => fs::fsync(&self.fd),
            SyncScope::FileSystem => fs::syncfs(&self.fd),
        }
    }
}
