//! The lock manager service: connects the engine's [`Manager`] to other nodes (TCP, in the kernel DLM's
//! protocol) and to local clients (a Unix socket).
//!
//! Each reader thread feeds its input to the engine and queues the output under one mutex. That keeps
//! messages in order without handing them to another thread.

mod lowcomms;
mod report;
mod send_queue;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io::{self, BufReader};
use std::net::{IpAddr, TcpListener};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use cluster_api::dlm::admin::{LockspaceReport, Reply, Request};
use cluster_api::dlm::{ClientEvent, ClientRequest};
use cluster_engine::dlm::{ClientId, LockspaceCommand, LockspaceUpdate, Manager, Output};
use cluster_format::NodeId;
use control::{Server, Stopper, frame};

use crate::clock::now;
use crate::node::new_incarnation;
use send_queue::SendQueue;

/// The kernel DLM's port (`DLM_DEFAULT_TCP_PORT`).
const PORT: u16 = 21064;

/// The interval for repeating recovery requests, retrying connections and renewing the clients' write leases.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// The interval for dropping resources without locks.
const SCAN_INTERVAL: Duration = Duration::from_secs(10);

/// How long a stop waits for locks to be released and for the peers to acknowledge the FIN.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(10);

/// How long a stop waits for an exiting client: umount(2) returns before the mount's daemon has disconnected.
const DISCONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// The number of recent events kept for `dlm_tool dump`.
const EVENTS_MAX: usize = 1000;

/// This node's report on each of its lockspaces, by name.
pub type LockspaceReports = BTreeMap<String, LockspaceReport>;

/// The DLM service of one node.
///
/// The `controld` agent starts and stops it through [`handle_request`](Self::handle_request), and the
/// resource manager passes in the coordinator's updates. Lockspaces are paused whenever the node has no write
/// lease. After an eviction, all locks are discarded and all clients are disconnected.
pub struct DlmService {
    me: NodeId,
    /// The addresses of every node, including this one.
    addresses: BTreeMap<NodeId, Vec<IpAddr>>,
    /// Returns the write lease's deadline in nanoseconds of `CLOCK_BOOTTIME`, and the node's eviction count.
    write_lease: Box<dyn Fn() -> (u64, u64) + Send + Sync>,
    state: Mutex<State>,
    /// Signalled when the lockspace reports change.
    changed: Condvar,
}

struct State {
    manager: Manager,
    /// `None` while the lock manager is stopped.
    run: Option<Running>,
    runs: u64,
    /// A random id that changes whenever all lock state is discarded.
    incarnation: u64,
    /// The node's eviction count when the lock state was last discarded.
    evictions: u64,
    /// The incarnations of all lock managers, from the coordinator's latest update.
    incarnations: BTreeMap<NodeId, u64>,
    reports: LockspaceReports,
    /// The connection used for sending to each node, with its id.
    send_connections: BTreeMap<NodeId, (u64, SendQueue)>,
    /// All open connections to nodes, by id.
    connections: BTreeMap<u64, (NodeId, SendQueue)>,
    /// Nodes to which a connection attempt is in progress.
    connecting: BTreeSet<NodeId>,
    clients: BTreeMap<ClientId, SendQueue>,
    /// The process id of each client.
    pids: BTreeMap<ClientId, u32>,
    /// Lockspaces joined with `dlm_tool join`, and the placeholder client that holds each.
    pinned: BTreeMap<String, ClientId>,
    /// The latest id given to a client or a node connection.
    last_id: u64,
    events: VecDeque<String>,
}

/// The listening sockets of one period from start to stop.
struct Running {
    number: u64,
    listeners: Vec<Arc<TcpListener>>,
    clients: Stopper,
}

impl DlmService {
    /// Creates the service in the stopped state.
    pub fn new(
        me: NodeId,
        addresses: BTreeMap<NodeId, Vec<IpAddr>>,
        write_lease: impl Fn() -> (u64, u64) + Send + Sync + 'static,
    ) -> Arc<Self> {
        let state = State {
            manager: Manager::new(me),
            run: None,
            runs: 0,
            incarnation: new_incarnation(),
            evictions: 0,
            incarnations: BTreeMap::new(),
            reports: LockspaceReports::new(),
            send_connections: BTreeMap::new(),
            connections: BTreeMap::new(),
            connecting: BTreeSet::new(),
            clients: BTreeMap::new(),
            pids: BTreeMap::new(),
            pinned: BTreeMap::new(),
            last_id: 0,
            events: VecDeque::new(),
        };
        let (state, changed) = (Mutex::new(state), Condvar::new());
        Arc::new(Self { me, addresses, write_lease: Box::new(write_lease), state, changed })
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Until when clients may rely on their locks. This is 0 after an eviction, even if the node has a new
    /// lease, until the old locks are discarded.
    fn lease_deadline(&self, state: &State) -> u64 {
        let (until, evictions) = (self.write_lease)();
        if evictions == state.evictions { until } else { 0 }
    }

    fn may_lock(&self, state: &State) -> bool {
        self.lease_deadline(state) > now().0
    }

    /// Sends the current write lease to the clients that write to shared storage.
    fn send_write_lease(&self, state: &State) {
        let permit = frame::encode("event", &ClientEvent::WriteLease(self.lease_deadline(state)))
            .expect("a write lease is serializable");
        let clients =
            state.manager.clients_needing_recovery().filter_map(|client| state.clients.get(&client));
        clients.for_each(|client| client.send(&permit));
    }

    /// Calls the engine, first pausing it if there is no write lease, and performs its outputs.
    fn drive(self: &Arc<Self>, state: &mut State, act: impl FnOnce(&mut Manager, &mut Vec<Output>)) {
        if !self.may_lock(state) {
            state.manager.pause();
        }
        let mut out = Vec::new();
        act(&mut state.manager, &mut out);
        let mut packets: BTreeMap<NodeId, Vec<u8>> = BTreeMap::new();
        let mut events: BTreeMap<ClientId, Vec<u8>> = BTreeMap::new();
        for output in out {
            match output {
                Output::Packet(to, packet) => packets.entry(to).or_default().extend(packet.encode()),
                Output::Disconnect(client) => {
                    let _ = state.clients.get(&client).map(SendQueue::shutdown);
                }
                Output::Event(to, event) => {
                    let event =
                        frame::encode("event", &event).expect("client events are small and serializable");
                    events.entry(to).or_default().extend(event);
                }
            }
        }
        for (to, bytes) in packets {
            match state.send_connections.get(&to) {
                Some((_, queue)) => queue.send(&bytes),
                // Reliable packets are retransmitted once the connection is up.
                None => self.connect(state, to),
            }
        }
        for (to, bytes) in events {
            // The client may have disconnected meanwhile.
            let _ = state.clients.get(&to).map(|client| client.send(&bytes));
        }
    }

    /// Publishes the lockspace reports and wakes their waiters, if the reports have changed.
    fn publish_reports(&self, state: &mut State) {
        let reports = state.manager.reports();
        if reports != state.reports {
            state.reports = reports;
            report::publish(&state.manager);
            self.changed.notify_all();
        }
    }

    /// This lock manager's incarnation and its current lockspace reports.
    pub fn reports(&self) -> (u64, LockspaceReports) {
        let state = self.state();
        (state.incarnation, state.reports.clone())
    }

    /// Waits until the lockspace reports differ from `before` or the timeout expires, and returns the current
    /// ones.
    pub fn wait_for_new_reports(&self, before: &LockspaceReports, timeout: Duration) -> LockspaceReports {
        let is_same = |state: &mut State| state.reports == *before;
        let waited = self.changed.wait_timeout_while(self.state(), timeout, is_same);
        waited.unwrap_or_else(PoisonError::into_inner).0.reports.clone()
    }

    /// Applies an update from the coordinator before returning. Nodes that the update does not list are
    /// treated as departed.
    pub fn apply_update(self: &Arc<Self>, update: LockspaceUpdate) {
        let mut state = self.state();
        let incarnation = state.incarnation;
        let (restarted, changes) = update.apply(self.me, incarnation, &mut state.incarnations);
        restarted.into_iter().for_each(|node| state.remove_node(node));
        for (name, change) in changes {
            state.log_event(match &change {
                LockspaceCommand::Stop => format!("lockspace {name} stopped for a membership change"),
                LockspaceCommand::Start { members, .. } => {
                    format!("lockspace {name} started with members {members:?}")
                }
                LockspaceCommand::Drop => format!("left lockspace {name}"),
            });
            self.drive(&mut state, |manager, out| manager.apply_change(&name, change, out));
        }
        self.publish_reports(&mut state);
    }

    /// Discards all locks and disconnects all clients and peers, because this node was evicted.
    pub fn abandon(&self) {
        let mut state = self.state();
        (_, state.evictions) = (self.write_lease)();
        let clients = state.manager.abandon();
        if !clients.is_empty() {
            state.log_event(format!(
                "this node was evicted: all locks of {} clients are invalid; mount GFS2 again",
                clients.len()
            ));
        }
        state.incarnation = new_incarnation();
        state.pinned.clear();
        state.send_connections.clear();
        state.connections.values().for_each(|(_, queue)| queue.shutdown());
        state.clients.values().for_each(SendQueue::shutdown);
        self.publish_reports(&mut state);
    }

    /// The names of the lockspaces that have local clients or orphan locks.
    pub fn used_lockspaces(&self) -> Vec<String> {
        self.state()
            .reports
            .iter()
            .filter(|(_, report)| report.is_wanted)
            .map(|(name, _)| name.clone())
            .collect()
    }

    /// The processes that are connected to the lock manager.
    pub fn client_pids(&self) -> Vec<u32> {
        self.state().pids.values().copied().collect()
    }

    /// Handles a request from `dlm_tool` or the `controld` agent.
    pub fn handle_request(self: &Arc<Self>, request: Request) -> Reply {
        let done = |done: Result<(), String>| done.map_or_else(Reply::Refused, |()| Reply::Done);
        match request {
            Request::Start => done(self.start().map_err(|why| why.to_string())),
            Request::Stop => done(self.stop()),
            Request::Join(name) => done(self.pin_lockspace(name)),
            Request::Leave(name) => done(self.unpin_lockspace(&name)),
            Request::Status => {
                let state = self.state();
                Reply::Status(state.run.as_ref().map(|_| state.manager.status()))
            }
            Request::Events => Reply::Events(self.state().events.iter().cloned().collect()),
            Request::Resources(name) => match self.state().manager.resources(&name) {
                Some(resources) => Reply::Resources(resources),
                None => Reply::Refused(no_lockspace(&name)),
            },
            Request::Plocks(name) => match self.state().manager.plocks(&name) {
                Some(ranges) => Reply::Plocks(ranges),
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
        let clients = Server::bind(&cluster_conf::dlm_client_socket()).map_err(io::Error::other)?;
        state.runs += 1;
        let number = state.runs;
        state.run = Some(Running { number, listeners: listeners.clone(), clients: clients.stopper() });
        state.log_event("the lock manager has started".to_owned());
        drop(state);
        for listener in listeners {
            let dlm = Arc::clone(self);
            std::thread::spawn(move || dlm.listen(&listener));
        }
        let dlm = Arc::clone(self);
        std::thread::spawn(move || clients.serve_streams(|peer, stream| dlm.serve_client(peer.pid, stream)));
        let dlm = Arc::clone(self);
        std::thread::spawn(move || dlm.run_timers(number));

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
            let used: Vec<&str> = state
                .reports
                .iter()
                .filter(|(_, report)| report.is_wanted)
                .map(|(name, _)| &**name)
                .collect();
            // The locks of a disconnected client are still being released at their masters.
            let timeout = if state.clients.is_empty() && state.pinned.is_empty() {
                LEAVE_TIMEOUT
            } else {
                DISCONNECT_TIMEOUT
            };
            let waited = began.elapsed();
            if !used.is_empty() && waited >= timeout {
                return Err(format!(
                    "cannot stop the lock manager; lockspaces still in use: {}",
                    used.join(", ")
                ));
            }
            if used.is_empty() && (state.manager.is_idle() || waited >= LEAVE_TIMEOUT) {
                break;
            }
            let waited = self.changed.wait_timeout(state, RETRY_INTERVAL);
            state = waited.unwrap_or_else(PoisonError::into_inner).0;
        }
        let Some(run) = state.run.take() else { return Ok(()) };
        run.clients.stop();
        // Shutting down a listener wakes the thread that is blocked in accept.
        run.listeners.iter().for_each(|listener| {
            let _ = rustix::net::shutdown(listener, rustix::net::Shutdown::Both);
        });
        state.connections.values().for_each(|(_, queue)| queue.shutdown());
        state.clients.values().for_each(SendQueue::shutdown);
        let _ = std::fs::remove_file(cluster_conf::dlm_client_socket());
        state.log_event("the lock manager has stopped".to_owned());
        Ok(())
    }

    /// Joins a lockspace with a placeholder client (`dlm_tool join`).
    fn pin_lockspace(self: &Arc<Self>, name: String) -> Result<(), String> {
        let mut state = self.state();
        if state.run.is_none() {
            return Err(
                "the lock manager does not run on this node: `ocf:pacemaker:controld` starts it".to_owned()
            );
        }
        if state.pinned.contains_key(&name) {
            return Err(format!("lockspace `{name}` was already joined with `dlm_tool join`"));
        }
        let number = state.allocate_id();
        state.pinned.insert(name.clone(), number);
        self.drive(&mut state, |manager, out| manager.handle_request(number, ClientRequest::Join(name), out));
        self.publish_reports(&mut state);
        Ok(())
    }

    fn unpin_lockspace(self: &Arc<Self>, name: &str) -> Result<(), String> {
        let mut state = self.state();
        let number = state.pinned.remove(name).ok_or_else(|| no_lockspace(name))?;
        self.drive(&mut state, |manager, out| manager.disconnect_client(number, out));
        self.publish_reports(&mut state);
        Ok(())
    }

    /// Handles a client's requests until it disconnects, then releases its locks.
    fn serve_client(self: &Arc<Self>, pid: u32, stream: UnixStream) {
        let Ok(own) = stream.try_clone() else { return };
        let queue = SendQueue::new(Arc::new(OwnedFd::from(own)));
        let mut state = self.state();
        let number = state.allocate_id();
        state.clients.insert(number, queue.clone());
        state.pids.insert(number, pid);
        drop(state);
        let mut incoming = BufReader::new(stream);
        while let Ok(bytes) = frame::receive(&mut incoming, "request", None) {
            queue.wait_for_space();
            let mut state = self.state();
            match frame::decode("request", &bytes) {
                Ok(request) => {
                    let (joins, needs_recovery) = (
                        matches!(request, ClientRequest::Join(_)),
                        request == ClientRequest::RequireRecovery,
                    );
                    self.drive(&mut state, |manager, out| manager.handle_request(number, request, out));
                    if joins {
                        self.publish_reports(&mut state);
                    }
                    if needs_recovery {
                        self.send_write_lease(&state);
                    }
                }
                Err(why) => {
                    let refused = frame::encode("event", &ClientEvent::Refused(why.to_string()));
                    queue.send(&refused.expect("a refusal is small"));
                    break;
                }
            }
        }
        let mut state = self.state();
        state.clients.remove(&number);
        state.pids.remove(&number);
        self.drive(&mut state, |manager, out| manager.disconnect_client(number, out));
        self.publish_reports(&mut state);
    }

    /// Runs the periodic work until the lock manager is stopped: write leases, retries, reconnects and the
    /// scan for unused resources.
    fn run_timers(self: &Arc<Self>, run: u64) {
        let mut last_scan = Instant::now();
        loop {
            std::thread::sleep(RETRY_INTERVAL);
            let mut state = self.state();
            if state.run.as_ref().is_none_or(|current| current.number != run) {
                return;
            }
            self.send_write_lease(&state);
            let is_due = last_scan.elapsed() >= SCAN_INTERVAL;
            if is_due {
                last_scan = Instant::now();
            }
            self.drive(&mut state, |manager, out| {
                manager.retry(out);
                if is_due {
                    manager.drop_unused_resources(out);
                }
            });
            let unreachable = state
                .manager
                .nodes_with_unacked()
                .filter(|node| !state.send_connections.contains_key(node))
                .collect::<Vec<_>>();
            unreachable.into_iter().for_each(|node| self.connect(&mut state, node));
            report::publish(&state.manager);
            self.publish_reports(&mut state);
        }
    }
}

impl State {
    /// Drops the session and connections with a node that has left or restarted.
    fn remove_node(&mut self, node: NodeId) {
        self.manager.remove_node(node);
        self.send_connections.remove(&node);
        self.connections.values().filter(|(other, _)| *other == node).for_each(|(_, queue)| queue.shutdown());
    }

    fn log_event(&mut self, event: String) {
        tracing::info!("{event}");
        if self.events.len() == EVENTS_MAX {
            self.events.pop_front();
        }
        self.events.push_back(format!("{} {event}", now().0 / 1_000_000_000));
    }

    fn allocate_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }
}

fn no_lockspace(name: &str) -> String {
    format!("there is no lockspace `{name}` on this node")
}
