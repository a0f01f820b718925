//! Connects the jobs of `glusterd`. Each is built from those before it, so none can call a later one.

use std::io;
use std::sync::Arc;

use gluster_engine::pool::{Change, Pool};

use super::adoption::Adoption;
use super::brick_access::BrickAccess;
use super::brick_changes::BrickChanges;
use super::brick_supervisor::BrickSupervisor;
use super::commands::Commands;
use super::confirmation::Confirmation;
use super::consensus::{Committed, Consensus, Envelope, RaftHost};
use super::definition_watch::DefinitionWatch;
use super::geo::{GeoAdmin, GeoParticipant, GeoSupervisor, Relays};
use super::healing::Healing;
use super::identity::IdentityReset;
use super::local_server::LocalServer;
use super::maintenance::Maintenance;
use super::membership::Membership;
use super::multiplexing::Multiplexer;
use super::new_bricks::HealMarker;
use super::option_changes::OptionChanges;
use super::original_bricks::OriginalBricks;
use super::peer_admin::PeerAdmin;
use super::peer_client::PeerClient;
use super::peer_monitor::PeerMonitor;
use super::peer_requests::PeerRequests;
use super::peer_service::PeerService;
use super::peers::Secret;
use super::pool_protocol::PoolProtocol;
use super::pool_secret::PoolSecret;
use super::processes::Processes;
use super::proposer::Proposer;
use super::provisional::Provisional;
use super::queries::Queries;
use super::quota_admin::QuotaAdmin;
use super::quota_processes::QuotaProcesses;
use super::quota_search::QuotaSearch;
use super::raft_transport::RaftTransport;
use super::rebalance_processes::RebalanceProcesses;
use super::rebalancing::Rebalancing;
use super::reconciler::{BrickStarter, Reconciler};
use super::replicas::{Inspector, ReplicaSafety};
use super::report::Reporter;
use super::scrubbing::Scrubbing;
use super::secret_path;
use super::self_heal_daemon::SelfHealDaemon;
use super::servers::Servers;
use super::service::ManagementService;
use super::snapshots::{
    Housekeeping, Participant, SnapshotAdmin, SnapshotDaemons, SnapshotOrders, SnapshotServing, SnapshotWatch,
};
use super::standing::StandingCheck;
use super::state_file::StateFile;
use super::store_writer::StoreWriter;
use super::volfiles::Volfiles;
use super::volume_admin::VolumeAdmin;
use super::watchers::Watchers;

/// The jobs that the daemon's threads enter.
pub struct Jobs {
    pub commands: Commands,
    pub service: ManagementService,
    pub reporter: Reporter,
    pub original_bricks: Arc<OriginalBricks>,
    pub peer_monitor: Arc<PeerMonitor>,
    pub membership: Arc<Membership>,
    pub standing: Arc<StandingCheck>,
    pub protocol: Arc<PoolProtocol>,
    pub rebalance: Arc<RebalanceProcesses>,
    pub self_heal: Arc<SelfHealDaemon>,
    pub quota: Arc<QuotaProcesses>,
    pub quota_search: Arc<QuotaSearch>,
    pub scrubbing: Arc<Scrubbing>,
    pub bricks: Arc<BrickSupervisor>,
    pub provisional: Arc<Provisional>,
    pub snapshots: Arc<Housekeeping>,
    pub snapshot_watch: Arc<SnapshotWatch>,
    pub definition_watch: Arc<DefinitionWatch>,
    pub geo: Arc<GeoSupervisor>,
    pub relays: Arc<Relays>,
    pub identity: Arc<IdentityReset>,
}

impl Jobs {
    /// Also returns the two jobs that each belong to one thread.
    pub fn new(
        local: LocalServer,
        consensus: Arc<Consensus>,
        secret: Secret,
    ) -> io::Result<(Self, DaemonHost, Reconciler)> {
        let own = LocalJobs::new(local, consensus, secret)?;
        let peer_requests = own.peer_requests();
        let servers = Arc::new(Servers::new(own.local.clone(), own.client.clone(), peer_requests.clone()));
        let protocol = Arc::new(PoolProtocol::new(own.local.clone(), own.consensus.clone(), servers.clone()));
        let proposer = Arc::new(Proposer::new(own.local.clone(), own.consensus.clone(), protocol.clone()));
        let peer_admin = Arc::new(PeerAdmin::new(
            own.local.clone(),
            own.consensus.clone(),
            own.secret.clone(),
            own.client.clone(),
            own.membership.clone(),
            servers.clone(),
            proposer.clone(),
        ));
        let identity = Arc::new(IdentityReset::new(own.local.clone(), own.consensus.clone()));
        let geo = Arc::new(GeoSupervisor {
            local: own.local.clone(),
            consensus: own.consensus.clone(),
            peer_monitor: own.peer_monitor.clone(),
            volfiles: own.volfiles.clone(),
            servers: servers.clone(),
            participant: own.geo.clone(),
        });
        let relays = Arc::new(Relays::new(own.local.clone(), own.consensus.clone(), own.volfiles.clone()));
        let snapshots = own.snapshot_housekeeping(&servers, &proposer);
        let quota_search = Arc::new(QuotaSearch {
            local: own.local.clone(),
            consensus: own.consensus.clone(),
            secret: own.secret.clone(),
            proposer: proposer.clone(),
            quota: own.quota.clone(),
        });
        let commands =
            own.commands(servers, proposer, peer_admin.clone(), identity.clone(), snapshots.admin.clone());
        let standing = Arc::new(StandingCheck {
            local: own.local.clone(),
            consensus: own.consensus.clone(),
            client: own.client.clone(),
            membership: own.membership.clone(),
            bricks: own.bricks.clone(),
        });
        let reconciler = own.reconciler(standing.clone());
        let snapshot_watch = Arc::new(SnapshotWatch::new(own.local.clone()));
        let definition_watch = Arc::new(DefinitionWatch::new(own.local.clone(), own.consensus.clone()));
        let original_bricks = Arc::new(OriginalBricks::new(own.local.clone(), own.processes.clone()));
        let reporter = Reporter {
            local: own.local.clone(),
            consensus: own.consensus.clone(),
            peer_monitor: own.peer_monitor.clone(),
            rebalance: own.rebalance.clone(),
            self_heal: own.self_heal.clone(),
            snapshots: snapshot_watch.clone(),
            definitions: definition_watch.clone(),
            geo: own.geo.clone(),
            original_bricks: original_bricks.clone(),
        };
        let service = ManagementService {
            local: own.local.clone(),
            processes: own.processes.clone(),
            watchers: own.watchers.clone(),
            volfiles: own.volfiles.clone(),
            snapshots: own.snapshot_serving.clone(),
            snapshot_daemons: own.snapshot_daemons.clone(),
            snapshot_orders: Arc::new(SnapshotOrders::new(
                own.local.clone(),
                own.volfiles.clone(),
                snapshots.admin.clone(),
            )),
            peers: PeerService {
                consensus: own.consensus.clone(),
                secret: own.secret.clone(),
                client: own.client.clone(),
                membership: own.membership.clone(),
                peer_requests,
                peer_admin,
            },
        };
        let LocalJobs {
            local,
            raft_transport,
            peer_monitor,
            membership,
            rebalance,
            self_heal,
            quota,
            scrubbing,
            bricks,
            provisional,
            ..
        } = own;
        let raft_host = DaemonHost { local, raft_transport, peer_monitor: peer_monitor.clone() };
        let jobs = Self {
            commands,
            service,
            reporter,
            original_bricks,
            peer_monitor,
            membership,
            standing,
            protocol,
            rebalance,
            self_heal,
            quota,
            quota_search,
            scrubbing,
            bricks,
            provisional,
            snapshots,
            snapshot_watch,
            definition_watch,
            geo,
            relays,
            identity,
        };
        Ok((jobs, raft_host, reconciler))
    }
}

/// The jobs that manage this server's connections, files and processes. Commands build on them.
struct LocalJobs {
    local: Arc<LocalServer>,
    consensus: Arc<Consensus>,
    secret: Arc<PoolSecret>,
    processes: Arc<Processes>,
    watchers: Arc<Watchers>,
    client: Arc<PeerClient>,
    raft_transport: Arc<RaftTransport>,
    peer_monitor: Arc<PeerMonitor>,
    membership: Arc<Membership>,
    rebalance: Arc<RebalanceProcesses>,
    self_heal: Arc<SelfHealDaemon>,
    quota: Arc<QuotaProcesses>,
    scrubbing: Arc<Scrubbing>,
    volfiles: Arc<Volfiles>,
    store: Arc<StoreWriter>,
    multiplexer: Arc<Multiplexer>,
    inspector: Arc<Inspector>,
    marker: Arc<HealMarker>,
    bricks: Arc<BrickSupervisor>,
    provisional: Arc<Provisional>,
    snapshot_serving: Arc<SnapshotServing>,
    snapshot_daemons: Arc<SnapshotDaemons>,
    snapshot_participant: Arc<Participant>,
    geo: Arc<GeoParticipant>,
}

impl LocalJobs {
    fn new(local: LocalServer, consensus: Arc<Consensus>, secret: Secret) -> io::Result<Self> {
        let local = Arc::new(local);
        let secret = Arc::new(PoolSecret::new(secret_path(&local.settings), secret));
        let processes = Arc::new(Processes::new(local.settings.clone(), local.host.clone())?);
        let watchers = Arc::new(Watchers::default());
        let client = Arc::new(PeerClient::new(local.clone(), secret.clone()));
        let raft_transport = Arc::new(RaftTransport::new(consensus.clone(), client.clone()));
        let peer_monitor =
            Arc::new(PeerMonitor::new(local.clone(), consensus.clone(), processes.clone(), client.clone()));
        let membership =
            Arc::new(Membership::new(local.clone(), consensus.clone(), secret.clone(), client.clone()));
        let rebalance = Arc::new(RebalanceProcesses::new(local.clone(), processes.clone()));
        let self_heal = Arc::new(SelfHealDaemon::new(local.clone(), processes.clone()));
        let quota = Arc::new(QuotaProcesses::new(local.clone(), consensus.clone(), processes.clone()));
        let scrubbing = Arc::new(Scrubbing::new(local.clone(), processes.clone(), self_heal.clone()));
        let volfiles = Arc::new(Volfiles::new(local.clone(), consensus.clone()));
        let store = Arc::new(StoreWriter::new(
            local.clone(),
            processes.clone(),
            rebalance.clone(),
            quota.clone(),
            volfiles.clone(),
        ));
        let multiplexer = Arc::new(Multiplexer::new(local.clone(), consensus.clone(), processes.clone()));
        let inspector = Arc::new(Inspector::new(local.clone(), processes.clone(), client.clone()));
        let marker = Arc::new(HealMarker::new(local.clone(), processes.clone(), inspector.clone()));
        let bricks = Arc::new(BrickSupervisor::new(
            local.clone(),
            processes.clone(),
            volfiles.clone(),
            store.clone(),
            multiplexer.clone(),
            marker.clone(),
        ));
        let provisional = Arc::new(Provisional::new(local.clone(), consensus.clone(), bricks.clone())?);
        let geo = Arc::new(GeoParticipant::new(local.clone(), processes.clone()));
        let snapshot_serving = Arc::new(SnapshotServing::new(local.clone(), processes.clone()));
        let snapshot_daemons = Arc::new(SnapshotDaemons::new(local.clone(), processes.clone()));
        let snapshot_participant = Arc::new(Participant::new(
            local.clone(),
            processes.clone(),
            watchers.clone(),
            snapshot_serving.clone(),
        ));
        Ok(Self {
            local,
            consensus,
            secret,
            processes,
            watchers,
            client,
            raft_transport,
            peer_monitor,
            membership,
            rebalance,
            self_heal,
            quota,
            scrubbing,
            volfiles,
            store,
            multiplexer,
            inspector,
            marker,
            bricks,
            provisional,
            snapshot_serving,
            snapshot_daemons,
            snapshot_participant,
            geo,
        })
    }

    fn peer_requests(&self) -> Arc<PeerRequests> {
        let local = &self.local;
        let brick_access = BrickAccess::new(
            local.clone(),
            self.processes.clone(),
            self.self_heal.clone(),
            self.quota.clone(),
        );
        Arc::new(PeerRequests {
            local: local.clone(),
            consensus: self.consensus.clone(),
            processes: self.processes.clone(),
            watchers: self.watchers.clone(),
            peer_monitor: self.peer_monitor.clone(),
            membership: self.membership.clone(),
            rebalance: self.rebalance.clone(),
            self_heal: self.self_heal.clone(),
            store: self.store.clone(),
            multiplexer: self.multiplexer.clone(),
            inspector: self.inspector.clone(),
            bricks: self.bricks.clone(),
            provisional: self.provisional.clone(),
            scrubbing: self.scrubbing.clone(),
            snapshots: self.snapshot_participant.clone(),
            geo: self.geo.clone(),
            brick_access,
        })
    }

    fn reconciler(&self, standing: Arc<StandingCheck>) -> Reconciler {
        let local = &self.local;
        let starter = BrickStarter::new(
            local.clone(),
            self.processes.clone(),
            self.marker.clone(),
            self.bricks.clone(),
        );
        Reconciler {
            local: local.clone(),
            processes: self.processes.clone(),
            watchers: self.watchers.clone(),
            raft_transport: self.raft_transport.clone(),
            peer_monitor: self.peer_monitor.clone(),
            self_heal: self.self_heal.clone(),
            quota: self.quota.clone(),
            volfiles: self.volfiles.clone(),
            store: self.store.clone(),
            multiplexer: self.multiplexer.clone(),
            marker: self.marker.clone(),
            bricks: self.bricks.clone(),
            provisional: self.provisional.clone(),
            snapshots: self.snapshot_serving.clone(),
            snapshot_daemons: self.snapshot_daemons.clone(),
            standing,
            starter,
        }
    }

    fn snapshot_housekeeping(&self, servers: &Arc<Servers>, proposer: &Arc<Proposer>) -> Arc<Housekeeping> {
        let local = self.local.clone();
        let servers = servers.clone();
        let proposer = proposer.clone();
        let peer_monitor = self.peer_monitor.clone();
        let participant = self.snapshot_participant.clone();
        let queries = Arc::new(Queries::new(local.clone(), servers.clone(), self.peer_monitor.clone()));
        let admin = SnapshotAdmin::new(
            local.clone(),
            servers.clone(),
            proposer.clone(),
            queries,
            peer_monitor.clone(),
            participant.clone(),
        );
        Arc::new(Housekeeping { local, servers, proposer, peer_monitor, participant, admin: Arc::new(admin) })
    }

    fn commands(
        &self,
        servers: Arc<Servers>,
        proposer: Arc<Proposer>,
        peer_admin: Arc<PeerAdmin>,
        identity: Arc<IdentityReset>,
        snapshots: Arc<SnapshotAdmin>,
    ) -> Commands {
        let local = &self.local;
        let queries = Arc::new(Queries::new(local.clone(), servers.clone(), self.peer_monitor.clone()));
        let healing = Arc::new(Healing::new(servers.clone(), queries.clone()));
        let safety =
            ReplicaSafety::new(local.clone(), self.inspector.clone(), servers.clone(), healing.clone());
        let maintenance = Maintenance::new(servers.clone());
        let volumes = VolumeAdmin::new(
            local.clone(),
            servers.clone(),
            proposer.clone(),
            queries.clone(),
            safety.clone(),
        );
        let options = OptionChanges::new(
            local.clone(),
            self.consensus.clone(),
            self.store.clone(),
            servers.clone(),
            proposer.clone(),
        );
        let brick_changes = BrickChanges::new(
            local.clone(),
            self.peer_monitor.clone(),
            servers.clone(),
            proposer.clone(),
            queries.clone(),
            safety,
        );
        let rebalancing = Rebalancing::new(proposer.clone(), queries.clone());
        let quota_admin = QuotaAdmin::new(local.host.clone(), self.processes.clone(), proposer.clone());
        let adoption = Adoption::new(
            local.clone(),
            self.consensus.clone(),
            self.secret.clone(),
            self.client.clone(),
            self.membership.clone(),
            servers.clone(),
            proposer.clone(),
        );
        let state_file = StateFile::new(
            local.clone(),
            self.processes.clone(),
            self.rebalance.clone(),
            self.self_heal.clone(),
            self.quota.clone(),
            servers.clone(),
        );
        let geo = GeoAdmin {
            local: local.clone(),
            volfiles: self.volfiles.clone(),
            servers: servers.clone(),
            proposer: proposer.clone(),
        };
        Commands {
            local: local.clone(),
            consensus: self.consensus.clone(),
            volfiles: self.volfiles.clone(),
            confirmation: Confirmation::new(local.clone(), servers.clone(), self.peer_monitor.clone()),
            servers,
            proposer,
            queries,
            healing,
            maintenance,
            volumes,
            options,
            brick_changes,
            rebalancing,
            quota_admin,
            membership: self.membership.clone(),
            peer_admin,
            adoption,
            identity,
            snapshots,
            geo,
            state_file,
        }
    }
}

/// Passes the Raft thread's messages to the other servers, and its configurations to the reconciler.
pub struct DaemonHost {
    local: Arc<LocalServer>,
    raft_transport: Arc<RaftTransport>,
    peer_monitor: Arc<PeerMonitor>,
}

impl RaftHost for DaemonHost {
    fn send(&self, envelope: Envelope) {
        self.raft_transport.send(envelope);
    }

    fn changed(&self, committed: Committed) {
        self.peer_monitor.pool_changed();
        self.local.configuration.publish(committed);
    }

    fn applied(&self, index: u64, change: &Change, pool: &Pool) {
        self.local.host.applied(index, change, pool);
    }
}
