//! The part of `glusterd` that manages the pool, its volumes and their bricks. It has no listening sockets and no
//! signal handlers, so several can run in one simulation.

use std::sync::Arc;

use anyhow::{Context, bail};
use gluster_api::{Request, Response};
use gluster_engine::pool::{Peer, Pool};
use threads::mpsc::channel;
use uuid::Uuid;

use super::configuration::Configuration;
use super::consensus::{Consensus, LogCopy, RaftStorage};
use super::hooks::Hooks;
use super::host::Host;
use super::jobs::Jobs;
use super::local_server::LocalServer;
use super::peer_service::PeerService;
use super::peers::{self, Route, Secret};
use super::settings::Settings;
use super::succession::Succession;
use super::workers::{Workers, spawn};
use super::{admission, parallel, raft_log_path, resolve, secret_path, takeover};

/// A running `glusterd`, without the threads for the schedules and health of snapshots, geo-replication and scrubbing.
pub struct Manager {
    pub(super) jobs: Jobs,
    pub(super) consensus: Arc<Consensus>,
}

impl Manager {
    /// Loads the pool from the working directory, which no other daemon may use, and starts the threads.
    ///
    /// # Errors
    /// If the stored state cannot be read or written.
    pub fn start(settings: Settings, host: Arc<dyn Host>, force_new_pool: bool) -> anyhow::Result<Self> {
        let directory = settings.directory.join("lockstep");
        std::fs::create_dir_all(&directory).with_context(|| directory.display().to_string())?;
        let id = takeover::identity(&settings)?;
        let succession = Succession::load(&settings)?;
        let (storage, secret) = load_pool(&settings, &host, id, &succession, force_new_pool)?;
        // Until the pool is adopted, GlusterFS's `glusterd` may have run between two starts.
        admission::forget_outdated_records(&settings, storage.is_member())
            .context("cannot check the records of the bricks' disks")?;
        let (committed, committed_receiver) = channel();
        let hooks =
            Hooks::start(&settings.directory).context("cannot create the directories of the hook scripts")?;
        let (consensus, raft_thread) = Consensus::new(storage)?;
        let consensus = Arc::new(consensus);
        let local = LocalServer {
            id,
            settings,
            host,
            configuration: Configuration::new(committed),
            succession,
            workers: Workers::default(),
        };
        let (jobs, raft_host, reconciler) = Jobs::new(local, Arc::clone(&consensus), secret)?;
        raft_thread.start(raft_host);
        threads::spawn_named("reconciler", move || reconciler.run(&committed_receiver, &hooks))?;
        let local = &jobs.commands.local;
        spawn(local, "rebalance", &jobs.rebalance, |job, ()| job.supervise())?;
        spawn(local, "quota", &jobs.quota, |job, ()| job.supervise())?;
        spawn(local, "self-heal", &jobs.self_heal, |job, ()| job.supervise())?;
        spawn(local, "peer-monitor", &jobs.peer_monitor, |job, ()| job.poll_all())?;
        spawn(local, "protocol", &jobs.protocol, |job, last| job.follow_upgrades(last))?;
        spawn(local, "provisional", &jobs.provisional, |job, ()| job.supervise())?;
        spawn(local, "server-quorum", &jobs.bricks, |job, misses| job.enforce_server_quorum(misses))?;
        spawn(local, "snapshot-removal", &jobs.snapshots, |job, removals| {
            job.remove_unused_bricks(removals)
        })?;
        spawn(local, "standing", &jobs.standing, |job, checks| job.watch(checks))?;
        spawn(local, "rejoining", &jobs.membership, |job, last| job.rejoin_if_lost(last))?;
        Ok(Self { jobs, consensus })
    }

    pub fn id(&self) -> Uuid {
        self.jobs.commands.local.id
    }

    /// The configuration as far as this server has applied it.
    pub fn pool(&self) -> Arc<Pool> {
        self.jobs.commands.local.pool()
    }

    /// Executes a request of the CLI that runs as the process `pid`.
    pub fn execute(&self, pid: u32, request: Request) -> Response {
        self.jobs.commands.handle(pid, request)
    }

    pub fn peer_service(&self) -> &PeerService {
        &self.jobs.service.peers
    }
}

/// The logs of those `servers` that answer.
fn fetch_logs(
    settings: &Settings,
    host: &Arc<dyn Host>,
    id: Uuid,
    secret: &Secret,
    servers: Vec<Peer>,
) -> Vec<LogCopy> {
    let routes_to = |peer: Peer| -> Vec<Route> {
        let addresses = peer.names.iter().flat_map(|name| resolve::addresses(name));
        addresses.map(|address| Route::new(settings, host, address)).collect()
    };
    let secret = secret.clone();
    let fetch =
        move |routes: Vec<Route>| routes.into_iter().find_map(|route| peers::fetch_log(route, id, &secret));
    parallel::map(servers.into_iter().map(routes_to), fetch).into_iter().flatten().collect()
}

/// Whether a log still holds this server's configuration. If the store or a brick has a later one, a copy of the log is kept.
fn is_authoritative(settings: &Settings, storage: &RaftStorage, id: Uuid) -> anyhow::Result<bool> {
    if !storage.is_member() || storage.is_handed_back() {
        return Ok(false);
    }
    if let Some(volume) = takeover::changed_volume(settings, storage) {
        tracing::warn!("volume {volume} was changed outside Lockstep, so the pool is not adopted any more");
    } else if let Some(volume) = takeover::outlived_volume(storage.latest_pool().volumes, id) {
        tracing::warn!(
            "the pool's log is older than a brick of volume {volume}, so this server is not adopted any more"
        );
    } else {
        return Ok(true);
    }
    let path = raft_log_path(settings);
    let copy = path.with_extension("superseded");
    std::fs::copy(&path, &copy).with_context(|| copy.display().to_string())?;
    Ok(false)
}

/// Loads the Raft log that holds the pool's configuration, and the pool's shared secret. A server that is not
/// a member of a pool gets a new secret and a new log, which imports any volumes from upstream `glusterd`'s
/// files.
fn load_pool(
    settings: &Settings,
    host: &Arc<dyn Host>,
    id: Uuid,
    succession: &Succession,
    force_new_pool: bool,
) -> anyhow::Result<(RaftStorage, Secret)> {
    let path = raft_log_path(settings);
    let storage = RaftStorage::read(&path, id).with_context(|| path.display().to_string())?;
    let secret = Secret::read(&secret_path(settings)).with_context(|| "cannot read the pool's secret")?;
    let (storage, secret) = match (storage, secret) {
        (Some(storage), Some(secret)) if is_authoritative(settings, &storage, id)? => {
            if force_new_pool {
                let copies = fetch_logs(settings, host, id, &secret, storage.other_servers());
                let successor = succession.successor_of(storage.pool()).map(|it| it.refounding);
                (storage.into_new_pool(id, &copies, successor.as_ref()), secret)
            } else {
                (storage, secret)
            }
        }
        (Some(_), None) => bail!(
            "{} exists, but the file `secret` beside it is missing; copy it from another server",
            path.display()
        ),
        _ => {
            let secret = Secret::new();
            secret.write(&secret_path(settings))?;
            let storage = match takeover::pool(settings, id)? {
                Some(pool) => {
                    tracing::info!(
                        "serving the volumes of GlusterFS's glusterd; 'gluster adopt' takes them over"
                    );
                    RaftStorage::non_voter(&path, id, pool)
                }
                None => RaftStorage::alone(&path, id, takeover::op_version(settings)?),
            };
            (storage, secret)
        }
    };
    storage.write().with_context(|| path.display().to_string())?;
    Ok((storage, secret))
}
