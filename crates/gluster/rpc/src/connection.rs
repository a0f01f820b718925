//! The server's side of one client connection: framing, buffering and back-pressure.

mod standing;

use std::io::{ErrorKind, PipeReader};
use std::net::SocketAddr;
use std::os::fd::{AsFd, BorrowedFd};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::time::Duration;

use gluster_format::program::{CALLBACK, Callback};
use gluster_format::record::MARK_BYTES;
use gluster_format::rpc::Call;
use parking_lot::Mutex;

use crate::admission::Admission;
use crate::listener::KEEPALIVE_INTERVAL;
use crate::outbox::Outbox;
use crate::socket::{Progress, Socket};
use crate::stream::Inbox;

/// A client is disconnected when its unsent replies exceed this size.
const OUTBOX_BYTES_MAX: usize = 32 << 20;

/// While a client's unsent replies exceed this size, the server reads no further calls from it. For an anonymous
/// client, any unsent reply has that effect.
const OUTBOX_BYTES_BUSY: usize = 4 << 20;

/// The outcome of an attempt to read one RPC record from a client's connection.
#[derive(Debug)]
pub(super) enum Received {
    /// A complete RPC record from the client, and whether more input may already be waiting.
    Record(Vec<u8>, bool),
    /// No complete RPC record has arrived yet, or another thread is reading the client's socket.
    Nothing,
    /// The client's connection must be closed. Holds the reason, unless the client closed it normally.
    End(Option<String>),
    /// The client's connection must be closed because of TLS.
    Refused(tls::Error),
}

/// One client's socket and buffers, shared by all server threads. Only one thread reads from it at a time;
/// any thread may send.
#[derive(Debug)]
pub struct Connection<S> {
    /// Identifies this client connection. The RPC server never reuses an identifier.
    pub id: u64,
    /// The client's address; `None` on a Unix socket.
    pub peer: Option<SocketAddr>,
    is_identified: AtomicBool,
    admission: Arc<Mutex<Admission>>,
    /// The state that the RPC service keeps for this client, set before the client's first call.
    pub session: std::sync::OnceLock<S>,
    socket: Socket,
    /// The result of [`Self::prepare`]. No byte is read before it is true.
    is_prepared: std::sync::OnceLock<bool>,
    inbox: Mutex<Inbox>,
    /// The number of pending readiness events. The thread that raises it from 0 reads the socket; the others
    /// leave their event to that thread.
    events: AtomicU32,
    outbox: Mutex<Outbox>,
    is_closed: AtomicBool,
    has_timed_out: AtomicBool,
    /// Total bytes received, including record marks.
    received: AtomicU64,
    sent: AtomicU64,
    /// The number of references to this connection: one for each thread that serves it, and one while it is open.
    /// The service is told of the disconnect when the last is dropped.
    pub(super) refs: AtomicU32,
}

impl<S> AsFd for Connection<S> {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.socket.as_fd()
    }
}

impl<S> Connection<S> {
    pub(super) fn new(
        id: u64,
        peer: Option<SocketAddr>,
        socket: Socket,
        admission: Arc<Mutex<Admission>>,
    ) -> Self {
        Self {
            id,
            peer,
            is_identified: AtomicBool::new(false),
            admission,
            session: std::sync::OnceLock::new(),
            socket,
            is_prepared: std::sync::OnceLock::new(),
            inbox: Mutex::default(),
            events: AtomicU32::new(0),
            outbox: Mutex::default(),
            is_closed: AtomicBool::new(false),
            has_timed_out: AtomicBool::new(false),
            received: AtomicU64::new(0),
            sent: AtomicU64::new(0),
            refs: AtomicU32::new(1),
        }
    }

    /// The state that the RPC service created for this client in `Service::connected`.
    pub fn session(&self) -> &S {
        self.session.get().expect("set before the first call")
    }

    /// The common name in the client's verified certificate. `None` without TLS.
    pub fn certificate_name(&self) -> Option<String> {
        self.socket.peer_name()
    }

    /// `None` without TLS 1.3.
    pub fn channel_binding(&self) -> Option<tls::ChannelBinding> {
        self.socket.channel_binding()
    }

    /// Whether the client is connected over TCP without TLS.
    pub fn is_in_clear(&self) -> bool {
        self.peer.is_some() && !self.socket.is_encrypted()
    }

    /// Makes the connection end when the client's host has been silent for `timeout`, and no earlier.
    ///
    /// # Errors
    /// If it is not a TCP connection.
    pub fn set_timeout(&self, timeout: Duration) -> std::io::Result<()> {
        // The timeout counts from the last segment, which must therefore be recent when an outage begins.
        rustix::net::sockopt::set_tcp_keepidle(self, KEEPALIVE_INTERVAL)?;
        socket2::SockRef::from(self).set_tcp_user_timeout(Some(timeout))?;
        crate::limit_backoff(self, timeout).map(drop)
    }

    /// Whether the connection has ended because the client's host was silent.
    pub fn has_timed_out(&self) -> bool {
        self.has_timed_out.load(Ordering::Relaxed)
    }

    /// The total bytes received from and sent to the client, in that order.
    pub fn bytes(&self) -> (u64, u64) {
        (self.received.load(Ordering::Relaxed), self.sent.load(Ordering::Relaxed))
    }

    /// Reads from the client until an RPC record is complete or the socket is drained. `spare` is a buffer to
    /// reuse. `has_ended` means that epoll has reported a hang-up. `admits` tells whether the client may send
    /// a record of a given size.
    pub(super) fn receive(
        &self,
        spare: &mut Vec<u8>,
        has_ended: bool,
        admits: &impl Fn(usize) -> bool,
    ) -> Received {
        if self.events.fetch_add(1, Ordering::AcqRel) != 0 {
            return Received::Nothing;
        }
        let mut inbox = self.inbox.lock();
        let mut is_read_empty = has_ended;
        loop {
            let seen = self.events.load(Ordering::Acquire);
            match self.fill(&mut inbox, spare, is_read_empty, admits) {
                Received::Nothing => {
                    if self.events.compare_exchange(seen, 0, Ordering::AcqRel, Ordering::Relaxed).is_ok() {
                        return Received::Nothing;
                    }
                    // The event that another thread left to this one may have been a hang-up.
                    is_read_empty = true;
                }
                Received::Record(record, has_more) => {
                    let has_new_events = self.events.swap(0, Ordering::AcqRel) != seen;
                    return Received::Record(record, has_more || has_new_events);
                }
                end => return end,
            }
        }
    }

    /// Reads from the socket until a record is complete or the socket is drained. Only the thread that holds
    /// the inbox calls this. A short read counts as a drained socket, unless `is_read_empty` is true, in
    /// which case reading continues in order to detect end of file.
    fn fill(
        &self,
        inbox: &mut Inbox,
        spare: &mut Vec<u8>,
        is_read_empty: bool,
        admits: &impl Fn(usize) -> bool,
    ) -> Received {
        let mut is_drained = false;
        loop {
            match inbox.take_record(spare) {
                Ok(Some(record)) => {
                    self.received.fetch_add((MARK_BYTES + record.len()) as u64, Ordering::Relaxed);
                    return Received::Record(record, !is_drained || inbox.has_record());
                }
                Ok(None) if !admits(inbox.announced()) => {
                    let why =
                        format!("sent a record of {} bytes before identifying itself", inbox.announced());
                    return Received::End(Some(why));
                }
                Ok(None) if is_drained => return Received::Nothing,
                Ok(None) if self.is_anonymous() => inbox.isolate_large_record(),
                Ok(None) => {}
                Err(_) if self.is_in_clear() && inbox.holds_tls() => {
                    self.socket.send_alert(&tls::Session::MISMATCH_ALERT);
                    return Received::Refused(tls::Error::PeerUsesTls);
                }
                Err(error) => return Received::End(Some(error.to_string())),
            }
            match inbox.receive(&self.socket) {
                // Any later input raises a new edge-triggered event (epoll(7), question 9).
                Ok(read) => is_drained = read == Progress::Nothing || read == Progress::All && !is_read_empty,
                Err(error) if error.kind() == ErrorKind::UnexpectedEof => return Received::End(None),
                Err(error) => {
                    // After a timeout the kernel reports the last ICMP error, if there was one.
                    let silences =
                        [ErrorKind::TimedOut, ErrorKind::HostUnreachable, ErrorKind::NetworkUnreachable];
                    self.has_timed_out.store(silences.contains(&error.kind()), Ordering::Relaxed);
                    return match tls::Error::within(&error) {
                        Some(why) => Received::Refused(why.clone()),
                        None => Received::End(Some(error.to_string())),
                    };
                }
            }
        }
    }

    /// Sends the client an RPC record that is the concatenation of at most three `parts`, without blocking.
    /// Bytes that do not fit in the socket are queued.
    pub fn send(&self, parts: &[&[u8]]) {
        let length: usize = parts.iter().map(|part| part.len()).sum();
        self.sent.fetch_add((MARK_BYTES + length) as u64, Ordering::Relaxed);
        let mut outbox = self.outbox.lock();
        if !outbox.is_empty() {
            // The next writability event flushes the queue and resumes reading calls.
            outbox.queue(parts);
        } else if outbox.send(&self.socket, parts).is_err() {
            self.close();
        }
        self.limit_backlog(&outbox);
    }

    /// Like [`Self::send`], with `length` more bytes from a pipe.
    pub(super) fn send_spliced(&self, parts: [&[u8]; 2], pipe: &PipeReader, length: usize) {
        self.sent
            .fetch_add((MARK_BYTES + parts[0].len() + parts[1].len() + length) as u64, Ordering::Relaxed);
        let mut outbox = self.outbox.lock();
        if outbox.send_spliced(&self.socket, parts, pipe, length).is_err() {
            self.close();
        }
        self.limit_backlog(&outbox);
    }

    fn limit_backlog(&self, outbox: &Outbox) {
        if outbox.len() > OUTBOX_BYTES_MAX {
            tracing::warn!("client {} is not reading its replies; disconnecting it", self.id);
            self.close();
        }
    }

    /// Sends several records with one system call.
    pub(super) fn send_batch(&self, records: impl ExactSizeIterator<Item = [Vec<u8>; 3]>) {
        if records.len() < 2 {
            return records.for_each(|parts| self.send(&parts.each_ref().map(Vec::as_slice)));
        }
        let mut outbox = self.outbox.lock();
        let was_empty = outbox.is_empty();
        let before = outbox.len();
        records.for_each(|parts| outbox.queue(&parts.each_ref().map(Vec::as_slice)));
        self.sent.fetch_add((outbox.len() - before) as u64, Ordering::Relaxed);
        if was_empty && outbox.flush(&self.socket).is_err() {
            self.close();
        }
    }

    /// Sends a one-way callback (upcall) to the client.
    pub fn notify(&self, procedure: Callback, arguments: &[u8]) {
        let (program, version) = CALLBACK;
        let mut call = Vec::with_capacity(64);
        Call { xid: 0, procedure: (program, version, procedure as u32), caller: None }.write(&mut call);
        self.send(&[&call, arguments]);
    }

    /// Sends queued replies. Returns whether the backlog is still too large to accept further calls.
    pub(super) fn flush(&self) -> bool {
        let mut outbox = self.outbox.lock();
        if outbox.flush(&self.socket).is_err() {
            self.close();
            return false;
        }
        outbox.len() > if self.is_anonymous() { 0 } else { OUTBOX_BYTES_BUSY }
    }

    /// Shuts the socket down. The next thread that polls it sees end of file and cleans up.
    pub fn close(&self) {
        if !self.is_closed.swap(true, Ordering::AcqRel) {
            self.socket.shutdown();
        }
    }
}
