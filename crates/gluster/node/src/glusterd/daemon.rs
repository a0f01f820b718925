//! Runs `glusterd` in the foreground: opens its sockets, loads the pool and starts its threads.

use std::net::TcpListener;
use std::sync::Arc;
use std::sync::mpsc::channel;

use anyhow::{Context, bail};
use gluster_rpc::{Listener, Server};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::iterator::Signals;
use uuid::Uuid;

use super::configuration::Configuration;
use super::consensus::{Consensus, RaftStorage};
use super::hooks::Hooks;
use super::jobs::Jobs;
use super::local_server::LocalServer;
use super::peers::Secret;
use super::settings::Settings;
use super::{Arguments, raft_log_path, roles, secret_path, takeover};

/// The number of threads on which `glusterd` answers clients and peers. Requests are rare, but some wait for
/// disks.
const THREADS: usize = 8;

/// The descriptor limit of glusterd.service, for a `glusterd` that is started without it.
const FILES_WANTED: u64 = 1 << 16;

/// What the process does once `glusterd` has stopped.
pub(super) enum Ending {
    Exit,
    /// It runs `glusterd` again, with a new UUID.
    Restart,
}

/// Runs `glusterd` in the foreground until SIGTERM or SIGINT.
pub(super) fn serve(arguments: &Arguments, settings: Settings) -> anyhow::Result<Ending> {
    let log_file = arguments.log_file.clone().unwrap_or_else(|| settings.logs.join("glusterd.log"));
    logging::Log::new("glusterd").file(Some(&log_file)).level(arguments.log_level).start()?;
    crate::abort_on_panic();
    raise_file_limit();
    for directory in [settings.directory.join("lockstep"), settings.run.clone()] {
        std::fs::create_dir_all(&directory).with_context(|| directory.display().to_string())?;
    }
    // Binding the socket excludes a second glusterd, so it comes before any state is read.
    let control = control::Server::bind(&settings.control_socket())?;
    let address = settings.listen_at(settings.port);
    let port = TcpListener::bind(address).with_context(|| format!("cannot listen at {address}"))?;
    let _ = std::fs::remove_file(&settings.socket);
    let local =
        control::bind_private(&settings.socket).with_context(|| settings.socket.display().to_string())?;

    let id = takeover::identity(&settings)?;
    let (storage, secret) = load_pool(&settings, id, arguments.force_new_pool)?;

    let (committed, committed_receiver) = channel();
    let hooks =
        Hooks::start(&settings.directory).context("cannot create the directories of the hook scripts")?;
    let (consensus, raft_thread) = Consensus::new(storage)?;
    let consensus = Arc::new(consensus);
    let this_server = LocalServer { id, settings, configuration: Configuration::new(committed) };
    let jobs = Jobs::new(this_server, Arc::clone(&consensus), secret)?;
    raft_thread.start(jobs.raft_host);
    spawn("reconciler", move || jobs.reconciler.run(&committed_receiver, &hooks))?;
    spawn("rebalance", move || jobs.rebalance.supervise())?;
    spawn("quota", move || jobs.quota.supervise())?;
    spawn("scrubbing", move || jobs.scrubbing.supervise())?;
    let scheduler = Arc::clone(&jobs.snapshots);
    spawn("snapshot-schedule", move || scheduler.follow_schedules())?;
    spawn("snapshot-removal", move || jobs.snapshots.remove_unused_bricks())?;
    spawn("snapshot-watch", move || jobs.snapshot_watch.run())?;
    spawn("geo-sessions", move || jobs.geo.supervise())?;
    spawn("geo-relays", move || jobs.relays.serve())?;
    spawn("self-heal", move || jobs.self_heal.supervise())?;
    let _registration = observe::serve(observe::Program::Glusterd, "", move || jobs.reporter.report());
    spawn("peer-monitor", move || jobs.peer_monitor.run())?;
    spawn("protocol", move || jobs.protocol.follow_upgrades())?;
    spawn("provisional", move || jobs.provisional.supervise())?;
    spawn("server-quorum", move || jobs.bricks.enforce_server_quorum())?;
    let listeners = vec![Listener::Tcp(port), Listener::Unix(local)];
    let server = Arc::new(Server::new(jobs.service, listeners)?);
    server.service.snapshot_daemons.attach(&server);
    if let Some(path) = &arguments.pid_file {
        std::fs::write(path, format!("{}\n", std::process::id()))
            .with_context(|| path.display().to_string())?;
    }
    tracing::info!("server {id} listens at {address}");

    spawn("rejoining", move || jobs.membership.rejoin_if_lost())?;

    let mut signals = Signals::new([SIGTERM, SIGINT])?;
    let (stopper, stopped) = (control.stopper(), Arc::clone(&server));
    std::thread::spawn(move || {
        signals.forever().next();
        stopped.shutdown();
        stopper.stop();
    });
    std::thread::scope(|scope| {
        scope.spawn(|| server.run(THREADS));
        control.serve_with_roles(roles::required, |peer, request| jobs.commands.handle(peer.pid, request))
    })?;
    consensus.end();
    if jobs.identity.is_requested() {
        if let Err(error) = jobs.identity.store() {
            tracing::error!("cannot reset the UUID: {error:#}");
        }
        return Ok(Ending::Restart);
    }
    tracing::info!("exiting; bricks keep running");
    Ok(Ending::Exit)
}

/// The RPC server adapts to whichever limit results.
fn raise_file_limit() {
    let own = getrlimit(Resource::Nofile);
    let wanted = own.maximum.unwrap_or(u64::MAX).min(FILES_WANTED);
    let _ = setrlimit(
        Resource::Nofile,
        Rlimit { current: own.current.map(|current| current.max(wanted)), ..own },
    );
}

/// Loads the Raft log that holds the pool's configuration, and the pool's shared secret. A server that is not
/// a member of a pool gets a new secret and a new log, which imports any volumes from upstream `glusterd`'s
/// files.
fn load_pool(settings: &Settings, id: Uuid, force_new_pool: bool) -> anyhow::Result<(RaftStorage, Secret)> {
    let path = raft_log_path(settings);
    let storage = RaftStorage::read(&path, id).with_context(|| path.display().to_string())?;
    let secret = Secret::read(&secret_path(settings)).with_context(|| "cannot read the pool's secret")?;
    let (storage, secret) = match (storage, secret) {
        (Some(storage), Some(secret)) if storage.is_member() && !storage.is_handed_back() => {
            (if force_new_pool { storage.into_new_pool() } else { storage }, secret)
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

/// Runs `task` on a named thread that is never joined.
fn spawn(name: &str, task: impl FnOnce() + Send + 'static) -> std::io::Result<()> {
    std::thread::Builder::new().name(name.into()).spawn(task).map(drop)
}
