//! The worker process: opens the file system, mounts or resumes the FUSE session, and runs the background
//! threads.

mod background;
mod error;
mod session;
mod shared;

use std::fs::OpenOptions;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::mpsc::channel;

use block::{Device, FileDevice};
use fuse::abi::InitFlags;
use fuse::{Pruning, Server};
use gfs2_fs::{FileSystem, HandoverKey, HandoverStore, OpenError, RedoLog};
use nbd::NbdDisk;
use parking_lot::Mutex;
use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::iterator::Signals;
use supervisor::mount::{FAILED, READY, notify_helper, resume_session, session_data};
use supervisor::{HandoverRecord, Supervisor};

use self::background::{run_periodic_tasks, unmount_on_signal};
use self::error::{WorkerError, supervisor_failed, system};
use self::session::mount;
use crate::admin::ControlSocket;
use crate::dlm;
use crate::handler::{Handler, Mounted};
use crate::kernel_cache::KernelCache;
use crate::low_space::LowSpace;
use crate::options::MountRequest;
use crate::remount::{Controller, REMOUNTED_OPTIONS};
use crate::start::{DRBD_SOCKET_VARIABLE, NOT_RESTARTABLE};
use crate::sync_window;

/// The memory for the glocks and names of one inode that the kernel caches on a shared mount.
const BYTES_PER_SHARED_INODE: u64 = 1536;

/// The name under which the supervisor keeps the FUSE session for the next worker. The following constants
/// name the redo log and the control socket.
const SESSION: &str = "session";
const REDO: &str = "redo";
const CONTROL_SOCKET: &str = "admin";

/// The state that a previous worker stored with the supervisor.
struct Inherited {
    /// The FUSE session, if the previous worker had mounted.
    session: Option<HandoverRecord>,
    locks: Option<HandoverRecord>,
    redo: Option<OwnedFd>,
    control_socket: Option<OwnedFd>,
    /// The mount request, with the changes of any remount.
    request: MountRequest,
}

impl Inherited {
    /// Fetches the FUSE session, redo log, control socket and remounted options that the previous worker
    /// stored with the supervisor. Without a previous worker or a supervisor, the result contains only
    /// `request`.
    fn restore(supervisor: Option<&mut Supervisor>, request: &MountRequest) -> Result<Self, WorkerError> {
        let mut inherited =
            Self { session: None, locks: None, redo: None, control_socket: None, request: request.clone() };
        for stored in supervisor.map_or(Ok(Vec::new()), Supervisor::restore).map_err(supervisor_failed)? {
            match stored.name.as_str() {
                SESSION => inherited.session = Some(stored),
                shared::LOCKS => inherited.locks = Some(stored),
                REDO => inherited.redo = stored.fds.into_iter().next(),
                REMOUNTED_OPTIONS => {
                    inherited.request = inherited
                        .request
                        .remounted(&String::from_utf8_lossy(&stored.data))
                        .map_err(|why| supervisor_failed(io::Error::other(why)))?;
                }
                CONTROL_SOCKET => inherited.control_socket = stored.fds.into_iter().next(),
                _ => {}
            }
        }
        Ok(inherited)
    }
}

/// Serves the file system until it is unmounted. `caller` is the ID of the process in whose mount namespace
/// it is mounted.
pub fn run(request: &MountRequest, caller: &str) -> ExitCode {
    use_one_heap();
    match serve(request, caller) {
        Ok(()) => ExitCode::SUCCESS,
        Err(why) => {
            tracing::error!(%why, "the mount daemon failed and exits");
            notify_helper(&why.to_string());
            ExitCode::from(FAILED)
        }
    }
}

/// Any thread may evict a cached block. With glibc's heap for each thread, each heap could grow to the whole cache.
fn use_one_heap() {
    #[cfg(target_env = "gnu")]
    // SAFETY: the call takes only numbers.
    unsafe {
        libc::mallopt(libc::M_ARENA_MAX, 1);
    }
}

fn serve(request: &MountRequest, caller: &str) -> Result<(), WorkerError> {
    let mut supervisor = Supervisor::from_env().map_err(supervisor_failed)?;
    let Inherited { session, locks, redo: inherited_redo, control_socket, request } =
        Inherited::restore(supervisor.as_mut(), request)?;
    let table = lock_table(&request)?;
    let shared = table.clone().filter(|_| !request.options.is_nolock);
    if shared.is_some() && request.over_io_uring {
        // io_uring has a fixed number of threads, and all of them could end up waiting for another node.
        return Err(OpenError::SingleNodeOnly("io_uring").into());
    }
    if session.is_some() && (request.over_io_uring || shared.is_some() && locks.is_none()) {
        return Err(WorkerError::NotRestartable);
    }
    // Discard the locks and the redo log of a worker that died before it had mounted.
    if let Some(supervisor) = supervisor.as_mut().filter(|_| session.is_none()) {
        supervisor.remove(shared::LOCKS).map_err(supervisor_failed)?;
    }
    let locks = locks.filter(|_| session.is_some());
    let redo = match inherited_redo.filter(|_| session.is_some()) {
        _ if request.over_io_uring => None,
        Some(inherited_redo) => Some(
            RedoLog::inherit(inherited_redo).map_err(system("cannot read the previous worker's redo log"))?,
        ),
        None => Some(RedoLog::new().map_err(system("cannot create the redo log"))?),
    };
    if let (Some(supervisor), Some(redo)) = (supervisor.as_mut(), &redo) {
        supervisor.store(REDO, &[], &[redo.as_fd()]).map_err(supervisor_failed)?;
    }
    let writes = !request.options.spectator;
    // `O_EXCL` fails if the device is mounted. A restarted worker skips it, since its own mount exists.
    let exclusive_open = if session.is_none() {
        let exclusive = OpenOptions::new().read(true).custom_flags(libc::O_EXCL).open(&request.device);
        Some(exclusive.map_err(system("the device is in use"))?)
    } else {
        None
    };
    let device = FileDevice::open(&request.device, writes).map_err(system("cannot open the device"))?;
    let mut options = request.options.clone();
    let inode_bytes: u64 = if shared.is_some() { options.memory_bytes / 4 } else { 0 };
    options.memory_bytes -= inode_bytes;
    if device.is_read_only().map_err(system("cannot open the device"))? {
        if !options.read_only {
            return Err(WorkerError::WriteProtected);
        }
        options.spectator = true;
    }
    if session.is_none() {
        device.drop_cache().map_err(system("cannot drop the device's page cache"))?;
    }
    // A DRBD device has the sector size of its NBD export, so this check covers both paths to the data.
    if shared.is_some()
        && let Some(topology) = device.topology().map_err(system("cannot open the device"))?
    {
        gfs2_fs::check_sector_size(&device, topology.logical_sector_bytes)?;
    }
    if let Some(table) = table.filter(|_| request.options.is_nolock) {
        let excluded = dlm::exclude_others(&table);
        // A restarted worker must keep serving its mount, even if another node has mounted meanwhile.
        if session.is_none() {
            excluded?;
        }
    }
    let _claim = match shared.as_deref().map(dlm::claim) {
        Some(Err(in_use)) if session.is_none() => return Err(in_use.into()),
        claim => claim,
    };
    let drbd_socket = std::env::var_os(DRBD_SOCKET_VARIABLE);
    options.is_device_uncached = drbd_socket.is_some()
        || shared.is_some()
        || sync_window::is_needed() && sync_window::allows_direct_io(&device);
    let device: Box<dyn Device> = match drbd_socket {
        Some(socket) => {
            // An open descriptor would prevent the DRBD device from becoming Secondary.
            drop(device);
            Box::new(NbdDisk::open(Path::new(&socket)).map_err(system("cannot connect to the DRBD daemon"))?)
        }
        None if options.is_device_uncached => {
            Box::new(device.shared().map_err(system("cannot open the device"))?)
        }
        None => Box::new(device),
    };
    let resumed =
        session.map(resume_session).transpose().map_err(system("cannot resume the FUSE session"))?;
    let mounted: Mounted = match (&shared, locks.zip(resumed.as_ref()).zip(supervisor.as_mut())) {
        (Some(_), Some(((locks, server), supervisor))) => shared::resume(
            device,
            &options,
            &request,
            locks,
            redo.ok_or(WorkerError::NotRestartable)?,
            server,
            supervisor,
        )?,
        (Some(table), None) => {
            shared::open(device, &options, table, request.waits_for_quorum, redo, supervisor.as_mut())?
        }
        (None, _) => {
            let (fs, completed) = FileSystem::open_with_redo(device, &options, redo)?;
            Mounted { fs: Arc::new(fs), completed, shared: None, is_restartable: !request.over_io_uring }
        }
    };
    let is_restartable = mounted.is_restartable;
    if let Some(supervisor) = supervisor.as_mut().filter(|_| !is_restartable) {
        supervisor.store(NOT_RESTARTABLE, &[], &[]).map_err(supervisor_failed)?;
    }
    drop(exclusive_open);
    let is_resumed = resumed.is_some();
    let mut resends: Option<(OwnedFd, Vec<(HandoverKey, u64)>)> = None;
    let server: Server = match resumed {
        Some(server) => {
            if let Some((shared, device)) = mounted.shared.as_ref().zip(server.descriptors().next()) {
                resends = Some((
                    device.try_clone_to_owned().map_err(system("cannot resume the FUSE session"))?,
                    shared.handover.entries(),
                ));
            }
            server
        }
        None => {
            let server = mount(&request, caller, mounted.fs.statfs()?.block_bytes, shared.is_some())?;
            if let Some(state) = &mounted.shared {
                mounted.fs.glocks().set_invalidator(KernelCache::new(
                    server.notifier(),
                    mounted.fs.root()?,
                    Arc::clone(&state.names),
                    &request,
                ));
            }
            server
        }
    };
    if let Some(supervisor) = supervisor.as_mut() {
        // If the supervisor held the descriptors, the mount would hang instead of ending with this process.
        let fds: Vec<_> = server.descriptors().filter(|_| is_restartable).collect();
        supervisor.store(SESSION, &session_data(&server), &fds).map_err(supervisor_failed)?;
    }
    let admin = ControlSocket::open(&request.device, control_socket);
    if let (Some(supervisor), Some(admin)) = (supervisor.as_mut(), &admin) {
        supervisor.store(CONTROL_SOCKET, &[], &[admin.listener()]).map_err(supervisor_failed)?;
    }
    tracing::info!(directory = %request.directory.display(), "mounted");

    let notifier = server.notifier();
    if let Some(state) = &mounted.shared {
        let inodes_max = (inode_bytes / BYTES_PER_SHARED_INODE).max(1) as usize;
        state
            .names
            .limit(Pruning::start(inodes_max, notifier.clone()).map_err(system("cannot start a thread"))?);
    }
    let has_writeback_cache = server.negotiated().flags.contains(InitFlags::WRITEBACK_CACHE);
    let (low_space, deferred_getattrs) = has_writeback_cache.then(|| LowSpace::new(notifier.clone())).unzip();
    if let Some(low_space) = &low_space {
        tracing::warn!(
            "an earlier release made this mount, which keeps the kernel's writeback cache; unmount it and mount it again"
        );
        low_space.set_enforces_quotas(request.options.quota.is_enforced());
    }
    let signals = Signals::new([SIGTERM, SIGINT]).map_err(system("cannot install signal handlers"))?;
    let no_signals = signals.handle();
    let handler = Handler::new(mounted, low_space, is_resumed, notifier.clone(), &request)?;
    let handler = Arc::new(handler);
    let registration = crate::report::serve(&handler, &request, shared);
    notify_helper(READY);
    let device = request.device.clone();
    let request = Mutex::new(request);
    let controller = Controller { request: &request, supervisor: Mutex::new(supervisor) };
    std::thread::scope(|scope| {
        let (ended, is_ended) = channel();
        let handler = &*handler;
        scope.spawn(move || {
            // If the kernel does not answer, assume that the inode is open, and delete it on unmount.
            let is_known = |ino| notifier.is_known(handler.node_id(ino)).unwrap_or(true);
            handler.fs.deleter().run(is_known);
        });
        if let Some((low_space, calls)) = handler.low_space.as_ref().zip(deferred_getattrs) {
            scope.spawn(move || handler.answer_deferred_getattrs(low_space, &calls));
        }
        if let Some((device, inherited)) = resends {
            scope.spawn(move || handler.finish_resends(&device, inherited));
        }
        // The log writer ends when the file system closes. Its errors are logged where they occur.
        scope.spawn(move || drop(handler.fs.journal().run_log_writer()));
        let request = &request;
        scope.spawn(move || run_periodic_tasks(handler, request, &is_ended));
        let (commits_ended, are_commits_ended) = channel();
        if sync_window::is_needed() {
            scope.spawn(move || sync_window::commit_often(&handler.fs, &are_commits_ended));
        }
        if let Some(admin) = &admin {
            scope.spawn(|| admin.serve(|command| controller.execute(handler, command)));
        }
        scope.spawn(|| unmount_on_signal(signals, &device, &controller.supervisor));
        let served = server.run(|call| handler.serve(call)).map_err(system("cannot serve FUSE requests"));
        drop(registration);
        drop((ended, commits_ended));
        no_signals.close();
        if let Some(admin) = &admin {
            admin.stopper().stop();
        }
        handler.low_space.iter().for_each(LowSpace::shut_down);
        handler.fs.unlinked().stop_delete_worker();
        // Closing also ends the background threads, so do it even if serving failed.
        let closed = handler.fs.close();
        served.and(closed.map_err(WorkerError::from))
    })
}

/// Returns the lock table name if the superblock or the options select `lock_dlm`.
fn lock_table(request: &MountRequest) -> Result<Option<String>, WorkerError> {
    let device = FileDevice::open(&request.device, false).map_err(system("cannot open the device"))?;
    let own = match gfs2_fs::lock_table(&device) {
        Err(OpenError::Damaged(gfs2_fs::Error::Disk(why))) if device.is_read_only().unwrap_or(false) => {
            return Err(WorkerError::Unreadable(why));
        }
        table => table?.or_else(|| request.is_shared.then(String::new)),
    };
    // With `lock_nolock`, ignore `locktable=`: the superblock's name is the one that other nodes use.
    Ok(own.map(|own| request.lock_table.clone().filter(|_| !request.options.is_nolock).unwrap_or(own)))
}
