//! Something on the brick, and how it is reached without ever following a link that a client has made.

use std::sync::Arc;

use rustix::fs::{FileType, Mode, OFlags, Stat, XattrFlags};
use rustix::io::{Errno, Result};

use crate::disk::{Descriptor, Fd, ITSELF};

/// The longest value that the kernel keeps (`XATTR_SIZE_MAX`).
const XATTR_BYTES_MAX: usize = 64 << 10;

/// What most values fit into.
const XATTR_BYTES: usize = 256;

/// An inode.
#[derive(Clone, Debug)]
pub enum Object {
    /// Open: a directory, or a file that a client has open.
    Open(Fd),
    /// By a path below a directory, whose last part is not followed.
    At(Fd, Vec<u8>),
}

impl Object {
    /// What has this name in an open directory.
    pub fn within(directory: &Fd, name: &[u8]) -> Self {
        Self::At(Arc::clone(directory), name.to_vec())
    }

    fn place(&self) -> (&Fd, &[u8]) {
        match self {
            Self::Open(fd) => (fd, ITSELF),
            Self::At(directory, path) => (directory, path),
        }
    }

    /// Its attributes.
    pub fn stat(&self) -> Result<Stat> {
        let (fd, path) = self.place();
        fd.stat(path)
    }

    /// The value of an extended attribute; none if there is no such attribute.
    pub fn xattr(&self, name: &str) -> Result<Option<Vec<u8>>> {
        let (fd, path) = self.place();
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

    /// The names of all extended attributes, in whatever encoding they have.
    pub fn xattr_names(&self) -> Result<Vec<String>> {
        let (fd, path) = self.place();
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

    /// Gives an extended attribute a value.
    pub fn set_xattr(&self, name: &str, value: &[u8], flags: XattrFlags) -> Result<()> {
        let (fd, path) = self.place();
        fd.set_xattr(path, name, value, flags)
    }

    /// Removes an extended attribute.
    pub fn remove_xattr(&self, name: &str) -> Result<()> {
        let (fd, path) = self.place();
        fd.remove_xattr(path, name)
    }

    /// The inode itself, held fast: whoever replaces it meanwhile changes nothing for the holder.
    pub fn pin(&self) -> Result<Pinned> {
        Ok(Pinned(match self {
            Self::Open(fd) => Arc::clone(fd),
            Self::At(directory, path) => directory.open(path, OFlags::PATH, Mode::empty())?,
        }))
    }
}

/// An inode that is held by a descriptor. It is reached also by a user who could not walk to it.
#[derive(Debug)]
pub struct Pinned(Fd);

impl Pinned {
    /// For calls that neither read nor write contents.
    pub fn fd(&self) -> &dyn Descriptor {
        &*self.0
    }

    /// Opens a file or a directory. Links lead elsewhere, devices are this server's and not the client's, and who opens a pipe waits.
    pub fn open(&self, flags: OFlags) -> Result<Fd> {
        match FileType::from_raw_mode(self.0.stat(ITSELF)?.st_mode) {
            FileType::RegularFile | FileType::Directory => {}
            FileType::Symlink => return Err(Errno::LOOP),
            _ => return Err(Errno::INVAL),
        }
        self.0.open(ITSELF, flags, Mode::empty())
    }

    /// Its number in the file system.
    pub fn inode(&self) -> Result<u64> {
        Ok(self.0.stat(ITSELF)?.st_ino)
    }

    /// Another name for it.
    pub fn link(&self, directory: &Fd, name: &[u8]) -> Result<()> {
        self.0.link(ITSELF, &**directory, name)
    }
}
