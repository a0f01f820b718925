//! The thread of one resource: a single event loop for its frontends, engine, disks and peer connection.

mod commands;
mod input_clock;
mod last_sector;
mod left_behind;
mod network;
mod ports;
mod requests;
mod served_frontend;

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::io;
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::{Duration, Instant as Clock};

use drbd_api::admin::StateChange;
use drbd_engine::Resource;
use drbd_engine::event::{CommandId, Event, IoFault, IoRequestId, SocketOptions};
use drbd_format::wire::{PROTOCOL_MAX, PROTOCOL_MIN};
use front::RequestId;
use rustc_hash::FxHashMap;
use rustix::event::{EventfdFlags, eventfd};
use socket2::Socket;

use crate::driver::{DiskToken, Driver, Ports};
use crate::event_log::EventLog;
use crate::handlers::Handlers;
use crate::handover::HandoverStore;
use crate::peer_socket::PeerSocket;
use crate::reactor::{Completion, Disk, Interest, Reactor};
use crate::report::Reporter;
use crate::resync_groups::ResyncGroups;
pub use commands::{OpenDisk, Outcome, Resizer, ThreadCommand, ThreadHandle, apply_size};
use input_clock::InputClock;
use left_behind::LeftBehind;
use served_frontend::ServedFrontend;
pub use served_frontend::ServiceMode;

/// The keys under which file descriptors are registered with the event loop. The key of an event tells which
/// descriptor is ready.
mod key {
    pub const COMMANDS: u64 = 0;
    pub const LISTENER: u64 = 1;
    pub const CONNECT: u64 = 2;
    pub const FRONTEND: u64 = 1 << 32;
    pub const SOCKET: u64 = 2 << 32;
    pub const KIND: u64 = 0xffff_ffff << 32;
}

/// Where the reply to an application request goes.
struct RequestOrigin {
    frontend: u32,
    id: RequestId,
    buffer_bytes: u64,
}

struct VolumeDisks {
    data: Rc<Disk>,
    meta: Option<Rc<Disk>>,
    last_sector: last_sector::LastSector,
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

/// Performs one DRBD resource's I/O on real disks, sockets and block device frontends. The simulation has its
/// own implementation of [`Ports`].
struct SystemPorts {
    clock: InputClock,
    reactor: Reactor,
    disks: FxHashMap<u16, VolumeDisks>,
    left_behind: LeftBehind,
    sockets: BTreeMap<u64, PeerSocket>,
    socket_counter: u64,
    listener: Option<Socket>,
    listening: Option<(SocketAddr, SocketAddr, SocketOptions)>,
    connecting: Option<ConnectAttempt>,
    frontends: BTreeMap<u32, ServedFrontend>,
    resizers: HashMap<u16, Resizer>,
    requests: FxHashMap<IoRequestId, RequestOrigin>,
    request_counter: u64,
    pending_commands: HashMap<CommandId, Sender<Outcome>>,
    /// The volume of each unanswered `Attach`. Its disk is open already, and is closed if the engine refuses it.
    attaching: HashMap<CommandId, u16>,
    command_counter: u64,
    /// Disk operations that completed without I/O. They are reported in the next loop iteration, to avoid
    /// re-entering the driver.
    immediate_completions: VecDeque<(DiskToken, Result<(), IoFault>)>,
    connect_failed: bool,
    reporter: Reporter,
    handlers: Handlers,
    resync_groups: Arc<ResyncGroups>,
    /// The handle for sending messages to this resource's thread. The threads that run drbd.conf handler
    /// programs report their exit codes through it.
    handle: ThreadHandle,
}

/// The environment variable that names the highest version of DRBD's protocol to offer.
const PROTOCOL_MAX_VARIABLE: &str = "LOCKSTEP_PROTOCOL_MAX";

/// Reads the highest DRBD protocol version to offer from `LOCKSTEP_PROTOCOL_MAX`. Returns `None` if that
/// environment variable is unset or not a supported version.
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
    /// A digest of the engine's state when the last change was added to the event log. A different digest
    /// reveals a new change.
    published_digest: u64,
}

impl ResourceThread {
    /// Starts the thread of a resource.
    ///
    /// # Errors
    /// If a descriptor or the thread cannot be created.
    pub fn spawn(
        name: &str,
        resync_groups: Arc<ResyncGroups>,
        handover: Arc<HandoverStore>,
    ) -> io::Result<ThreadHandle> {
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
            if let Err(error) = crate::priority::raise() {
                tracing::info!(%error, "a higher priority is not granted; load can delay answers to pings");
            }
            // An io_uring must be created by the thread that submits to it.
            let worker = Reactor::new()
                .map(|reactor| Self::new(engine, reactor, commands, own, resync_groups, handover));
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
        handover: Arc<HandoverStore>,
    ) -> Self {
        let wake = Arc::clone(&handle.wake);
        let ports = SystemPorts {
            clock: InputClock::start(),
            reactor,
            disks: FxHashMap::default(),
            left_behind: LeftBehind::new(engine.name(), handover),
            sockets: BTreeMap::new(),
            socket_counter: 0,
            listener: None,
            listening: None,
            connecting: None,
            frontends: BTreeMap::new(),
            resizers: HashMap::new(),
            requests: FxHashMap::default(),
            request_counter: 0,
            pending_commands: HashMap::new(),
            attaching: HashMap::new(),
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
            self.driver.ports.reactor.start_large_writes();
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
            self.driver.ports.clock.input_received();
            for completion in completions.drain(..) {
                match completion {
                    Completion::Disk { token, outcome } => self.driver.disk_done(token, outcome),
                    Completion::Ready(key) => self.ready(key),
                }
            }
            self.sockets_with_unread().collect::<Vec<u64>>().into_iter().for_each(|id| self.read_socket(id));
            self.frontends_with_backlog()
                .collect::<Vec<u32>>()
                .into_iter()
                .for_each(|id| self.poll_frontend(id));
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

    /// Reports the disk operations that completed without I/O and any failed connection attempt, and sends
    /// queued socket data. Repeats until none of these produces more work.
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

    fn frontends_with_backlog(&self) -> impl Iterator<Item = u32> {
        self.driver
            .ports
            .frontends
            .iter()
            .filter(|(_, served)| served.has_backlog())
            .map(|(number, _)| *number)
    }

    fn timeout(&self) -> Option<Duration> {
        let ports = &self.driver.ports;
        let now = ports.now();
        let engine = self.driver.engine.deadline().map(|at| at.since(now));
        let connect = ports.connecting.as_ref().map(ConnectAttempt::time_left);
        let listen =
            (ports.listening.is_some() && ports.listener.is_none()).then_some(Duration::from_secs(1));
        let pause = ports.frontends.values().filter_map(ServedFrontend::pause_left).min();
        let unread = self.sockets_with_unread().next().map(|_| Duration::ZERO);
        let backlog = self.frontends_with_backlog().next().map(|_| Duration::ZERO);
        [engine, connect, listen, pause, unread, backlog].into_iter().flatten().min()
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
}
