//! The thread of one resource: a single event loop for its frontends, engine, disks and peer connection.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::io;
use std::net::SocketAddr;
use std::os::fd::{AsFd, OwnedFd};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::{Duration, Instant as Clock};

use drbd_engine::admin::{Refusal, StateChange};
use drbd_engine::event::{
    Event, FrontFault, FrontId, FrontOp, IoFault, Level, Order, SocketId, SocketOptions, Ticket,
};
use drbd_engine::handlers::{Handler, HandlerCall, HandlerRun, Subject};
use drbd_engine::resync_order::Standing;
use drbd_engine::status::ResourceStatus;
use drbd_engine::{Instant, Resource};
use drbd_format::meta::{DiskSizes, Layout};
use drbd_format::wire::{PROTOCOL_MAX, PROTOCOL_MIN};
use front::{Fault, Front, LoopSizer, Op, Request, RequestId};
use rustix::event::{EventfdFlags, eventfd};
use rustix::time::{ClockId, clock_gettime};
use socket2::Socket;

use crate::cpu_mask;
use crate::handlers::Handlers;
use crate::journal::Journal;
use crate::peer_socket::{self, PeerSocket};
use crate::report::Reporter;
use crate::resync_groups::ResyncGroups;
use crate::ring::{Completion, Disk, Interest, Ring};
use crate::shell::{Area, Chunk, DiskOp, DiskToken, Ports, Shell};

/// Maximum bytes read from one socket per loop iteration, so that other event sources are not starved.
const READ_BYTES_PER_TURN: usize = 4 << 20;

/// The keys under which descriptors are registered with the reactor.
mod key {
    pub const COMMANDS: u64 = 0;
    pub const LISTENER: u64 = 1;
    pub const DIAL: u64 = 2;
    pub const FRONT: u64 = 1 << 32;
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
pub enum Command {
    /// Adds a volume. Replies false if the volume or the minor already exists.
    AddVolume {
        volume: u16,
        minor: u32,
        reply: Sender<bool>,
    },
    /// Removes a volume. Replies false if it is still in use.
    RemoveVolume {
        volume: u16,
        reply: Sender<bool>,
    },
    /// Passes an administrative command to the engine.
    Order {
        order: Order,
        /// For an attach, the volume number and its open devices.
        disk: Option<(u16, OpenDisk)>,
        reply: Sender<Outcome>,
    },
    /// Starts serving a frontend.
    AddFront {
        volume: u16,
        /// Identifies the frontend in a later `RemoveFrontend`.
        number: u32,
        front: Box<dyn Front + Send>,
        /// Receives a message once the frontend is being served.
        reply: Sender<()>,
    },
    /// Registers the object that updates a volume's loop device whenever the volume is resized.
    SizeLoop {
        volume: u16,
        sizer: LoopSizer,
    },
    /// Stops serving a frontend. Replies with the frontend once its requests in flight have completed.
    RemoveFront {
        number: u32,
        reply: Sender<Option<Box<dyn Front + Send>>>,
    },
    /// A handler has exited with the code `status`.
    HandlerEnded {
        run: HandlerRun,
        status: u8,
    },
    /// Pauses or resumes a volume's resync because of `resync-after`.
    ResyncWaits {
        volume: u16,
        waits: bool,
    },
    /// Sets the expiry of the cluster's write lease, in nanoseconds of `CLOCK_BOOTTIME`. `None` means that no
    /// lease is required.
    Permit(Option<u64>),
    /// Requests the resource's status.
    Status(Sender<ResourceStatus>),
    /// Requests the status subjects for `lockstep status`.
    Report(Sender<Vec<observe::Subject>>),
    /// Makes the thread append its state changes to this log.
    Tell(Arc<Journal>),
    /// Stops accepting application I/O. Replies when no request is in flight.
    Drain(Sender<()>),
    /// Stops the thread. The sender is dropped once the disks are closed.
    Stop(Sender<()>),
}

/// Sends commands to a resource's thread and wakes it.
#[derive(Clone, Debug)]
pub struct Handle {
    commands: Sender<Command>,
    wake: Arc<OwnedFd>,
}

impl Handle {
    /// Sends a command without waiting. Returns false if the thread has exited.
    pub fn send(&self, command: Command) -> bool {
        let sent = self.commands.send(command).is_ok();
        let _ = rustix::io::write(&*self.wake, &1_u64.to_ne_bytes());
        sent
    }

    /// Stops the thread and waits until it has closed its disks.
    pub fn stop(&self) {
        let (ended, wait) = channel();
        if self.send(Command::Stop(ended)) {
            let _ = wait.recv();
        }
    }

    /// Stops accepting application I/O and waits for the requests in flight.
    pub fn drain(&self) {
        let _ = self.ask(Command::Drain);
    }

    /// Sends a command and waits for its reply. Returns `None` if the thread drops the reply channel.
    pub fn ask<R>(&self, command: impl FnOnce(Sender<R>) -> Command) -> Option<R> {
        let (reply, answer) = channel();
        if !self.send(command(reply)) {
            return None;
        }
        answer.recv().ok()
    }
}

struct ServedFront {
    volume: u16,
    front: Box<dyn Front + Send>,
    under_way: u32,
    leaving: Option<Sender<Option<Box<dyn Front + Send>>>>,
}

struct Files {
    data: Rc<Disk>,
    meta: Option<Rc<Disk>>,
}

/// An outgoing connection attempt in progress.
struct Dialling {
    socket: Socket,
    since: Clock,
    patience: Duration,
}

impl Dialling {
    fn time_left(&self) -> Duration {
        self.patience.saturating_sub(self.since.elapsed())
    }
}

/// The real implementation of [`Ports`]: the disks, sockets and frontends of one resource.
struct World {
    /// The start time on `CLOCK_BOOTTIME`. That clock counts time in suspend, so a write lease expires during
    /// a suspend.
    started_ns: u64,
    ring: Ring,
    disks: HashMap<u16, Files>,
    sockets: BTreeMap<u64, PeerSocket>,
    sockets_made: u64,
    listener: Option<Socket>,
    listening: Option<(SocketAddr, SocketAddr, SocketOptions)>,
    dialling: Option<Dialling>,
    fronts: BTreeMap<u32, ServedFront>,
    /// For each volume, the object that updates its loop device's size.
    sizers: HashMap<u16, LoopSizer>,
    requests: HashMap<FrontId, (u32, RequestId)>,
    requests_made: u64,
    tickets: HashMap<Ticket, Sender<Outcome>>,
    tickets_made: u64,
    /// Disk operations that completed without I/O. They are reported in the next loop iteration, to avoid
    /// re-entering the driver.
    ended: VecDeque<(DiskToken, Result<(), IoFault>)>,
    dial_failed: bool,
    reporter: Reporter,
    handlers: Handlers,
    resync_groups: Arc<ResyncGroups>,
    /// This thread's own handle, through which the handler threads report exit codes.
    handle: Handle,
}

fn boottime_ns() -> u64 {
    let now = clock_gettime(ClockId::Boottime);
    now.tv_sec as u64 * 1_000_000_000 + now.tv_nsec as u64
}

impl Ports for World {
    fn now(&self) -> Instant {
        Instant(boottime_ns() - self.started_ns)
    }

    fn disk(&mut self, volume: u16, area: Area, token: DiskToken, op: DiskOp) {
        let Some(files) = self.disks.get(&volume) else {
            return self.ended.push_back((token, Err(IoFault)));
        };
        let file = match (area, &files.meta) {
            // With internal meta-data, the flush of the data device covers both.
            (Area::Meta, None) if matches!(op, DiskOp::Flush) => {
                return self.ended.push_back((token, Ok(())));
            }
            (Area::Meta, Some(meta)) => meta,
            _ => &files.data,
        };
        self.ring.disk(token, Rc::clone(file), op);
    }

    fn measure(&mut self, volume: u16) -> Option<DiskSizes> {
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

    fn dial(&mut self, local: SocketAddr, peer: SocketAddr, sockets: SocketOptions) {
        match peer_socket::dial(local, peer, sockets) {
            Ok(socket) => {
                self.dial_failed = self.ring.watch(key::DIAL, &socket, Interest::WRITE).is_err();
                let patience = Duration::from_secs(u64::from(sockets.dial_s));
                self.dialling = Some(Dialling { socket, since: Clock::now(), patience });
            }
            Err(error) => {
                tracing::debug!(%local, %peer, %error, "cannot connect to the peer");
                self.dial_failed = true;
            }
        }
    }

    fn send(&mut self, socket: SocketId, head: Vec<u8>, data: Option<Chunk>) {
        if let Some(socket) = self.sockets.get_mut(&socket.0) {
            socket.push(head, data);
        }
    }

    fn close(&mut self, socket: SocketId, drain: bool) {
        if let Some(kept) = self.sockets.get_mut(&socket.0).filter(|s| drain && !s.is_empty()) {
            kept.draining = true;
        } else {
            self.sockets.remove(&socket.0);
        }
    }

    fn complete(&mut self, _volume: u16, request: FrontId, outcome: Result<Option<Chunk>, FrontFault>) {
        let Some((number, id)) = self.requests.remove(&request) else { return };
        let Some(served) = self.fronts.get_mut(&number) else { return };
        served.under_way -= 1;
        let outcome = match outcome {
            Ok(chunk) => Ok(chunk.map(Chunk::into_buffer)),
            Err(FrontFault::Io) => Err(Fault::Io),
            Err(FrontFault::NotPrimary) => Err(Fault::ReadOnly),
        };
        served.front.complete(id, outcome);
    }

    fn resized(&mut self, volume: u16, sectors: u64) {
        if sectors == 0 {
            return;
        }
        for served in self.fronts.values_mut().filter(|served| served.volume == volume) {
            served.front.resize(sectors * units::SECTOR_BYTES);
        }
        let Some(sizer) = self.sizers.get(&volume).cloned() else { return };
        // Resizing the loop device queries the FUSE file, which this thread serves, so it needs another
        // thread.
        let spawned = std::thread::Builder::new().name("size".to_owned()).spawn(move || {
            if let Err(error) = sizer.take_size() {
                tracing::warn!(%error, "cannot resize the loop device; it keeps its old size until the next promotion");
            }
        });
        if let Err(error) = spawned {
            tracing::error!(%error, "cannot resize the loop device; it keeps its old size until the next promotion");
        }
    }

    fn answer(&mut self, ticket: Ticket, outcome: Outcome) {
        if let Some(reply) = self.tickets.remove(&ticket) {
            // The requesting thread may have stopped waiting.
            let _ = reply.send(outcome);
        }
    }

    fn stands(&mut self, minor: u32, standing: Standing) {
        self.resync_groups.stands(minor, standing);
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
        tracing::warn!("{name} is {text:?}, which is not between {PROTOCOL_MIN} and {PROTOCOL_MAX}; ignoring it");
    }
    version
}

/// The event loop of one resource. Other threads reach it only through a [`ThreadHandle`].
pub struct Worker {
    shell: Shell<World>,
    commands: Receiver<Command>,
    wake: Arc<OwnedFd>,
    draining: Vec<Sender<()>>,
    stopping: Option<Sender<()>>,
    journal: Option<Arc<Journal>>,
    /// The engine's state digest at the last entry in the event log.
    told: u64,
}

impl Worker {
    /// Starts the thread of a resource.
    ///
    /// # Errors
    /// If a descriptor or the thread cannot be created.
    pub fn spawn(name: &str, resync_groups: Arc<ResyncGroups>) -> io::Result<Handle> {
        let (sender, commands) = channel();
        let wake = Arc::new(eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK)?);
        let handle = Handle { commands: sender, wake };
        let own = handle.clone();
        let entropy = Box::new(|bytes: &mut [u8]| getrandom::fill(bytes).expect("getrandom(2) succeeds"));
        let mut engine = Resource::new(name, entropy);
        if let Some(protocol_max) = protocol_max() {
            engine.limit_protocol(protocol_max);
        }
        let (ready, started) = channel();
        std::thread::Builder::new().name(format!("drbd-{name}")).spawn(move || {
            // An io_uring must be created by the thread that submits to it.
            let worker = Ring::new().map(|ring| Self::new(engine, ring, commands, own, resync_groups));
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
        ring: Ring,
        commands: Receiver<Command>,
        handle: Handle,
        resync_groups: Arc<ResyncGroups>,
    ) -> Self {
        let wake = Arc::clone(&handle.wake);
        let world = World {
            started_ns: boottime_ns(),
            ring,
            disks: HashMap::new(),
            sockets: BTreeMap::new(),
            sockets_made: 0,
            listener: None,
            listening: None,
            dialling: None,
            fronts: BTreeMap::new(),
            sizers: HashMap::new(),
            requests: HashMap::new(),
            requests_made: 0,
            tickets: HashMap::new(),
            tickets_made: 0,
            ended: VecDeque::new(),
            dial_failed: false,
            reporter: Reporter::default(),
            handlers: Handlers::default(),
            resync_groups,
            handle,
        };
        Self {
            shell: Shell::new(engine, world),
            commands,
            wake,
            draining: Vec::new(),
            stopping: None,
            journal: None,
            told: 0,
        }
    }

    fn run(mut self) {
        if let Err(error) = self.shell.ports.ring.watch(key::COMMANDS, &*self.wake, Interest::READ) {
            tracing::error!(%error, "cannot watch the command channel; stopping the resource's thread");
            return;
        }
        let mut completions = Vec::new();
        while self.stopping.is_none() {
            self.settle();
            self.send_answers();
            self.let_fronts_go();
            self.arm();
            self.tell_changes();
            let timeout = self.timeout();
            if let Err(error) = self.shell.ports.ring.wait(timeout, &mut completions) {
                // The resource cannot work without its reactor. Abort, so that the supervisor starts a new
                // worker.
                tracing::error!(%error, "cannot wait for I/O; aborting the worker");
                logging::flush();
                std::process::abort();
            }
            for completion in completions.drain(..) {
                match completion {
                    Completion::Disk { token, outcome } => self.shell.disk_done(token, outcome),
                    Completion::Ready(key) => self.ready(key),
                }
            }
            self.tick();
        }
        let ended = self.stopping.take();
        // Close the disks before the waiting thread is released.
        drop(self);
        drop(ended);
    }

    fn tell_changes(&mut self) {
        let Some(journal) = &self.journal else { return };
        let digest = self.shell.engine.state_digest();
        if digest != self.told {
            self.told = digest;
            let status = self.shell.engine.status();
            self.shell.ports.reporter.publish(&status);
            journal.add(StateChange { resource: status.name.clone(), status: Some(status) });
        }
    }

    /// Delivers immediate completions and flushes the sockets until neither produces more work.
    fn settle(&mut self) {
        loop {
            if let Some((token, outcome)) = self.shell.ports.ended.pop_front() {
                self.shell.disk_done(token, outcome.map(|()| None));
            } else if std::mem::take(&mut self.shell.ports.dial_failed) {
                self.shell.handle(Event::DialFailed);
            } else if !self.flush_sockets() {
                return;
            }
        }
    }

    /// Sends queued data. Returns true if the engine was notified of anything, since it may have queued more.
    fn flush_sockets(&mut self) -> bool {
        let (mut broken, mut news) = (Vec::new(), Vec::new());
        let corks = self.shell.engine.corks();
        let world = &mut self.shell.ports;
        for (&id, socket) in &mut world.sockets {
            if socket.is_empty() || socket.full {
                continue;
            }
            match socket.flush(corks) {
                Ok(_) => news.extend(socket.news().map(|waits| (SocketId(id), waits))),
                Err(_) => broken.push(id),
            }
        }
        world.sockets.retain(|_, socket| !(socket.draining && socket.is_empty()));
        let any = !broken.is_empty() || !news.is_empty();
        for (socket, waits) in news {
            self.shell.handle(Event::Sending { socket, waits });
        }
        for id in broken {
            self.socket_ended(id);
        }
        any
    }

    fn socket_ended(&mut self, id: u64) {
        self.shell.ports.sockets.remove(&id);
        self.shell.ended(SocketId(id));
    }

    /// Opens the listener if it is wanted, and updates each socket's epoll interest to match the engine's
    /// state.
    fn arm(&mut self) {
        let world = &mut self.shell.ports;
        if let Some((local, _, sockets)) = world.listening
            && world.listener.is_none()
        {
            let listener = peer_socket::listen(local, sockets).and_then(|listener| {
                world.ring.watch(key::LISTENER, &listener, Interest::READ)?;
                Ok(listener)
            });
            match listener {
                Ok(listener) => world.listener = Some(listener),
                Err(error) => tracing::warn!(%local, %error, "cannot listen for the peer; retrying"),
            }
        }
        let wants_data = self.shell.engine.wants_data();
        let mut broken = Vec::new();
        for (&id, socket) in &mut world.sockets {
            let wanted = wants_data || self.shell.engine.is_meta_socket(SocketId(id));
            let interest = Interest { readable: wanted && !socket.draining, writable: socket.full };
            if interest == socket.watched {
                continue;
            }
            socket.watched = interest;
            if world.ring.rewatch(key::SOCKET | id, socket.descriptor(), interest).is_err() {
                broken.push(id);
            }
        }
        for id in broken {
            self.socket_ended(id);
        }
    }

    fn timeout(&self) -> Option<Duration> {
        let world = &self.shell.ports;
        let now = world.now();
        let engine = self.shell.engine.deadline().map(|at| at.since(now));
        let dial = world.dialling.as_ref().map(Dialling::time_left);
        let listen =
            (world.listening.is_some() && world.listener.is_none()).then_some(Duration::from_secs(1));
        [engine, dial, listen].into_iter().flatten().min()
    }

    /// Fires the timeouts of the connection attempt and of the engine.
    fn tick(&mut self) {
        let world = &mut self.shell.ports;
        if world.dialling.as_ref().is_some_and(|dialling| dialling.time_left().is_zero()) {
            world.dialling = None;
            self.shell.handle(Event::DialFailed);
        }
        let now = self.shell.ports.now();
        if self.shell.engine.deadline().is_some_and(|at| at <= now) {
            self.shell.handle(Event::Timeout);
        }
    }

    fn ready(&mut self, key: u64) {
        match key {
            key::COMMANDS => self.take_commands(),
            key::LISTENER => self.accept(),
            key::DIAL => self.dialled(),
            _ => {
                let number = key & !key::KIND;
                match key & key::KIND {
                    key::FRONT => self.poll_front(number as u32),
                    _ => {
                        if let Some(socket) = self.shell.ports.sockets.get_mut(&number) {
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
            let world = &mut self.shell.ports;
            let (Some(listener), Some((_, peer, _))) = (&world.listener, world.listening) else { return };
            let Ok((socket, from)) = listener.accept() else { return };
            let from = from.as_socket();
            if from.map(|a| a.ip()) != Some(peer.ip()) {
                tracing::warn!(?from, "refused a connection from an address that is not the peer's");
                continue;
            }
            self.connected(socket, false);
        }
    }

    fn dialled(&mut self) {
        let Some(Dialling { socket, .. }) = self.shell.ports.dialling.take() else { return };
        match socket.take_error() {
            Ok(None) if socket.peer_addr().is_ok() => self.connected(socket, true),
            _ => self.shell.handle(Event::DialFailed),
        }
    }

    fn connected(&mut self, socket: Socket, outgoing: bool) {
        if peer_socket::prepare(&socket).is_err() {
            if outgoing {
                self.shell.handle(Event::DialFailed);
            }
            return;
        }
        let world = &mut self.shell.ports;
        world.sockets_made += 1;
        let id = world.sockets_made;
        // An outgoing socket is still registered from its connection attempt.
        let _ = world.ring.forget(&socket);
        if let Err(error) = world.ring.watch(key::SOCKET | id, &socket, Interest::READ) {
            tracing::error!(%error, "cannot watch the peer's socket; dropping the connection");
            if outgoing {
                self.shell.handle(Event::DialFailed);
            }
            return;
        }
        world.sockets.insert(id, PeerSocket::new(socket.into()));
        self.shell.opened(SocketId(id), outgoing);
    }

    fn read_socket(&mut self, id: u64) {
        let mut left = READ_BYTES_PER_TURN;
        while left > 0 {
            let read = |world: &mut World, space: &mut [u8]| match world.sockets.get(&id) {
                Some(socket) => socket.read(space),
                None => Err(io::ErrorKind::NotConnected.into()),
            };
            match self.shell.receive(SocketId(id), read) {
                Ok(None) => return,
                Ok(Some((0, _))) => return self.socket_ended(id),
                Ok(Some((_, false))) => return,
                Ok(Some((bytes, true))) => left = left.saturating_sub(bytes),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(_) => return self.socket_ended(id),
            }
        }
    }

    fn poll_front(&mut self, number: u32) {
        let mut requests = Vec::new();
        let Some(served) = self.shell.ports.fronts.get_mut(&number) else { return };
        if served.leaving.is_some() || !self.draining.is_empty() {
            return;
        }
        let volume = served.volume;
        if let Err(error) = served.front.poll(&mut requests) {
            tracing::error!(%error, "a device's frontend failed and is no longer served");
            self.shell.ports.fronts.remove(&number);
            return;
        }
        served.under_way += requests.len() as u32;
        for Request { id, op, payload } in requests {
            let world = &mut self.shell.ports;
            world.requests_made += 1;
            let request = FrontId(world.requests_made);
            world.requests.insert(request, (number, id));
            let op = match op {
                Op::Read(range) => FrontOp::Read(range),
                Op::Write { range, fua } => FrontOp::Write { range, fua },
                Op::Flush => FrontOp::Flush,
                Op::Discard(range) => FrontOp::Discard(range),
                Op::WriteZeroes { range, may_unmap } => FrontOp::WriteZeroes { range, may_unmap },
            };
            let payload = payload.map(|buffer| self.shell.keep(buffer));
            self.shell.handle(Event::Submit { volume, request, op, payload });
        }
    }

    /// Sends the replies completed in this loop iteration, batched per frontend.
    fn send_answers(&mut self) {
        for served in self.shell.ports.fronts.values_mut() {
            served.front.send_answers();
        }
    }

    /// Replies to `Drain` and `RemoveFrontend` commands whose requests have all completed.
    fn let_fronts_go(&mut self) {
        let world = &mut self.shell.ports;
        if world.requests.is_empty() {
            // Draining lasts until the process exits. The waiting thread reads only the first reply.
            for reply in &self.draining {
                let _ = reply.send(());
            }
        }
        let idle: Vec<u32> = world
            .fronts
            .iter()
            .filter(|(_, served)| served.leaving.is_some() && served.under_way == 0)
            .map(|(&number, _)| number)
            .collect();
        for number in idle {
            if let Some(ServedFront { front, leaving: Some(reply), .. }) = world.fronts.remove(&number) {
                let _ = reply.send(Some(front));
            }
        }
    }

    fn take_commands(&mut self) {
        let _ = rustix::io::read(&*self.wake, &mut [0; 8]);
        while let Ok(command) = self.commands.try_recv() {
            self.command(command);
        }
    }

    fn command(&mut self, command: Command) {
        match command {
            Command::AddVolume { volume, minor, reply } => {
                let _ = reply.send(self.shell.engine.add_volume(volume, minor));
            }
            Command::RemoveVolume { volume, reply } => {
                let _ = reply.send(self.shell.engine.remove_volume(volume));
            }
            Command::Order { order, disk, reply } => {
                if let Some((volume, disk)) = disk {
                    if self.shell.ports.disks.contains_key(&volume) {
                        let code = drbd_engine::code::DISK_CONFIGURED;
                        let _ = reply.send(Err(Refusal { code, detail: String::new() }));
                        return;
                    }
                    self.shell.set_layout(volume, disk.layout);
                    let open = |fd: OwnedFd| Rc::new(Disk::new(fd));
                    let files = Files { data: open(disk.data), meta: disk.meta.map(open) };
                    self.shell.ports.disks.insert(volume, files);
                }
                if let Order::ResourceOptions(options) = &order
                    && let Err(refusal) = cpu_mask::pin(&options.cpu_mask)
                {
                    let _ = reply.send(Err(refusal));
                    return;
                }
                if let Order::Resize { volume, .. } = &order {
                    self.shell.measure(*volume);
                }
                let world = &mut self.shell.ports;
                world.tickets_made += 1;
                let ticket = Ticket(world.tickets_made);
                world.tickets.insert(ticket, reply);
                let attached = if let Order::Attach { volume, .. } = &order { Some(*volume) } else { None };
                self.shell.handle(Event::Admin { ticket, order });
                if let Some(volume) = attached.filter(|&v| !self.shell.engine.has_disk(v)) {
                    self.shell.ports.disks.remove(&volume);
                }
            }
            Command::SizeLoop { volume, sizer } => {
                self.shell.ports.sizers.insert(volume, sizer);
            }
            Command::AddFront { volume, number, mut front, reply } => {
                // The size may have changed since the frontend was created, possibly by a previous worker.
                let status = self.shell.engine.status();
                let sectors =
                    status.devices.iter().find(|d| d.volume == volume).map_or(0, |d| d.size_sectors);
                if sectors != 0 {
                    front.resize(sectors * units::SECTOR_BYTES);
                }
                if let Err(error) =
                    self.shell.ports.ring.watch(key::FRONT | u64::from(number), front.as_fd(), Interest::READ)
                {
                    // Dropping `reply` shows the caller that the frontend is not served.
                    tracing::error!(%error, "cannot watch a device's frontend; it is not served");
                    return;
                }
                let served = ServedFront { volume, front, under_way: 0, leaving: None };
                self.shell.ports.fronts.insert(number, served);
                let _ = reply.send(());
            }
            Command::RemoveFront { number, reply } => match self.shell.ports.fronts.get_mut(&number) {
                Some(served) => {
                    let _ = self.shell.ports.ring.forget(served.front.as_fd());
                    served.leaving = Some(reply);
                }
                None => {
                    let _ = reply.send(None);
                }
            },
            Command::HandlerEnded { run, status } => {
                self.shell.handle(Event::HandlerEnded { run, status });
            }
            Command::ResyncWaits { volume, waits } => {
                self.shell.handle(Event::ResyncWaits { volume, waits });
            }
            Command::Permit(until_ns) => {
                let until_ns = until_ns.filter(|_| self.shell.engine.waits_for_fencing());
                let until = until_ns.map(|until| Instant(until.saturating_sub(self.shell.ports.started_ns)));
                self.shell.handle(Event::Permit { until });
            }
            Command::Status(reply) => {
                let status = self.shell.engine.status();
                // Status is polled twice a second for /proc/drbd, which also publishes changes caused by time
                // alone: an expired write lease or a stalled resync.
                self.shell.ports.reporter.publish(&status);
                let _ = reply.send(status);
            }
            Command::Report(reply) => {
                let _ = reply.send(self.shell.ports.reporter.subjects(&self.shell.engine.status()));
            }
            Command::Tell(journal) => self.journal = Some(journal),
            Command::Drain(reply) => {
                let world = &mut self.shell.ports;
                for served in world.fronts.values() {
                    let _ = world.ring.forget(served.front.as_fd());
                }
                self.draining.push(reply);
            }
            Command::Stop(ended) => self.stopping = Some(ended),
        }
    }
}
