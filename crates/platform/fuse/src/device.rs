//! The transport of FUSE messages: /dev/fuse, or a substitute in tests.

use std::io::{self, IoSlice, IoSliceMut};
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd, RawFd};
use std::sync::Arc;

use rustix::fs::{Mode, OFlags};

use crate::abi::DEV_IOC_CLONE;

/// A connection to the kernel's side of a session. Its descriptor is readable while a request is pending.
pub trait Transport: AsFd {
    /// Reads exactly one request into `into` and returns its length.
    ///
    /// # Errors
    /// As for read(2) of /dev/fuse: `WouldBlock` if no request is pending, ENODEV after an unmount.
    fn receive(&self, into: &mut [IoSliceMut<'_>]) -> io::Result<usize>;

    /// Sends exactly one reply or notification.
    ///
    /// # Errors
    /// As for write(2) of /dev/fuse: ENOENT if the request no longer waits for a reply.
    fn send(&self, parts: &[IoSlice<'_>]) -> io::Result<()>;
}

impl<T: Transport> Transport for &T {
    fn receive(&self, into: &mut [IoSliceMut<'_>]) -> io::Result<usize> {
        (**self).receive(into)
    }

    fn send(&self, parts: &[IoSlice<'_>]) -> io::Result<()> {
        (**self).send(parts)
    }
}

impl<T: Transport> Transport for Arc<T> {
    fn receive(&self, into: &mut [IoSliceMut<'_>]) -> io::Result<usize> {
        (**self).receive(into)
    }

    fn send(&self, parts: &[IoSlice<'_>]) -> io::Result<()> {
        (**self).send(parts)
    }
}

/// An open /dev/fuse, moved to a high descriptor number.
///
/// A dying process releases its descriptors from the highest number down. The session must end before a block
/// device built on it is closed: the last close of a block device flushes its cache, and would wait forever
/// for a session that the same dying process still holds.
#[derive(Debug)]
pub struct Device(OwnedFd);

/// /dev/fuse descriptors are moved to this number or above, because a dying process releases its highest
/// descriptors first. Half of `RLIMIT_NOFILE` is used instead if that is lower.
const HIGH: u64 = 4096;

/// Moves a descriptor to a high number, so that it is released early at exit (see [`Device`]). Returns it
/// unchanged if the limit leaves no space.
pub fn raise_descriptor(fd: OwnedFd) -> OwnedFd {
    let limit = rustix::process::getrlimit(rustix::process::Resource::Nofile).current.unwrap_or(u64::MAX);
    let floor = (limit / 2).min(HIGH) as RawFd;
    rustix::io::fcntl_dupfd_cloexec(&fd, floor).unwrap_or(fd)
}

impl Device {
    fn open() -> io::Result<OwnedFd> {
        let fd = rustix::fs::open("/dev/fuse", OFlags::RDWR | OFlags::CLOEXEC, Mode::empty())?;
        Ok(raise_descriptor(fd))
    }

    /// Opens /dev/fuse without a file system; mount(2) attaches one.
    ///
    /// # Errors
    /// If the kernel has no FUSE support or the device may not be opened.
    pub(crate) fn unattached() -> io::Result<Self> {
        Self::open().map(Self)
    }

    /// Wraps a descriptor inherited from an earlier server of the session.
    pub fn from_inherited(fd: OwnedFd) -> Self {
        Self(raise_descriptor(fd))
    }

    /// Opens another descriptor for the same session (`FUSE_DEV_IOC_CLONE`). A reply must go to the
    /// descriptor that delivered its request; a resend covers all descriptors. The blocking mode is not
    /// inherited.
    pub fn try_clone(&self) -> io::Result<Self> {
        let fd = Self::open()?;
        let of = self.0.as_raw_fd().unsigned_abs();
        // SAFETY: FUSE_DEV_IOC_CLONE reads one u32, the descriptor to clone, through the pointer it is given.
        unsafe { rustix::ioctl::ioctl(&fd, rustix::ioctl::Setter::<DEV_IOC_CLONE, u32>::new(of)) }?;
        Ok(Self(fd))
    }

    /// Sets whether reads return `WouldBlock` instead of waiting for a request. A new device blocks.
    pub fn set_nonblocking(&self, nonblocking: bool) -> io::Result<()> {
        let flags = rustix::fs::fcntl_getfl(&self.0)?;
        let wanted = if nonblocking { flags | OFlags::NONBLOCK } else { flags - OFlags::NONBLOCK };
        Ok(rustix::fs::fcntl_setfl(&self.0, wanted)?)
    }
}

impl AsFd for Device {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}

impl Transport for Device {
    fn receive(&self, into: &mut [IoSliceMut<'_>]) -> io::Result<usize> {
        Ok(rustix::io::readv(&self.0, into)?)
    }

    fn send(&self, parts: &[IoSlice<'_>]) -> io::Result<()> {
        // The kernel accepts a reply completely or not at all.
        rustix::io::writev(&self.0, parts)?;
        Ok(())
    }
}
