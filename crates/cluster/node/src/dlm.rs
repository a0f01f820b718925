//! The lock manager service: connects the engine's [`Manager`] to other nodes (TCP, in the kernel DLM's
//! protocol) and to local clients (a Unix socket).
//!
//! Each reader thread feeds its input to the engine and queues the output under one mutex. That keeps
//! messages in order without handing them to another thread.

mod admin;
mod clients;
mod connecting;
mod controld;
mod lowcomms;
mod protocol;
mod reachability;
mod report;
mod send_queue;
mod succession;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use cluster_api::dlm::ClientEvent;
use cluster_api::dlm::admin::LockspaceReport;
use cluster_conf::{DLM_PORT, DlmSettings};
use cluster_engine::dlm::controld::Notice;
use cluster_engine::dlm::{ClientId, LockspaceCommand, LockspaceUpdate, Manager, Output};
use cluster_format::NodeId;
use control::frame;
use threads::{Condvar, Instant, JoinHandle, Mutex, MutexGuard};

use crate::admission::Admission;
use crate::clock::now;
use crate::host::{Host, Listener, Stop};
use crate::node::new_incarnation;
use crate::peer_tls::PeerTls;
use controld::GroupState;
pub use controld::{ClusterInfo, ClusterInfoError};
pub use protocol::Protocol;
use protocol::ProtocolError;
use reachability::Reachability;
use send_queue::SendQueue;
pub use succession::{LockObstacle, LockSnapshot};

/// The interval for repeating recovery requests, retrying connections and renewing the clients' write leases.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// The interval for dropping resources without locks.
const SCAN_INTERVAL: Duration = Duration::from_secs(10);

/// The number of recent events kept for `dlm_tool dump`.
const EVENTS_MAX: usize = 1000;

/// This node's report on each of its lockspaces, by name.
pub type LockspaceReports = BTreeMap<String, LockspaceReport>;

/// The DLM service of one node.
///
/// The `controld` agent starts and stops it through [`handle_request`](Self::handle_request), and the
/// resource manager passes in the coordinator's updates. Lockspaces are paused whenever the node has no write
/// lease. After an eviction, all locks are discarded and all clients are disconnected.
///
/// With [`Protocol::Controld`], the nodes agree on the lockspaces' members among
/// themselves instead, and the coordinator sees no lockspaces.
pub struct DlmService {
    host: Arc<dyn Host>,
    me: NodeId,
    protocol: Protocol,
    /// Returns the end of this node's write lease, in nanoseconds of `CLOCK_BOOTTIME`, and its number of
    /// evictions.
    write_lease: Box<dyn Fn() -> (u64, u64) + Send + Sync>,
    tls: PeerTls,
    admission: Arc<Admission>,
    /// The clients' threads are to stop between two requests.
    is_parking: AtomicBool,
    state: Mutex<State>,
    /// Wakes the threads that wait for a change in what this node reports about its lockspaces.
    changed: Condvar,
}

struct State {
    manager: Manager,
    /// `Some` while the lock manager runs on Corosync.
    groups: Option<GroupState>,
    /// The latest run on Corosync has ended by discarding all locks.
    was_abandoned: bool,
    reachability: Reachability,
    /// The addresses of every node, including this one.
    addresses: BTreeMap<NodeId, Vec<IpAddr>>,
    /// The lock manager's listening sockets, or `None` while it is stopped.
    run: Option<Running>,
    runs: u64,
    /// It changes whenever the lock manager discards all its locks.
    incarnation: u64,
    /// How often this node had been evicted from the cluster when it last discarded its locks. A higher count
    /// means that the current locks are invalid.
    evictions: u64,
    /// The incarnation of each node's lock manager, as the coordinator last announced it.
    incarnations: BTreeMap<NodeId, u64>,
    reports: LockspaceReports,
    /// The connection used for sending to each node, with its id.
    send_connections: BTreeMap<NodeId, (u64, SendQueue)>,
    /// All open connections to nodes, by id.
    connections: BTreeMap<u64, (NodeId, SendQueue)>,
    /// Those of `connections` on which a valid packet has arrived.
    understood: BTreeMap<u64, NodeId>,
    /// Those that are known to lead to a lock manager, and may be used for sending.
    admitted: BTreeSet<u64>,
    /// Nodes to which a connection attempt is in progress, and whether it may do without TLS.
    connecting: BTreeSet<(NodeId, bool)>,
    clients: BTreeMap<ClientId, SendQueue>,
    /// How many of their threads have stopped between two requests.
    parked: usize,
    /// The process id of each client.
    pids: BTreeMap<ClientId, u32>,
    /// Lockspaces joined with `dlm_tool join`, and the placeholder client that holds each.
    pinned: BTreeMap<String, ClientId>,
    /// The latest id given to a client or a node connection.
    last_id: u64,
    events: VecDeque<String>,
}

/// The sockets on which the lock manager listens from the time it is started until it is stopped.
struct Running {
    number: u64,
    listeners: Vec<Arc<dyn Listener>>,
    stop_clients: Stop,
    corosync_thread: Option<JoinHandle<()>>,
}

impl DlmService {
    /// Creates the service in the stopped state. With `dlm_controld`'s protocol, the addresses come from Corosync.
    pub fn new(
        host: Arc<dyn Host>,
        me: NodeId,
        protocol: Protocol,
        mut addresses: BTreeMap<NodeId, Vec<IpAddr>>,
        write_lease: impl Fn() -> (u64, u64) + Send + Sync + 'static,
    ) -> Arc<Self> {
        let has_controld = matches!(protocol, Protocol::Controld(_));
        addresses.retain(|_, _| !has_controld);
        let state = State {
            manager: if has_controld { Manager::with_kernel_peers(me) } else { Manager::new(me) },
            groups: None,
            was_abandoned: false,
            reachability: Reachability::new(Duration::ZERO, Duration::ZERO),
            addresses,
            run: None,
            runs: 0,
            incarnation: new_incarnation(),
            evictions: 0,
            incarnations: BTreeMap::new(),
            reports: LockspaceReports::new(),
            send_connections: BTreeMap::new(),
            connections: BTreeMap::new(),
            understood: BTreeMap::new(),
            admitted: BTreeSet::new(),
            connecting: BTreeSet::new(),
            clients: BTreeMap::new(),
            parked: 0,
            pids: BTreeMap::new(),
            pinned: BTreeMap::new(),
            last_id: 0,
            events: VecDeque::new(),
        };
        let state = Mutex::new(state);
        let changed = Condvar::new();
        let tls = PeerTls::new(host.tls());
        Arc::new(Self {
            host,
            me,
            protocol,
            write_lease: Box::new(write_lease),
            tls,
            admission: Arc::default(),
            is_parking: AtomicBool::new(false),
            state,
            changed,
        })
    }

    /// Whether the lock manager speaks `dlm_controld`'s protocol.
    pub fn is_on_corosync(&self) -> bool {
        self.settings().is_some()
    }

    fn settings(&self) -> Option<&DlmSettings> {
        match &self.protocol {
            Protocol::Controld(settings) => Some(settings),
            Protocol::Coordinated | Protocol::CoordinatedOnCorosync => None,
        }
    }

    /// Fails, and logs why, if another node could have the lockspace under the other protocol. It asks Corosync,
    /// so the caller must not hold the state's lock.
    fn check_protocols(&self, lockspace: &str) -> Result<(), ProtocolError> {
        let result = match self.protocol {
            Protocol::Controld(_) => protocol::exclude_coordinated(),
            Protocol::CoordinatedOnCorosync => protocol::exclude_controld(lockspace),
            Protocol::Coordinated => Ok(()),
        };
        result.inspect_err(|why| {
            let notice = Notice::Refused { lockspace: lockspace.to_owned(), why: why.to_string() };
            controld::log(notice, &mut self.state());
        })
    }

    fn port(&self) -> u16 {
        self.settings().map_or(DLM_PORT, |settings| settings.port)
    }

    /// Whether the lock manager has been started, and has not stopped since.
    pub fn is_running(&self) -> bool {
        self.state().run.is_some()
    }

    /// Whether the lock manager has stopped because it lost Corosync or was evicted.
    pub fn was_abandoned(&self) -> bool {
        self.state().was_abandoned
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// The end of the write lease, until which clients may rely on their locks. After an eviction it is 0 until
    /// the old locks are discarded, even if the node has a new lease.
    fn lease_deadline(&self, state: &State) -> u64 {
        let (until, evictions) = (self.write_lease)();
        let until: u64 = state.groups.as_ref().map_or(until, |groups| until.min(groups.lease_until().0));
        if evictions == state.evictions { until } else { 0 }
    }

    /// On Corosync, only a change of its group stops a lockspace, because only another starts it again.
    fn may_lock(&self, state: &State) -> bool {
        self.is_on_corosync() || self.lease_deadline(state) > now().0
    }

    /// Sends the current write lease to the clients that write to shared storage.
    fn send_write_lease(&self, state: &State) {
        let lease = frame::encode("event", &ClientEvent::WriteLease(self.lease_deadline(state)))
            .expect("a write lease is serializable");
        let clients =
            state.manager.clients_needing_recovery().filter_map(|client| state.clients.get(&client));
        clients.for_each(|client| client.send(&lease));
    }

    /// Applies `act` to the lock manager's state machine and performs the resulting outputs. If the node has
    /// no write lease, locking is paused first.
    fn drive(self: &Arc<Self>, state: &mut State, act: impl FnOnce(&mut Manager, &mut Vec<Output>)) {
        if !self.may_lock(state) {
            state.manager.pause();
        }
        let mut out = Vec::new();
        act(&mut state.manager, &mut out);
        self.perform(state, out);
    }

    fn perform(self: &Arc<Self>, state: &mut State, out: Vec<Output>) {
        if let Some(groups) = state.groups.as_ref()
            && state.manager.has_group_work()
        {
            groups.wake();
        }
        let mut packets: BTreeMap<NodeId, Vec<u8>> = BTreeMap::new();
        let mut events: BTreeMap<ClientId, Vec<u8>> = BTreeMap::new();
        for output in out {
            match output {
                Output::Packet(to, packet) => packets.entry(to).or_default().extend(packet.encode()),
                Output::Disconnect(client) => {
                    let _ = state.clients.get(&client).map(SendQueue::shutdown);
                }
                Output::Event(to, ClientEvent::Refused(why))
                    if state.pinned.values().any(|pin| *pin == to) =>
                {
                    state.pinned.retain(|_, pin| *pin != to);
                    state.log_event(format!("`dlm_tool join` was refused: {why}"));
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
            self.publish(&state.manager);
            self.changed.notify_all();
            state.groups.iter().for_each(GroupState::wake);
        }
    }

    /// The lock manager's incarnation, and the state of each of its lockspaces.
    pub fn reports(&self) -> (u64, LockspaceReports) {
        let state = self.state();
        (state.incarnation, state.reports.clone())
    }

    /// Waits until the lockspace reports differ from `before` or the timeout expires, and returns the current
    /// ones.
    pub fn wait_for_new_reports(&self, before: &LockspaceReports, timeout: Duration) -> LockspaceReports {
        let is_same = |state: &mut State| state.reports == *before;
        self.changed.wait_timeout_while(self.state(), timeout, is_same).0.reports.clone()
    }

    /// Applies an update from the coordinator before returning. Nodes that the update does not list are
    /// treated as departed.
    pub fn apply_update(self: &Arc<Self>, update: LockspaceUpdate) {
        if self.is_on_corosync() {
            return;
        }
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

    /// Discards all locks and disconnects all clients and peers, because this node was evicted. On
    /// Corosync, it also stops the lock manager.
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
        if state.groups.is_some() {
            state.was_abandoned = true;
            state.end_run();
        }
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

    pub fn is_idle(&self) -> bool {
        self.state().manager.is_idle()
    }

    /// The processes that are connected to the lock manager.
    pub fn client_pids(&self) -> Vec<u32> {
        self.state().pids.values().copied().collect()
    }

    /// Runs the periodic work until the lock manager is stopped: write leases, retries, reconnects and the
    /// scan for unused resources.
    fn run_timers(self: &Arc<Self>, run: u64) {
        let mut last_scan = Instant::now();
        loop {
            threads::sleep(RETRY_INTERVAL);
            let mut state = self.state();
            if !state.is_in_run(run) {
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
            self.watch_peers(&mut state);
            self.publish(&state.manager);
            self.publish_reports(&mut state);
        }
    }
}

impl State {
    fn is_in_run(&self, number: u64) -> bool {
        self.run.as_ref().is_some_and(|run| run.number == number)
    }

    /// Closes all sockets. Returns the thread that still has to leave Corosync's groups, if any.
    fn end_run(&mut self) -> Option<JoinHandle<()>> {
        let run = self.run.take()?;
        (run.stop_clients)();
        run.listeners.iter().for_each(|listener| listener.stop());
        self.connections.values().for_each(|(_, queue)| queue.shutdown());
        self.clients.values().for_each(SendQueue::shutdown);
        if self.groups.take().is_some() {
            self.manager.abandon();
        }
        self.log_event("the lock manager has stopped".to_owned());
        run.corosync_thread
    }

    /// Drops the DLM session and the connections with a node that has left or restarted.
    fn remove_node(&mut self, node: NodeId) {
        self.manager.remove_node(node);
        self.reachability.clear(node);
        self.close_connections(node);
    }

    fn close_connections(&mut self, node: NodeId) {
        self.send_connections.remove(&node);
        self.connections.values().filter(|(other, _)| *other == node).for_each(|(_, queue)| queue.shutdown());
    }

    fn log_event(&mut self, event: String) {
        tracing::info!("{event}");
        self.record_event(event);
    }

    fn record_event(&mut self, event: String) {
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
