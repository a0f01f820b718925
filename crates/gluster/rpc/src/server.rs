//! The server's thread pool and epoll loop.

mod accepting;

use std::collections::HashMap;
use std::io;
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use gluster_format::rpc::Message;
use gluster_format::xdr::Reader;
use parking_lot::{Mutex, MutexGuard};
use rustix::event::epoll::{self, CreateFlags, EventData, EventFlags};
use rustix::event::{EventfdFlags, eventfd};
use rustix::io::Errno;
use rustix::process::{Resource, getrlimit};

use super::admission::Admission;
use super::connection::{Connection, Received};
use super::{LISTEN_BACKLOG, Listener, LogLimit, Outcome, Service, header};

/// The largest receive buffer that a thread keeps for reuse between calls.
const SPARE_BYTES_MAX: usize = 256 << 10;

/// The most brief calls whose replies are held back.
const BATCH_MAX: usize = 32;

/// The header, results and payload of each reply that has yet to be sent.
type Replies = Vec<[Vec<u8>; 3]>;

/// The epoll token of the first listener. Lower tokens are connection IDs.
const FIRST_LISTENER_TOKEN: u64 = 1 << 63;

/// The epoll token of the shutdown eventfd.
const SHUTDOWN_TOKEN: u64 = u64::MAX;

/// The epoll flags of a connection. Edge triggering needs no re-arming, so a call costs only the system calls
/// that wait, receive and send.
const CONNECTION_EVENTS: EventFlags =
    EventFlags::IN.union(EventFlags::OUT).union(EventFlags::RDHUP).union(EventFlags::ET);

/// An RPC server for one [`Service`]. [`Self::run`] serves clients until [`Self::shutdown`] is called.
pub struct Server<S: Service> {
    pub service: S,
    epoll: OwnedFd,
    listeners: Vec<Listener>,
    connections: Mutex<HashMap<u64, Arc<Connection<S::Session>>>>,
    admission: Arc<Mutex<Admission>>,
    next: AtomicU64,
    is_stopping: AtomicBool,
    /// An eventfd that wakes the waiting threads for shutdown.
    shutdown: OwnedFd,
}

impl<S: Service> Server<S> {
    /// Creates a server on `listeners`. It accepts no clients until [`Self::run`].
    ///
    /// # Errors
    /// If epoll or the eventfd cannot be set up.
    pub fn new(service: S, listeners: Vec<Listener>) -> io::Result<Self> {
        let epoll = epoll::create(CreateFlags::CLOEXEC)?;
        for (number, listener) in listeners.iter().enumerate() {
            let data = EventData::new_u64(FIRST_LISTENER_TOKEN + number as u64);
            epoll::add(&epoll, listener, data, EventFlags::IN | EventFlags::EXCLUSIVE)?;
            rustix::io::ioctl_fionbio(listener, true)?;
            rustix::net::listen(listener, LISTEN_BACKLOG)?;
        }
        let shutdown = eventfd(0, EventfdFlags::CLOEXEC)?;
        epoll::add(&epoll, &shutdown, EventData::new_u64(SHUTDOWN_TOKEN), EventFlags::IN)?;
        let connections = Mutex::default();
        let descriptors = getrlimit(Resource::Nofile).current.map_or(usize::MAX, |limit| limit as usize);
        Ok(Self {
            service,
            epoll,
            listeners,
            connections,
            admission: Arc::new(Mutex::new(Admission::new(descriptors))),
            next: AtomicU64::new(0),
            is_stopping: AtomicBool::new(false),
            shutdown,
        })
    }

    /// All open connections, oldest first.
    pub fn connections(&self) -> Vec<Arc<Connection<S::Session>>> {
        let mut all: Vec<_> = self.table().values().cloned().collect();
        all.sort_by_key(|connection| connection.id);
        all
    }

    fn table(&self) -> MutexGuard<'_, HashMap<u64, Arc<Connection<S::Session>>>> {
        self.connections.lock()
    }

    /// The connection with this ID, if it is still open.
    pub fn connection(&self, id: u64) -> Option<Arc<Connection<S::Session>>> {
        self.table().get(&id).cloned()
    }

    /// Sends the reply to a call that returned [`Outcome::Later`]. Does nothing if the client has
    /// disconnected.
    pub fn reply(&self, connection: u64, xid: u32, results: &[u8]) {
        if let Some(connection) = self.connection(connection) {
            connection.send(&[&header(xid, Ok(())), results]);
        }
    }

    /// Serves clients on `threads` threads, including the calling one, until [`Self::shutdown`].
    pub fn run(&self, threads: usize) {
        std::thread::scope(|scope| {
            for _ in 1..threads {
                scope.spawn(|| self.work());
            }
            self.work();
        });
    }

    /// Makes every thread of the RPC server exit once it has finished the call that it is executing. Does not
    /// wait for them.
    pub fn shutdown(&self) {
        self.is_stopping.store(true, Ordering::Release);
        // The eventfd is never read, so it stays ready and wakes every thread in turn.
        let _ = rustix::io::write(&self.shutdown, &1u64.to_ne_bytes());
    }

    /// Whether [`Self::shutdown`] has been called.
    pub fn is_shutting_down(&self) -> bool {
        self.is_stopping.load(Ordering::Acquire)
    }

    fn work(&self) {
        let mut spare = Vec::new();
        let mut events = Vec::with_capacity(1);
        while !self.is_shutting_down() {
            events.clear();
            match epoll::wait(&self.epoll, rustix::buffer::spare_capacity(&mut events), None) {
                Ok(_) | Err(Errno::INTR) => {}
                Err(error) => panic!("epoll_wait: {error}"),
            }
            for event in &events {
                match event.data.u64() {
                    SHUTDOWN_TOKEN => {}
                    number if number >= FIRST_LISTENER_TOKEN => {
                        self.accept((number - FIRST_LISTENER_TOKEN) as usize)
                    }
                    id => self.handle_event(id, event.flags, &mut spare),
                }
            }
            if spare.capacity() > SPARE_BYTES_MAX {
                spare = Vec::new();
            }
        }
    }

    /// Handles an epoll event on a connection: flushes queued replies, then executes a call or a batch.
    fn handle_event(&self, id: u64, flags: EventFlags, spare: &mut Vec<u8>) {
        let Some(connection) = self.connection(id) else { return };
        if !self.prepare(&connection) {
            return self.disconnect(&connection);
        }
        let has_ended = flags.intersects(EventFlags::HUP | EventFlags::ERR | EventFlags::RDHUP);
        let is_busy = connection.flush();
        if is_busy && !has_ended {
            return;
        }
        if is_busy && connection.is_anonymous() {
            return self.disconnect(&connection);
        }
        // Taken before the read. Another thread may see the end of the stream right after it, and the client's locks must
        // outlast its last call.
        let retain = |refs: u32| (refs > 0).then_some(refs + 1);
        if connection.refs.try_update(Ordering::AcqRel, Ordering::Acquire, retain).is_err() {
            return;
        }
        let mut replies = Vec::new();
        for turn in 1..=BATCH_MAX {
            if !self.serve_record(&connection, (spare, &mut replies), has_ended, turn < BATCH_MAX) {
                break;
            }
        }
        connection.send_batch(replies.into_iter());
        self.release(&connection);
    }

    /// Reads and executes one call. Returns whether this thread must go on with the next.
    fn serve_record(
        &self,
        connection: &Arc<Connection<S::Session>>,
        (spare, replies): (&mut Vec<u8>, &mut Replies),
        has_ended: bool,
        may_go_on: bool,
    ) -> bool {
        static ENDED: LogLimit = LogLimit::new();
        let id = connection.id;
        if connection.is_anonymous() {
            // The connection keeps this buffer, which another client's call may have enlarged.
            *spare = Vec::new();
        }
        match connection.receive(spare, has_ended, &|bytes| self.admits_record(connection, bytes)) {
            Received::Nothing => {}
            Received::End(why) => {
                if let Some(why) =
                    why.filter(|why| connection.is_identified() || ENDED.admits(connection.peer, why))
                {
                    tracing::info!("the connection of client {id} at {:?} has ended: {why}", connection.peer);
                }
                self.disconnect(connection);
            }
            Received::Refused(why) => {
                log_refusal(connection.peer, &why);
                self.disconnect(connection);
            }
            Received::Record(record, has_more) => {
                let is_brief = (has_more || !replies.is_empty()) && self.is_brief(&record);
                let goes_on = has_more && is_brief && may_go_on;
                if !is_brief {
                    connection.send_batch(replies.drain(..));
                }
                if has_more && !goes_on {
                    // Re-arming raises a new event, so another thread reads the next record while this one
                    // executes the call. It fails harmlessly if the connection has been closed.
                    let _ =
                        epoll::modify(&self.epoll, &**connection, EventData::new_u64(id), CONNECTION_EVENTS);
                }
                self.execute(connection, &record, replies);
                *spare = record;
                return goes_on;
            }
        }
        false
    }

    fn is_brief(&self, record: &[u8]) -> bool {
        let mut arguments = Reader::new(record);
        matches!(Message::read(&mut arguments), Ok(Message::Call(call)) if self.service.is_brief(&call, arguments))
    }

    fn execute(&self, connection: &Arc<Connection<S::Session>>, record: &[u8], replies: &mut Replies) {
        static MALFORMED: LogLimit = LogLimit::new();
        let mut arguments = Reader::new(record);
        let call = match Message::read(&mut arguments) {
            Ok(Message::Call(call)) => call,
            // Upstream's clients reply to some callbacks.
            Ok(Message::Reply(_)) => return,
            Err(error) => {
                if MALFORMED.admits(connection.peer, &error) {
                    tracing::warn!(
                        "disconnecting client {} at {:?} after a malformed RPC message: {error}",
                        connection.id,
                        connection.peer
                    );
                }
                return connection.close();
            }
        };
        match self.service.call(connection, &call, arguments) {
            Outcome::Reply(results, payload) => replies.push([header(call.xid, Ok(())), results, payload]),
            Outcome::Spliced(results, pipe, length) => {
                connection.send_spliced([&header(call.xid, Ok(())), &results], &pipe, length)
            }
            Outcome::Later => {}
            Outcome::Rejected(why) => connection.send(&[&header(call.xid, Err(why))]),
            Outcome::ProtocolViolation(why) => close_for_violation(connection, &why),
            Outcome::StartTls(context) => {
                let session = context
                    .and_then(|context| context.accept())
                    .inspect_err(|why| log_refusal(connection.peer, why))
                    .ok();
                if !connection.start_tls(record.len(), &header(call.xid, Ok(())), session) {
                    close_for_violation(connection, "sent other calls beside the one that starts TLS");
                }
            }
            Outcome::NeedsTls => {
                log_refusal(connection.peer, &tls::Error::PeerInClear);
                connection.close_with_alert(&tls::Session::MISMATCH_ALERT);
            }
        }
    }

    fn disconnect(&self, connection: &Arc<Connection<S::Session>>) {
        if self.table().remove(&connection.id).is_some() {
            if let Some(peer) = connection.peer {
                self.admission.lock().leave(connection.id, peer.ip());
            }
            connection.close();
            let _ = epoll::delete(&self.epoll, &**connection);
            self.release(connection);
        }
    }

    /// Drops one reference to the connection. The last one calls `Service::disconnected`.
    fn release(&self, connection: &Connection<S::Session>) {
        if connection.refs.fetch_sub(1, Ordering::AcqRel) == 1 {
            self.service.disconnected(connection);
        }
    }
}

fn close_for_violation<S>(connection: &Connection<S>, why: &str) {
    static VIOLATIONS: LogLimit = LogLimit::new();
    if VIOLATIONS.admits(connection.peer, why) {
        tracing::warn!(
            "disconnecting client {} at {:?} after a protocol violation: {why:.500}",
            connection.id,
            connection.peer
        );
    }
    connection.close();
}

fn log_refusal(peer: Option<SocketAddr>, why: &tls::Error) {
    static REFUSALS: LogLimit = LogLimit::new();
    if REFUSALS.admits(peer, why) {
        let address = peer.map(|peer| peer.ip().to_canonical().to_string()).unwrap_or_default();
        tracing::warn!("no TLS connection with the client at {address}: {why}");
    }
}
