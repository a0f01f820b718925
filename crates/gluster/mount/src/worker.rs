//! The worker: the process that serves a mount, and that the supervisor restarts.

mod attach;
mod exclusive;
mod follower;
mod startup;

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use futures_executor::block_on;
use gluster_client::{Errno, FileSystem, Inode, Resources, Spawner, file_to_reclaim};
use gluster_connections::connections::BrickConnections;
use gluster_connections::error::{DaemonError, RootError};
use gluster_connections::identity::MOUNT_ID;
use gluster_connections::management::{Follower, Server as Glusterd};
use gluster_connections::portmap::BRICK_PORTS;
use gluster_connections::statedump;
use gluster_connections::volfile::{self, Volfile};
use gluster_format::rpc::Caller;
use gluster_format::{Gfid, ROOT};
use observe::condition;
use signal_hook::consts::{SIGINT, SIGTERM, SIGUSR1};
use signal_hook::iterator::Signals;
use supervisor::mount::{READY, notify_helper};

use crate::handler::Handler;
use crate::handover::HandoverStore;
use crate::options::MountRequest;
use crate::write_buffers::WriteBuffers;
use attach::attach;
use exclusive::ExclusiveHold;
use follower::VolfileFollower;
use startup::{FOR_BRICKS, FOR_VOLFILE, StartupWait};

/// How often the mount's status is sampled, which bounds how soon a silent server becomes an event. A lost
/// connection is reported at once.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);

/// Mounts the volume or takes it over from a predecessor, and serves it until it is unmounted.
pub fn serve(request: &MountRequest) -> Result<(), DaemonError> {
    let mut signals = Signals::new([SIGINT, SIGTERM, SIGUSR1]).map_err(DaemonError::Signals)?;
    let mut store = HandoverStore::open().map_err(DaemonError::Supervisor)?;
    let _ = MOUNT_ID.set(store.mount_id().map_err(DaemonError::Supervisor)?);
    let _ = BRICK_PORTS.set(store.table("ports").map_err(DaemonError::Supervisor)?.into());
    let mut wait = StartupWait::new(request, store.is_successor, &mut signals);
    let stored = store.volfile().map_err(DaemonError::Supervisor)?;
    let (request, text) = resolve_source(request, stored, &mut wait)?;
    let request = &request;
    let read = if store.is_successor { Volfile::read_structure } else { Volfile::read };
    let volfile = read(&text, &request.overrides)?;
    store.save_volfile(&text).map_err(DaemonError::Supervisor)?;
    let held_text = store.held_volfile().map_err(DaemonError::Supervisor)?;
    let connections = BrickConnections::new(&request.volume).map_err(DaemonError::Threads)?;
    connections.keep_volume();
    let exclusive = request.exclusive_directory.as_ref().map(|path| (path, connections.limit_to_term()));
    connections.reactor.start_copiers(request.copy_threads).map_err(DaemonError::Threads)?;
    if request.is_squash_exempt {
        connections.exempt_from_squashing();
    }
    connections.set_timestamp_mode(volfile.times());
    let (buffers, inherited) = WriteBuffers::open(&mut store).map_err(DaemonError::Supervisor)?;
    if request.cache_bytes > 0 {
        let pending = inherited.iter().filter(|buffer| buffer.failure().is_none());
        connections.enable_leases(
            request.cache_bytes,
            pending.filter_map(|it| file_to_reclaim(it.bytes())).collect(),
        );
    }
    let (spawner, background) = Spawner::new();
    let resources = Resources { spawner, buffers: Arc::new(buffers) };
    let (volume, subdirectory) = connect(request, &volfile, &connections, &store, &resources, &mut wait)?;
    let hold = match exclusive {
        Some((path, term)) => {
            let stored = store.table("exclusive").map_err(DaemonError::Supervisor)?;
            let path = format!("{subdirectory}/{path}");
            Some(ExclusiveHold::begin((&connections, term), &volfile, &path, stored)?)
        }
        None => None,
    };
    let (server, root) = match store.session() {
        Err(why) => {
            // The mount ends, but the changes that it has acknowledged must not be lost.
            block_on(volume.replay(inherited));
            block_on(connections.flush_deferred());
            return Err(DaemonError::Resume(why));
        }
        Ok(Some(server)) => (server, None),
        Ok(None) => {
            let root = root_or_deferred(request, &volume, subdirectory, &connections, &mut wait)?;
            (attach(request, volfile.is_read_only())?, Some(root))
        }
    };
    let handler = Handler::new(&connections, volume, root, request, &server, &mut store);
    let handler = Arc::new(handler.map_err(DaemonError::Supervisor)?);
    let store = Arc::new(store);
    store.save_session(&server).map_err(DaemonError::Supervisor)?;
    if store.is_successor {
        block_on(handler.take_over(inherited));
    }
    handler.set_translators(volfile.translators());
    handler.set_findings(volfile.findings().clone());
    let keeper = hold.as_ref().map(ExclusiveHold::keeper);
    let follower = VolfileFollower::new(request, &volfile, &handler, &connections, &store, resources, keeper);
    // Stay on hold unless this version can serve the newer volfile. The reasons appear in the status report.
    if let Some(text) = &held_text {
        let _pause = follower.pause();
        let _ = follower.apply(text);
    }
    let registration = register_status(request, &handler, &connections);
    notify_helper(READY);
    tracing::info!(
        pid = std::process::id(),
        "{} is mounted on {}",
        request.source,
        request.directory.display()
    );
    if !request.servers.is_empty() {
        std::thread::spawn(move || follower.follow(held_text.unwrap_or(text)));
    }
    let directory = request.directory.clone();
    let observed = Arc::clone(&handler);
    std::thread::spawn(move || handle_signals(signals, &directory, &store, &observed));
    let served = crate::requests::serve(server, Arc::clone(&handler), background, &connections.reactor)
        .map_err(DaemonError::Fuse);
    drop(registration);
    block_on(handler.close_all());
    block_on(connections.flush_deferred());
    connections.disconnect_all_except(&[]);
    served
}

/// Registers the daemon with `lockstep status`.
fn register_status(
    request: &MountRequest,
    handler: &Arc<Handler>,
    connections: &Arc<BrickConnections>,
) -> observe::Registration {
    // Report the path as the mount table has it. Resolve only the parent, because the mount itself is not
    // served yet.
    let resolved = |path: &Path| Some(path.parent()?.canonicalize().ok()?.join(path.file_name()?));
    let directory = resolved(&request.directory).unwrap_or_else(|| request.directory.clone());
    let instance = directory.to_string_lossy().into_owned();
    let handler = Arc::clone(handler);
    let connections = Arc::clone(connections);
    let source = request.source.clone();
    let mistakes = request.mistakes.clone();
    let report = move || {
        let mut subject = connections.describe(handler.traffic.subject(&directory, "glusterfs", &source));
        handler.findings().raise(&mut subject);
        for mistake in &mistakes {
            subject.raise_for(&condition::SETTING_UNSUPPORTED, mistake.option(), mistake.to_string());
        }
        vec![subject]
    };
    observe::serve(observe::Program::GlusterMount, &instance, report).sampled(SAMPLE_INTERVAL)
}

/// Connects to the bricks. Returns the volume, and the path in it that must still be looked up.
///
/// The client requests only the subdirectory if the bricks refuse the whole volume. It prefers the whole
/// volume, because it can then create the parent directories on new bricks, and gets leases.
fn connect<'a>(
    request: &'a MountRequest,
    volfile: &Volfile,
    connections: &Arc<BrickConnections>,
    store: &HandoverStore,
    resources: &Resources,
    wait: &mut StartupWait<'_>,
) -> Result<(Arc<FileSystem>, &'a str), DaemonError> {
    let mut build = || -> Result<Arc<FileSystem>, DaemonError> {
        let (volume, _) = volfile.build_for_mount(connections, resources)?;
        if !can_defer(request) {
            wait.await_subvolumes(&volume, connections)?;
        }
        Ok(volume)
    };
    let subdirectory = &*request.subdirectory;
    let path: String =
        subdirectory.split('/').filter(|name| !name.is_empty()).flat_map(|name| ["/", name]).collect();
    if !store.is_confined() {
        let volume = build()?;
        if path.is_empty() || store.is_successor || !connections.is_refused() {
            return Ok((volume, subdirectory));
        }
        connections.disconnect_all_except(&[]);
        store.save_confined().map_err(DaemonError::Supervisor)?;
    }
    let _ = connections.subdirectory.set(path);
    Ok((build()?, ""))
}

/// Decides whether the source means a snapshot or a subdirectory. Returns that request, and its volfile.
fn resolve_source(
    request: &MountRequest,
    stored: Option<String>,
    wait: &mut StartupWait<'_>,
) -> Result<(MountRequest, String), DaemonError> {
    match (request.for_snapshot(), stored) {
        (None, Some(text)) => Ok((request.clone(), text)),
        (None, None) => Ok((request.clone(), fetch_volfile(request, wait)?)),
        (Some(snapshot), Some(text)) => {
            // A client's top translator has the volume's name, and a snapshot's volume is named by a UUID.
            let is_volume = text.lines().any(|line| line.split_whitespace().eq(["volume", &request.volume]));
            Ok((if is_volume { request.clone() } else { snapshot }, text))
        }
        (Some(snapshot), None) => match fetch_volfile(&snapshot, wait) {
            Ok(text) => Ok((snapshot, text)),
            Err(why) if why.is_unknown_volume() => {
                Ok((request.clone(), fetch_volfile(request, wait).or(Err(why))?))
            }
            Err(why) => Err(why),
        },
    }
}

/// Fetches the volfile from the first server that provides it, or reads it from the source path.
fn fetch_volfile(request: &MountRequest, wait: &mut StartupWait<'_>) -> Result<String, DaemonError> {
    if request.servers.is_empty() {
        let path = request.volfile.as_deref().unwrap_or(Path::new(&request.source));
        return volfile::load(path).map_err(DaemonError::SourceVolfile);
    }
    loop {
        let mut failures: Vec<(String, io::Error)> = Vec::new();
        for server in &request.servers {
            let answer = Glusterd::connect(server, request.port, request.family)
                .and_then(|mut glusterd| glusterd.volfile(&request.volume));
            match answer {
                Ok(text) => return Ok(text),
                Err(why) => failures.push((server.clone(), why)),
            }
        }
        // An unknown volume or a refusal does not end by itself.
        let is_final =
            |why: &io::Error| matches!(why.kind(), io::ErrorKind::NotFound | io::ErrorKind::PermissionDenied);
        if failures.iter().any(|(_, why)| is_final(why)) {
            return Err(DaemonError::NoVolfileServer(failures));
        }
        wait.retry_after(FOR_VOLFILE, DaemonError::NoVolfileServer(failures))?;
    }
}

/// Whether `defer-connect` applies. Only the gfid of the volume's root is known without a brick.
fn can_defer(request: &MountRequest) -> bool {
    request.defers_connect && request.subdirectory.trim_matches('/').is_empty()
}

/// The gfid of the mount's root.
fn root_or_deferred(
    request: &MountRequest,
    volume: &FileSystem,
    subdirectory: &str,
    connections: &BrickConnections,
    wait: &mut StartupWait<'_>,
) -> Result<Gfid, DaemonError> {
    loop {
        // A brick that connects during the lookup still counts as its cause.
        let before = connections.describe_disconnected();
        let cause = match root(volume, subdirectory) {
            Ok(inode) => return Ok(inode.gfid),
            Err(cause) => cause,
        };
        let bricks =
            Some(connections.describe_disconnected()).filter(|now| !now.is_empty()).unwrap_or(before);
        if bricks.is_empty() {
            return Err(DaemonError::Root(cause));
        }
        let may_pass = matches!(
            cause,
            RootError::VolumeRoot(_) | RootError::Subdirectory { errno: Errno::NOTCONN | Errno::IO, .. }
        );
        let error = DaemonError::RootWithBricksDown { cause, bricks };
        if !may_pass || connections.is_refused() {
            return Err(error);
        }
        if can_defer(request) {
            tracing::warn!("requests will fail until enough bricks are connected: {error}");
            return Ok(ROOT);
        }
        wait.retry_after(FOR_BRICKS, error)?;
    }
}

/// Looks up the directory that becomes the mount's root.
fn root(volume: &FileSystem, subdirectory: &str) -> Result<Arc<Inode>, RootError> {
    let caller = Caller::default();
    let mut inode = block_on(volume.root(&caller)).map_err(RootError::VolumeRoot)?;
    for name in subdirectory.split('/').filter(|name| !name.is_empty()) {
        let found = block_on(volume.lookup(&caller, &inode, name.as_bytes()));
        inode = found.map_err(|errno| RootError::Subdirectory { path: subdirectory.to_owned(), errno })?.0;
    }
    if inode.is_directory() { Ok(inode) } else { Err(RootError::NotADirectory(subdirectory.to_owned())) }
}

/// Writes a statedump on SIGUSR1. Unmounts the volume on SIGTERM or SIGINT, which ends this process; a mount
/// that is in use keeps running.
fn handle_signals(mut signals: Signals, directory: &Path, store: &HandoverStore, handler: &Handler) {
    for signal in signals.forever() {
        if signal == SIGUSR1 {
            // The supervisor's process ID is the one that lasts as long as the mount.
            statedump::write(std::os::unix::process::parent_id(), &handler.dumped_states());
            continue;
        }
        let directory = directory.canonicalize().unwrap_or_else(|_| directory.to_owned());
        if let Err(why) = fuse::unmount(&directory) {
            if let Err(why) = store.stay() {
                tracing::error!(%why, "the supervisor is gone; the mount will fail if this daemon crashes");
            }
            tracing::error!("cannot unmount after a stop signal; still serving the mount: {why}");
        }
    }
}
