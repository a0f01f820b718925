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
use front::holder::Holder;
use front::holder::mount::{FAILED, READY, WAITS, resume_session, say, session_data};
use front::nbd::NbdDisk;
use fuse::abi::InitFlags;
use fuse::{Mount, Server, Wishes};
use gfs2_fs::{FileSystem, Locks, OpenError, Redo};
use rustc_hash::FxHashSet;
use rustix::fs::{major, minor};
use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::iterator::Signals;

use crate::admin::Admin;
use crate::handler::Handler;
use crate::locks::{self, Cluster, Permitted};
use crate::nameless::Nameless;
use crate::namespace;
use crate::options::Request;
use crate::remount::{CHANGED, Remounts};
use crate::room::Room;
use crate::start::{ALONE, MIRROR};

/// The names under which the supervisor stores the FUSE session, the redo log and the control socket.
const SESSION: &str = "session";
const REDO: &str = "redo";
const ADMIN: &str = "admin";

/// How often the worker checks whether a commit, a checkpoint or a quota sync is due.
const TICK: Duration = Duration::from_millis(500);

/// The maximum size of a READ request. Several parallel reads of this size finish sooner than one large read.
const READ_BYTES_MAX: u32 = 128 << 10;

/// How often quota and statfs changes are synced to the shared files (`quota_quantum`).
const QUOTA_INTERVAL: Duration = Duration::from_secs(60);

/// The reason why the worker cannot mount or keep serving the file system.
#[derive(Debug, thiserror::Error)]
enum Failure {
    #[error("{0}")]
    Open(#[from] OpenError),
    #[error("a mount with io_uring or lock_dlm cannot be resumed after its daemon has exited; unmount it and mount it again")]
    Ended,
    #[error("{0}")]
    Locks(#[from] locks::Failure),
    #[error(
        "FUSE over io_uring is unsupported or disabled in this kernel (/sys/module/fuse/parameters/enable_uring, kernel.io_uring_disabled)"
    )]
    NoRings,
    #[error("the device is write-protected; mount it with `-o ro`")]
    WriteProtected,
    #[error("{0}")]
    FileSystem(#[from] gfs2_fs::Error),
    #[error("{step}: {source}")]
    System { step: &'static str, source: io::Error },
}

fn system(step: &'static str) -> impl FnOnce(io::Error) -> Failure {
    move |source| Failure::System { step, source }
}

/// Serves the file system until it is unmounted. `caller` is the ID of the process in whose mount namespace
/// it is mounted.
pub fn run(request: &Request, caller: &str) -> ExitCode {
    match serve(request, caller) {
        Ok(()) => ExitCode::SUCCESS,
        Err(why) => {
            tracing::error!(%why, "the mount daemon failed and exits");
            say(&why.to_string());
            ExitCode::from(FAILED)
        }
    }
}

fn serve(request: &Request, caller: &str) -> Result<(), Failure> {
    let mut holder = Holder::from_env().map_err(system("cannot exchange state with the supervisor"))?;
    let kept = holder.as_mut().map_or(Ok(Vec::new()), Holder::restore).map_err(system("cannot exchange state with the supervisor"))?;
    let (mut session, mut left, mut asked, mut request) = (None, None, None, request.clone());
    for kept in kept {
        match kept.name.as_str() {
            SESSION => session = Some(kept),
            REDO => left = kept.fds.into_iter().next(),
            CHANGED => {
                let changed = request.remounted(&String::from_utf8_lossy(&kept.data));
                request = changed.map_err(|why| system("cannot exchange state with the supervisor")(io::Error::other(why)))?;
            }
            ADMIN => asked = kept.fds.into_iter().next(),
            _ => {}
        }
    }
    let table = lock_table(&request)?;
    let shared = table.clone().filter(|_| !request.options.is_alone);
    if shared.is_some() && request.over_io_uring {
        // io_uring has a fixed number of threads, and all of them could end up waiting for another node.
        return Err(OpenError::Alone("io_uring").into());
    }
    // Ignore a redo log from a worker that died before it had mounted.
    let has_successor = !request.over_io_uring && shared.is_none();
    if !has_successor && session.is_some() {
        return Err(Failure::Ended);
    }
    let redo = match left.filter(|_| session.is_some()) {
        _ if !has_successor => None,
        Some(left) => Some(Redo::left(left).map_err(system("cannot read the previous worker's redo log"))?),
        None => Some(Redo::new().map_err(system("cannot create the redo log"))?),
    };
    if let (Some(holder), Some(redo)) = (holder.as_mut(), &redo) {
        holder.store(REDO, &[], &[redo.as_fd()]).map_err(system("cannot exchange state with the supervisor"))?;
    }
    if let Some(holder) = holder.as_mut().filter(|_| !has_successor) {
        holder.store(ALONE, &[], &[]).map_err(system("cannot exchange state with the supervisor"))?;
    }
    let writes = !request.options.spectator;
    // `O_EXCL` fails if the device is mounted. A restarted worker skips it, since its own mount exists.
    let alone = if session.is_none() {
        let exclusive = OpenOptions::new().read(true).custom_flags(libc::O_EXCL).open(&request.device);
        Some(exclusive.map_err(system("the device is in use"))?)
    } else {
        None
    };
    let device = FileDevice::open(&request.device, writes).map_err(system("cannot open the device"))?;
    let mut options = request.options.clone();
    if device.is_read_only().map_err(system("cannot open the device"))? {
        if !options.read_only {
            return Err(Failure::WriteProtected);
        }
        options.spectator = true;
    }
    if session.is_none() {
        device.empty_cache().map_err(system("cannot drop the device's page cache"))?;
    }
    // A DRBD device has the sector size of its NBD export, so this check covers both paths to the data.
    if shared.is_some()
        && let Some(topology) = device.topology().map_err(system("cannot open the device"))?
    {
        gfs2_fs::check_sector_size(&device, topology.logical_sector_bytes)?;
    }
    if let Some(table) = table.filter(|_| request.options.is_alone) {
        let excluded = Cluster::exclude_others(&table);
        // A restarted worker must keep serving its mount, even if another node has mounted meanwhile.
        if session.is_none() {
            excluded?;
        }
    }
    let device: Box<dyn Device> = match std::env::var_os(MIRROR) {
        Some(socket) => {
            // An open descriptor would prevent the DRBD device from becoming Secondary.
            drop(device);
            Box::new(NbdDisk::open(Path::new(&socket)).map_err(system("cannot connect to the DRBD daemon"))?)
        }
        None if shared.is_some() => Box::new(device.shared().map_err(system("cannot open the device"))?),
        None => Box::new(device),
    };
    let (fs, done, cluster) = match &shared {
        Some(table) => {
            let tell: &dyn Fn(&str) = &|until| say(&format!("{WAITS}{until}"));
            let (cluster, to_do) = Cluster::join(table, request.waits_for_majority.then_some(tell))?;
            let locks = Arc::clone(&cluster) as Arc<dyn Locks>;
            let device = Box::new(Permitted { device, cluster: Arc::clone(&cluster) });
            let fs = locks::recovering(|| FileSystem::open_shared(device, &options, locks))?;
            (fs, FxHashSet::default(), Some((cluster, to_do)))
        }
        None => {
            let (fs, done) = FileSystem::open_with_redo(device, &options, redo)?;
            (fs, done, None)
        }
    };
    let block_bytes = fs.totals()?.block_bytes;
    drop(alone);
    let server = match session {
        Some(kept) => resume_session(kept).map_err(system("cannot resume the FUSE session"))?,
        None => mount(&request, caller, block_bytes, shared.is_some())?,
    };
    if let Some(holder) = holder.as_mut() {
        // If the supervisor held the descriptors, the mount would hang instead of ending with this process.
        let fds: Vec<_> = server.descriptors().filter(|_| has_successor).collect();
        holder.store(SESSION, &session_data(&server), &fds).map_err(system("cannot exchange state with the supervisor"))?;
    }
    let admin = Admin::open(&request.device, asked);
    if let (Some(holder), Some(admin)) = (holder.as_mut(), &admin) {
        holder.store(ADMIN, &[], &[admin.listener()]).map_err(system("cannot exchange state with the supervisor"))?;
    }
    tracing::info!(directory = %request.directory.display(), "mounted");

    let (nameless, to_do_for_nameless) = Nameless::new();
    let notifier = server.notifier();
    let (room, questions) =
        Room::new(notifier.clone(), server.agreed().flags.contains(InitFlags::WRITEBACK_CACHE));
    room.set_limits(request.options.quota.is_enforced());
    let signals = Signals::new([SIGTERM, SIGINT]).map_err(system("cannot install signal handlers"))?;
    let no_signals = signals.handle();
    let (cluster, to_do) = cluster.unzip();
    let handler = Handler::new(fs, nameless, room, notifier.clone(), request.flags, done, cluster.clone())?;
    let handler = Arc::new(handler);
    let registration = crate::report::serve(&handler, &request, shared);
    say(READY);
    let device = request.device.clone();
    let request = Mutex::new(request);
    let remounts = Remounts { request: &request, holder: Mutex::new(holder) };
    std::thread::scope(|scope| {
        let (ended, is_ended) = channel();
        let handler = &*handler;
        scope.spawn(move || {
            // If the kernel does not answer, assume that the inode is open, and delete it on unmount.
            let is_known = |ino| notifier.is_known(handler.node(ino)).unwrap_or(true);
            handler.nameless.free(&handler.fs, &to_do_for_nameless, is_known);
        });
        scope.spawn(move || handler.answer_before_writes(&questions));
        if let (Some(cluster), Some(to_do)) = (&cluster, to_do) {
            scope.spawn(move || cluster.serve(&handler.fs, &handler.nameless, &to_do));
            scope.spawn(move || {
                // Demotions must continue during recovery, because the recovering node may be waiting for
                // them.
                if locks::recovering(|| handler.fs.give_way()).is_err() {
                    // The file system has withdrawn. Leave uncleanly, so that the other nodes recover its
                    // journal.
                    cluster.leave(false);
                }
            });
        }
        // The log writer ends when the file system closes. Its errors are logged where they occur.
        scope.spawn(move || drop(handler.fs.write_when_due()));
        let request = &request;
        scope.spawn(move || tend(handler, request, &is_ended));
        if let Some(admin) = &admin {
            scope.spawn(|| admin.serve(|order| remounts.answer(handler, order)));
        }
        scope.spawn(|| unmount_when_told(signals, &device, &remounts.holder));
        let served = server.run(|call| handler.serve(call)).map_err(system("cannot serve FUSE requests"));
        drop(registration);
        drop(ended);
        no_signals.close();
        if let Some(admin) = &admin {
            admin.stopper().stop();
        }
        handler.room.end();
        handler.nameless.end();
        // Closing also ends the background threads, so do it even if serving failed.
        let closed = handler.fs.close();
        if let Some(cluster) = &cluster {
            cluster.leave(closed.is_ok());
        }
        served.and(closed.map_err(Failure::from))
    })
}

/// Returns the lock table name if the superblock or the options select `lock_dlm`.
fn lock_table(request: &Request) -> Result<Option<String>, Failure> {
    let device = FileDevice::open(&request.device, false).map_err(system("cannot open the device"))?;
    let own = gfs2_fs::lock_table(&device)?.or_else(|| request.is_shared.then(String::new));
    // With `lock_nolock`, ignore `locktable=`: the superblock's name is the one that other nodes use.
    Ok(own.map(|own| request.lock_table.clone().filter(|_| !request.options.is_alone).unwrap_or(own)))
}

fn mount(request: &Request, caller: &str, block_bytes: u32, is_shared: bool) -> Result<Server, Failure> {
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
    let device = namespace::of(caller, attach).and_then(|attached| attached).map_err(system("cannot mount"))?;
    // With quotas, EDQUOT must reach the write(2) that causes it. With io_uring, requests deferred by
    // `LowSpace` could occupy the queue that the writeback needs.
    let collects_writes = !request.options.quota.is_enforced() && !request.over_io_uring && !is_shared;
    let mut wishes = wishes(collects_writes);
    if is_shared && !request.has_local_locks {
        wishes.flags = wishes.flags.or(InitFlags::FLOCK_LOCKS).or(InitFlags::POSIX_LOCKS);
    }
    if request.over_io_uring {
        wishes.flags = wishes.flags.or(InitFlags::OVER_IO_URING);
    }
    let started = Server::start(device, &wishes).map_err(system("cannot mount")).and_then(|server| {
        let has_rings = server.agreed().flags.contains(InitFlags::OVER_IO_URING);
        if request.over_io_uring && !has_rings { Err(Failure::NoRings) } else { Ok(server) }
    });
    let detach = || namespace::of(caller, || fuse::detach(&request.directory));
    started.inspect_err(|_| drop(detach()))
}

/// The FUSE features to request. The writeback cache is safe only if no other node writes to the file system.
fn wishes(collects_writes: bool) -> Wishes {
    let write_back = if collects_writes { InitFlags::WRITEBACK_CACHE } else { InitFlags::default() };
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
    Wishes {
        flags: flags.into_iter().fold(InitFlags::default(), InitFlags::or),
        max_write_bytes: 1 << 20,
        max_readahead_bytes: 1 << 20,
        max_background: 64,
        congestion_threshold: 48,
    }
}

/// Unmounts the file system on SIGTERM or SIGINT, which ends the worker. If it is in use, logs that and keeps
/// serving.
fn unmount_when_told(mut signals: Signals, device: &Path, holder: &Mutex<Option<Holder>>) {
    for _ in signals.forever() {
        let number = rustix::fs::stat(device).map(|found| (major(found.st_rdev), minor(found.st_rdev)));
        if let Err(why) = number.map_err(Into::into).and_then(namespace::unmount_everywhere) {
            tracing::error!(device = %device.display(), %why, "cannot unmount after a termination signal; the mount stays active");
            let mut holder = holder.lock().unwrap_or_else(PoisonError::into_inner);
            let stays = holder.as_mut().map_or(Ok(()), Holder::stay);
            let _ = stays.inspect_err(|why| tracing::error!(%why, "cannot re-enable automatic restart; the mount will fail if this daemon crashes"));
        }
    }
}

/// Runs periodic commits and quota and statfs syncs until `is_ended` disconnects. With `errors=panic`, exits
/// after a withdraw.
fn tend(handler: &Handler, request: &Mutex<Request>, is_ended: &Receiver<()>) {
    let (mut committed, mut counted) = (Instant::now(), Instant::now());
    while let Err(std::sync::mpsc::RecvTimeoutError::Timeout) = is_ended.recv_timeout(TICK) {
        let request = request.lock().unwrap_or_else(PoisonError::into_inner);
        let (interval, ends_on_damage) = (request.commit, request.ends_on_damage);
        drop(request);
        let is_due = committed.elapsed() >= interval;
        let mut done = handler.fs.tick(is_due);
        if is_due {
            committed = Instant::now();
        }
        if counted.elapsed() >= QUOTA_INTERVAL && done.is_ok() {
            counted = Instant::now();
            done = handler.fs.sync_quotas().and_then(|()| handler.fs.exchange_totals());
        }
        if done.is_err() && ends_on_damage {
            tracing::error!("the file system has withdrawn; exiting because of errors=panic");
            std::process::exit(i32::from(FAILED));
        }
    }
}
