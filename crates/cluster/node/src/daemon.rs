//! Start-up, threads and shutdown of the cluster daemon and the witness daemon.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

use cluster_conf::{DLM_CONF, DlmConfError, DlmSettings, Witness, WitnessLocation};
use cluster_format::ViewHistory;
use conf::FileSystem;
use control::{ControlError, Server, readiness};
use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::iterator::Signals;

use crate::channel::Channels;
use crate::configured::{ConfigurationError, Configured};
use crate::dlm::{ClusterInfoError, DlmService};
use crate::links::StartError;
use crate::listeners::{ListenError, Listeners};
use crate::node::Node;
use crate::resources::{Coordinator, ResourceService, ServiceError, with_lock_manager_flag};
use crate::token_store::{TokenStore, TokenStoreError};
use crate::view_store::{ViewStore, ViewStoreError};
use crate::watchdog::{self, WatchdogError};
use crate::witness_disk::{self, WitnessDisk, WitnessDiskError};
use crate::{drbd_lease, real_time, roles, upgrade};

/// Why a daemon cannot start, or has to exit.
#[derive(Debug, thiserror::Error)]
pub enum DaemonError {
    #[error(transparent)]
    Configuration(#[from] ConfigurationError),
    #[error(
        "corosync.conf defines no network witness: add `quorum {{ device {{ votes: 1 net {{ host: … }} }} }}`"
    )]
    NoWitness,
    #[error("port {port}: {source}")]
    WitnessSocket { port: u16, source: io::Error },
    #[error(transparent)]
    Listen(#[from] ListenError),
    #[error("{}: {source}", directory.display())]
    SocketDirectory { directory: PathBuf, source: io::Error },
    #[error("{0}")]
    LockManager(String),
    #[error(transparent)]
    DlmConf(#[from] DlmConfError),
    #[error(transparent)]
    ClusterInfo(#[from] ClusterInfoError),
    #[error(transparent)]
    TokenStore(#[from] TokenStoreError),
    #[error(transparent)]
    Resume(#[from] upgrade::ResumeError),
    #[error(transparent)]
    ViewStore(#[from] ViewStoreError),
    #[error(transparent)]
    WitnessDisk(#[from] WitnessDiskError),
    #[error(transparent)]
    Links(#[from] StartError),
    #[error(transparent)]
    ResourceService(#[from] ServiceError),
    #[error(transparent)]
    Watchdog(#[from] WatchdogError),
    #[error(transparent)]
    Control(#[from] ControlError),
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// Runs the witness daemon until SIGTERM or SIGINT. Its configuration and state paths are relative to `root`.
pub fn run_witness(root: &Path) -> Result<(), DaemonError> {
    capabilities::restrict(capabilities::Daemon::Witness);
    start_log("lockstep-witness");
    let files = Configured::read(root)?;
    let (codec, settings) = (files.codec(), files.settings);
    if !matches!(settings.witness, Some(Witness { location: WitnessLocation::Machine(_), .. })) {
        return Err(DaemonError::NoWitness);
    }
    let shutdown = shutdown_flag()?;
    let view_store = ViewStore::new(root, "witness");
    let write_history = ViewHistory(view_store.read()?);
    let earlier_token = TokenStore::open(root, "witness", settings.token)?.earlier();
    crate::witness::run(&settings, &codec, &view_store, write_history, earlier_token, &shutdown)
        .map_err(|source| DaemonError::WitnessSocket { port: settings.port, source })
}

/// Runs this node's cluster daemon until it has left the cluster after SIGTERM or SIGINT.
pub fn run_node(has_corosync: bool, has_dlm_controld: bool) -> Result<(), DaemonError> {
    capabilities::restrict(capabilities::Daemon::Cluster);
    start_log("lockstep-cluster");
    let files = Configured::read(Path::new("/"))?;
    let (codec, settings) = (files.codec(), files.settings);
    // As under `ocf:pacemaker:controld`, startup fencing is the cluster manager's job. The lock manager's own would
    // wait for every member that does not run it, such as one in standby.
    let overrides: [(&str, &str); 1] = [("enable_startup_fencing", "0")];
    let dlm_settings: Option<DlmSettings> = has_dlm_controld
        .then(|| DlmSettings::read(&FileSystem, Path::new(DLM_CONF), &overrides))
        .transpose()?;
    let (codec, is_real_time) = (Arc::new(codec), settings.is_real_time);
    real_time::lock_memory();
    let record = upgrade::Record::take()?;
    // A running node does not need the disk, and must not end for want of it.
    if let Some(device) = witness_disk::device(&settings).filter(|_| !has_corosync && record.is_none()) {
        WitnessDisk::check(device)?;
    }
    let tokens = TokenStore::open(Path::new("/"), "node", settings.token)?;
    let view_store = ViewStore::new(Path::new("/"), "node");
    let [last_write_view] = view_store.read()?;
    let channels: Arc<Channels> = Arc::new(Channels::new(Arc::clone(&codec), tls::NodeTls::system()));
    let (node, losses) =
        Node::start(settings, codec, Arc::clone(&channels), has_corosync, last_write_view, tokens)?;
    let node = Arc::new(node);
    let dlm = {
        let writer = Arc::clone(&node);
        let write_lease = move || writer.lease_and_evictions();
        match dlm_settings {
            Some(settings) => DlmService::on_corosync(node.id(), settings, write_lease),
            None if has_corosync => DlmService::beside_corosync(node.id(), node.all_addresses(), write_lease),
            None => DlmService::new(node.id(), node.all_addresses(), write_lease),
        }
    };
    let resources = ResourceService::new(Arc::clone(&node), Arc::clone(&channels), Arc::clone(&dlm))?;
    record.map(|record| record.resume(&node, &resources, &dlm)).transpose()?;
    if !has_corosync {
        // Not joined at shutdown, because a hung disk would block it.
        let node = Arc::clone(&node);
        std::thread::spawn(move || witness_disk::poll(&node));
    }
    let coordinator = Coordinator::new(Arc::clone(&node), Arc::clone(&channels));
    let watchdog = node.settings().watchdog.as_deref().map(watchdog::open).transpose()?;
    let listeners = Listeners::open(&node)?;
    let sockets =
        [cluster_conf::socket(), cluster_conf::resources_socket(), cluster_conf::dlm_admin_socket()];
    let [membership_server, resources_server, dlm_server] =
        [bind(&sockets[0])?, bind(&sockets[1])?, bind(&sockets[2])?];
    let mut signals = Signals::new([SIGTERM, SIGINT])?;
    let _registration = register_status(&node, &resources, &dlm, Arc::clone(&channels));
    // The sockets are bound, so requests from now on will be answered.
    readiness::notify("READY=1");
    let (signalled, shutdown) = (signals.handle(), AtomicBool::new(false));
    let ran = std::thread::scope(|scope| {
        let (node, resources, dlm, shutdown) = (&node, &resources, &dlm, &shutdown);
        let serving = scope.spawn(|| {
            membership_server.serve_with_roles(roles::membership, |peer, request| {
                roles::without_agent_output(
                    node.handle_request(request, |format| upgrade::hand_over(format, node, resources, dlm)),
                    peer.role,
                )
            })
        });
        let managing = scope.spawn(|| {
            resources_server.serve_with_roles(roles::resources, |peer, request| {
                with_lock_manager_flag(roles::redacted(resources.handle_request(request), peer.role))
            })
        });
        let locked = scope
            .spawn(|| dlm_server.serve_with_roles(roles::locks, |_, request| dlm.handle_request(request)));
        scope.spawn(move || node.fence_lost(losses, shutdown));
        scope.spawn(move || node.persist_views(view_store, shutdown));
        scope.spawn(|| node.watch_connections(&channels, shutdown));
        scope.spawn(move || listeners.serve(node, resources, dlm, shutdown));
        scope.spawn(|| channels.follow_mode(shutdown));
        scope.spawn(|| resources.guard(shutdown));
        scope.spawn(|| resources.keep_time(shutdown));
        scope.spawn(|| resources.alert_of_nodes(shutdown));
        scope.spawn(|| resources.report_lockspaces(shutdown));
        scope.spawn(|| coordinator.run(shutdown));
        scope.spawn(|| drbd_lease::renew(node, shutdown));
        scope.spawn(|| node.report_to_sbd(|| resources.is_stopping(), shutdown));
        watchdog.map(|device| scope.spawn(|| watchdog::feed(device, || !resources.is_halting(), shutdown)));
        scope.spawn(move || {
            let mut received = signals.forever();
            if received.next().is_some() {
                scope.spawn(|| {
                    resources.leave();
                    shutdown.store(true, Relaxed);
                });
                // A second signal skips the clean shutdown, so the node counts as lost. It is ignored while a
                // lockspace is in use: that would get the node fenced, and systemd sends such a signal by
                // itself.
                if received.any(|_| dlm.used_lockspaces().is_empty()) && !shutdown.load(Relaxed) {
                    node.suppress_leave();
                    shutdown.store(true, Relaxed);
                }
            }
        });
        if is_real_time {
            real_time::raise_priority();
        }
        let ran = node.run(has_dlm_controld, shutdown);
        if ran.is_err() {
            node.suppress_leave();
        }
        shutdown.store(true, Relaxed);
        signalled.close();
        [&membership_server, &resources_server, &dlm_server]
            .into_iter()
            .for_each(|server| server.stopper().stop());
        let served =
            [serving, managing, locked].map(|thread| thread.join().expect("request handlers do not panic"));
        ran.and(served.into_iter().collect())
    });
    sockets.iter().for_each(|socket| drop(std::fs::remove_file(socket)));
    Ok(ran?)
}

/// Registers the daemon as a source of `lockstep status` output.
fn register_status(
    node: &Arc<Node>,
    resources: &Arc<ResourceService>,
    dlm: &Arc<DlmService>,
    channels: Arc<Channels>,
) -> observe::Registration {
    let (node, resources, dlm) = (Arc::clone(node), Arc::clone(resources), Arc::clone(dlm));
    let surveyor = Arc::clone(&resources);
    // Not joined at shutdown, because a hung coordinator would block it.
    std::thread::spawn(move || surveyor.survey());
    let (member, caller): (Arc<Node>, Arc<Channels>) = (Arc::clone(&node), Arc::clone(&channels));
    let peers = move || {
        let others = member.membership().members.into_iter().filter(|(name, _)| name != member.own_name());
        others.map(|(_, addresses)| addresses).collect()
    };
    std::thread::spawn(move || caller.survey(peers));
    observe::serve(observe::Program::Cluster, "", move || {
        let (mut cluster, name) = (node.report(), |address| node.name_at(address));
        channels.report(&mut cluster, name);
        resources.report_stop(&mut cluster);
        if let Some(why) = resources.unsaved_cib() {
            cluster.raise_for(&observe::condition::CLUSTER_STATE_UNSAVED, "configuration", why);
        }
        [vec![cluster], resources.report(), dlm.report(name)].concat()
    })
}

pub fn bind(socket: &Path) -> Result<Server, DaemonError> {
    if let Some(directory) = socket.parent() {
        control::create_socket_directory(directory)
            .map_err(|source| DaemonError::SocketDirectory { directory: directory.to_owned(), source })?;
    }
    Ok(Server::bind(socket)?)
}

fn start_log(identifier: &'static str) {
    if let Err(error) = logging::Log::new(identifier).start() {
        eprintln!("{identifier}: {error}");
    }
}

/// Returns a flag that SIGTERM and SIGINT set.
pub fn shutdown_flag() -> Result<Arc<AtomicBool>, DaemonError> {
    let shutdown = Arc::new(AtomicBool::new(false));
    for signal in [SIGTERM, SIGINT] {
        signal_hook::flag::register(signal, Arc::clone(&shutdown))?;
    }
    Ok(shutdown)
}
