//! The lock manager service: connects the engine's [`Manager`] to other nodes (TCP, in the kernel DLM's
//! protocol) and to local clients (a Unix socket).
//!
//! Each reader thread feeds its input to the engine and queues the output under one mutex. That keeps
//! messages in order without handing them to another thread.

mod outgoing;
mod report;
mod wires;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io::{self, BufReader};
use std::net::{IpAddr, TcpListener};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use cluster_engine::dlm::status::{Reply, Request};
use cluster_engine::dlm::{Change, Manager, News, Order, Output, Part, ProgramId, Told};
use cluster_format::NodeId;
use control::{Server, Stopper, frame};
use outgoing::Outgoing;

use crate::clock::now;
use crate::node::life;

/// The kernel DLM's port (`DLM_DEFAULT_TCP_PORT`).
const PORT: u16 = 21064;

/// The interval for repeating recovery requests, retrying connections and renewing the clients' write leases.
const ASK_INTERVAL: Duration = Duration::from_millis(100);

/// The interval for dropping resources without locks.
const FORGET_INTERVAL: Duration = Duration::from_secs(10);

/// How long a stop waits for locks to be released and for the peers to acknowledge the FIN.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(10);

/// How long a stop waits for an exiting client: umount(2) returns before the mount's daemon has disconnected.
const DISCONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// The number of recent events kept for `dlm_tool dump`.
const EVENTS_MAX: usize = 1000;

/// This node's report on each of its lockspaces, by name.
pub type Parts = BTreeMap<String, Part>;

/// The DLM service of one node.
///
/// The `controld` agent starts and stops it through [`handle_request`](Self::handle_request), and the
/// resource manager passes in the coordinator's updates. Lockspaces are paused whenever the node has no write
/// lease. After an eviction, all locks are discarded and all clients are disconnected.
pub struct Locks {
    me: NodeId,
    /// The addresses of every node, including this one.
    addresses: BTreeMap<NodeId, Vec<IpAddr>>,
    /// Returns the write lease's deadline in nanoseconds of `CLOCK_BOOTTIME`, and the node's eviction count.
    leave: Box<dyn Fn() -> (u64, u64) + Send + Sync>,
    state: Mutex<State>,
    /// Signalled when the lockspace reports change.
    changed: Condvar,
}

struct State {
    manager: Manager,
    /// `None` while the lock manager is stopped.
    run: Option<Run>,
    runs: u64,
    /// A random id that changes whenever all lock state is discarded.
    life: u64,
    /// The node's eviction count when the lock state was last discarded.
    times_lost: u64,
    /// The incarnations of all lock managers, from the coordinator's latest update.
    lives: BTreeMap<NodeId, u64>,
    parts: Parts,
    /// The connection used for sending to each node, with its id.
    wires: BTreeMap<NodeId, (u64, Outgoing)>,
    /// All open connections to nodes, by id.
    connections: BTreeMap<u64, (NodeId, Outgoing)>,
    /// Nodes to which a connection attempt is in progress.
    called: BTreeSet<NodeId>,
    programs: BTreeMap<ProgramId, Outgoing>,
    /// The process id of each client.
    pids: BTreeMap<ProgramId, u32>,
    /// Lockspaces joined with `dlm_tool join`, and the placeholder client that holds each.
    kept: BTreeMap<String, ProgramId>,
    /// The latest id given to a client or a node connection.
    latest: u64,
    events: VecDeque<String>,
}

/// The listening sockets of one period from start to stop.
struct Run {
    number: u64,
    listeners: Vec<Arc<TcpListener>>,
    programs: Stopper,
}

impl Locks {
    /// Creates the service in the stopped state.
    pub fn new(
        me: NodeId,
        addresses: BTreeMap<NodeId, Vec<IpAddr>>,
        leave: impl Fn() -> (u64, u64) + Send + Sync + 'static,
    ) -> Arc<Self> {
        let state = State {
            manager: Manager::new(me),
            run: None,
            runs: 0,
            life: life(),
            times_lost: 0,
            lives: BTreeMap::new(),
            parts: Parts::new(),
            wires: BTreeMap::new(),
            connections: BTreeMap::new(),
            called: BTreeSet::new(),
            programs: BTreeMap::new(),
            pids: BTreeMap::new(),
            kept: BTreeMap::new(),
            latest: 0,
            events: VecDeque::new(),
        };
        let (state, changed) = (Mutex::new(state), Condvar::new());
        Arc::new(Self { me, addresses, leave: Box::new(leave), state, changed })
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Until when clients may rely on their locks. This is 0 after an eviction, even if the node has a new
    /// lease, until the old locks are discarded.
    fn permitted_until(&self, state: &State) -> u64 {
        let (until, times_lost) = (self.leave)();
        if times_lost == state.times_lost { until } else { 0 }
    }

    fn may_lock(&self, state: &State) -> bool {
        self.permitted_until(state) > now().0
    }

    /// Sends the current write lease to the clients that write to shared storage.
    fn permit(&self, state: &State) {
        let permit =
            frame::encode("event", &News::Permit(self.permitted_until(state))).expect("a write lease is serializable");
        let programs = state.manager.guarded().filter_map(|program| state.programs.get(&program));
        programs.for_each(|program| program.send(&permit));
    }

    /// Calls the engine, first pausing it if there is no write lease, and performs its outputs.
    fn act(self: &Arc<Self>, state: &mut State, act: impl FnOnce(&mut Manager, &mut Vec<Output>)) {
        if !self.may_lock(state) {
            state.manager.pause();
        }
        let mut out = Vec::new();
        act(&mut state.manager, &mut out);
        let mut packets: BTreeMap<NodeId, Vec<u8>> = BTreeMap::new();
        let mut news: BTreeMap<ProgramId, Vec<u8>> = BTreeMap::new();
        for output in out {
            match output {
                Output::Packet(to, packet) => packets.entry(to).or_default().extend(packet.encode()),
                Output::End(program) => {
                    let _ = state.programs.get(&program).map(Outgoing::end);
                }
                Output::News(to, said) => {
                    let said = frame::encode("event", &said).expect("client events are small and serializable");
                    news.entry(to).or_default().extend(said);
                }
            }
        }
        for (to, bytes) in packets {
            match state.wires.get(&to) {
                Some((_, wire)) => wire.send(&bytes),
                // Reliable packets are retransmitted once the connection is up.
                None => self.call(state, to),
            }
        }
        for (to, bytes) in news {
            // The client may have disconnected meanwhile.
            let _ = state.programs.get(&to).map(|program| program.send(&bytes));
        }
    }

    /// Publishes the lockspace reports and wakes their waiters, if the reports have changed.
    fn look(&self, state: &mut State) {
        let parts = state.manager.parts();
        if parts != state.parts {
            state.parts = parts;
            report::publish(&state.manager);
            self.changed.notify_all();
        }
    }

    /// This lock manager's incarnation and its current lockspace reports.
    pub fn parts(&self) -> (u64, Parts) {
        let state = self.state();
        (state.life, state.parts.clone())
    }

    /// Waits until the lockspace reports differ from `before` or the timeout expires, and returns the current
    /// ones.
    pub fn parts_otherwise(&self, before: &Parts, patience: Duration) -> Parts {
        let is_same = |state: &mut State| state.parts == *before;
        let waited = self.changed.wait_timeout_while(self.state(), patience, is_same);
        waited.unwrap_or_else(PoisonError::into_inner).0.parts.clone()
    }

    /// Applies an update from the coordinator before returning. Nodes that the update does not list are
    /// treated as departed.
    pub fn change(self: &Arc<Self>, told: Told) {
        let mut state = self.state();
        let life = state.life;
        let (strangers, changes) = told.heed(self.me, life, &mut state.lives);
        strangers.into_iter().for_each(|node| state.forget(node));
        for (name, change) in changes {
            state.note(match &change {
                Change::Stop => format!("lockspace {name} stopped for a membership change"),
                Change::Start { members, .. } => format!("lockspace {name} started with members {members:?}"),
                Change::Drop => format!("left lockspace {name}"),
            });
            self.act(&mut state, |manager, out| manager.change(&name, change, out));
        }
        self.look(&mut state);
    }

    /// Discards all locks and disconnects all clients and peers, because this node was evicted.
    pub fn abandon(&self) {
        let mut state = self.state();
        (_, state.times_lost) = (self.leave)();
        let programs = state.manager.abandon();
        if !programs.is_empty() {
            state.note(format!(
                "this node was evicted: all locks of {} clients are invalid; mount GFS2 again",
                programs.len()
            ));
        }
        state.life = life();
        state.kept.clear();
        state.wires.clear();
        state.connections.values().for_each(|(_, wire)| wire.end());
        state.programs.values().for_each(Outgoing::end);
        self.look(&mut state);
    }

    /// The names of the lockspaces that have local clients or orphan locks.
    pub fn used_lockspaces(&self) -> Vec<String> {
        self.state().parts.iter().filter(|(_, part)| part.is_wanted).map(|(name, _)| name.clone()).collect()
    }

    /// The processes that are connected to the lock manager.
    pub fn program_pids(&self) -> Vec<u32> {
        self.state().pids.values().copied().collect()
    }

    /// Handles a request from `dlm_tool` or the `controld` agent.
    pub fn answer(self: &Arc<Self>, request: Request) -> Reply {
        let done = |done: Result<(), String>| done.map_or_else(Reply::Refused, |()| Reply::Done);
        match request {
            Request::Start => done(self.start().map_err(|why| why.to_string())),
            Request::Stop => done(self.stop()),
            Request::Join(name) => done(self.keep(name)),
            Request::Leave(name) => done(self.let_go(&name)),
            Request::Status => {
                let state = self.state();
                Reply::Status(state.run.as_ref().map(|_| state.manager.status()))
            }
            Request::Events => Reply::Events(self.state().events.iter().cloned().collect()),
            Request::Resources(name) => match self.state().manager.resources(&name) {
                Some(resources) => Reply::Resources(resources),
                None => Reply::Refused(no_lockspace(&name)),
            },
            Request::Ranges(name) => match self.state().manager.ranges(&name) {
                Some(ranges) => Reply::Ranges(ranges),
                None => Reply::Refused(no_lockspace(&name)),
            },
        }
    }

    fn start(self: &Arc<Self>) -> io::Result<()> {
        let mut state = self.state();
        if state.run.is_some() {
            return Ok(());
        }
        let with_place =
            |place: String| move |why: io::Error| io::Error::new(why.kind(), format!("{place}: {why}"));
        let own = self.addresses.get(&self.me).into_iter().flatten();
        let listeners = own.map(|address| {
            TcpListener::bind((*address, PORT))
                .map(Arc::new)
                .map_err(with_place(format!("cannot listen on port {PORT} of {address}")))
        });
        let listeners = listeners.collect::<io::Result<Vec<_>>>()?;
        let programs = Server::bind(&cluster_conf::programs_socket()).map_err(io::Error::other)?;
        state.runs += 1;
        let number = state.runs;
        state.run = Some(Run { number, listeners: listeners.clone(), programs: programs.stopper() });
        state.note("the lock manager has started".to_owned());
        drop(state);
        for listener in listeners {
            let locks = Arc::clone(self);
            std::thread::spawn(move || locks.listen(&listener));
        }
        let locks = Arc::clone(self);
        std::thread::spawn(move || programs.talk(|peer, stream| locks.serve(peer.pid, stream)));
        let locks = Arc::clone(self);
        std::thread::spawn(move || locks.tend(number));

        Ok(())
    }

    fn stop(self: &Arc<Self>) -> Result<(), String> {
        if !self.may_lock(&self.state()) {
            // Without a write lease the node may be evicted at any time, so its locks are already unreliable.
            self.abandon();
        }
        let began = Instant::now();
        let mut state = self.state();
        loop {
            let used: Vec<&str> =
                state.parts.iter().filter(|(_, part)| part.is_wanted).map(|(name, _)| &**name).collect();
            // The locks of a disconnected client are still being released at their masters.
            let patience = if state.programs.is_empty() && state.kept.is_empty() {
                LEAVE_TIMEOUT
            } else {
                DISCONNECT_TIMEOUT
            };
            let waited = began.elapsed();
            if !used.is_empty() && waited >= patience {
                return Err(format!("cannot stop the lock manager; lockspaces still in use: {}", used.join(", ")));
            }
            if used.is_empty() && (state.manager.is_over() || waited >= LEAVE_TIMEOUT) {
                break;
            }
            let waited = self.changed.wait_timeout(state, ASK_INTERVAL);
            state = waited.unwrap_or_else(PoisonError::into_inner).0;
        }
        let Some(run) = state.run.take() else { return Ok(()) };
        run.programs.stop();
        // Shutting down a listener wakes the thread that is blocked in accept.
        run.listeners.iter().for_each(|listener| {
            let _ = rustix::net::shutdown(listener, rustix::net::Shutdown::Both);
        });
        state.connections.values().for_each(|(_, wire)| wire.end());
        state.programs.values().for_each(Outgoing::end);
        let _ = std::fs::remove_file(cluster_conf::programs_socket());
        state.note("the lock manager has stopped".to_owned());
        Ok(())
    }

    /// Joins a lockspace with a placeholder client (`dlm_tool join`).
    fn keep(self: &Arc<Self>, name: String) -> Result<(), String> {
        let mut state = self.state();
        if state.run.is_none() {
            return Err("the lock manager does not run on this node: `ocf:pacemaker:controld` starts it".to_owned());
        }
        if state.kept.contains_key(&name) {
            return Err(format!("lockspace `{name}` was already joined with `dlm_tool join`"));
        }
        let number = state.new_number();
        state.kept.insert(name.clone(), number);
        self.act(&mut state, |manager, out| manager.order(number, Order::Join(name), out));
        self.look(&mut state);
        Ok(())
    }

    fn let_go(self: &Arc<Self>, name: &str) -> Result<(), String> {
        let mut state = self.state();
        let number = state.kept.remove(name).ok_or_else(|| no_lockspace(name))?;
        self.act(&mut state, |manager, out| manager.end(number, out));
        self.look(&mut state);
        Ok(())
    }

    /// Handles a client's requests until it disconnects, then releases its locks.
    fn serve(self: &Arc<Self>, pid: u32, stream: UnixStream) {
        let Ok(own) = stream.try_clone() else { return };
        let outgoing = Outgoing::new(Arc::new(OwnedFd::from(own)));
        let mut state = self.state();
        let number = state.new_number();
        state.programs.insert(number, outgoing.clone());
        state.pids.insert(number, pid);
        drop(state);
        let mut incoming = BufReader::new(stream);
        while let Ok(bytes) = frame::receive(&mut incoming, "request", None) {
            outgoing.wait_for_room();
            let mut state = self.state();
            match frame::decode("request", &bytes) {
                Ok(order) => {
                    let (joins, is_guarded) = (matches!(order, Order::Join(_)), order == Order::Guard);
                    self.act(&mut state, |manager, out| manager.order(number, order, out));
                    if joins {
                        self.look(&mut state);
                    }
                    if is_guarded {
                        self.permit(&state);
                    }
                }
                Err(why) => {
                    let refused = frame::encode("event", &News::Refused(why.to_string()));
                    outgoing.send(&refused.expect("a refusal is small"));
                    break;
                }
            }
        }
        let mut state = self.state();
        state.programs.remove(&number);
        state.pids.remove(&number);
        self.act(&mut state, |manager, out| manager.end(number, out));
        self.look(&mut state);
    }

    /// Runs the periodic work until the lock manager is stopped: write leases, retries, reconnects and the
    /// scan for unused resources.
    fn tend(self: &Arc<Self>, run: u64) {
        let mut forgotten = Instant::now();
        loop {
            std::thread::sleep(ASK_INTERVAL);
            let mut state = self.state();
            if state.run.as_ref().is_none_or(|current| current.number != run) {
                return;
            }
            self.permit(&state);
            let is_due = forgotten.elapsed() >= FORGET_INTERVAL;
            if is_due {
                forgotten = Instant::now();
            }
            self.act(&mut state, |manager, out| {
                manager.ask_again(out);
                if is_due {
                    manager.forget_unused(out);
                }
            });
            let unheard =
                state.manager.unheard().filter(|node| !state.wires.contains_key(node)).collect::<Vec<_>>();
            unheard.into_iter().for_each(|node| self.call(&mut state, node));
            report::publish(&state.manager);
            self.look(&mut state);
        }
    }
}

impl State {
    /// Drops the session and connections with a node that has left or restarted.
    fn forget(&mut self, node: NodeId) {
        self.manager.forget(node);
        self.wires.remove(&node);
        self.connections.values().filter(|(other, _)| *other == node).for_each(|(_, wire)| wire.end());
    }

    fn note(&mut self, event: String) {
        tracing::info!("{event}");
        if self.events.len() == EVENTS_MAX {
            self.events.pop_front();
        }
        self.events.push_back(format!("{} {event}", now().0 / 1_000_000_000));
    }

    fn new_number(&mut self) -> u64 {
        self.latest += 1;
        self.latest
    }
}

fn no_lockspace(name: &str) -> String {
    format!("there is no lockspace `{name}` on this node")
}
