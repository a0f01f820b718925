//! One conversation with the kernel, from INIT to the end of the mount.

mod agreed;
mod message;
mod outgoing;

use std::io::{self, IoSlice, IoSliceMut};
use std::os::fd::{AsFd, BorrowedFd};

use block::Buffer;
use rustix::event::{PollFd, PollFlags, Timespec};
use rustix::io::Errno;
use zerocopy::{Immutable, IntoBytes};

use agreed::MAX_WRITE_BYTES_MAX;
pub use agreed::{Agreed, Wishes};
pub use message::Message;
pub(crate) use outgoing::{answer, send};

use crate::abi::InitFlags;
use crate::device::{Device, Transport};
use crate::notifier::Notifier;
use crate::request::{Operation, Unique};

/// Bytes before a WRITE's payload: `in_header` and `write_in`. Read right before a page, they align the payload.
pub const WRITE_HEADROOM_BYTES: usize = 80;

/// Requests up to this payload live in a small buffer of their own; a longer one moves its first bytes from there
/// to a buffer of `max_write`. Both lie in one readv(2), because the length is only known after it.
const SMALL_BYTES: usize = 32 << 10;

/// How long INIT may take to appear; the kernel queues it inside mount(2).
const INIT_TIMEOUT: Timespec = Timespec { tv_sec: 10, tv_nsec: 0 };

/// What one look at the transport brought.
#[derive(Debug)]
pub enum Received {
    /// A request.
    Message(Message),
    /// Nothing waits now.
    Nothing,
    /// The file system is unmounted or its connection aborted: there will be no more requests.
    Ended,
}

/// A session over one transport. Several threads each have their own, over descriptors cloned from one another.
#[derive(Debug)]
pub struct Session<T: Transport = Device> {
    transport: T,
    agreed: Agreed,
    /// Next to be filled; see `SMALL_BYTES`.
    small: Option<Buffer>,
    large: Option<Buffer>,
}

impl<T: Transport> Session<T> {
    /// Answers INIT, waiting for it if need be.
    ///
    /// # Errors
    /// From the transport; `Unsupported` for a kernel before 7.31; `InvalidData` where the first request is not
    /// INIT; `TimedOut`.
    pub fn start(transport: T, wishes: &Wishes) -> io::Result<Self> {
        let flags = wishes.flags.without(InitFlags::OVER_IO_URING);
        Self::negotiate(transport, &Wishes { flags, ..*wishes })
    }

    /// As `start`, but io_uring may be wished for: the kernel then waits for its queues.
    pub(crate) fn negotiate(transport: T, wishes: &Wishes) -> io::Result<Self> {
        let mut waiting = [PollFd::new(&transport, PollFlags::IN)];
        if rustix::io::retry_on_intr(|| rustix::event::poll(&mut waiting, Some(&INIT_TIMEOUT)))? == 0 {
            return Err(io::Error::new(io::ErrorKind::TimedOut, "the kernel sent no FUSE INIT"));
        }
        let unknown =
            Agreed { minor: 0, flags: InitFlags::default(), max_write_bytes: wishes.max_write_bytes };
        let mut session = Self::resume(transport, unknown);
        let Received::Message(message) = session.receive()? else {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "no FUSE INIT on a new mount"));
        };
        let request = message.request().map_err(|why| io::Error::new(io::ErrorKind::InvalidData, why))?;
        let Operation::Init(offer) = request.operation else {
            return Err(io::Error::new(
                io::ErrorKind::InvalidData,
                "the first FUSE request of a mount is not INIT",
            ));
        };
        match Agreed::on(&offer, wishes) {
            Ok(agreed) => {
                session.reply_structure(request.unique, &agreed.answer(&offer, wishes))?;
                session.agreed = agreed;
                // Its size may have been a wish beyond the limit.
                session.large = None;
                Ok(session)
            }
            Err(refused) => {
                session.reply_error(request.unique, Errno::PROTO)?;
                Err(refused)
            }
        }
    }

    /// Goes on with a session that INIT was answered for before, by whoever held the descriptor.
    pub fn resume(transport: T, agreed: Agreed) -> Self {
        Self { transport, agreed, small: None, large: None }
    }

    /// What INIT agreed on.
    pub fn agreed(&self) -> Agreed {
        self.agreed
    }

    /// The transport.
    pub fn transport(&self) -> &T {
        &self.transport
    }

    /// Tells the kernel things that it did not ask for.
    pub fn notifier(&self) -> Notifier<&T> {
        Notifier::new(&self.transport)
    }

    /// Takes one request.
    ///
    /// # Errors
    /// From the transport, except what `Received` says.
    pub fn receive(&mut self) -> io::Result<Received> {
        loop {
            match self.receive_once() {
                Ok(len) => return Ok(Received::Message(self.message(len))),
                Err(e) => match Errno::from_io_error(&e) {
                    // ENOENT: the caller gave up while its request was being handed out.
                    Some(Errno::INTR | Errno::NOENT) => {}
                    Some(Errno::AGAIN) => return Ok(Received::Nothing),
                    Some(Errno::NODEV | Errno::CONNABORTED) => return Ok(Received::Ended),
                    _ => return Err(e),
                },
            }
        }
    }

    fn receive_once(&mut self) -> io::Result<usize> {
        let large_bytes = (self.agreed.max_write_bytes.min(MAX_WRITE_BYTES_MAX) as usize).max(SMALL_BYTES);
        let small = self.small.get_or_insert_with(|| Buffer::new(SMALL_BYTES));
        let large = self.large.get_or_insert_with(|| Buffer::new(large_bytes));
        let mut parts = [
            IoSliceMut::new(
                &mut small.with_headroom_mut(WRITE_HEADROOM_BYTES)[..WRITE_HEADROOM_BYTES + SMALL_BYTES],
            ),
            IoSliceMut::new(&mut large.with_headroom_mut(0)[SMALL_BYTES..large_bytes]),
        ];
        self.transport.receive(&mut parts)
    }

    /// The `len` bytes that `receive_once` brought, in one buffer.
    fn message(&mut self, len: usize) -> Message {
        let in_small = WRITE_HEADROOM_BYTES + SMALL_BYTES;
        if len <= in_small {
            let buffer = self.small.take().unwrap_or_else(|| Buffer::new(SMALL_BYTES));
            return Message::new(buffer, WRITE_HEADROOM_BYTES, len, self.agreed.flags);
        }
        let mut buffer = self.large.take().unwrap_or_else(|| Buffer::new(len));
        if let Some(small) = &self.small {
            buffer.with_headroom_mut(WRITE_HEADROOM_BYTES)[..in_small]
                .copy_from_slice(&small.with_headroom(WRITE_HEADROOM_BYTES)[..in_small]);
        }
        Message::new(buffer, WRITE_HEADROOM_BYTES, len, self.agreed.flags)
    }

    /// Answers with a body, which may be empty.
    ///
    /// # Errors
    /// From the transport: EINVAL where the body does not have the request's size.
    pub fn reply(&self, unique: Unique, body: &[u8]) -> io::Result<()> {
        answer(&self.transport, unique, Ok(&[IoSlice::new(body)]))
    }

    /// Answers with one of the ABI's structures.
    ///
    /// # Errors
    /// As `reply`.
    pub fn reply_structure<S: IntoBytes + Immutable>(&self, unique: Unique, structure: &S) -> io::Result<()> {
        self.reply(unique, structure.as_bytes())
    }

    /// Answers with an error.
    ///
    /// # Errors
    /// From the transport.
    pub fn reply_error(&self, unique: Unique, error: Errno) -> io::Result<()> {
        answer(&self.transport, unique, Err(error))
    }
}

impl Session<Device> {
    /// A session for another thread, over a cloned descriptor.
    ///
    /// # Errors
    /// As `Device::another`.
    pub fn another(&self) -> io::Result<Self> {
        Ok(Self::resume(self.transport.another()?, self.agreed))
    }
}

impl<T: Transport> AsFd for Session<T> {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.transport.as_fd()
    }
}
