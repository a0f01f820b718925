//! The process that has the file system.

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

/// Under what the holder keeps the kernel's end, what a successor does again, and where the daemon is asked.
const SESSION: &str = "session";
const REDO: &str = "redo";
const ADMIN: &str = "admin";

/// How often the journal is looked after.
const TICK: Duration = Duration::from_millis(500);

/// Several requests of this size are answered sooner, side by side, than one of them together.
const READ_BYTES_MAX: u32 = 128 << 10;

/// `quota_quantum`: how often what was counted goes to the file that all nodes share.
const QUOTA_INTERVAL: Duration = Duration::from_secs(60);

/// Why there is no mount.
#[derive(Debug, thiserror::Error)]
enum Failure {
    #[error("{0}")]
    Open(#[from] OpenError),
    #[error("with io_uring, and where several nodes have it mounted, a mount ends with its daemon")]
    Ended,
    #[error("{0}")]
    Locks(#[from] locks::Failure),
    #[error(
        "the kernel's FUSE has no io_uring, or may not use it (/sys/module/fuse/parameters/enable_uring, kernel.io_uring_disabled)"
    )]
    NoRings,
    #[error("it is write-protected: `-o ro` mounts it to be read")]
    WriteProtected,
    #[error("{0}")]
    FileSystem(#[from] gfs2_fs::Error),
    #[error("{step}: {source}")]
    System { step: &'static str, source: io::Error },
}

fn system(step: &'static str) -> impl FnOnce(io::Error) -> Failure {
    move |source| Failure::System { step, source }
}

/// Serves a file system until it is unmounted.
/// `caller` is the process that wants it mounted.
pub fn run(request: &Request, caller: &str) -> ExitCode {
    match serve(request, caller) {
        Ok(()) => ExitCode::SUCCESS,
        Err(why) => {
            tracing::error!(%why, "the mount ends");
            say(&why.to_string());
            ExitCode::from(FAILED)
        }
    }
}

fn serve(request: &Request, caller: &str) -> Result<(), Failure> {
    let mut holder = Holder::from_env().map_err(system("holder"))?;
    let kept = holder.as_mut().map_or(Ok(Vec::new()), Holder::restore).map_err(system("holder"))?;
    let (mut session, mut left, mut asked, mut request) = (None, None, None, request.clone());
    for kept in kept {
        match kept.name.as_str() {
            SESSION => session = Some(kept),
            REDO => left = kept.fds.into_iter().next(),
            CHANGED => {
                let changed = request.remounted(&String::from_utf8_lossy(&kept.data));
                request = changed.map_err(|why| system("holder")(io::Error::other(why)))?;
            }
            ADMIN => asked = kept.fds.into_iter().next(),
            _ => {}
        }
    }
    let table = lock_table(&request)?;
    let shared = table.clone().filter(|_| !request.options.is_alone);
    if shared.is_some() && request.over_io_uring {
        // Its threads are so many and no more, and all of them could wait for another node.
        return Err(OpenError::Alone("io_uring").into());
    }
    // What was left by a process that died before it had mounted anything is nothing.
    let has_successor = !request.over_io_uring && shared.is_none();
    if !has_successor && session.is_some() {
        return Err(Failure::Ended);
    }
    let redo = match left.filter(|_| session.is_some()) {
        _ if !has_successor => None,
        Some(left) => Some(Redo::left(left).map_err(system("what the last process left"))?),
        None => Some(Redo::new().map_err(system("memory"))?),
    };
    if let (Some(holder), Some(redo)) = (holder.as_mut(), &redo) {
        holder.store(REDO, &[], &[redo.as_fd()]).map_err(system("holder"))?;
    }
    if let Some(holder) = holder.as_mut().filter(|_| !has_successor) {
        holder.store(ALONE, &[], &[]).map_err(system("holder"))?;
    }
    let writes = !request.options.spectator;
    // Refused while anybody has it mounted; a successor's own mount is there already.
    let alone = if session.is_none() {
        let exclusive = OpenOptions::new().read(true).custom_flags(libc::O_EXCL).open(&request.device);
        Some(exclusive.map_err(system("it is in use"))?)
    } else {
        None
    };
    let device = FileDevice::open(&request.device, writes).map_err(system("open"))?;
    let mut options = request.options.clone();
    if device.is_read_only().map_err(system("open"))? {
        if !options.read_only {
            return Err(Failure::WriteProtected);
        }
        options.spectator = true;
    }
    if session.is_none() {
        device.empty_cache().map_err(system("empty the kernel's cache of it"))?;
    }
    // A mirror's device has the sector size of its NBD export, so this covers both ways to the disk.
    if shared.is_some()
        && let Some(topology) = device.topology().map_err(system("open"))?
    {
        gfs2_fs::check_sector_size(&device, topology.logical_sector_bytes)?;
    }
    if let Some(table) = table.filter(|_| request.options.is_alone) {
        let excluded = Cluster::exclude_others(&table);
        // A successor goes on with what is mounted, whoever has come meanwhile.
        if session.is_none() {
            excluded?;
        }
    }
    let device: Box<dyn Device> = match std::env::var_os(MIRROR) {
        Some(socket) => {
            // Open, it would keep the mirror from becoming Secondary.
            drop(device);
            Box::new(NbdDisk::open(Path::new(&socket)).map_err(system("the mirror's daemon"))?)
        }
        None if shared.is_some() => Box::new(device.shared().map_err(system("open"))?),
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
        Some(kept) => resume_session(kept).map_err(system("resume"))?,
        None => mount(&request, caller, block_bytes, shared.is_some())?,
    };
    if let Some(holder) = holder.as_mut() {
        // Open elsewhere, the mount would not end with this process.
        let fds: Vec<_> = server.descriptors().filter(|_| has_successor).collect();
        holder.store(SESSION, &session_data(&server), &fds).map_err(system("holder"))?;
    }
    let admin = Admin::open(&request.device, asked);
    if let (Some(holder), Some(admin)) = (holder.as_mut(), &admin) {
        holder.store(ADMIN, &[], &[admin.listener()]).map_err(system("holder"))?;
    }
    tracing::info!(directory = %request.directory.display(), "mounted");

    let (nameless, to_do_for_nameless) = Nameless::new();
    let notifier = server.notifier();
    let (room, questions) =
        Room::new(notifier.clone(), server.agreed().flags.contains(InitFlags::WRITEBACK_CACHE));
    room.set_limits(request.options.quota.is_enforced());
    let signals = Signals::new([SIGTERM, SIGINT]).map_err(system("signals"))?;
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
            // Whom the kernel does not answer about is not touched before the end.
            let is_known = |ino| notifier.is_known(handler.node(ino)).unwrap_or(true);
            handler.nameless.free(&handler.fs, &to_do_for_nameless, is_known);
        });
        scope.spawn(move || handler.answer_before_writes(&questions));
        if let (Some(cluster), Some(to_do)) = (&cluster, to_do) {
            scope.spawn(move || cluster.serve(&handler.fs, &handler.nameless, &to_do));
            scope.spawn(move || {
                // What others wait for to put things in order does not wait for that.
                if locks::recovering(|| handler.fs.give_way()).is_err() {
                    // It has withdrawn: the others look after its journal, and go on.
                    cluster.leave(false);
                }
            });
        }
        // It ends with the file system; why it ends earlier is said where that happens.
        scope.spawn(move || drop(handler.fs.write_when_due()));
        let request = &request;
        scope.spawn(move || tend(handler, request, &is_ended));
        if let Some(admin) = &admin {
            scope.spawn(|| admin.serve(|order| remounts.answer(handler, order)));
        }
        scope.spawn(|| unmount_when_told(signals, &device, &remounts.holder));
        let served = server.run(|call| handler.serve(call)).map_err(system("serve"));
        drop(registration);
        drop(ended);
        no_signals.close();
        if let Some(admin) = &admin {
            admin.stopper().stop();
        }
        handler.room.end();
        handler.nameless.end();
        // Whoever writes in the background ends with it, also where serving has failed.
        let closed = handler.fs.close();
        if let Some(cluster) = &cluster {
            cluster.leave(closed.is_ok());
        }
        served.and(closed.map_err(Failure::from))
    })
}

/// The lock table of one that was made for a cluster, or is to be mounted as if it were.
fn lock_table(request: &Request) -> Result<Option<String>, Failure> {
    let device = FileDevice::open(&request.device, false).map_err(system("open"))?;
    let own = gfs2_fs::lock_table(&device)?.or_else(|| request.is_shared.then(String::new));
    // With lock_nolock its own tells whether other nodes have it mounted.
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
    let device = namespace::of(caller, attach).and_then(|attached| attached).map_err(system("mount"))?;
    // Who writes too much is to be told so when he writes, not when the kernel gets round to it. And over io_uring, questions that wait
    // for collected writes (`Room`) could keep these from coming in.
    let collects_writes = !request.options.quota.is_enforced() && !request.over_io_uring && !is_shared;
    let mut wishes = wishes(collects_writes);
    if is_shared && !request.has_local_locks {
        wishes.flags = wishes.flags.or(InitFlags::FLOCK_LOCKS).or(InitFlags::POSIX_LOCKS);
    }
    if request.over_io_uring {
        wishes.flags = wishes.flags.or(InitFlags::OVER_IO_URING);
    }
    let started = Server::start(device, &wishes).map_err(system("mount")).and_then(|server| {
        let has_rings = server.agreed().flags.contains(InitFlags::OVER_IO_URING);
        if request.over_io_uring && !has_rings { Err(Failure::NoRings) } else { Ok(server) }
    });
    let detach = || namespace::of(caller, || fuse::detach(&request.directory));
    started.inspect_err(|_| drop(detach()))
}

/// Where nobody else writes to the file system the kernel may collect writes.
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
        // What `Room` opens is written past the cache, and may be mapped all the same.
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

/// Unmounts the file system when this process is told to end, and ends with it. Who uses it is not disturbed.
fn unmount_when_told(mut signals: Signals, device: &Path, holder: &Mutex<Option<Holder>>) {
    for _ in signals.forever() {
        let number = rustix::fs::stat(device).map(|found| (major(found.st_rdev), minor(found.st_rdev)));
        if let Err(why) = number.map_err(Into::into).and_then(namespace::unmount_everywhere) {
            tracing::error!(device = %device.display(), %why, "told to end, and not unmounted: it goes on");
            let mut holder = holder.lock().unwrap_or_else(PoisonError::into_inner);
            let stays = holder.as_mut().map_or(Ok(()), Holder::stay);
            let _ = stays.inspect_err(|why| tracing::error!(%why, "should it die, it has no successor"));
        }
    }
}

/// What is to be done from time to time, until `is_ended` says so.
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
            tracing::error!("errors=panic: the mount ends");
            std::process::exit(i32::from(FAILED));
        }
    }
}
