//! The state that the threads of `glusterd` share.

use std::collections::HashMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::mpsc::Sender;
use std::sync::{Arc, Condvar, Mutex, OnceLock, PoisonError, RwLock};
use std::time::Duration;

use gluster_engine::pool::Pool;
use uuid::Uuid;

use super::consensus::{Committed, Consensus, RaftHost, raft_id};
use super::peer_monitor::PeerMonitor;
use super::peers::{
    self, PeerConnection, PeerConnector, PeerReply, PeerRequest, RaftTransport, Route, Secret,
};
use super::processes::Processes;
use super::resolve;
use super::server_quorum::Withheld;
use super::settings::Settings;
use super::watchers::Watchers;

/// Counts published and reconciled configurations, so that a command can wait for the reconciler.
#[derive(Debug, Default)]
pub struct ReconcileProgress {
    /// The numbers of configurations published and reconciled.
    counts: Mutex<(u64, u64)>,
    moved: Condvar,
}

impl ReconcileProgress {
    fn record_published(&self) {
        self.counts.lock().unwrap_or_else(PoisonError::into_inner).0 += 1;
    }

    /// Records that the reconciler has finished another configuration.
    pub fn record_reconciled(&self) {
        self.counts.lock().unwrap_or_else(PoisonError::into_inner).1 += 1;
        self.moved.notify_all();
    }

    /// Waits until every configuration published so far has been reconciled, or until `timeout`.
    pub fn wait(&self, timeout: Duration) {
        let counts = self.counts.lock().unwrap_or_else(PoisonError::into_inner);
        let published = counts.0;
        drop(self.moved.wait_timeout_while(counts, timeout, |counts| counts.1 < published));
    }
}

/// The management daemon's state, shared by the RPC, control socket, Raft and reconciler threads.
pub struct Glusterd {
    /// The contents of glusterd.vol and the command line.
    pub settings: Settings,
    /// This server's UUID (`MYUUID`).
    pub id: Uuid,
    /// The brick processes and self-heal daemons.
    pub processes: Processes,
    /// How far the reconciler has got.
    pub progress: ReconcileProgress,
    /// The clients to notify when their volfile changes.
    pub watchers: Watchers,
    /// The outgoing Raft messages.
    pub raft_transport: RaftTransport,
    /// The cached reachability of peers and their bricks.
    pub peer_monitor: PeerMonitor,
    pub(super) secret: RwLock<Secret>,
    /// Held while a rebalance process is started or stopped.
    pub(super) rebalance_lock: Mutex<()>,
    /// Held while an invitation is handled.
    pub(super) join_lock: Mutex<()>,
    /// The bricks that wait for server quorum. Locked while a brick is started.
    pub(super) withheld: Mutex<Withheld>,
    pool: RwLock<Arc<Pool>>,
    consensus: OnceLock<Consensus>,
    committed: Mutex<Sender<Committed>>,
    /// The address from which each peer last connected. A joining server does not know its peers' names yet.
    last_addresses: Mutex<HashMap<u64, IpAddr>>,
}

impl Glusterd {
    /// Creates the state with an empty configuration. Each new configuration is sent to `committed`.
    pub fn new(
        settings: Settings,
        id: Uuid,
        secret: Secret,
        processes: Processes,
        committed: Sender<Committed>,
    ) -> Self {
        Self {
            settings,
            id,
            processes,
            progress: ReconcileProgress::default(),
            watchers: Watchers::default(),
            raft_transport: RaftTransport::default(),
            peer_monitor: PeerMonitor::default(),
            secret: RwLock::new(secret),
            rebalance_lock: Mutex::default(),
            join_lock: Mutex::default(),
            withheld: Mutex::default(),
            pool: RwLock::default(),
            consensus: OnceLock::new(),
            committed: Mutex::new(committed),
            last_addresses: Mutex::default(),
        }
    }

    /// Completes the construction. Call this exactly once, before serving any request.
    pub fn set_consensus(&self, consensus: Consensus) {
        assert!(self.consensus.set(consensus).is_ok(), "the Raft thread is set only once");
    }

    /// The handle to the Raft thread.
    pub fn consensus(&self) -> &Consensus {
        self.consensus.get().expect("the Raft thread is set before any request is served")
    }

    /// A snapshot of the latest configuration that this server has applied.
    pub fn pool(&self) -> Arc<Pool> {
        Arc::clone(&self.pool.read().unwrap_or_else(PoisonError::into_inner))
    }

    /// The pool's current shared secret.
    pub fn secret(&self) -> Secret {
        self.secret.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Records the address at which a peer was reached, or from which it connected.
    pub fn record_address(&self, number: u64, address: IpAddr) {
        self.last_addresses.lock().unwrap_or_else(PoisonError::into_inner).insert(number, address);
    }

    /// The route to the management port at this address.
    pub(super) fn route(&self, address: IpAddr) -> Route {
        Route { to: SocketAddr::new(address, self.settings.port), from: self.settings.bind }
    }

    /// The routes to the peer with this Raft id: its names' addresses, then the address last seen.
    fn routes(&self, peer_raft_id: u64) -> Vec<Route> {
        let pool = self.pool();
        let peer = pool.peers.iter().find(|peer| raft_id(peer.id) == peer_raft_id);
        let named = peer.into_iter().flat_map(|peer| &peer.names).flat_map(|name| resolve::addresses(name));
        let seen =
            self.last_addresses.lock().unwrap_or_else(PoisonError::into_inner).get(&peer_raft_id).copied();
        let mut routes: Vec<Route> = Vec::new();
        for address in named.chain(seen) {
            let route = self.route(address);
            if !routes.contains(&route) {
                routes.push(route);
            }
        }
        routes
    }

    /// Sends a request to a server of the pool. A request to this server is handled directly.
    ///
    /// # Errors
    /// If the server does not reply at any of its addresses.
    pub fn request(&self, server: Uuid, request: PeerRequest) -> io::Result<PeerReply> {
        if server == self.id {
            return Ok(self.handle_peer_request(request));
        }
        self.try_all(raft_id(server), |route| peers::send_request(route, self.id, &self.secret(), &request))
    }

    fn try_all<T>(&self, server: u64, reach: impl Fn(Route) -> io::Result<T>) -> io::Result<T> {
        let mut last = io::Error::new(io::ErrorKind::NotFound, "no address of the peer is known");
        for route in self.routes(server) {
            match reach(route) {
                Ok(reached) => return Ok(reached),
                Err(error) => last = error,
            }
        }
        Err(last)
    }
}

impl PeerConnector for Glusterd {
    fn open(&self, number: u64) -> io::Result<PeerConnection> {
        self.try_all(number, |route| PeerConnection::open(route, self.id, &self.secret()))
    }

    fn sent(&self, number: u64, has_arrived: bool, was_snapshot: bool) {
        self.consensus().sent(number, has_arrived, was_snapshot);
    }
}

/// Connects the Raft thread's outputs to the transport and the reconciler.
pub struct DaemonHost(pub Arc<Glusterd>);

impl RaftHost for DaemonHost {
    fn send(&self, to: u64, is_snapshot: bool, message: Vec<u8>) {
        self.0.raft_transport.send(&self.0, to, is_snapshot, message);
    }

    fn changed(&self, committed: Committed) {
        self.0.peer_monitor.pool_changed();
        *self.0.pool.write().unwrap_or_else(PoisonError::into_inner) = Arc::clone(&committed.pool);
        self.0.progress.record_published();
        let _ = self.0.committed.lock().unwrap_or_else(PoisonError::into_inner).send(committed);
    }
}
