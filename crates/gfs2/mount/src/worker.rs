//! The worker process: opens the file system, mounts or resumes the FUSE session, and runs the background
//! threads.

use std::fs::OpenOptions;
use std::io;
use std::os::fd::AsFd;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::process::ExitCode;
use std::sync::mpsc::{Receiver, channel};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use block::{Device, FileDevice};
use fuse::abi::InitFlags;
use fuse::{InitOptions, Mount, Server};
use gfs2_fs::{FileSystem, LockModule, OpenError, RedoLog};
use nbd::NbdDisk;
use rustc_hash::FxHashSet;
use rustix::fs::{major, minor};
use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::iterator::Signals;
use supervisor::Supervisor;
use supervisor::mount::{FAILED, READY, WAITING_PREFIX, notify_helper, resume_session, session_data};

use crate::admin::ControlSocket;
use crate::dlm::{self, DlmClient, LeasedDevice};
use crate::handler::Handler;
use crate::low_space::LowSpace;
use crate::namespace;
use crate::options::MountRequest;
use crate::remount::{Controller, REMOUNTED_OPTIONS};
use crate::start::{DRBD_SOCKET_VARIABLE, NOT_RESTARTABLE};
use crate::unlinked::UnlinkedInodes;

/// The names under which the supervisor stores the FUSE session, the redo log and the control socket.
const SESSION: &str = "session";
const REDO: &str = "redo";
const CONTROL_SOCKET: &str = "admin";

/// How often the worker checks whether a commit, a checkpoint or a quota sync is due.
const TICK: Duration = Duration::from_millis(500);

/// The maximum size of a READ request. Several parallel reads of this size finish sooner than one large read.
const READ_BYTES_MAX: u32 = 128 << 10;

/// How often quota and statfs changes are synced to the shared files (`quota_quantum`).
const QUOTA_INTERVAL: Duration = Duration::from_secs(60);

/// The reason why the worker cannot mount or keep serving the file system.
#[derive(Debug, thiserror::Error)]
enum WorkerError {
    #[error("{0}")]
    Open(#[from] OpenError),
    #[error(
        "a mount with io_uring or lock_dlm cannot be resumed after its daemon has exited; unmount it and mount it again"
    )]
    NotRestartable,
    #[error("{0}")]
    Join(#[from] dlm::JoinError),
    #[error(
        "FUSE over io_uring is unsupported or disabled in this kernel (/sys/module/fuse/parameters/enable_uring, kernel.io_uring_disabled)"
    )]
    NoIoUring,
    #[error("the device is write-protected; mount it with `-o ro`")]
    WriteProtected,
    #[error("{0}")]
    FileSystem(#[from] gfs2_fs::Error),
    #[error("{step}: {source}")]
    System { step: &'static str, source: io::Error },
}

fn system(step: &'static str) -> impl FnOnce(io::Error) -> WorkerError {
    move |source| WorkerError::System { step, source }
}

/// Serves the file system until it is unmounted. `caller` is the ID of the process in whose mount namespace
/// it is mounted.
pub fn run(request: &MountRequest, caller: &str) -> ExitCode {
    match serve(request, caller) {
        Ok(()) => ExitCode::SUCCESS,
        Err(why) => {
            tracing::error!(%why, "the mount daemon failed and exits");
            notify_helper(&why.to_string());
            ExitCode::from(FAILED)
        }
    }
}

fn serve(request: &MountRequest, caller: &str) -> Result<(), WorkerError> {
    let mut supervisor =
        Supervisor::from_env().map_err(system("cannot exchange state with the supervisor"))?;
    let stored = supervisor
        .as_mut()
        .map_or(Ok(Vec::new()), Supervisor::restore)
        .map_err(system("cannot exchange state with the supervisor"))?;
    let (mut session, mut inherited_redo, mut control_socket, mut request) =
        (None, None, None, request.clone());
    for stored in stored {
        match stored.name.as_str() {
            SESSION => session = Some(stored),
            REDO => inherited_redo = stored.fds.into_iter().next(),
            REMOUNTED_OPTIONS => {
                let changed = request.remounted(&String::from_utf8_lossy(&stored.data));
                request = changed.map_err(|why| {
                    system("cannot exchange state with the supervisor")(io::Error::other(why))
                })?;
            }
            CONTROL_SOCKET => control_socket = stored.fds.into_iter().next(),
            _ => {}
        }
    }
    let table = lock_table(&request)?;
    let shared = table.clone().filter(|_| !request.options.is_nolock);
    if shared.is_some() && request.over_io_uring {
        // io_uring has a fixed number of threads, and all of them could end up waiting for another node.
        return Err(OpenError::SingleNodeOnly("io_uring").into());
    }
    // Ignore a redo log from a worker that died before it had mounted.
    let is_restartable = !request.over_io_uring && shared.is_none();
    if !is_restartable && session.is_some() {
        return Err(WorkerError::NotRestartable);
    }
    let redo = match inherited_redo.filter(|_| session.is_some()) {
        _ if !is_restartable => None,
        Some(inherited_redo) => Some(
            RedoLog::inherit(inherited_redo).map_err(system("cannot read the previous worker's redo log"))?,
        ),
        None => Some(RedoLog::new().map_err(system("cannot create the redo log"))?),
    };
    if let (Some(supervisor), Some(redo)) = (supervisor.as_mut(), &redo) {
        supervisor
            .store(REDO, &[], &[redo.as_fd()])
            .map_err(system("cannot exchange state with the supervisor"))?;
    }
    if let Some(supervisor) = supervisor.as_mut().filter(|_| !is_restartable) {
        supervisor
            .store(NOT_RESTARTABLE, &[], &[])
            .map_err(system("cannot exchange state with the supervisor"))?;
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
        let excluded = DlmClient::exclude_others(&table);
        // A restarted worker must keep serving its mount, even if another node has mounted meanwhile.
        if session.is_none() {
            excluded?;
        }
    }
    let device: Box<dyn Device> = match std::env::var_os(DRBD_SOCKET_VARIABLE) {
        Some(socket) => {
            // An open descriptor would prevent the DRBD device from becoming Secondary.
            drop(device);
            Box::new(NbdDisk::open(Path::new(&socket)).map_err(system("cannot connect to the DRBD daemon"))?)
        }
        None if shared.is_some() => Box::new(device.shared().map_err(system("cannot open the device"))?),
        None => Box::new(device),
    };
    let (fs, done, dlm) = match &shared {
        Some(table) => {
            let report_wait: &dyn Fn(&str) = &|until| notify_helper(&format!("{WAITING_PREFIX}{until}"));
            let (dlm, dlm_events) = DlmClient::join(table, request.waits_for_quorum.then_some(report_wait))?;
            let locks = Arc::clone(&dlm) as Arc<dyn LockModule>;
            let device = Box::new(LeasedDevice { device, dlm: Arc::clone(&dlm) });
            let fs = dlm::as_recovery_thread(|| FileSystem::open_shared(device, &options, locks))?;
            (fs, FxHashSet::default(), Some((dlm, dlm_events)))
        }
        None => {
            let (fs, done) = FileSystem::open_with_redo(device, &options, redo)?;
            (fs, done, None)
        }
    };
    let block_bytes = fs.statfs()?.block_bytes;
    drop(exclusive_open);
    let server = match session {
        Some(stored) => resume_session(stored).map_err(system("cannot resume the FUSE session"))?,
        None => mount(&request, caller, block_bytes, shared.is_some())?,
    };
    if let Some(supervisor) = supervisor.as_mut() {
        // If the supervisor held the descriptors, the mount would hang instead of ending with this process.
        let fds: Vec<_> = server.descriptors().filter(|_| is_restartable).collect();
        supervisor
            .store(SESSION, &session_data(&server), &fds)
            .map_err(system("cannot exchange state with the supervisor"))?;
    }
    let admin = ControlSocket::open(&request.device, control_socket);
    if let (Some(supervisor), Some(admin)) = (supervisor.as_mut(), &admin) {
        supervisor
            .store(CONTROL_SOCKET, &[], &[admin.listener()])
            .map_err(system("cannot exchange state with the supervisor"))?;
    }
    tracing::info!(directory = %request.directory.display(), "mounted");

    let (unlinked, unlinked_tasks) = UnlinkedInodes::new();
    let notifier = server.notifier();
    let (low_space, deferred_getattrs) =
        LowSpace::new(notifier.clone(), server.negotiated().flags.contains(InitFlags::WRITEBACK_CACHE));
    low_space.set_enforces_quotas(request.options.quota.is_enforced());
    let signals = Signals::new([SIGTERM, SIGINT]).map_err(system("cannot install signal handlers"))?;
    let no_signals = signals.handle();
    let (dlm, dlm_events) = dlm.unzip();
    let handler = Handler::new(fs, unlinked, low_space, notifier.clone(), request.flags, done, dlm.clone())?;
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
            handler.unlinked.run_delete_worker(&handler.fs, &unlinked_tasks, is_known);
        });
        scope.spawn(move || handler.answer_deferred_getattrs(&deferred_getattrs));
        if let (Some(dlm), Some(dlm_events)) = (&dlm, dlm_events) {
            scope.spawn(move || dlm.serve(&handler.fs, &handler.unlinked, &dlm_events));
            scope.spawn(move || {
                // Demotions must continue during recovery, because the recovering node may be waiting for
                // them.
                if dlm::as_recovery_thread(|| handler.fs.run_demote_worker()).is_err() {
                    // The file system has withdrawn. Leave uncleanly, so that the other nodes recover its
                    // journal.
                    dlm.leave(false);
                }
            });
        }
        // The log writer ends when the file system closes. Its errors are logged where they occur.
        scope.spawn(move || drop(handler.fs.run_log_writer()));
        let request = &request;
        scope.spawn(move || run_periodic_tasks(handler, request, &is_ended));
        if let Some(admin) = &admin {
            scope.spawn(|| admin.serve(|command| controller.execute(handler, command)));
        }
        scope.spawn(|| unmount_on_signal(signals, &device, &controller.supervisor));
        let served = server.run(|call| handler.serve(call)).map_err(system("cannot serve FUSE requests"));
        drop(registration);
        drop(ended);
        no_signals.close();
        if let Some(admin) = &admin {
            admin.stopper().stop();
        }
        handler.low_space.shut_down();
        handler.unlinked.shut_down();
        // Closing also ends the background threads, so do it even if serving failed.
        let closed = handler.fs.close();
        if let Some(dlm) = &dlm {
            dlm.leave(closed.is_ok());
        }
        served.and(closed.map_err(WorkerError::from))
    })
}

/// Returns the lock table name if the superblock or the options select `lock_dlm`.
fn lock_table(request: &MountRequest) -> Result<Option<String>, WorkerError> {
    let device = FileDevice::open(&request.device, false).map_err(system("cannot open the device"))?;
    let own = gfs2_fs::lock_table(&device)?.or_else(|| request.is_shared.then(String::new));
    // With `lock_nolock`, ignore `locktable=`: the superblock's name is the one that other nodes use.
    Ok(own.map(|own| request.lock_table.clone().filter(|_| !request.options.is_nolock).unwrap_or(own)))
}

fn mount(
    request: &MountRequest,
    caller: &str,
    block_bytes: u32,
    is_shared: bool,
) -> Result<Server, WorkerError> {
    let source = request.device.to_string_lossy();
    let mount = Mount {
        source: &source,
        subtype: "gfs2",
        block_bytes: Some(block_bytes),
        flags: request.flags,
        root_mode: 0o040_000,
        user: 0,
        group: 0,
        allow_other: true,
        default_permissions: true,
        max_read_bytes: Some(READ_BYTES_MAX),
    };
    let attach = || mount.attach_labelled(&request.directory, &request.labels);
    let device =
        namespace::run_in(caller, attach).and_then(|attached| attached).map_err(system("cannot mount"))?;
    // With quotas, EDQUOT must reach the write(2) that causes it. With io_uring, requests deferred by
    // `LowSpace` could occupy the queue that the writeback needs.
    let has_writeback_cache = !request.options.quota.is_enforced() && !request.over_io_uring && !is_shared;
    let mut options = init_options(has_writeback_cache);
    if is_shared && !request.has_local_locks {
        options.flags = options.flags.or(InitFlags::FLOCK_LOCKS).or(InitFlags::POSIX_LOCKS);
    }
    if request.over_io_uring {
        options.flags = options.flags.or(InitFlags::OVER_IO_URING);
    }
    let started = Server::start(device, &options).map_err(system("cannot mount")).and_then(|server| {
        let has_io_uring = server.negotiated().flags.contains(InitFlags::OVER_IO_URING);
        if request.over_io_uring && !has_io_uring { Err(WorkerError::NoIoUring) } else { Ok(server) }
    });
    let detach = || namespace::run_in(caller, || fuse::detach(&request.directory));
    started.inspect_err(|_| drop(detach()))
}

/// The FUSE features to request. The writeback cache is safe only if no other node writes to the file system.
fn init_options(has_writeback_cache: bool) -> InitOptions {
    let write_back = if has_writeback_cache { InitFlags::WRITEBACK_CACHE } else { InitFlags::default() };
    let flags = [
        InitFlags::CACHE_SYMLINKS,
        InitFlags::ASYNC_READ,
        InitFlags::ASYNC_DIO,
        InitFlags::PARALLEL_DIROPS,
        InitFlags::DO_READDIRPLUS,
        InitFlags::READDIRPLUS_AUTO,
        InitFlags::HANDLE_KILLPRIV_V2,
        InitFlags::POSIX_ACL,
        InitFlags::DONT_MASK,
        InitFlags::SETXATTR_EXT,
        write_back,
        InitFlags::HAS_IOCTL_DIR,
        InitFlags::HAS_RESEND,
        // Files that `LowSpace` opens with direct I/O must remain mappable.
        InitFlags::DIRECT_IO_ALLOW_MMAP,
    ];
    InitOptions {
        flags: flags.into_iter().fold(InitFlags::default(), InitFlags::or),
        max_write_bytes: 1 << 20,
        max_readahead_bytes: 1 << 20,
        max_background: 64,
        congestion_threshold: 48,
    }
}

/// Unmounts the file system on SIGTERM or SIGINT, which ends the worker. If it is in use, logs that and keeps
/// serving.
fn unmount_on_signal(mut signals: Signals, device: &Path, supervisor: &Mutex<Option<Supervisor>>) {
    for _ in signals.forever() {
        let number = rustix::fs::stat(device).map(|found| (major(found.st_rdev), minor(found.st_rdev)));
        if let Err(why) = number.map_err(Into::into).and_then(namespace::unmount_everywhere) {
            tracing::error!(device = %device.display(), %why, "cannot unmount after a termination signal; the mount stays active");
            let mut supervisor = supervisor.lock().unwrap_or_else(PoisonError::into_inner);
            let stays = supervisor.as_mut().map_or(Ok(()), Supervisor::cancel_stop);
            let _ = stays.inspect_err(|why| tracing::error!(%why, "cannot re-enable automatic restart; the mount will fail if this daemon crashes"));
        }
    }
}

/// Runs periodic commits and quota and statfs syncs until `is_ended` disconnects. With `errors=panic`, exits
/// after a withdraw.
fn run_periodic_tasks(handler: &Handler, request: &Mutex<MountRequest>, is_ended: &Receiver<()>) {
    let (mut committed, mut quotas_synced) = (Instant::now(), Instant::now());
    while let Err(std::sync::mpsc::RecvTimeoutError::Timeout) = is_ended.recv_timeout(TICK) {
        let request = request.lock().unwrap_or_else(PoisonError::into_inner);
        let (interval, exits_on_withdraw) = (request.commit, request.exits_on_withdraw);
        drop(request);
        let is_due = committed.elapsed() >= interval;
        let mut done = handler.fs.tick(is_due);
        if is_due {
            committed = Instant::now();
        }
        if quotas_synced.elapsed() >= QUOTA_INTERVAL && done.is_ok() {
            quotas_synced = Instant::now();
            done = handler.fs.sync_quotas().and_then(|()| handler.fs.exchange_statfs());
        }
        if done.is_err() && exits_on_withdraw {
            tracing::error!("the file system has withdrawn; exiting because of errors=panic");
            std::process::exit(i32::from(FAILED));
        }
    }
}
