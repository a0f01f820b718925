//! The thread of one resource: a single event loop for its frontends, engine, disks and peer connection.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::io;
use std::net::SocketAddr;
use std::os::fd::{AsFd, OwnedFd};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::{Duration, Instant as Clock};

use drbd_api::admin::{Refusal, StateChange};
use drbd_api::status::ResourceStatus;
use drbd_engine::event::{
    AdminCommand, CommandId, Event, IoFault, IoRequest, IoRequestId, Level, RequestError, SocketId,
    SocketOptions,
};
use drbd_engine::handlers::{Handler, HandlerCall, HandlerRun, Subject};
use drbd_engine::resync_after::ResyncActivity;
use drbd_engine::{Instant, Resource};
use drbd_format::meta::{DiskSizes, Layout};
use drbd_format::wire::{PROTOCOL_MAX, PROTOCOL_MIN};
use front::{Fault, Frontend, LoopResizer, Op, Request, RequestId};
use os::clock::boottime_ns;
use rustix::event::{EventfdFlags, eventfd};
use socket2::Socket;

use crate::cpu_mask;
use crate::driver::{Area, Chunk, DiskOp, DiskToken, Driver, Ports};
use crate::event_log::EventLog;
use crate::handlers::Handlers;
use crate::peer_socket::{self, PeerSocket};
use crate::reactor::{Completion, Disk, Interest, Reactor};
use crate::report::Reporter;
use crate::resync_groups::ResyncGroups;

/// Maximum bytes read from one socket per loop iteration, so that other event sources are not starved.
const READ_BYTES_PER_TURN: usize = 4 << 20;

/// The keys under which descriptors are registered with the reactor.
mod key {
    pub const COMMANDS: u64 = 0;
    pub const LISTENER: u64 = 1;
    pub const CONNECT: u64 = 2;
    pub const FRONTEND: u64 = 1 << 32;
    pub const SOCKET: u64 = 2 << 32;
    pub const KIND: u64 = 0xffff_ffff << 32;
}

/// The open backing devices of a volume.
#[derive(Debug)]
pub struct OpenDisk {
    pub data: OwnedFd,
    /// The meta-data device, if the meta-data is external.
    pub meta: Option<OwnedFd>,
    /// The position of the meta-data on its device.
    pub layout: Layout,
}

/// The result of an administrative command: warnings on success, or a refusal.
pub type Outcome = Result<Vec<String>, Refusal>;

/// A message from another thread to a resource's thread.
#[allow(clippy::large_enum_variant, reason = "administrative commands are rare and moved only once")]
pub enum ThreadCommand {
    /// Adds a volume. Replies false if the volume or the minor already exists.
    AddVolume { volume: u16, minor: u32, reply: Sender<bool> },
    /// Removes a volume. Replies false if it is still in use.
    RemoveVolume { volume: u16, reply: Sender<bool> },
    /// Passes an administrative command to the engine.
    Admin {
        command: AdminCommand,
        /// For an attach, the volume number and its open devices.
        disk: Option<(u16, OpenDisk)>,
        reply: Sender<Outcome>,
    },
    /// Starts serving a frontend.
    AddFrontend {
        volume: u16,
        /// Identifies the frontend in a later `RemoveFrontend`.
        number: u32,
        front: Box<dyn Frontend + Send>,
        /// Receives a message once the frontend is being served.
        reply: Sender<()>,
    },
    /// Registers the object that updates a volume's loop device whenever the volume is resized.
    SetLoopResizer { volume: u16, resizer: LoopResizer },
    /// Stops serving a frontend. Replies with the frontend once its requests in flight have completed.
    RemoveFrontend { number: u32, reply: Sender<Option<Box<dyn Frontend + Send>>> },
    /// A handler has exited with the code `status`.
    HandlerExited { run: HandlerRun, status: u8 },
    /// Pauses or resumes a volume's resync because of `resync-after`.
    ResyncWaits { volume: u16, waits: bool },
    /// Sets the expiry of the cluster's write lease, in nanoseconds of `CLOCK_BOOTTIME`. `None` means that no
    /// lease is required.
    WriteLease(Option<u64>),
    /// Requests the resource's status.
    Status(Sender<ResourceStatus>),
    /// Requests the status subjects for `lockstep status`.
    Report(Sender<Vec<observe::Subject>>),
    /// Makes the thread append its state changes to this log.
    SetEventLog(Arc<EventLog>),
    /// Stops accepting application I/O. Replies when no request is in flight.
    Drain(Sender<()>),
    /// Stops the thread. The sender is dropped once the disks are closed.
    Stop(Sender<()>),
}

/// Sends commands to a resource's thread and wakes it.
#[derive(Clone, Debug)]
pub struct ThreadHandle {
    commands: Sender<ThreadCommand>,
    wake: Arc<OwnedFd>,
}

impl ThreadHandle {
    /// Sends a command without waiting. Returns false if the thread has exited.
    pub fn send(&self, command: ThreadCommand) -> bool {
        let sent = self.commands.send(command).is_ok();
        let _ = rustix::io::write(&*self.wake, &1_u64.to_ne_bytes());
        sent
    }

    /// Stops the thread and waits until it has closed its disks.
    pub fn stop(&self) {
        let (stopped, wait) = channel();
        if self.send(ThreadCommand::Stop(stopped)) {
            let _ = wait.recv();
        }
    }

    /// Stops accepting application I/O and waits for the requests in flight.
    pub fn drain(&self) {
        let _ = self.request(ThreadCommand::Drain);
    }

    /// Sends a command and waits for its reply. Returns `None` if the thread drops the reply channel.
    pub fn request<R>(&self, command: impl FnOnce(Sender<R>) -> ThreadCommand) -> Option<R> {
        let (reply, response) = channel();
        if !self.send(command(reply)) {
            return None;
        }
        response.recv().ok()
    }
}

struct ServedFrontend {
    volume: u16,
    front: Box<dyn Frontend + Send>,
    in_flight: u32,
    removal_reply: Option<Sender<Option<Box<dyn Frontend + Send>>>>,
}

struct VolumeDisks {
    data: Rc<Disk>,
    meta: Option<Rc<Disk>>,
}

/// An outgoing connection attempt in progress.
struct ConnectAttempt {
    socket: Socket,
    since: Clock,
    timeout: Duration,
}

impl ConnectAttempt {
    fn time_left(&self) -> Duration {
        self.timeout.saturating_sub(self.since.elapsed())
    }
}

/// The real implementation of [`Ports`]: the disks, sockets and frontends of one resource.
struct SystemPorts {
    /// The start time on `CLOCK_BOOTTIME`. That clock counts time in suspend, so a write lease expires during
    /// a suspend.
    started_ns: u64,
    reactor: Reactor,
    disks: HashMap<u16, VolumeDisks>,
    sockets: BTreeMap<u64, PeerSocket>,
    socket_counter: u64,
    listener: Option<Socket>,
    listening: Option<(SocketAddr, SocketAddr, SocketOptions)>,
    connecting: Option<ConnectAttempt>,
    frontends: BTreeMap<u32, ServedFrontend>,
    /// For each volume, the object that updates its loop device's size.
    resizers: HashMap<u16, LoopResizer>,
    requests: HashMap<IoRequestId, (u32, RequestId)>,
    request_counter: u64,
    pending_commands: HashMap<CommandId, Sender<Outcome>>,
    command_counter: u64,
    /// Disk operations that completed without I/O. They are reported in the next loop iteration, to avoid
    /// re-entering the driver.
    immediate_completions: VecDeque<(DiskToken, Result<(), IoFault>)>,
    connect_failed: bool,
    reporter: Reporter,
    handlers: Handlers,
    resync_groups: Arc<ResyncGroups>,
    /// This thread's own handle, through which the handler threads report exit codes.
    handle: ThreadHandle,
}

impl Ports for SystemPorts {
    fn now(&self) -> Instant {
        Instant(boottime_ns() - self.started_ns)
    }

    fn submit_disk_op(&mut self, volume: u16, area: Area, token: DiskToken, op: DiskOp) {
        let Some(files) = self.disks.get(&volume) else {
            return self.immediate_completions.push_back((token, Err(IoFault)));
        };
        let file = match (area, &files.meta) {
            // With internal meta-data, the flush of the data device covers both.
            (Area::Meta, None) if matches!(op, DiskOp::Flush) => {
                return self.immediate_completions.push_back((token, Ok(())));
            }
            (Area::Meta, Some(meta)) => meta,
            _ => &files.data,
        };
        self.reactor.submit(token, Rc::clone(file), op);
    }

    fn disk_sizes(&mut self, volume: u16) -> Option<DiskSizes> {
        let files = self.disks.get(&volume)?;
        let bytes = |file: &Disk| rustix::fs::seek(file, rustix::fs::SeekFrom::End(0)).ok();
        let data_bytes = bytes(&files.data)?;
        let meta_bytes = files.meta.as_ref().map_or(Some(data_bytes), |meta| bytes(meta))?;
        Some(DiskSizes { data_bytes, meta_bytes })
    }

    fn drop_disk(&mut self, volume: u16) {
        // Operations in flight keep the device open.
        self.disks.remove(&volume);
    }

    fn listen(&mut self, local: SocketAddr, peer: SocketAddr, sockets: SocketOptions) {
        self.listening = Some((local, peer, sockets));
    }

    fn stop_listening(&mut self) {
        self.listening = None;
        self.listener = None;
    }

    fn connect(&mut self, local: SocketAddr, peer: SocketAddr, sockets: SocketOptions) {
        match peer_socket::connect(local, peer, sockets) {
            Ok(socket) => {
                self.connect_failed = self.reactor.watch(key::CONNECT, &socket, Interest::WRITE).is_err();
                let timeout = Duration::from_secs(u64::from(sockets.connect_timeout_s));
                self.connecting = Some(ConnectAttempt { socket, since: Clock::now(), timeout });
            }
            Err(error) => {
                tracing::debug!(%local, %peer, %error, "cannot connect to the peer");
                self.connect_failed = true;
            }
        }
    }

    fn send(&mut self, socket: SocketId, head: Vec<u8>, data: Option<Chunk>) {
        if let Some(socket) = self.sockets.get_mut(&socket.0) {
            socket.push(head, data);
        }
    }

    fn close(&mut self, socket: SocketId, drain: bool) {
        if let Some(peer) = self.sockets.get_mut(&socket.0).filter(|s| drain && !s.is_empty()) {
            peer.draining = true;
        } else {
            self.sockets.remove(&socket.0);
        }
    }

    fn complete(&mut self, _volume: u16, request: IoRequestId, outcome: Result<Option<Chunk>, RequestError>) {
        let Some((number, id)) = self.requests.remove(&request) else { return };
        let Some(served) = self.frontends.get_mut(&number) else { return };
        served.in_flight -= 1;
        let outcome = match outcome {
            Ok(chunk) => Ok(chunk.map(Chunk::into_buffer)),
            Err(RequestError::Io) => Err(Fault::Io),
            Err(RequestError::NotPrimary) => Err(Fault::ReadOnly),
        };
        served.front.complete(id, outcome);
    }

    fn resized(&mut self, volume: u16, sectors: u64) {
        if sectors == 0 {
            return;
        }
        for served in self.frontends.values_mut().filter(|served| served.volume == volume) {
            served.front.resize(sectors * units::SECTOR_BYTES);
        }
        let Some(resizer) = self.resizers.get(&volume).cloned() else { return };
        // Resizing the loop device queries the FUSE file, which this thread serves, so it needs another
        // thread.
        let spawned = std::thread::Builder::new().name("size".to_owned()).spawn(move || {
            if let Err(error) = resizer.update_size() {
                tracing::warn!(%error, "cannot resize the loop device; it keeps its old size until the next promotion");
            }
        });
        if let Err(error) = spawned {
            tracing::error!(%error, "cannot resize the loop device; it keeps its old size until the next promotion");
        }
    }

    fn complete_command(&mut self, ticket: CommandId, outcome: Outcome) {
        if let Some(reply) = self.pending_commands.remove(&ticket) {
            // The requesting thread may have stopped waiting.
            let _ = reply.send(outcome);
        }
    }

    fn resync_state_changed(&mut self, minor: u32, activity: ResyncActivity) {
        self.resync_groups.update_state(minor, activity);
    }

    fn run_handler(&mut self, call: HandlerCall) {
        if let (Handler::SplitBrain, Subject::Minor(minor)) = (call.handler, &call.subject) {
            self.reporter.split_brains.insert(*minor);
        }
        self.handlers.run(call, &self.handle);
    }

    fn log(&mut self, level: Level, text: String) {
        match level {
            Level::Info => tracing::info!("{text}"),
            Level::Warning => tracing::warn!("{text}"),
            Level::Error => tracing::error!("{text}"),
        }
    }
}

/// The environment variable that names the highest version of DRBD's protocol to offer.
const PROTOCOL_MAX_VARIABLE: &str = "LOCKSTEP_PROTOCOL_MAX";

/// Reads the protocol limit from the environment. Returns `None` if it is unset or not a supported version.
fn protocol_max() -> Option<u32> {
    let text = std::env::var(PROTOCOL_MAX_VARIABLE).ok()?;
    let version = text.parse().ok().filter(|version| (PROTOCOL_MIN..=PROTOCOL_MAX).contains(version));
    if version.is_none() {
        let name = PROTOCOL_MAX_VARIABLE;
        tracing::warn!(
            "{name} is {text:?}, which is not between {PROTOCOL_MIN} and {PROTOCOL_MAX}; ignoring it"
        );
    }
    version
}

/// The event loop of one resource. Other threads reach it only through a [`ThreadHandle`].
pub struct ResourceThread {
    driver: Driver<SystemPorts>,
    commands: Receiver<ThreadCommand>,
    wake: Arc<OwnedFd>,
    draining: Vec<Sender<()>>,
    stopping: Option<Sender<()>>,
    event_log: Option<Arc<EventLog>>,
    /// The engine's state digest at the last entry in the event log.
    published_digest: u64,
}

impl ResourceThread {
    /// Starts the thread of a resource.
    ///
    /// # Errors
    /// If a descriptor or the thread cannot be created.
    pub fn spawn(name: &str, resync_groups: Arc<ResyncGroups>) -> io::Result<ThreadHandle> {
        let (sender, commands) = channel();
        let wake = Arc::new(eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK)?);
        let handle = ThreadHandle { commands: sender, wake };
        let own = handle.clone();
        let entropy = Box::new(|bytes: &mut [u8]| getrandom::fill(bytes).expect("getrandom(2) succeeds"));
        let mut engine = Resource::new(name, entropy);
        if let Some(protocol_max) = protocol_max() {
            engine.limit_protocol(protocol_max);
        }
        let (ready, started) = channel();
        std::thread::Builder::new().name(format!("drbd-{name}")).spawn(move || {
            // An io_uring must be created by the thread that submits to it.
            let worker =
                Reactor::new().map(|reactor| Self::new(engine, reactor, commands, own, resync_groups));
            match worker {
                Ok(worker) => {
                    let _ = ready.send(Ok(()));
                    worker.run();
                }
                Err(error) => {
                    let _ = ready.send(Err(error));
                }
            }
        })?;
        started.recv().map_err(|_| io::Error::other("the resource's thread did not start"))??;
        Ok(handle)
    }

    fn new(
        engine: Resource,
        reactor: Reactor,
        commands: Receiver<ThreadCommand>,
        handle: ThreadHandle,
        resync_groups: Arc<ResyncGroups>,
    ) -> Self {
        let wake = Arc::clone(&handle.wake);
        let ports = SystemPorts {
            started_ns: boottime_ns(),
            reactor,
            disks: HashMap::new(),
            sockets: BTreeMap::new(),
            socket_counter: 0,
            listener: None,
            listening: None,
            connecting: None,
            frontends: BTreeMap::new(),
            resizers: HashMap::new(),
            requests: HashMap::new(),
            request_counter: 0,
            pending_commands: HashMap::new(),
            command_counter: 0,
            immediate_completions: VecDeque::new(),
            connect_failed: false,
            reporter: Reporter::default(),
            handlers: Handlers::default(),
            resync_groups,
            handle,
        };
        Self {
            driver: Driver::new(engine, ports),
            commands,
            wake,
            draining: Vec::new(),
            stopping: None,
            event_log: None,
            published_digest: 0,
        }
    }

    fn run(mut self) {
        if let Err(error) = self.driver.ports.reactor.watch(key::COMMANDS, &*self.wake, Interest::READ) {
            tracing::error!(%error, "cannot watch the command channel; stopping the resource's thread");
            return;
        }
        let mut completions = Vec::new();
        while self.stopping.is_none() {
            self.run_until_idle();
            self.send_replies();
            self.release_idle_frontends();
            self.update_watches();
            self.publish_changes();
            let timeout = self.timeout();
            if let Err(error) = self.driver.ports.reactor.wait(timeout, &mut completions) {
                // The resource cannot work without its reactor. Abort, so that the supervisor starts a new
                // worker.
                tracing::error!(%error, "cannot wait for I/O; aborting the worker");
                logging::flush();
                std::process::abort();
            }
            for completion in completions.drain(..) {
                match completion {
                    Completion::Disk { token, outcome } => self.driver.disk_done(token, outcome),
                    Completion::Ready(key) => self.ready(key),
                }
            }
            self.tick();
        }
        let stopped = self.stopping.take();
        // Close the disks before the waiting thread is released.
        drop(self);
        drop(stopped);
    }

    fn publish_changes(&mut self) {
        let Some(event_log) = &self.event_log else { return };
        let digest = self.driver.engine.state_digest();
        if digest != self.published_digest {
            self.published_digest = digest;
            let status = self.driver.engine.status();
            self.driver.ports.reporter.publish(&status);
            event_log.add(StateChange { resource: status.name.clone(), status: Some(status) });
        }
    }

    /// Delivers immediate completions and flushes the sockets until neither produces more work.
    fn run_until_idle(&mut self) {
        loop {
            if let Some((token, outcome)) = self.driver.ports.immediate_completions.pop_front() {
                self.driver.disk_done(token, outcome.map(|()| None));
            } else if std::mem::take(&mut self.driver.ports.connect_failed) {
                self.driver.handle(Event::DialFailed);
            } else if !self.flush_sockets() {
                return;
            }
        }
    }

    /// Sends queued data. Returns true if the engine was notified of anything, since it may have queued more.
    fn flush_sockets(&mut self) -> bool {
        let (mut broken, mut blocked_changes) = (Vec::new(), Vec::new());
        let corks = self.driver.engine.corks();
        let ports = &mut self.driver.ports;
        for (&id, socket) in &mut ports.sockets {
            if socket.is_empty() || socket.full {
                continue;
            }
            match socket.flush(corks) {
                Ok(_) => {
                    blocked_changes.extend(socket.take_blocked_change().map(|waits| (SocketId(id), waits)))
                }
                Err(_) => broken.push(id),
            }
        }
        ports.sockets.retain(|_, socket| !(socket.draining && socket.is_empty()));
        let any = !broken.is_empty() || !blocked_changes.is_empty();
        for (socket, waits) in blocked_changes {
            self.driver.handle(Event::SendBlocked { socket, waits });
        }
        for id in broken {
            self.socket_closed(id);
        }
        any
    }

    fn socket_closed(&mut self, id: u64) {
        self.driver.ports.sockets.remove(&id);
        self.driver.socket_closed(SocketId(id));
    }

    /// Opens the listener if it is wanted, and updates each socket's epoll interest to match the engine's
    /// state.
    fn update_watches(&mut self) {
        let ports = &mut self.driver.ports;
        if let Some((local, _, sockets)) = ports.listening
            && ports.listener.is_none()
        {
            let listener = peer_socket::listen(local, sockets).and_then(|listener| {
                ports.reactor.watch(key::LISTENER, &listener, Interest::READ)?;
                Ok(listener)
            });
            match listener {
                Ok(listener) => ports.listener = Some(listener),
                Err(error) => tracing::warn!(%local, %error, "cannot listen for the peer; retrying"),
            }
        }
        let wants_data = self.driver.engine.wants_data();
        let mut broken = Vec::new();
        for (&id, socket) in &mut ports.sockets {
            let wanted = wants_data || self.driver.engine.is_meta_socket(SocketId(id));
            let interest = Interest { readable: wanted && !socket.draining, writable: socket.full };
            if interest == socket.watched {
                continue;
            }
            socket.watched = interest;
            if ports.reactor.rewatch(key::SOCKET | id, socket.descriptor(), interest).is_err() {
                broken.push(id);
            }
        }
        for id in broken {
            self.socket_closed(id);
        }
    }

    fn timeout(&self) -> Option<Duration> {
        let ports = &self.driver.ports;
        let now = ports.now();
        let engine = self.driver.engine.deadline().map(|at| at.since(now));
        let connect = ports.connecting.as_ref().map(ConnectAttempt::time_left);
        let listen =
            (ports.listening.is_some() && ports.listener.is_none()).then_some(Duration::from_secs(1));
        [engine, connect, listen].into_iter().flatten().min()
    }

    /// Fires the timeouts of the connection attempt and of the engine.
    fn tick(&mut self) {
        let ports = &mut self.driver.ports;
        if ports.connecting.as_ref().is_some_and(|attempt| attempt.time_left().is_zero()) {
            ports.connecting = None;
            self.driver.handle(Event::DialFailed);
        }
        let now = self.driver.ports.now();
        if self.driver.engine.deadline().is_some_and(|at| at <= now) {
            self.driver.handle(Event::Timeout);
        }
    }

    fn ready(&mut self, key: u64) {
        match key {
            key::COMMANDS => self.take_commands(),
            key::LISTENER => self.accept(),
            key::CONNECT => self.finish_connect(),
            _ => {
                let number = key & !key::KIND;
                match key & key::KIND {
                    key::FRONTEND => self.poll_frontend(number as u32),
                    _ => {
                        if let Some(socket) = self.driver.ports.sockets.get_mut(&number) {
                            socket.full = false;
                        }
                        self.read_socket(number);
                    }
                }
            }
        }
    }

    fn accept(&mut self) {
        loop {
            let ports = &mut self.driver.ports;
            let (Some(listener), Some((_, peer, _))) = (&ports.listener, ports.listening) else { return };
            let Ok((socket, from)) = listener.accept() else { return };
            let from = from.as_socket();
            if from.map(|a| a.ip()) != Some(peer.ip()) {
                tracing::warn!(?from, "refused a connection from an address that is not the peer's");
                continue;
            }
            self.connected(socket, false);
        }
    }

    fn finish_connect(&mut self) {
        let Some(ConnectAttempt { socket, .. }) = self.driver.ports.connecting.take() else { return };
        match socket.take_error() {
            Ok(None) if socket.peer_addr().is_ok() => self.connected(socket, true),
            _ => self.driver.handle(Event::DialFailed),
        }
    }

    fn connected(&mut self, socket: Socket, outgoing: bool) {
        if peer_socket::prepare(&socket).is_err() {
            if outgoing {
                self.driver.handle(Event::DialFailed);
            }
            return;
        }
        let ports = &mut self.driver.ports;
        ports.socket_counter += 1;
        let id = ports.socket_counter;
        // An outgoing socket is still registered from its connection attempt.
        let _ = ports.reactor.unwatch(&socket);
        if let Err(error) = ports.reactor.watch(key::SOCKET | id, &socket, Interest::READ) {
            tracing::error!(%error, "cannot watch the peer's socket; dropping the connection");
            if outgoing {
                self.driver.handle(Event::DialFailed);
            }
            return;
        }
        ports.sockets.insert(id, PeerSocket::new(socket.into()));
        self.driver.opened(SocketId(id), outgoing);
    }

    fn read_socket(&mut self, id: u64) {
        let mut left = READ_BYTES_PER_TURN;
        while left > 0 {
            let read = |ports: &mut SystemPorts, space: &mut [u8]| match ports.sockets.get(&id) {
                Some(socket) => socket.read(space),
                None => Err(io::ErrorKind::NotConnected.into()),
            };
            match self.driver.receive(SocketId(id), read) {
                Ok(None) => return,
                Ok(Some((0, _))) => return self.socket_closed(id),
                Ok(Some((_, false))) => return,
                Ok(Some((bytes, true))) => left = left.saturating_sub(bytes),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(_) => return self.socket_closed(id),
            }
        }
    }

    fn poll_frontend(&mut self, number: u32) {
        let mut requests = Vec::new();
        let Some(served) = self.driver.ports.frontends.get_mut(&number) else { return };
        if served.removal_reply.is_some() || !self.draining.is_empty() {
            return;
        }
        let volume = served.volume;
        if let Err(error) = served.front.poll(&mut requests) {
            tracing::error!(%error, "a device's frontend failed and is no longer served");
            self.driver.ports.frontends.remove(&number);
            return;
        }
        served.in_flight += requests.len() as u32;
        for Request { id, op, payload } in requests {
            let ports = &mut self.driver.ports;
            ports.request_counter += 1;
            let request = IoRequestId(ports.request_counter);
            ports.requests.insert(request, (number, id));
            let op = match op {
                Op::Read(range) => IoRequest::Read(range),
                Op::Write { range, fua } => IoRequest::Write { range, fua },
                Op::Flush => IoRequest::Flush,
                Op::Discard(range) => IoRequest::Discard(range),
                Op::WriteZeroes { range, may_unmap } => IoRequest::WriteZeroes { range, may_unmap },
            };
            let payload = payload.map(|buffer| self.driver.store_payload(buffer));
            self.driver.handle(Event::Submit { volume, request, op, payload });
        }
    }

    /// Sends the replies completed in this loop iteration, batched per frontend.
    fn send_replies(&mut self) {
        for served in self.driver.ports.frontends.values_mut() {
            served.front.send_replies();
        }
    }

    /// Replies to `Drain` and `RemoveFrontend` commands whose requests have all completed.
    fn release_idle_frontends(&mut self) {
        let ports = &mut self.driver.ports;
        if ports.requests.is_empty() {
            // Draining lasts until the process exits. The waiting thread reads only the first reply.
            for reply in &self.draining {
                let _ = reply.send(());
            }
        }
        let idle: Vec<u32> = ports
            .frontends
            .iter()
            .filter(|(_, served)| served.removal_reply.is_some() && served.in_flight == 0)
            .map(|(&number, _)| number)
            .collect();
        for number in idle {
            if let Some(ServedFrontend { front, removal_reply: Some(reply), .. }) =
                ports.frontends.remove(&number)
            {
                let _ = reply.send(Some(front));
            }
        }
    }

    fn take_commands(&mut self) {
        let _ = rustix::io::read(&*self.wake, &mut [0; 8]);
        while let Ok(command) = self.commands.try_recv() {
            self.handle_command(command);
        }
    }

    fn handle_command(&mut self, command: ThreadCommand) {
        match command {
            ThreadCommand::AddVolume { volume, minor, reply } => {
                let _ = reply.send(self.driver.engine.add_volume(volume, minor));
            }
            ThreadCommand::RemoveVolume { volume, reply } => {
                let _ = reply.send(self.driver.engine.remove_volume(volume));
            }
            ThreadCommand::Admin { command, disk, reply } => {
                if let Some((volume, disk)) = disk {
                    if self.driver.ports.disks.contains_key(&volume) {
                        let code = drbd_api::code::DISK_CONFIGURED;
                        let _ = reply.send(Err(Refusal { code, detail: String::new() }));
                        return;
                    }
                    self.driver.set_layout(volume, disk.layout);
                    let open = |fd: OwnedFd| Rc::new(Disk::new(fd));
                    let files = VolumeDisks { data: open(disk.data), meta: disk.meta.map(open) };
                    self.driver.ports.disks.insert(volume, files);
                }
                if let AdminCommand::ResourceOptions(options) = &command
                    && let Err(refusal) = cpu_mask::pin(&options.cpu_mask)
                {
                    let _ = reply.send(Err(refusal));
                    return;
                }
                if let AdminCommand::Resize { volume, .. } = &command {
                    self.driver.refresh_disk_sizes(*volume);
                }
                let ports = &mut self.driver.ports;
                ports.command_counter += 1;
                let ticket = CommandId(ports.command_counter);
                ports.pending_commands.insert(ticket, reply);
                let attached =
                    if let AdminCommand::Attach { volume, .. } = &command { Some(*volume) } else { None };
                self.driver.handle(Event::Admin { ticket, command });
                if let Some(volume) = attached.filter(|&v| !self.driver.engine.has_disk(v)) {
                    self.driver.ports.disks.remove(&volume);
                }
            }
            ThreadCommand::SetLoopResizer { volume, resizer } => {
                self.driver.ports.resizers.insert(volume, resizer);
            }
            ThreadCommand::AddFrontend { volume, number, mut front, reply } => {
                // The size may have changed since the frontend was created, possibly by a previous worker.
                let status = self.driver.engine.status();
                let sectors =
                    status.devices.iter().find(|d| d.volume == volume).map_or(0, |d| d.size_sectors);
                if sectors != 0 {
                    front.resize(sectors * units::SECTOR_BYTES);
                }
                if let Err(error) = self.driver.ports.reactor.watch(
                    key::FRONTEND | u64::from(number),
                    front.as_fd(),
                    Interest::READ,
                ) {
                    // Dropping `reply` shows the caller that the frontend is not served.
                    tracing::error!(%error, "cannot watch a device's frontend; it is not served");
                    return;
                }
                let served = ServedFrontend { volume, front, in_flight: 0, removal_reply: None };
                self.driver.ports.frontends.insert(number, served);
                let _ = reply.send(());
            }
            ThreadCommand::RemoveFrontend { number, reply } => {
                match self.driver.ports.frontends.get_mut(&number) {
                    Some(served) => {
                        let _ = self.driver.ports.reactor.unwatch(served.front.as_fd());
                        served.removal_reply = Some(reply);
                    }
                    None => {
                        let _ = reply.send(None);
                    }
                }
            }
            ThreadCommand::HandlerExited { run, status } => {
                self.driver.handle(Event::HandlerExited { run, status });
            }
            ThreadCommand::ResyncWaits { volume, waits } => {
                self.driver.handle(Event::ResyncWaits { volume, waits });
            }
            ThreadCommand::WriteLease(until_ns) => {
                let until_ns = until_ns.filter(|_| self.driver.engine.waits_for_fencing());
                let until = until_ns.map(|until| Instant(until.saturating_sub(self.driver.ports.started_ns)));
                self.driver.handle(Event::WriteLease { until });
            }
            ThreadCommand::Status(reply) => {
                let status = self.driver.engine.status();
                // Status is polled twice a second for /proc/drbd, which also publishes changes caused by time
                // alone: an expired write lease or a stalled resync.
                self.driver.ports.reporter.publish(&status);
                let _ = reply.send(status);
            }
            ThreadCommand::Report(reply) => {
                let _ = reply.send(self.driver.ports.reporter.subjects(&self.driver.engine.status()));
            }
            ThreadCommand::SetEventLog(event_log) => self.event_log = Some(event_log),
            ThreadCommand::Drain(reply) => {
                let ports = &mut self.driver.ports;
                for served in ports.frontends.values() {
                    let _ = ports.reactor.unwatch(served.front.as_fd());
                }
                self.draining.push(reply);
            }
            ThreadCommand::Stop(stopped) => self.stopping = Some(stopped),
        }
    }
}
