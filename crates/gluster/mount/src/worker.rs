//! The worker: the process that serves a mount, and that the supervisor restarts.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use fuse::abi::InitFlags;
use fuse::{InitOptions, Mount, MountFlags, Server};
use futures_executor::block_on;
use gluster_client::{Inode, Volume};
use gluster_format::rpc::Caller;
use mount_options::Mistake;
use observe::condition;
use rustix::fs::{AtFlags, CWD, StatxFlags, statx};
use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::iterator::Signals;
use supervisor::mount::{READY, notify_helper};

use crate::connections::BrickConnections;
use crate::handler::Handler;
use crate::handover::HandoverStore;
use crate::identity::MOUNT_ID;
use crate::management::{BRICK_PORTS, Server as Glusterd, watch};
use crate::options::MountRequest;
use crate::volfile::{self, Findings, Volfile};

/// The largest READ or WRITE. The kernel's own read limit is in pages, and with 64 KiB pages would exceed
/// what a brick returns.
const TRANSFER_BYTES_MAX: u32 = 1 << 20;

/// The kernel's read-ahead for the mount: two READs of the largest size.
const READ_AHEAD_KIB: u32 = 2048;

/// How often the mount's status is sampled, which bounds how soon a silent server becomes an event. A lost
/// connection is reported at once.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);

fn failed(step: &str) -> impl FnOnce(io::Error) -> String {
    move |why| format!("{step}: {why}")
}

/// Mounts the volume or takes it over from a predecessor, and serves it until it is unmounted.
pub fn serve(request: &MountRequest) -> Result<(), String> {
    let signals = Signals::new([SIGINT, SIGTERM]).map_err(failed("cannot install signal handlers"))?;
    let mut store = HandoverStore::open().map_err(failed("cannot exchange state with the supervisor"))?;
    let _ = MOUNT_ID.set(store.mount_id().map_err(failed("cannot exchange state with the supervisor"))?);
    let _ = BRICK_PORTS
        .set(store.table("ports").map_err(failed("cannot exchange state with the supervisor"))?.into());
    let text = store
        .volfile()
        .map_err(failed("cannot exchange state with the supervisor"))?
        .map_or_else(|| fetch_volfile(request), Ok)?;
    let read = if store.is_successor { Volfile::read_structure } else { Volfile::read };
    let volfile: Volfile = read(&text, &request.overrides)?;
    store.save_volfile(&text).map_err(failed("cannot exchange state with the supervisor"))?;
    let held_text: Option<String> =
        store.held_volfile().map_err(failed("cannot exchange state with the supervisor"))?;
    let connections = BrickConnections::new(&request.volume).map_err(failed("cannot start threads"))?;
    connections.set_timestamp_mode(volfile.times());
    if request.cache_bytes > 0 {
        connections.enable_leases(request.cache_bytes);
    }
    let (volume, below) = connect(&request.subdirectory, &volfile, &connections, &store)?;
    let (server, root) = match store.session().map_err(failed("cannot resume the FUSE session"))? {
        Some(server) => (server, None),
        None => {
            let root = root(&volume, below).map_err(|why| match connections.describe_disconnected() {
                missing if missing.is_empty() => why,
                missing => format!("{why} ({missing})"),
            })?;
            (attach(request, volfile.is_read_only())?, Some(root))
        }
    };
    let handler = Handler::new(&connections, volume, root, request.options, &server, &mut store);
    let (handler, store) =
        (Arc::new(handler.map_err(failed("cannot exchange state with the supervisor"))?), Arc::new(store));
    if store.is_successor {
        block_on(handler.take_over());
    } else {
        store.save_session(&server).map_err(failed("cannot exchange state with the supervisor"))?;
    }
    handler.set_findings(volfile.findings().clone());
    let follower = VolfileFollower {
        request: request.clone(),
        is_read_only: volfile.is_read_only() || request.flags.contains(MountFlags::RDONLY),
        handler: Arc::clone(&handler),
        connections: Arc::clone(&connections),
        store: Arc::clone(&store),
    };
    // Stay on hold unless this version can serve the newer volfile. The reasons appear in the status report.
    let _ = held_text.as_deref().map(|text| follower.apply(text));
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
    std::thread::spawn(move || unmount_on_signal(signals, &directory, &store));
    let served =
        crate::requests::serve(server, Arc::clone(&handler), &connections.reactor).map_err(failed("FUSE"));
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
    let (handler, connections, source) =
        (Arc::clone(handler), Arc::clone(connections), request.source.clone());
    let mistakes: Vec<Mistake> = request.mistakes.clone();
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
    below: &'a str,
    volfile: &Volfile,
    connections: &Arc<BrickConnections>,
    store: &HandoverStore,
) -> Result<(Arc<Volume>, &'a str), String> {
    let path: String =
        below.split('/').filter(|name| !name.is_empty()).flat_map(|name| ["/", name]).collect();
    if !store.is_confined() {
        let (volume, _) = volfile.build(connections)?;
        if path.is_empty() || store.is_successor || !connections.is_refused() {
            return Ok((volume, below));
        }
        connections.disconnect_all_except(&[]);
        store.save_confined().map_err(failed("cannot exchange state with the supervisor"))?;
    }
    let _ = connections.subdirectory.set(path);
    Ok((volfile.build(connections)?.0, ""))
}

fn attach(request: &MountRequest, is_read_only: bool) -> Result<Server, String> {
    let place = Mount {
        source: &request.source,
        subtype: "glusterfs",
        block_bytes: None,
        flags: if is_read_only { request.flags | MountFlags::RDONLY } else { request.flags },
        root_mode: 0o040_755,
        user: 0,
        group: 0,
        allow_other: true,
        default_permissions: true,
        max_read_bytes: Some(TRANSFER_BYTES_MAX),
    };
    let device = place.attach_labelled(&request.directory, &request.labels).map_err(failed("mount(2)"))?;
    let server = Server::start(device, &init_options(request)).map_err(failed("FUSE"))?;
    if let Err(why) = widen_read_ahead(&request.directory) {
        tracing::info!(%why, "cannot raise the kernel's read-ahead above 128 KiB");
    }
    Ok(server)
}

/// Raises the mount's read-ahead through sysfs, because FUSE INIT can only lower it.
fn widen_read_ahead(directory: &Path) -> io::Result<()> {
    // Request no attributes, because the daemon cannot answer yet.
    let found = statx(CWD, directory, AtFlags::STATX_DONT_SYNC, StatxFlags::empty())?;
    let setting = format!("/sys/class/bdi/{}:{}/read_ahead_kb", found.stx_dev_major, found.stx_dev_minor);
    std::fs::write(setting, READ_AHEAD_KIB.to_string())
}

/// Applies volfile changes to a running mount.
struct VolfileFollower {
    request: MountRequest,
    /// The file system is mounted read-only.
    is_read_only: bool,
    handler: Arc<Handler>,
    connections: Arc<BrickConnections>,
    store: Arc<HandoverStore>,
}

impl VolfileFollower {
    /// Watches the volfile, whose current content is `text`, and applies every change. Does not return.
    fn follow(&self, text: String) {
        let MountRequest { servers, port, family, volume, .. } = &self.request;
        watch(servers, (*port, *family), volume, text, |text| self.apply(text));
    }

    /// Switches to the graph that `text` describes, or puts the mount on hold if it cannot be served.
    fn apply(&self, text: &str) -> Result<(), String> {
        let findings: Findings = self.switch(text).unwrap_or_else(|refusal| refusal);
        let objection: Option<String> = findings.objection();
        if let Err(why) = self.store.save_held_volfile(objection.is_some().then_some(text)) {
            tracing::warn!(%why, "cannot store the new volfile with the supervisor; a restarted daemon would use the old one");
        }
        self.handler.set_findings(findings);
        observe::refresh();
        objection.map_or(Ok(()), Err)
    }

    fn switch(&self, text: &str) -> Result<Findings, Findings> {
        let volfile = Volfile::read(text, &self.request.overrides)?;
        if volfile.is_read_only() && !self.is_read_only {
            return Err(Findings::refusal(
                "features/read-only",
                "a writable mount cannot turn read-only; mount it again",
            ));
        }
        let (volume, bricks) =
            volfile.build(&self.connections).map_err(|why| Findings::refusal("the volfile", why))?;
        if let Err(why) = self.store.save_volfile(text) {
            tracing::warn!(%why, "cannot store the new volfile with the supervisor; a restarted daemon would use the old one");
        }
        self.connections.set_timestamp_mode(volfile.times());
        block_on(self.handler.switch_graph(&volume));
        self.connections.disconnect_all_except(&bricks);
        Ok(volfile.findings().clone())
    }
}

/// Fetches the volfile from the first server that provides it, or reads it from the source path.
fn fetch_volfile(request: &MountRequest) -> Result<String, String> {
    if request.servers.is_empty() {
        return volfile::load(Path::new(&request.source)).map_err(|why| why.to_string());
    }
    let mut refused = Vec::new();
    for server in &request.servers {
        let answer = Glusterd::connect(server, request.port, request.family)
            .and_then(|mut glusterd| glusterd.volfile(&request.volume));
        match answer {
            Ok(text) => return Ok(text),
            Err(why) => refused.push(format!("{server}: {why}")),
        }
    }
    Err(refused.join("; "))
}

/// Looks up the directory that becomes the mount's root.
fn root(volume: &Volume, below: &str) -> Result<Arc<Inode>, String> {
    let caller = Caller::default();
    let failed = |errno: gluster_client::Errno| std::io::Error::from_raw_os_error(errno.0).to_string();
    let (mut inode, _) = block_on(volume.root(&caller))
        .map_err(|errno| format!("cannot look up the volume's root on its bricks: {}", failed(errno)))?;
    for name in below.split('/').filter(|name| !name.is_empty()) {
        let found = block_on(volume.lookup(&caller, &inode, name.as_bytes()));
        inode = found.map_err(|errno| format!("/{below}: {}", failed(errno)))?.0;
    }
    if inode.is_directory() { Ok(inode) } else { Err(format!("/{below} is not a directory")) }
}

fn init_options(request: &MountRequest) -> InitOptions {
    let (options, background) = (&request.options, request.background_requests);
    // Otherwise the kernel asks for a file's capabilities before each write.
    let privileges =
        if options.has_capabilities { InitFlags::default() } else { InitFlags::HANDLE_KILLPRIV_V2 };
    let acl = if options.has_acl { InitFlags::POSIX_ACL } else { InitFlags::default() };
    let flags = [
        InitFlags::ASYNC_READ,
        InitFlags::ASYNC_DIO,
        InitFlags::AUTO_INVAL_DATA,
        InitFlags::PARALLEL_DIROPS,
        InitFlags::DO_READDIRPLUS,
        InitFlags::HAS_EXPIRE_ONLY,
        InitFlags::CACHE_SYMLINKS,
        InitFlags::POSIX_LOCKS,
        InitFlags::FLOCK_LOCKS,
        InitFlags::DONT_MASK,
        InitFlags::HAS_RESEND,
        InitFlags::HAS_IOCTL_DIR,
        InitFlags::DIRECT_IO_ALLOW_MMAP,
        acl,
        privileges,
    ];
    InitOptions {
        flags: flags.into_iter().fold(InitFlags::default(), InitFlags::or),
        max_write_bytes: TRANSFER_BYTES_MAX,
        max_readahead_bytes: 1 << 20,
        max_background: background,
        congestion_threshold: request
            .congestion_threshold
            .unwrap_or(background - background / 4)
            .min(background),
    }
}

/// Unmounts the volume on SIGTERM or SIGINT, which ends this process. A mount that is in use keeps running.
fn unmount_on_signal(mut signals: Signals, directory: &Path, store: &HandoverStore) {
    for _ in signals.forever() {
        let directory = directory.canonicalize().unwrap_or_else(|_| directory.to_owned());
        if let Err(why) = fuse::unmount(&directory) {
            if let Err(why) = store.stay() {
                tracing::error!(%why, "the supervisor is gone; the mount will fail if this daemon crashes");
            }
            tracing::error!("cannot unmount after a stop signal; still serving the mount: {why}");
        }
    }
}
