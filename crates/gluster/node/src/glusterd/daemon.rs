//! Runs `glusterd` in the foreground: starts the manager, and adds its sockets, signals and remaining threads.

use std::net::TcpListener;
use std::sync::Arc;

use anyhow::Context;
use gluster_rpc::{Listener, Server};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::iterator::Signals;

use super::host::System;
use super::manager::Manager;
use super::settings::Settings;
use super::workers::spawn;
use super::{Arguments, roles};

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
    for directory in [&settings.directory, &settings.run] {
        std::fs::create_dir_all(directory).with_context(|| directory.display().to_string())?;
    }
    // Binding the socket excludes a second glusterd, so it comes before any state is read.
    let control = control::Server::bind(&settings.control_socket())?;
    let address = settings.listen_at(settings.port);
    let port = TcpListener::bind(address).with_context(|| format!("cannot listen at {address}"))?;
    let _ = std::fs::remove_file(&settings.socket);
    let local =
        control::bind_private(&settings.socket).with_context(|| settings.socket.display().to_string())?;

    let manager = Manager::start(settings, Arc::new(System), arguments.force_new_pool)?;
    let id = manager.id();
    let Manager { jobs, consensus } = manager;
    let own = &jobs.commands.local;
    spawn(own, "scrubbing", &jobs.scrubbing, |job, known| job.supervise(known))?;
    spawn(own, "original-bricks", &jobs.original_bricks, |job, last| job.count(last))?;
    spawn(own, "snapshot-schedule", &jobs.snapshots, |job, failed| job.follow_schedules(failed))?;
    spawn(own, "snapshot-watch", &jobs.snapshot_watch, |job, ()| job.examine())?;
    spawn(own, "definition-watch", &jobs.definition_watch, |job, ()| job.examine())?;
    spawn(own, "quota-search", &jobs.quota_search, |job, ()| job.complete_lists())?;
    spawn(own, "geo-sessions", &jobs.geo, |job, supervision| job.supervise(supervision))?;
    threads::spawn_named("geo-relays", move || jobs.relays.serve())?;
    let _registration = observe::serve(observe::Program::Glusterd, "", move || jobs.reporter.report())
        .prepared_by(move || jobs.peer_monitor.update());
    let listeners = vec![Listener::Tcp(port), Listener::Unix(local)];
    let server = Arc::new(Server::new(jobs.service, listeners)?);
    server.service.snapshot_daemons.attach(&server);
    if let Some(path) = &arguments.pid_file {
        std::fs::write(path, format!("{}\n", std::process::id()))
            .with_context(|| path.display().to_string())?;
    }
    tracing::info!("server {id} listens at {address}");

    let mut signals = Signals::new([SIGTERM, SIGINT])?;
    let stopper = control.stopper();
    let stopped = Arc::clone(&server);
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
