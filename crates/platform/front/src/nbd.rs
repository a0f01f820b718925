//! An NBD server on a Unix socket, with fixed newstyle negotiation and structured replies.

mod connection;
mod handshake;
mod input;
mod output;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::fs::FileTypeExt;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::Path;

use nbd::proto::NbdError;
use rustix::event::epoll::{self, CreateFlags, Event, EventData, EventFlags};
use rustix::event::{EventfdFlags, Timespec, eventfd};
use rustix::io::Errno;

use crate::extent::Access;
use crate::inflight::InFlight;
use crate::request::{Fault, Frontend, Op, Request, RequestId};
use connection::{Command, Connection, Cookie, Interest};

/// Maximum number of simultaneous clients. Further connections are closed.
const CONNECTIONS_MAX: usize = 64;

const NAME_BYTES_MAX: usize = 4096;

/// The epoll key of the listening NBD socket. Client connections use higher keys.
const LISTENER: u64 = 0;
const WAKE: u64 = 1;

/// The device that an NBD server offers.
#[derive(Clone, Debug)]
pub struct Export {
    /// The export name, at most 4096 bytes. Clients may also use the empty name.
    pub name: String,
    /// Size in bytes, a positive multiple of 512.
    pub size_bytes: u64,
    /// The request alignment advertised to clients: a power of two from 512 to 4096.
    pub block_bytes: u32,
    pub access: Access,
    /// Whether TRIM is offered on a writable export.
    pub discards: bool,
}

impl Export {
    fn is_named(&self, name: &[u8]) -> bool {
        name.is_empty() || name == self.name.as_bytes()
    }
}

/// What the NBD server must remember about a request that the device is executing, in order to reply to it.
#[derive(Debug)]
struct PendingReply {
    connection: u64,
    cookie: Cookie,
    op: Op,
    /// The device must be flushed before the reply is sent.
    flush_after: bool,
}

/// Serves one export on one listening socket to a limited number of clients, without blocking.
#[derive(Debug)]
pub struct NbdServer {
    epoll: OwnedFd,
    listener: UnixListener,
    export: Export,
    connections: BTreeMap<u64, (Connection, Interest)>,
    next_connection: u64,
    in_flight: InFlight<PendingReply>,
    /// Requests still in flight for disconnected clients. No client is accepted until they complete, so that
    /// a crashed client's successor sees all of its writes and is not overtaken by one.
    orphaned_requests: usize,
    /// The keys of the NBD client connections that have replies waiting to be sent.
    with_replies: BTreeSet<u64>,
    /// Flushes that implement FUA for completed requests, to be returned by the next `poll`.
    follow_ups: Vec<Request>,
    /// NBD connections that were throttled, have dropped below their limits again, and have buffered commands
    /// left to parse.
    resumed: Vec<u64>,
    /// An eventfd that is readable while the server has work that no socket signals: flushes to issue for
    /// FUA, or buffered commands of connections that are no longer throttled.
    wake: OwnedFd,
}

/// Creates a listening socket at `path` that only its owner may connect to, replacing a stale socket.
///
/// # Errors
/// `AlreadyExists` if the path is not a socket or a server is listening on it; otherwise from bind(2).
pub fn listen(path: &Path) -> io::Result<OwnedFd> {
    if let Ok(found) = path.symlink_metadata() {
        if !found.file_type().is_socket() || UnixStream::connect(path).is_ok() {
            let what = format!("`{}` is in use", path.display());
            return Err(io::Error::new(io::ErrorKind::AlreadyExists, what));
        }
        std::fs::remove_file(path)?;
    }
    control::bind_private(path).map(OwnedFd::from)
}

impl NbdServer {
    /// Creates a server for `export` on a listening stream socket.
    ///
    /// # Errors
    /// `InvalidInput` if the export's name or size is invalid; otherwise from epoll_create(2) and eventfd(2).
    pub fn new(listener: OwnedFd, export: Export) -> io::Result<Self> {
        if export.name.len() > NAME_BYTES_MAX
            || export.size_bytes == 0
            || !export.size_bytes.is_multiple_of(units::SECTOR_BYTES)
        {
            let what = "an NBD export needs a name of at most 4096 bytes and a size of whole sectors";
            return Err(io::Error::new(io::ErrorKind::InvalidInput, what));
        }
        let listener = UnixListener::from(listener);
        listener.set_nonblocking(true)?;
        let epoll = epoll::create(CreateFlags::CLOEXEC)?;
        let wake = eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK)?;
        epoll::add(&epoll, &listener, EventData::new_u64(LISTENER), EventFlags::IN)?;
        epoll::add(&epoll, &wake, EventData::new_u64(WAKE), EventFlags::IN)?;
        Ok(Self {
            epoll,
            listener,
            export,
            connections: BTreeMap::new(),
            next_connection: WAKE + 1,
            in_flight: InFlight::new(),
            orphaned_requests: 0,
            with_replies: BTreeSet::new(),
            follow_ups: Vec::new(),
            resumed: Vec::new(),
            wake,
        })
    }

    /// The listening NBD socket. The supervisor process keeps a copy, so that the socket stays open while the
    /// daemon restarts.
    pub fn listener(&self) -> BorrowedFd<'_> {
        self.listener.as_fd()
    }

    fn accept(&mut self) -> io::Result<()> {
        loop {
            let socket = match self.listener.accept() {
                Ok((socket, _)) => socket,
                Err(e) if e.kind() == io::ErrorKind::WouldBlock => return Ok(()),
                // The client has already gone, or no descriptor is free. The next poll tries again.
                Err(e) => {
                    tracing::warn!(export = self.export.name, why = %e, "cannot accept an NBD client");
                    return Ok(());
                }
            };
            if self.connections.len() >= CONNECTIONS_MAX {
                tracing::warn!(
                    export = self.export.name,
                    "refused an NBD client: the limit of {CONNECTIONS_MAX} connections is reached"
                );
                continue;
            }
            socket.set_nonblocking(true)?;
            let key = self.next_connection;
            self.next_connection += 1;
            let interest = Interest { readable: true, writable: true };
            epoll::add(&self.epoll, &socket, EventData::new_u64(key), flags(interest))?;
            self.connections.insert(key, (Connection::new(socket), interest));
        }
    }

    fn advance(&mut self, key: u64, requests: &mut Vec<Request>) {
        let Some((connection, _)) = self.connections.get_mut(&key) else { return };
        let mut commands = Vec::new();
        let advanced = connection.advance(&self.export, &mut commands);
        for Command { cookie, op, payload, flush_after } in commands {
            let id = self.in_flight.insert(PendingReply { connection: key, cookie, op, flush_after });
            requests.push(Request { id, op, payload });
        }
        self.update_connection(key, advanced);
    }

    /// After an operation on a connection, drops it if it failed or is finished, and otherwise updates its
    /// epoll interest.
    fn update_connection(&mut self, key: u64, done: io::Result<()>) {
        let Some((connection, registered)) = self.connections.get_mut(&key) else { return };
        if let Err(why) = &done {
            tracing::debug!(export = self.export.name, %why, "an NBD client disconnected");
        }
        let interest = connection.interest();
        let is_finished = done.is_err() || connection.is_finished();
        if !is_finished && (interest == *registered || self.set_interest(key, interest)) {
            return;
        }
        // Its requests stay in flight; their replies will be discarded.
        let gone = self.connections.remove(&key);
        self.orphaned_requests += gone.map_or(0, |(connection, _)| connection.commands());
        self.update_listener();
    }

    /// Stops accepting NBD connections while requests of a disconnected client are still in flight, and
    /// resumes when they have completed. A new client is thus never overtaken by its predecessor's writes.
    fn update_listener(&self) {
        let wanted = if self.orphaned_requests == 0 { EventFlags::IN } else { EventFlags::empty() };
        if let Err(why) = epoll::modify(&self.epoll, &self.listener, EventData::new_u64(LISTENER), wanted) {
            tracing::error!(export = self.export.name, %why, "cannot enable or disable the NBD server's listener");
        }
    }

    /// Makes the server's descriptor readable, so that `poll` is called without client activity.
    fn wake(&self) {
        if let Err(why) = rustix::io::write(&self.wake, &1_u64.to_ne_bytes()) {
            tracing::error!(%why, "cannot wake the NBD server; requests may be delayed");
        }
    }

    fn set_interest(&mut self, key: u64, interest: Interest) -> bool {
        let Some((connection, registered)) = self.connections.get_mut(&key) else { return false };
        *registered = interest;
        epoll::modify(&self.epoll, &*connection, EventData::new_u64(key), flags(interest)).is_ok()
    }
}

/// Converts an interest to epoll flags. Hang-ups are reported even with no flags set.
fn flags(interest: Interest) -> EventFlags {
    let mut flags = EventFlags::empty();
    flags.set(EventFlags::IN, interest.readable);
    flags.set(EventFlags::OUT, interest.writable);
    flags
}

fn nbd_error(fault: Fault) -> NbdError {
    match fault {
        Fault::Io => NbdError::IO,
        Fault::NoSpace => NbdError::NOSPC,
        Fault::NotSupported => NbdError::NOTSUP,
        Fault::ReadOnly => NbdError::PERM,
    }
}

impl AsFd for NbdServer {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.epoll.as_fd()
    }
}

impl Frontend for NbdServer {
    /// Changes the size of the NBD export. Only clients that connect later see it, because NBD cannot notify
    /// connected ones.
    fn resize(&mut self, size_bytes: u64) {
        self.export.size_bytes = size_bytes;
    }

    fn poll(&mut self, requests: &mut Vec<Request>) -> io::Result<()> {
        let none = Event { flags: EventFlags::empty(), data: EventData::new_u64(0) };
        let mut events = [none; CONNECTIONS_MAX + 2];
        let mut has_new_client = false;
        let count = match epoll::wait(&self.epoll, &mut events[..], Some(&Timespec::default())) {
            Err(Errno::INTR) => return Ok(()),
            count => count?,
        };
        for event in &events[..count] {
            match event.data.u64() {
                LISTENER => has_new_client = true,
                WAKE => {
                    rustix::io::read(&self.wake, &mut [0; 8])?;
                    requests.append(&mut self.follow_ups);
                    for key in std::mem::take(&mut self.resumed) {
                        self.advance(key, requests);
                    }
                }
                key => {
                    let flags = event.flags;
                    let hung_up = flags.intersects(EventFlags::HUP | EventFlags::ERR);
                    let readable = self
                        .connections
                        .get(&key)
                        .is_some_and(|(connection, _)| connection.interest().readable);
                    if hung_up && !readable {
                        // The client has gone while throttled: its remaining commands are not read, and it
                        // can receive no replies.
                        self.update_connection(key, Err(io::ErrorKind::ConnectionReset.into()));
                    } else {
                        self.advance(key, requests);
                    }
                }
            }
        }
        if has_new_client && self.orphaned_requests == 0 { self.accept() } else { Ok(()) }
    }

    fn complete(&mut self, id: RequestId, outcome: Result<Option<block::Buffer>, Fault>) {
        let Some(pending) = self.in_flight.remove(id) else {
            tracing::error!(?id, "completion for a request that is not in flight");
            return;
        };
        if pending.flush_after && outcome.is_ok() {
            let id = self.in_flight.insert(PendingReply { flush_after: false, ..pending });
            self.follow_ups.push(Request { id, op: Op::Flush, payload: None });
            return self.wake();
        }
        let Some((connection, _)) = self.connections.get_mut(&pending.connection) else {
            self.orphaned_requests -= 1;
            return self.update_listener();
        };
        connection.queue_reply(pending.cookie, &pending.op, outcome.map_err(nbd_error));
        self.with_replies.insert(pending.connection);
    }

    fn send_replies(&mut self) {
        while let Some(key) = self.with_replies.pop_first() {
            let Some((connection, _)) = self.connections.get_mut(&key) else { continue };
            let sent = connection.send();
            if connection.has_commands() {
                self.resumed.push(key);
                self.wake();
            }
            self.update_connection(key, sent);
        }
    }
}
