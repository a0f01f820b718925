//! Notifications from the server to the kernel.

use std::ffi::OsStr;
use std::io::{self, IoSlice};
use std::os::fd::AsRawFd;
use std::os::unix::ffi::OsStrExt;

use rustix::io::Errno;
use zerocopy::IntoBytes;

use crate::abi::{
    EXPIRE_ONLY, NotifyDeleteOut, NotifyInvalEntryOut, NotifyInvalInodeOut, NotifyPruneOut, NotifyStoreOut,
    OutHeader, notify,
};
use crate::device::Transport;
use crate::session::send;

/// Invalidates the kernel's caches. Usable from any thread, but not while handling a request on the same
/// inode or directory, because the kernel may hold a lock that the notification needs. Invalidating an
/// uncached object is not an error.
#[derive(Clone, Debug)]
pub struct Notifier<T: Transport>(T);

impl<T: Transport> Notifier<T> {
    /// Creates a notifier on any descriptor of the session.
    pub fn new(transport: T) -> Self {
        Self(transport)
    }

    fn notify(&self, code: i32, parts: [&[u8]; 3]) -> io::Result<()> {
        match send(&self.0, 0, code, &parts.map(IoSlice::new)) {
            Err(e) if Errno::from_io_error(&e) == Some(Errno::NOENT) => Ok(()),
            sent => sent,
        }
    }

    /// Drops the cached attributes of `node` and its pages from `offset` on for `length` bytes (0: to the end; a
    /// negative offset: attributes and ACLs only).
    pub fn invalidate_inode(&self, node: u64, offset: i64, length: i64) -> io::Result<()> {
        let out = NotifyInvalInodeOut { ino: node, off: offset, len: length };
        self.notify(notify::INVAL_INODE, [out.as_bytes(), &[], &[]])
    }

    /// Raises the cached size of `node` to `size`, and changes no data. This then waits for the lock on the last page.
    ///
    /// FUSE has no such notification, and ignores an empty store. But the kernel raises the size before it copies a
    /// store's data, so this announces the last byte and passes an invalid address for it.
    pub fn extend(&self, node: u64, size: u64) -> io::Result<()> {
        let Some(offset) = size.checked_sub(1) else { return Ok(()) };
        let out = NotifyStoreOut { nodeid: node, offset, size: 1, ..NotifyStoreOut::default() };
        let len = (size_of::<OutHeader>() + size_of::<NotifyStoreOut>() + 1) as u32;
        let head = OutHeader { len, error: notify::STORE, unique: 0 };
        let part =
            |bytes: &[u8]| libc::iovec { iov_base: bytes.as_ptr().cast_mut().cast(), iov_len: bytes.len() };
        let missing = libc::iovec { iov_base: std::ptr::null_mut(), iov_len: 1 };
        let parts = [part(head.as_bytes()), part(out.as_bytes()), missing];
        // SAFETY: writev(2) only reads, and reports an invalid address as an error.
        let sent = unsafe { libc::writev(self.0.as_fd().as_raw_fd(), parts.as_ptr(), parts.len() as i32) };
        let error = io::Error::last_os_error();
        match Errno::from_io_error(&error) {
            _ if sent >= 0 => Ok(()),
            Some(Errno::FAULT | Errno::NOENT) => Ok(()),
            _ => Err(error),
        }
    }

    /// Whether the kernel has `node` in memory, in use or not. Its cached attributes are dropped.
    pub fn is_known(&self, node: u64) -> io::Result<bool> {
        let out = NotifyInvalInodeOut { ino: node, off: -1, len: 0 };
        match send(&self.0, 0, notify::INVAL_INODE, &[IoSlice::new(out.as_bytes())]) {
            Err(e) if Errno::from_io_error(&e) == Some(Errno::NOENT) => Ok(false),
            sent => sent.map(|()| true),
        }
    }

    fn entry(&self, parent: u64, name: &OsStr, flags: u32) -> io::Result<()> {
        let out = NotifyInvalEntryOut { parent, namelen: length(name)?, flags };
        self.notify(notify::INVAL_ENTRY, [out.as_bytes(), name.as_bytes(), &[0]])
    }

    /// Drops the cached entry `name` of the directory `parent`, and what is mounted below it.
    pub fn invalidate_entry(&self, parent: u64, name: &OsStr) -> io::Result<()> {
        self.entry(parent, name, 0)
    }

    /// Makes the kernel revalidate the entry `name` of the directory `parent` before its next use. If it is
    /// unchanged, nothing is dropped or unmounted. Requires `InitFlags::HAS_EXPIRE_ONLY`.
    pub fn expire_entry(&self, parent: u64, name: &OsStr) -> io::Result<()> {
        self.entry(parent, name, EXPIRE_ONLY)
    }

    /// Reports that the entry `name` of the directory `parent`, which referred to `child`, was removed.
    /// Unlike `invalidate_entry`, this notifies inotify watchers and marks a working directory as deleted.
    ///
    /// # Errors
    /// From the transport: ENOTEMPTY or EBUSY if the kernel still has children or a mount there.
    pub fn delete_entry(&self, parent: u64, child: u64, name: &OsStr) -> io::Result<()> {
        let out = NotifyDeleteOut { parent, child, namelen: length(name)?, padding: 0 };
        self.notify(notify::DELETE, [out.as_bytes(), name.as_bytes(), &[0]])
    }

    /// Makes the kernel revalidate every entry before its next use (FUSE 7.44).
    ///
    /// # Errors
    /// From the transport: EINVAL on an older kernel.
    pub fn expire_all(&self) -> io::Result<()> {
        self.notify(notify::INC_EPOCH, [&[], &[], &[]])
    }

    /// Asks the kernel to drop those of `nodes` that are unused. It sends FORGET for each one dropped (FUSE
    /// 7.45).
    ///
    /// # Errors
    /// From the transport: EINVAL on an older kernel.
    pub fn prune(&self, nodes: &[u64]) -> io::Result<()> {
        let count = u32::try_from(nodes.len()).map_err(|_| io::Error::from(Errno::MSGSIZE))?;
        let out = NotifyPruneOut { count, ..NotifyPruneOut::default() };
        self.notify(notify::PRUNE, [out.as_bytes(), nodes.as_bytes(), &[]])
    }

    /// Asks the kernel to resend every request that was read but not answered, marked with
    /// `Unique::is_resent`.
    ///
    /// # Errors
    /// From the transport: EINVAL before FUSE 7.40 (see `InitFlags::HAS_RESEND`).
    pub fn resend(&self) -> io::Result<()> {
        self.notify(notify::RESEND, [&[], &[], &[]])
    }
}

fn length(name: &OsStr) -> io::Result<u32> {
    u32::try_from(name.len()).map_err(|_| io::Error::from(Errno::NAMETOOLONG))
}
