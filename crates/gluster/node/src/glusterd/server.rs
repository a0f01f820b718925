//! The state that the threads of `glusterd` share.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::AtomicBool;
use std::sync::mpsc::Sender;
use std::sync::{Arc, OnceLock};

use gluster_engine::pool::Pool;
use uuid::Uuid;

use super::address_book::AddressBook;
use super::configuration::Configuration;
use super::consensus::{Committed, Consensus, RaftHost, raft_id};
use super::generated_files::GeneratedFiles;
use super::peer_monitor::PeerMonitor;
use super::peers::{
    self, PeerConnection, PeerConnector, PeerReply, PeerRequest, RaftTransport, Route, Secret,
};
use super::pool_secret::PoolSecret;
use super::processes::Processes;
use super::quota_daemon::QuotaLock;
use super::rebalance_processes::RebalanceProcesses;
use super::self_heal_daemon::SelfHealLock;
use super::server_quorum::WithheldBricks;
use super::settings::Settings;
use super::watchers::Watchers;

/// The management daemon's state, shared by the RPC, control socket, Raft and reconciler threads. Each part
/// keeps its fields and its locks private.
pub struct Glusterd {
    /// The contents of glusterd.vol and the command line.
    pub settings: Settings,
    /// This server's UUID (`MYUUID`).
    pub id: Uuid,
    /// The brick processes that glusterd runs on this server.
    pub processes: Processes,
    /// The rebalance processes that glusterd has started on this server.
    pub rebalance: RebalanceProcesses,
    pub volfiles: GeneratedFiles,
    pub quota_lock: QuotaLock,
    pub self_heal_lock: SelfHealLock,
    /// `system:: uuid reset` has been accepted, and takes effect when the daemon has stopped.
    pub wants_new_identity: AtomicBool,
    /// The bricks that wait for server quorum.
    pub withheld_bricks: WithheldBricks,
    /// The pool configuration that this server has applied, and how far it has got in updating its files and
    /// processes to match.
    pub configuration: Configuration,
    /// The secret that authenticates peers.
    pub pool_secret: PoolSecret,
    /// The peers' addresses.
    pub address_book: AddressBook,
    /// The clients to notify when their volfile changes.
    pub watchers: Watchers,
    /// For each peer, the queue of Raft messages that wait to be sent to it.
    pub raft_transport: RaftTransport,
    /// The cached reachability of peers and their bricks.
    pub peer_monitor: PeerMonitor,
    consensus: OnceLock<Consensus>,
}

impl Glusterd {
    /// Creates the shared state of `glusterd` with an empty configuration. Each new configuration is sent to
    /// `committed`.
    pub fn new(
        settings: Settings,
        id: Uuid,
        secret: Secret,
        processes: Processes,
        committed: Sender<Committed>,
    ) -> Self {
        Self {
            rebalance: RebalanceProcesses::new(settings.clone(), id),
            pool_secret: PoolSecret::new(super::secret_path(&settings), secret),
            settings,
            id,
            processes,
            volfiles: GeneratedFiles::default(),
            quota_lock: QuotaLock::default(),
            self_heal_lock: SelfHealLock::default(),
            wants_new_identity: AtomicBool::new(false),
            withheld_bricks: WithheldBricks::default(),
            configuration: Configuration::new(committed),
            address_book: AddressBook::default(),
            watchers: Watchers::default(),
            raft_transport: RaftTransport::default(),
            peer_monitor: PeerMonitor::default(),
            consensus: OnceLock::new(),
        }
    }

    /// Stores the handle to the thread that replicates the pool's configuration with Raft. Call this exactly
    /// once, before glusterd serves any request.
    pub fn set_consensus(&self, consensus: Consensus) {
        assert!(self.consensus.set(consensus).is_ok(), "the Raft thread is set only once");
    }

    /// The handle to the Raft thread.
    pub fn consensus(&self) -> &Consensus {
        self.consensus.get().expect("the Raft thread is set before any request is served")
    }

    /// A snapshot of the latest configuration that this server has applied.
    pub fn pool(&self) -> Arc<Pool> {
        self.configuration.current()
    }

    /// The pool's current shared secret.
    pub fn secret(&self) -> Secret {
        self.pool_secret.current()
    }

    /// The destination and the local source address for a connection to the glusterd at `address`.
    pub(super) fn route(&self, address: IpAddr) -> Route {
        Route {
            to: SocketAddr::new(address, self.settings.port),
            from: self.settings.bind,
            secure_access: self.settings.tls.config(),
            node_tls: tls::NodeTls::system(),
        }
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
        for address in self.address_book.addresses(&self.pool(), server) {
            match reach(self.route(address)) {
                Ok(reached) => return Ok(reached),
                // A refused certificate says more than another address at which nothing answers.
                Err(_) if tls::Error::within(&last).is_some() => {}
                Err(error) => last = error,
            }
        }
        Err(last)
    }
}

impl PeerConnector for Glusterd {
    fn open(&self, peer_raft_id: u64) -> io::Result<PeerConnection> {
        self.try_all(peer_raft_id, |route| PeerConnection::open(route, self.id, &self.secret()))
    }

    fn sent(&self, peer_raft_id: u64, has_arrived: bool, was_snapshot: bool) {
        self.consensus().sent(peer_raft_id, has_arrived, was_snapshot);
    }
}

/// Passes the Raft thread's messages to the other servers, and its new configurations to the thread that
/// updates this server's files and processes.
pub struct DaemonHost(pub Arc<Glusterd>);

impl RaftHost for DaemonHost {
    fn send(&self, to: u64, is_snapshot: bool, message: Vec<u8>) {
        self.0.raft_transport.send(&self.0, to, is_snapshot, message);
    }

    fn changed(&self, committed: Committed) {
        self.0.peer_monitor.pool_changed();
        self.0.configuration.publish(committed);
    }
}
