//! The processes of the cluster daemon and the witness: their privileges, log, signals and control sockets.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use cluster_conf::DlmConfError;
use control::{ControlError, Server, readiness};
use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::iterator::Signals;

use crate::daemon::{Daemon, Mode, OpenError};
use crate::dlm::ClusterInfoError;
use crate::host::System;
use crate::resources::with_lock_manager_flag;
use crate::shutdown::Shutdown;
use crate::upgrade::{Record, ResumeError};
use crate::watchdog::{self, WatchdogError};
use crate::witness::{WitnessDaemon, WitnessError};
use crate::{real_time, roles};

/// Why a daemon cannot start, or has to exit.
#[derive(Debug, thiserror::Error)]
pub enum DaemonError {
    #[error(transparent)]
    Open(#[from] OpenError),
    #[error(transparent)]
    Witness(#[from] WitnessError),
    #[error("{}: {source}", directory.display())]
    SocketDirectory { directory: PathBuf, source: io::Error },
    #[error("{0}")]
    LockManager(String),
    #[error(transparent)]
    DlmConf(#[from] DlmConfError),
    #[error(transparent)]
    ClusterInfo(#[from] ClusterInfoError),
    #[error(transparent)]
    Resume(#[from] ResumeError),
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
    let shutdown = Shutdown::on_signal()?;
    let witness = WitnessDaemon::open(Arc::new(System::default()), root)?;
    let _registration = witness.register();
    Ok(witness.run(&shutdown)?)
}

/// Runs this node's cluster daemon until it has left the cluster after SIGTERM or SIGINT.
pub fn run_node(mode: Mode) -> Result<(), DaemonError> {
    capabilities::restrict(capabilities::Daemon::Cluster);
    start_log("lockstep-cluster");
    real_time::lock_memory();
    real_time::protect_from_memory_pressure();
    let daemon = Daemon::open(Arc::new(System::default()), mode, Record::take()?)?;
    let watchdog = daemon.watchdog_device().as_deref().map(watchdog::open).transpose()?;
    let sockets =
        [cluster_conf::socket(), cluster_conf::resources_socket(), cluster_conf::dlm_admin_socket()];
    let servers = [bind(&sockets[0])?, bind(&sockets[1])?, bind(&sockets[2])?];
    let mut signals = Signals::new([SIGTERM, SIGINT])?;
    let reporter = Arc::clone(&daemon);
    let _registration = observe::serve(observe::Program::Cluster, "", move || reporter.report());
    // The sockets are bound, so requests from now on will be answered.
    readiness::notify("READY=1");
    let signalled = signals.handle();
    let has_left = Shutdown::default();
    let ran = std::thread::scope(|scope| {
        let daemon = &daemon;
        let [membership, resources, locks] = &servers;
        let serving = [
            scope.spawn(|| {
                membership.serve_with_roles(roles::membership, |peer, request| {
                    roles::without_agent_output(daemon.handle_membership_request(request), peer.role)
                })
            }),
            scope.spawn(|| {
                resources.serve_with_roles(roles::resources, |peer, request| {
                    with_lock_manager_flag(roles::redacted(
                        daemon.handle_resource_request(request),
                        peer.role,
                    ))
                })
            }),
            scope.spawn(|| {
                locks.serve_with_roles(roles::locks, |_, request| daemon.handle_lock_request(request))
            }),
        ];
        watchdog.map(|device| scope.spawn(|| watchdog::feed(device, || !daemon.is_halting(), &has_left)));
        scope.spawn(move || {
            let mut received = signals.forever();
            if received.next().is_some() {
                scope.spawn(|| daemon.leave());
                // systemd sends a second signal by itself, so one that cannot be obeyed is ignored.
                received.any(|_| daemon.abort());
            }
        });
        let ran = daemon.run();
        has_left.set();
        signalled.close();
        servers.iter().for_each(|server| server.stopper().stop());
        let served = serving.map(|thread| thread.join().expect("request handlers do not panic"));
        ran.and(served.into_iter().collect())
    });
    sockets.iter().for_each(|socket| drop(std::fs::remove_file(socket)));
    Ok(ran?)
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
