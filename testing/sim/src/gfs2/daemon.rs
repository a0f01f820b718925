//! A model of the cluster daemon around the real lock manager, mirroring `dlm` and `resources::executor` of
//! `cluster-node`.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use cluster_engine::dlm::{
    ClientEvent, ClientId, ClientRequest, LockspaceReport, LockspaceUpdate, Manager, Output,
};
use cluster_format::{NodeId, ViewId};

use super::World;
use units::Instant;

use super::connection::Connection;
use super::coordinator::Coordinator;
use super::stack::{Event, Message, Stack};
use crate::cluster::world::WorldEvent;
use crate::world::{MS, US};

/// The interval of the simulated daemon's retry timer, in nanoseconds.
const TIMER_INTERVAL: u64 = 100 * MS;

/// Unused resources are dropped once in this many timer ticks.
const SCAN_TICKS: u64 = 100;

/// The DLM state of one simulated node's cluster daemon.
#[derive(Debug)]
pub struct Daemon {
    /// An id that distinguishes this run of the simulated cluster daemon from earlier runs on the same
    /// machine.
    pub incarnation: u64,
    pub manager: Manager,
    /// The lock manager's incarnation, which changes whenever all lock state is discarded.
    dlm_incarnation: u64,
    incarnations: BTreeMap<NodeId, u64>,
    reports: BTreeMap<String, LockspaceReport>,
    /// The connection used for sending to each node.
    send_connections: BTreeMap<NodeId, Rc<Connection>>,
    /// All open connections to other lock managers.
    pub connections: Vec<Rc<Connection>>,
    connecting: BTreeSet<NodeId>,
    /// The simulated daemon's connection to the lockspace coordinator, and the membership view that it was
    /// opened for.
    session: Option<(Rc<Connection>, ViewId)>,
    /// Connections from the lockspace coordinators of cluster memberships that this simulated node has not
    /// adopted yet, each with that membership's id. They wait here until it has.
    early: Vec<(Rc<Connection>, ViewId)>,
    /// The sequence number of the latest lockspace update from the coordinator.
    last_update: u64,
    /// The simulated node was evicted from the cluster and has not discarded its DLM locks yet.
    is_evicted: bool,
    pub coordinator: Option<Coordinator>,
    ticks: u64,
}

impl Daemon {
    pub fn new(me: NodeId, incarnation: u64) -> Self {
        Self {
            incarnation,
            manager: Manager::new(me),
            dlm_incarnation: incarnation,
            incarnations: BTreeMap::new(),
            reports: BTreeMap::new(),
            send_connections: BTreeMap::new(),
            connections: Vec::new(),
            connecting: BTreeSet::new(),
            session: None,
            early: Vec::new(),
            last_update: 0,
            is_evicted: false,
            coordinator: None,
            ticks: 0,
        }
    }
}

/// Borrows the simulated daemon of a machine. The caller must know that the daemon is running.
macro_rules! daemon {
    ($world:expr, $at:expr) => {
        $world.workload.daemons[$at].as_mut().expect("the daemon is running")
    };
}

impl World {
    /// Applies `act` to a simulated node's lock manager and performs the resulting outputs. If the node has
    /// no write lease, locking is paused first.
    pub fn drive_dlm(&mut self, at: usize, act: impl FnOnce(&mut Manager, &mut Vec<Output>)) {
        let may_lock = self.lease_deadline(at) > self.machines[at].now();
        let daemon = daemon!(self, at);
        if !may_lock {
            daemon.manager.pause();
        }
        let mut out = Vec::new();
        act(&mut daemon.manager, &mut out);
        for output in out {
            match output {
                Output::Packet(to, packet) => match daemon!(self, at).send_connections.get(&to).cloned() {
                    Some(wire) => self.send_message(at, &wire, Message::Packet(packet)),
                    // Reliable packets are retransmitted once the connection is up.
                    None => self.start_connecting(at, to),
                },
                Output::Event(client, event) => self.send_to_client(at, client, Some(event)),
                Output::Disconnect(client) => self.send_to_client(at, client, None),
            }
        }
    }

    /// The time until which a simulated node's DLM clients may write. After an eviction it is zero, until the
    /// old locks are discarded.
    fn lease_deadline(&self, at: usize) -> Instant {
        let is_evicted = self.workload.daemons[at].as_ref().is_some_and(|daemon| daemon.is_evicted);
        if is_evicted { Instant::default() } else { self.machines[at].write_lease.0.until }
    }

    /// Passes a DLM client's request to the lock manager of the simulated node `at`. `None` means that the
    /// client has disconnected.
    pub fn handle_client_request(&mut self, at: usize, client: ClientId, request: Option<ClientRequest>) {
        let Some(request) = request else {
            self.drive_dlm(at, |manager, out| manager.disconnect_client(client, out));
            return self.report_if_changed(at);
        };
        let joins: bool = matches!(request, ClientRequest::Join(_));
        let needs_recovery: bool =
            matches!(request, ClientRequest::RequireRecovery | ClientRequest::Resume(_));
        self.drive_dlm(at, |manager, out| manager.handle_request(client, request, out));
        if joins {
            self.report_if_changed(at);
        }
        if needs_recovery {
            self.send_write_lease(at);
        }
    }

    /// Sends the write lease of the simulated node `at` (the time until which it may write to shared storage)
    /// to its DLM clients that write there.
    fn send_write_lease(&mut self, at: usize) {
        let until = self.lease_deadline(at);
        let clients: Vec<ClientId> = daemon!(self, at).manager.clients_needing_recovery().collect();
        for client in clients {
            self.send_to_client(at, client, Some(ClientEvent::WriteLease(until.0)));
        }
    }

    /// Sends a simulated node's lockspace reports to the coordinator, if they have changed.
    fn report_if_changed(&mut self, at: usize) {
        let daemon = daemon!(self, at);
        let reports = daemon.manager.reports();
        if reports != daemon.reports {
            daemon.reports = reports;
            self.report(at);
        }
    }

    fn report(&mut self, at: usize) {
        let daemon = daemon!(self, at);
        let Some((session, _)) = daemon.session.clone() else { return };
        let (number, incarnation, reports) =
            (daemon.last_update, daemon.dlm_incarnation, daemon.reports.clone());
        let is_evicted = daemon.is_evicted;
        self.send_message(at, &session, Message::Report { number, incarnation, reports, is_evicted });
    }

    /// Runs one tick of a simulated daemon's periodic timer, and schedules the next.
    pub fn run_timer(&mut self, at: usize, incarnation: u64) {
        self.send_write_lease(at);
        let daemon = daemon!(self, at);
        daemon.ticks += 1;
        let is_due = daemon.ticks.is_multiple_of(SCAN_TICKS);
        self.drive_dlm(at, |manager, out| {
            manager.retry(out);
            if is_due {
                manager.drop_unused_resources(out);
            }
        });
        let daemon = daemon!(self, at);
        let unreachable: Vec<_> = daemon
            .manager
            .nodes_with_unacked()
            .filter(|node| !daemon.send_connections.contains_key(node))
            .collect();
        unreachable.into_iter().for_each(|node| self.start_connecting(at, node));
        self.report_if_changed(at);
        self.coordinate(at);
        self.schedule(TIMER_INTERVAL, WorldEvent::Workload(Event::Timer { at, incarnation }));
    }

    fn start_connecting(&mut self, at: usize, node: NodeId) {
        let daemon = daemon!(self, at);
        if daemon.connecting.insert(node) {
            let incarnation = daemon.incarnation;
            let delay = self.latency();
            self.schedule(delay, WorldEvent::Workload(Event::Connect { at, incarnation, node }));
        }
    }

    /// Completes a simulated lock manager's attempt to connect to `node`, if that node is reachable.
    pub fn finish_connecting(&mut self, at: usize, node: NodeId) {
        daemon!(self, at).connecting.remove(&node);
        if let Some(connection) = self.connect(at, node as usize) {
            self.send_message(at, &connection, Message::Hello);
            self.register_connection(at, connection);
        }
    }

    /// Registers a connection between simulated lock managers. If it is the first to that peer,
    /// unacknowledged packets are retransmitted on it.
    pub fn register_connection(&mut self, at: usize, connection: Rc<Connection>) {
        let node = connection.other(at) as NodeId;
        let daemon = daemon!(self, at);
        daemon.connections.push(Rc::clone(&connection));
        if daemon.send_connections.contains_key(&node) {
            return;
        }
        daemon.send_connections.insert(node, Rc::clone(&connection));
        for packet in daemon.manager.unacked(node) {
            self.send_message(at, &connection, Message::Packet(packet));
        }
    }

    /// Removes a connection after the simulated daemon has noticed that it is closed.
    pub fn handle_disconnect(&mut self, at: usize, connection: &Rc<Connection>) {
        let daemon = daemon!(self, at);
        daemon.send_connections.retain(|_, wire| !Rc::ptr_eq(wire, connection));
        daemon.connections.retain(|wire| !Rc::ptr_eq(wire, connection));
        if daemon.session.as_ref().is_some_and(|(session, _)| Rc::ptr_eq(session, connection)) {
            daemon.session = None;
        }
        self.lose_follower(at, connection);
    }

    /// Makes a simulated daemon accept the lockspace coordinator's connection. If the node has not installed
    /// that coordinator's view yet, the connection is queued until it has.
    pub fn accept_coordinator(&mut self, at: usize, connection: Rc<Connection>, view: ViewId) {
        let own = self.machines[at].node().map(|node| node.view().id);
        let daemon = daemon!(self, at);
        if own == Some(view) {
            (daemon.session, daemon.last_update) = (Some((connection, view)), 0);
            self.report(at);
        } else {
            daemon.early.push((connection, view));
        }
    }

    /// Makes a simulated daemon apply the coordinator's lockspace update and report back. If the connection
    /// is not that of the current view's coordinator, it is closed instead.
    pub fn apply_update(&mut self, at: usize, connection: &Rc<Connection>, update: LockspaceUpdate) {
        let own = self.machines[at].node().map(|node| node.view().id);
        let daemon = daemon!(self, at);
        let is_valid = |(session, view): &(Rc<_>, _)| Rc::ptr_eq(session, connection) && own == Some(*view);
        if !daemon.session.as_ref().is_some_and(is_valid) {
            return self.disconnect(connection);
        }
        let number = update.number;
        let (restarted, changes) =
            update.apply(at as NodeId, daemon.dlm_incarnation, &mut daemon.incarnations);
        for node in restarted {
            let daemon = daemon!(self, at);
            daemon.manager.remove_node(node);
            daemon.send_connections.remove(&node);
            let is_theirs = |wire: &mut Rc<Connection>| wire.other(at) == node as usize;
            let ended: Vec<_> = daemon.connections.extract_if(.., is_theirs).collect();
            ended.into_iter().for_each(|wire| self.disconnect(&wire));
        }
        for (name, change) in changes {
            self.trace(|| format!("{at}: {change:?}"));
            self.drive_dlm(at, |manager, out| manager.apply_change(&name, change, out));
        }
        let daemon = daemon!(self, at);
        (daemon.last_update, daemon.reports) = (number, daemon.manager.reports());
        self.report(at);
    }

    /// Makes the simulated daemon on machine `at` react to a new membership view, a new write lease or an
    /// eviction.
    pub fn handle_membership_change(&mut self, at: usize, was_evicted: bool) {
        let view = self.machines[at].node().map(|node| node.view().id);
        let daemon = daemon!(self, at);
        if daemon.session.as_ref().is_some_and(|(_, session)| Some(*session) != view) {
            daemon.session = None;
        }
        if was_evicted {
            daemon.is_evicted = true;
            let incarnation = daemon.incarnation;
            // The thread that discards the locks may still be busy stopping a resource.
            let delay = self.rng.pick(&[10 * US, MS, 500 * MS]);
            self.schedule(delay, WorldEvent::Workload(Event::Abandons { at, incarnation }));
        }
        for (connection, early) in std::mem::take(&mut daemon!(self, at).early) {
            // A coordinator whose view is still not installed is parked again.
            if !connection.is_broken() {
                self.accept_coordinator(at, connection, early);
            }
        }
        self.update_coordinator(at);
    }

    /// Makes the simulated node `at` discard all its DLM locks, and disconnect all its clients and peers,
    /// after it was evicted from the cluster.
    pub fn abandon(&mut self, at: usize) {
        let incarnation = self.rng.next();
        let daemon = daemon!(self, at);
        let clients = daemon.manager.abandon();
        daemon.dlm_incarnation = incarnation;
        daemon.send_connections.clear();
        let connections = std::mem::take(&mut daemon.connections);
        connections.into_iter().for_each(|wire| self.disconnect(&wire));
        clients.into_iter().for_each(|client| self.send_to_client(at, client, None));
        let daemon = daemon!(self, at);
        (daemon.reports, daemon.is_evicted) = (daemon.manager.reports(), false);
        self.report(at);
    }
}

impl Stack {
    /// Whether this incarnation of the simulated daemon is running on machine `at`.
    pub fn runs(&self, at: usize, incarnation: u64) -> bool {
        self.daemons[at].as_ref().is_some_and(|daemon| daemon.incarnation == incarnation)
    }
}
