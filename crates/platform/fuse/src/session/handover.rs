//! Passes a session and its unanswered requests from one process to the next.

use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

use rustix::fs::FileType;

use super::{Negotiated, Session};
use crate::abi::InitFlags;
use crate::device::{Device, Transport};
use crate::store::RequestStore;

impl<T: Transport + From<Device>> Session<T> {
    /// Lets a successor receive the requests that are read from now on and not answered. Unless
    /// `InitFlags::HAS_RESEND` was negotiated, they are read into shared memory, and a [`Message`](super::Message) or
    /// its [`Receipt`](super::Receipt) must be kept until the reply is sent.
    pub fn prepare_handover(&mut self) -> io::Result<()> {
        if !self.negotiated.flags.contains(InitFlags::HAS_RESEND) {
            self.store = Some(RequestStore::new()?);
        }
        Ok(())
    }

    /// The descriptors that a supervisor must keep open for [`take_over`](Self::take_over). The last is /dev/fuse.
    pub fn descriptors(&self) -> impl Iterator<Item = BorrowedFd<'_>> {
        self.store.iter().map(AsFd::as_fd).chain([self.as_fd()])
    }

    /// Continues the session of a dead server, whose unanswered requests are received first.
    ///
    /// # Errors
    /// `InvalidInput` if a descriptor is missing; otherwise from /dev/fuse and the shared memory.
    pub fn take_over(mut descriptors: Vec<OwnedFd>, negotiated: Negotiated) -> io::Result<Self> {
        let Some(device) = descriptors.pop().map(Device::from_inherited) else {
            return Err(io::Error::new(io::ErrorKind::InvalidInput, "a FUSE session without a descriptor"));
        };
        let store = if negotiated.flags.contains(InitFlags::HAS_RESEND) {
            crate::Notifier::new(&device).resend()?;
            None
        } else {
            let missing =
                || io::Error::new(io::ErrorKind::InvalidInput, "a FUSE session without its stored requests");
            let memory = descriptors.into_iter().find(is_memory).ok_or_else(missing)?;
            Some(RequestStore::inherit(memory, &device)?)
        };
        Ok(Self { transport: device.into(), negotiated, store })
    }
}

fn is_memory(fd: &OwnedFd) -> bool {
    rustix::fs::fstat(fd).is_ok_and(|stat| FileType::from_raw_mode(stat.st_mode) == FileType::RegularFile)
}
