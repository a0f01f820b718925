//! One client: records in, replies out.

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use gluster_format::program::{CALLBACK, Callback};
use gluster_format::record::MARK_BYTES;
use gluster_format::rpc::Call;
use rustix::net::Shutdown;

use crate::stream::{Inbox, Outbox};

/// Replies that wait for a client that does not read: more than these, and it loses its connection.
const OUTBOX_BYTES_MAX: usize = 32 << 20;

/// Replies that wait while further calls are still taken.
const OUTBOX_BYTES_BUSY: usize = 4 << 20;

/// What is next on a connection.
#[derive(Debug)]
pub(super) enum Received {
    /// A whole record, and whether there may be more already.
    Record(Vec<u8>, bool),
    /// More bytes have to come.
    Nothing,
    /// It has ended, or what comes is no record.
    End(Option<String>),
}

/// A client's connection.
#[derive(Debug)]
pub struct Connection<S> {
    /// No other connection of this process has or had this number.
    pub id: u64,
    /// Where it comes from; none on a unix socket.
    pub peer: Option<SocketAddr>,
    /// The service knows who it is.
    pub is_known: AtomicBool,
    /// What the service keeps of it.
    pub session: std::sync::OnceLock<S>,
    socket: OwnedFd,
    inbox: Mutex<Inbox>,
    /// Events that a thread is looking into: who comes to more than none leaves them to that one.
    events: AtomicU32,
    outbox: Mutex<Outbox>,
    is_closed: AtomicBool,
    /// Bytes of all its records, and of all that it was sent.
    received: AtomicU64,
    sent: AtomicU64,
    /// Calls that are carried out, and one for the connection itself.
    pub(super) users: AtomicU32,
}

impl<S> AsFd for Connection<S> {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.socket.as_fd()
    }
}

fn held<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl<S> Connection<S> {
    pub(super) fn new(id: u64, peer: Option<SocketAddr>, socket: OwnedFd) -> Self {
        Self {
            id,
            peer,
            is_known: AtomicBool::new(false),
            session: std::sync::OnceLock::new(),
            socket,
            inbox: Mutex::default(),
            events: AtomicU32::new(0),
            outbox: Mutex::default(),
            is_closed: AtomicBool::new(false),
            received: AtomicU64::new(0),
            sent: AtomicU64::new(0),
            users: AtomicU32::new(1),
        }
    }

    /// What the service keeps of it.
    pub fn session(&self) -> &S {
        self.session.get().expect("set before the first call")
    }

    /// Bytes that it has sent us, and that we have sent it.
    pub fn bytes(&self) -> (u64, u64) {
        (self.received.load(Ordering::Relaxed), self.sent.load(Ordering::Relaxed))
    }

    /// Reads until a record is whole or nothing more is there. `spare` is memory that an earlier record had; `has_ended` says that
    /// the client sends nothing more than what is there.
    pub(super) fn receive(
        &self,
        spare: &mut Vec<u8>,
        has_ended: bool,
        strangers_bytes_max: usize,
    ) -> Received {
        if self.events.fetch_add(1, Ordering::AcqRel) != 0 {
            return Received::Nothing;
        }
        let mut inbox = held(&self.inbox);
        let mut is_read_empty = has_ended;
        loop {
            let seen = self.events.load(Ordering::Acquire);
            match self.fill(&mut inbox, spare, is_read_empty, strangers_bytes_max) {
                Received::Nothing => {
                    if self.events.compare_exchange(seen, 0, Ordering::AcqRel, Ordering::Relaxed).is_ok() {
                        return Received::Nothing;
                    }
                    // One of the others may have been told of the end.
                    is_read_empty = true;
                }
                Received::Record(record, has_more) => {
                    let has_news = self.events.swap(0, Ordering::AcqRel) != seen;
                    return Received::Record(record, has_more || has_news);
                }
                end => return end,
            }
        }
    }

    /// The same, by the only thread that does it. What has come is known to be all when less comes than there is room for, unless the
    /// end is to be found, too.
    fn fill(
        &self,
        inbox: &mut Inbox,
        spare: &mut Vec<u8>,
        is_read_empty: bool,
        strangers_bytes_max: usize,
    ) -> Received {
        let mut is_drained = false;
        loop {
            match inbox.take_record(spare) {
                Ok(Some(record)) => {
                    self.received.fetch_add((MARK_BYTES + record.len()) as u64, Ordering::Relaxed);
                    return Received::Record(record, !is_drained || inbox.has_record());
                }
                Ok(None)
                    if inbox.announced() > strangers_bytes_max && !self.is_known.load(Ordering::Relaxed) =>
                {
                    let why =
                        format!("it says {} bytes at once before it has said who it is", inbox.announced());
                    return Received::End(Some(why));
                }
                Ok(None) if is_drained => return Received::Nothing,
                Ok(None) => {}
                Err(error) => return Received::End(Some(error.to_string())),
            }
            let before = inbox.len();
            match inbox.receive(&self.socket) {
                // What comes from now on is told by another event (epoll(7), question 9).
                Ok(is_all) => is_drained = is_all && (!is_read_empty || inbox.len() == before),
                Err(error) if error.kind() == ErrorKind::UnexpectedEof => return Received::End(None),
                Err(error) => return Received::End(Some(error.to_string())),
            }
        }
    }

    /// Sends a record of at most three parts. What the client has no room for waits.
    pub fn send(&self, parts: &[&[u8]]) {
        let length: usize = parts.iter().map(|part| part.len()).sum();
        self.sent.fetch_add((MARK_BYTES + length) as u64, Ordering::Relaxed);
        let mut outbox = held(&self.outbox);
        if !outbox.is_empty() {
            // The event that there is room again sends it, and takes up the calls that were held back.
            outbox.queue(parts);
        } else if outbox.send(&self.socket, parts).is_err() {
            self.close();
        }
        if outbox.len() > OUTBOX_BYTES_MAX {
            tracing::warn!("client {} takes no answers: it is disconnected", self.id);
            self.close();
        }
    }

    /// Calls the client, which does not answer.
    pub fn notify(&self, procedure: Callback, arguments: &[u8]) {
        let (program, version) = CALLBACK;
        let mut call = Vec::with_capacity(64);
        Call { xid: 0, procedure: (program, version, procedure as u32), caller: None }.write(&mut call);
        self.send(&[&call, arguments]);
    }

    /// Sends what waits; whether so much still does that no further call is taken.
    pub(super) fn flush(&self) -> bool {
        let mut outbox = held(&self.outbox);
        if outbox.flush(&self.socket).is_err() {
            self.close();
            return false;
        }
        outbox.len() > OUTBOX_BYTES_BUSY
    }

    /// Ends it: whoever waits for it next finds its end.
    pub fn close(&self) {
        if !self.is_closed.swap(true, Ordering::AcqRel) {
            let _ = rustix::net::shutdown(&self.socket, Shutdown::Both);
        }
    }
}
