//! References to inodes on the brick. None of their operations follows a symbolic link that a client has
//! created.

use std::sync::Arc;

use rustix::fs::{FileType, Mode, OFlags, Stat, XattrFlags};
use rustix::io::{Errno, Result};

use crate::disk::{Descriptor, EMPTY_PATH, Fd};

/// The kernel's limit on the size of an xattr value (`XATTR_SIZE_MAX`).
const XATTR_BYTES_MAX: usize = 64 << 10;

/// The buffer size for a first attempt, enough for most xattr values.
const XATTR_BYTES: usize = 256;

/// A reference to an inode, by descriptor or by path.
#[derive(Clone, Debug)]
pub enum Object {
    /// An inode reached through an open descriptor: that of a directory, or of a file that a client has open.
    Open(Fd),
    /// A path relative to a directory. A final symbolic link is not followed.
    At(Fd, Vec<u8>),
}

impl Object {
    /// Refers to the entry `name` of an open directory.
    pub fn within(directory: &Fd, name: &[u8]) -> Self {
        Self::At(Arc::clone(directory), name.to_vec())
    }

    fn fd_and_path(&self) -> (&Fd, &[u8]) {
        match self {
            Self::Open(fd) => (fd, EMPTY_PATH),
            Self::At(directory, path) => (directory, path),
        }
    }

    pub fn stat(&self) -> Result<Stat> {
        let (fd, path) = self.fd_and_path();
        fd.stat(path)
    }

    /// Reads an xattr. Returns `None` if it does not exist.
    pub fn xattr(&self, name: &str) -> Result<Option<Vec<u8>>> {
        let (fd, path) = self.fd_and_path();
        let read = |buffer: &mut [u8]| fd.get_xattr(path, name, buffer);
        let mut small = [0; XATTR_BYTES];
        match read(&mut small) {
            Ok(length) => Ok(Some(small[..length].to_vec())),
            Err(Errno::NODATA) => Ok(None),
            Err(Errno::RANGE) => {
                let mut large = vec![0; XATTR_BYTES_MAX];
                let length = read(&mut large)?;
                large.truncate(length);
                Ok(Some(large))
            }
            Err(error) => Err(error),
        }
    }

    /// Lists all xattr names. Invalid UTF-8 is replaced.
    pub fn xattr_names(&self) -> Result<Vec<String>> {
        let (fd, path) = self.fd_and_path();
        let read = |buffer: &mut [u8]| fd.list_xattrs(path, buffer);
        let mut buffer = vec![0; 1024];
        let length = match read(&mut buffer) {
            Err(Errno::RANGE) => {
                buffer.resize(XATTR_BYTES_MAX, 0);
                read(&mut buffer)?
            }
            other => other?,
        };
        let names = buffer[..length].split(|&byte| byte == 0).filter(|name| !name.is_empty());
        Ok(names.map(|name| String::from_utf8_lossy(name).into_owned()).collect())
    }

    pub fn set_xattr(&self, name: &str, value: &[u8], flags: XattrFlags) -> Result<()> {
        let (fd, path) = self.fd_and_path();
        fd.set_xattr(path, name, value, flags)
    }

    pub fn remove_xattr(&self, name: &str) -> Result<()> {
        let (fd, path) = self.fd_and_path();
        fd.remove_xattr(path, name)
    }

    /// Takes a descriptor on the inode, so that a concurrent rename or unlink cannot change what later calls
    /// refer to.
    pub fn pin(&self) -> Result<Pinned> {
        Ok(Pinned(match self {
            Self::Open(fd) => Arc::clone(fd),
            Self::At(directory, path) => directory.open(path, OFlags::PATH, Mode::empty())?,
        }))
    }
}

/// An inode held by a descriptor. It is accessible even with credentials that lack search permission on its
/// ancestors.
#[derive(Debug)]
pub struct Pinned(Fd);

impl Pinned {
    /// The descriptor, for metadata calls only: it may have been opened with `O_PATH`.
    pub fn fd(&self) -> &dyn Descriptor {
        &*self.0
    }

    pub fn into_fd(self) -> Fd {
        self.0
    }

    /// Opens a regular file or directory. Rejects other types: a symbolic link could lead out of the brick, a
    /// device would be the server's own, and opening a FIFO blocks.
    pub fn open(&self, flags: OFlags) -> Result<Fd> {
        match FileType::from_raw_mode(self.0.stat(EMPTY_PATH)?.st_mode) {
            FileType::RegularFile | FileType::Directory => {}
            FileType::Symlink => return Err(Errno::LOOP),
            _ => return Err(Errno::INVAL),
        }
        self.0.open(EMPTY_PATH, flags, Mode::empty())
    }

    /// The inode number in the local file system.
    pub fn inode(&self) -> Result<u64> {
        Ok(self.0.stat(EMPTY_PATH)?.st_ino)
    }

    pub fn link(&self, directory: &Fd, name: &[u8]) -> Result<()> {
        self.0.link(EMPTY_PATH, &**directory, name)
    }
}
