//! A FUSE session, from INIT until the file system is unmounted.

mod handover;
mod message;
mod negotiation;
mod outgoing;
mod write_replies;

use std::io::{self, IoSlice, IoSliceMut};
use std::os::fd::{AsFd, BorrowedFd};
use std::sync::Arc;

use block::Buffer;
use rustix::event::{PollFd, PollFlags, Timespec};
use rustix::io::Errno;
use zerocopy::{Immutable, IntoBytes};

pub use message::{Message, Receipt};
pub(crate) use negotiation::MAX_WRITE_BYTES_MAX;
pub use negotiation::{InitOptions, Negotiated};
pub(crate) use outgoing::{answer, send};
pub use write_replies::WriteReplies;

use crate::abi::InitFlags;
use crate::device::{Device, Transport};
use crate::notifier::Notifier;
use crate::request::{Operation, Unique};
use crate::store::RequestStore;

/// The length of `in_header` plus `write_in`. Reading them just before a page boundary aligns a WRITE's
/// payload.
pub const WRITE_HEADROOM_BYTES: usize = 80;

/// Size of the small receive buffer. The length of a request is unknown until it is read, so one readv(2)
/// covers both this buffer and a `max_write` buffer. The start of a long request is then copied to the large
/// one.
const SMALL_BYTES: usize = 32 << 10;

/// How long to wait for INIT, which the kernel queues during mount(2).
const INIT_TIMEOUT: Timespec = Timespec { tv_sec: 10, tv_nsec: 0 };

/// If this environment variable is set, new sessions behave as on a kernel that cannot resend requests.
const NO_RESEND_VARIABLE: &str = "LOCKSTEP_NO_FUSE_RESEND";

/// The outcome of one read from the FUSE transport: a request, nothing pending, or the end of the session.
#[derive(Debug)]
pub enum Received {
    Message(Message),
    /// No request is pending on a non-blocking transport.
    Nothing,
    /// The file system is unmounted or its connection aborted: there will be no more requests.
    Ended,
}

/// Receives requests and sends replies over one transport. Each thread needs its own session.
#[derive(Clone, Debug)]
pub struct Session<T: Transport = Device> {
    transport: T,
    negotiated: Negotiated,
    /// Keeps the requests for a successor, if the kernel cannot.
    store: Option<Arc<RequestStore>>,
}

impl<T: Transport> Session<T> {
    /// Waits for INIT and answers it.
    ///
    /// # Errors
    /// `Unsupported` for a kernel older than FUSE 7.31; `InvalidData` if the first request is not INIT;
    /// `TimedOut` if none arrives; otherwise from the transport.
    pub fn start(transport: T, options: &InitOptions) -> io::Result<Self> {
        let mut waiting = [PollFd::new(&transport, PollFlags::IN)];
        if rustix::io::retry_on_intr(|| rustix::event::poll(&mut waiting, Some(&INIT_TIMEOUT)))? == 0 {
            return Err(io::Error::new(io::ErrorKind::TimedOut, "the kernel sent no FUSE INIT"));
        }
        let unknown =
            Negotiated { minor: 0, flags: InitFlags::default(), max_write_bytes: options.max_write_bytes };
        let mut session = Self::resume(transport, unknown);
        let Received::Message(message) = session.receive()? else {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "no FUSE INIT on a new mount"));
        };
        let request = message.request().map_err(|why| io::Error::new(io::ErrorKind::InvalidData, why))?;
        let Operation::Init(mut offer) = request.operation else {
            return Err(io::Error::new(
                io::ErrorKind::InvalidData,
                "the first FUSE request of a mount is not INIT",
            ));
        };
        if std::env::var_os(NO_RESEND_VARIABLE).is_some() {
            offer.flags = offer.flags.without(InitFlags::HAS_RESEND);
        }
        match Negotiated::negotiate(&offer, options) {
            Ok(negotiated) => {
                session.reply_structure(request.unique, &negotiated.init_reply(&offer, options))?;
                session.negotiated = negotiated;
                Ok(session)
            }
            Err(refused) => {
                session.reply_error(request.unique, Errno::PROTO)?;
                Err(refused)
            }
        }
    }

    /// Continues a session whose INIT has already been answered, possibly by another process.
    pub fn resume(transport: T, negotiated: Negotiated) -> Self {
        Self { transport, negotiated, store: None }
    }

    /// The parameters negotiated in INIT.
    pub fn negotiated(&self) -> Negotiated {
        self.negotiated
    }

    pub fn transport(&self) -> &T {
        &self.transport
    }

    /// Returns a sender of FUSE notifications, such as cache invalidations, that borrows this session's
    /// transport.
    pub fn notifier(&self) -> Notifier<&T> {
        Notifier::new(&self.transport)
    }

    /// Whether [`receive`](Self::receive) has requests of a predecessor, for which the descriptor is not readable.
    pub fn has_backlog(&self) -> bool {
        self.store.as_ref().is_some_and(|store| store.has_inherited())
    }

    /// Whether any request waits to be received.
    pub fn has_requests(&self) -> bool {
        let mut device = [PollFd::new(&self.transport, PollFlags::IN)];
        self.has_backlog() || rustix::event::poll(&mut device, Some(&Timespec::default())) != Ok(0)
    }

    /// Receives one request.
    ///
    /// # Errors
    /// From the transport, except for the conditions that [`Received`] represents.
    pub fn receive(&mut self) -> io::Result<Received> {
        loop {
            match self.receive_once() {
                Ok(message) => return Ok(Received::Message(message)),
                Err(e) => match Errno::from_io_error(&e) {
                    // ENOENT: the caller was interrupted while its request was being read.
                    Some(Errno::INTR | Errno::NOENT) => {}
                    Some(Errno::AGAIN) => return Ok(Received::Nothing),
                    Some(Errno::NODEV | Errno::CONNABORTED) => return Ok(Received::Ended),
                    _ => return Err(e),
                },
            }
        }
    }

    /// The buffers return to the pool between calls, so a thread that is blocked in a request keeps none.
    fn receive_once(&self) -> io::Result<Message> {
        if let Some(store) = &self.store {
            return Ok(Message::stored(store.receive(&self.transport)?, self.negotiated.flags));
        }
        let large_bytes =
            (self.negotiated.max_write_bytes.min(MAX_WRITE_BYTES_MAX) as usize).max(SMALL_BYTES);
        let mut small = Buffer::new(SMALL_BYTES);
        let mut large = Buffer::new(large_bytes);
        let mut parts = [
            IoSliceMut::new(
                &mut small.with_headroom_mut(WRITE_HEADROOM_BYTES)[..WRITE_HEADROOM_BYTES + SMALL_BYTES],
            ),
            IoSliceMut::new(&mut large.with_headroom_mut(0)[SMALL_BYTES..large_bytes]),
        ];
        let len = self.transport.receive(&mut parts)?;
        let in_small = WRITE_HEADROOM_BYTES + SMALL_BYTES;
        if len <= in_small {
            return Ok(Message::new(small, WRITE_HEADROOM_BYTES, len, self.negotiated.flags));
        }
        large.with_headroom_mut(WRITE_HEADROOM_BYTES)[..in_small]
            .copy_from_slice(&small.with_headroom(WRITE_HEADROOM_BYTES)[..in_small]);
        Ok(Message::new(large, WRITE_HEADROOM_BYTES, len, self.negotiated.flags))
    }

    /// Replies with a body, which may be empty.
    ///
    /// # Errors
    /// From the transport: EINVAL if the body has the wrong size for the request.
    pub fn reply(&self, unique: Unique, body: &[u8]) -> io::Result<()> {
        answer(&self.transport, unique, Ok(&[IoSlice::new(body)]))
    }

    /// Answers with one of the ABI's structures.
    pub fn reply_structure<S: IntoBytes + Immutable>(&self, unique: Unique, structure: &S) -> io::Result<()> {
        self.reply(unique, structure.as_bytes())
    }

    /// Answers with an error.
    pub fn reply_error(&self, unique: Unique, error: Errno) -> io::Result<()> {
        answer(&self.transport, unique, Err(error))
    }
}

impl Session<Device> {
    /// Creates a session for another thread, on a cloned descriptor. It stores no requests.
    pub fn try_clone(&self) -> io::Result<Self> {
        Ok(Self::resume(self.transport.try_clone()?, self.negotiated))
    }
}

impl<T: Transport> AsFd for Session<T> {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.transport.as_fd()
    }
}
