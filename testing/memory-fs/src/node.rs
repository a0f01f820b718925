//! In-memory inodes.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use fuse::abi::{Attr, FsXattr};
use parking_lot::{Mutex, MutexGuard};

use crate::content::Content;
use crate::entries::Entries;

/// The type of an inode, with its content.
#[derive(Debug)]
pub enum Body {
    /// A directory's entries and the inode number of its parent.
    Directory(Entries, u64),
    File(Content),
    Symlink(OsString),
    /// A FIFO, socket or device node.
    Special,
}

/// The mutable attributes and content of an inode.
#[derive(Debug)]
pub struct State {
    pub body: Body,
    pub mode: u32,
    pub uid: u32,
    pub gid: u32,
    pub nlink: u32,
    pub rdev: u32,
    pub atime: Duration,
    pub mtime: Duration,
    pub ctime: Duration,
    pub xattrs: BTreeMap<OsString, Vec<u8>>,
    /// The chattr(1) flags, as `FS_*_FL` bits.
    pub inode_flags: u32,
    /// The inode's project ID and extended flags, as last set with the `FS_IOC_FSSETXATTR` ioctl.
    pub project: FsXattr,
    /// The kernel's lookup count, which FORGET decrements.
    pub lookups: u64,
}

/// An inode of the in-memory file system that tests use.
#[derive(Debug)]
pub struct Node {
    pub ino: u64,
    state: Mutex<State>,
}

/// The current time since the Unix epoch.
pub fn now() -> Duration {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
}

impl Node {
    pub fn new(ino: u64, state: State) -> Self {
        Self { ino, state: Mutex::new(state) }
    }

    pub fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

impl State {
    pub fn new(body: Body, mode: u32, uid: u32, gid: u32) -> Self {
        let nlink = if matches!(body, Body::Directory(..)) { 2 } else { 1 };
        let now = now();
        Self {
            body,
            mode,
            uid,
            gid,
            nlink,
            rdev: 0,
            atime: now,
            mtime: now,
            ctime: now,
            xattrs: BTreeMap::new(),
            inode_flags: 0,
            project: FsXattr::default(),
            lookups: 0,
        }
    }

    /// Converts the inode's attributes to their FUSE form.
    pub fn attributes(&self, ino: u64) -> Attr {
        let (size, blocks) = match &self.body {
            Body::File(content) => (content.size(), content.allocated().div_ceil(512)),
            Body::Symlink(target) => (target.len() as u64, 0),
            Body::Directory(..) => (4096, 8),
            Body::Special => (0, 0),
        };
        Attr {
            ino,
            size,
            blocks,
            atime: self.atime.as_secs(),
            mtime: self.mtime.as_secs(),
            ctime: self.ctime.as_secs(),
            atimensec: self.atime.subsec_nanos(),
            mtimensec: self.mtime.subsec_nanos(),
            ctimensec: self.ctime.subsec_nanos(),
            mode: self.mode,
            nlink: self.nlink,
            uid: self.uid,
            gid: self.gid,
            rdev: self.rdev,
            blksize: 4096,
            flags: 0,
        }
    }

    /// Sets mtime and ctime to now, after a change of content.
    pub fn modified(&mut self) {
        self.mtime = now();
        self.ctime = self.mtime;
    }

    /// Clears setuid and setgid after a write or a change of owner. Setgid stays on a file that is not
    /// group-executable, where it means mandatory locking.
    pub fn drop_privileges(&mut self) {
        self.mode &= !libc::S_ISUID;
        if self.mode & libc::S_IXGRP != 0 {
            self.mode &= !libc::S_ISGID;
        }
    }
}
