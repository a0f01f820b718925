//! What the kernel is told without having asked.

use std::ffi::OsStr;
use std::io::{self, IoSlice};
use std::os::unix::ffi::OsStrExt;

use rustix::io::Errno;
use zerocopy::IntoBytes;

use crate::abi::{
    EXPIRE_ONLY, NotifyDeleteOut, NotifyInvalEntryOut, NotifyInvalInodeOut, NotifyPruneOut, NotifyStoreOut,
    notify,
};
use crate::device::Transport;
use crate::session::send;

/// Corrects what the kernel has cached, from any thread but not from within a request on the same inode or directory:
/// the kernel may hold the lock that it needs. What the kernel does not know is no error.
#[derive(Clone, Debug)]
pub struct Notifier<T: Transport>(T);

impl<T: Transport> Notifier<T> {
    /// Over any descriptor of the session.
    pub fn new(transport: T) -> Self {
        Self(transport)
    }

    fn tell(&self, code: i32, parts: [&[u8]; 3]) -> io::Result<()> {
        match send(&self.0, 0, code, &parts.map(IoSlice::new)) {
            Err(e) if Errno::from_io_error(&e) == Some(Errno::NOENT) => Ok(()),
            sent => sent,
        }
    }

    /// Drops the cached attributes of `node` and its pages from `offset` on for `length` bytes (0: to the end; a
    /// negative offset: attributes and ACLs only).
    ///
    /// # Errors
    /// From the transport.
    pub fn invalidate_inode(&self, node: u64, offset: i64, length: i64) -> io::Result<()> {
        let out = NotifyInvalInodeOut { ino: node, off: offset, len: length };
        self.tell(notify::INVAL_INODE, [out.as_bytes(), &[], &[]])
    }

    /// Raises the cached size of `node` to `size` bytes, by storing no bytes there.
    ///
    /// # Errors
    /// From the transport.
    pub fn extend(&self, node: u64, size: u64) -> io::Result<()> {
        let out = NotifyStoreOut { nodeid: node, offset: size, ..NotifyStoreOut::default() };
        self.tell(notify::STORE, [out.as_bytes(), &[], &[]])
    }

    /// Whether the kernel has `node` in memory, in use or not. Its cached attributes are dropped.
    ///
    /// # Errors
    /// From the transport.
    pub fn is_known(&self, node: u64) -> io::Result<bool> {
        let out = NotifyInvalInodeOut { ino: node, off: -1, len: 0 };
        match send(&self.0, 0, notify::INVAL_INODE, &[IoSlice::new(out.as_bytes())]) {
            Err(e) if Errno::from_io_error(&e) == Some(Errno::NOENT) => Ok(false),
            sent => sent.map(|()| true),
        }
    }

    fn entry(&self, parent: u64, name: &OsStr, flags: u32) -> io::Result<()> {
        let out = NotifyInvalEntryOut { parent, namelen: length(name)?, flags };
        self.tell(notify::INVAL_ENTRY, [out.as_bytes(), name.as_bytes(), &[0]])
    }

    /// Drops the cached entry `name` of the directory `parent`, and what is mounted below it.
    ///
    /// # Errors
    /// From the transport.
    pub fn invalidate_entry(&self, parent: u64, name: &OsStr) -> io::Result<()> {
        self.entry(parent, name, 0)
    }

    /// Has the entry `name` of the directory `parent` looked up again before it is used; nothing is dropped or
    /// unmounted if it is still the same. Needs `InitFlags::HAS_EXPIRE_ONLY`.
    ///
    /// # Errors
    /// From the transport.
    pub fn expire_entry(&self, parent: u64, name: &OsStr) -> io::Result<()> {
        self.entry(parent, name, EXPIRE_ONLY)
    }

    /// Says that `name` of the directory `parent`, which was `child`, has been removed: unlike after
    /// `invalidate_entry`, who watches the directory is told, and a process that works there finds it deleted.
    ///
    /// # Errors
    /// From the transport: ENOTEMPTY and EBUSY where the kernel knows better.
    pub fn delete_entry(&self, parent: u64, child: u64, name: &OsStr) -> io::Result<()> {
        let out = NotifyDeleteOut { parent, child, namelen: length(name)?, padding: 0 };
        self.tell(notify::DELETE, [out.as_bytes(), name.as_bytes(), &[0]])
    }

    /// Has every entry looked up again before it is used (7.44).
    ///
    /// # Errors
    /// From the transport: EINVAL from an earlier kernel.
    pub fn expire_all(&self) -> io::Result<()> {
        self.tell(notify::INC_EPOCH, [&[], &[], &[]])
    }

    /// Asks to forget `nodes` as far as nobody uses them; FORGET follows for those that went (7.45).
    ///
    /// # Errors
    /// From the transport: EINVAL from an earlier kernel.
    pub fn prune(&self, nodes: &[u64]) -> io::Result<()> {
        let count = u32::try_from(nodes.len()).map_err(|_| io::Error::from(Errno::MSGSIZE))?;
        let out = NotifyPruneOut { count, ..NotifyPruneOut::default() };
        self.tell(notify::PRUNE, [out.as_bytes(), nodes.as_bytes(), &[]])
    }

    /// Asks for every request that was handed out and not answered once more, marked `Unique::is_resent`.
    ///
    /// # Errors
    /// From the transport: EINVAL where the kernel cannot (before 7.40; see `InitFlags::HAS_RESEND`).
    pub fn resend(&self) -> io::Result<()> {
        self.tell(notify::RESEND, [&[], &[], &[]])
    }
}

fn length(name: &OsStr) -> io::Result<u32> {
    u32::try_from(name.len()).map_err(|_| io::Error::from(Errno::NAMETOOLONG))
}
