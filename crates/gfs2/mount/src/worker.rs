//! The worker process: mounts the file system or resumes its predecessor's mount, and runs the threads that serve it.

mod background;
mod disk;
mod error;
mod inherited;
mod session;
mod shared;
mod start;

use std::process::ExitCode;
use std::sync::Arc;
use std::sync::mpsc::channel;

use fuse::{Pruning, Server};
use observe::Registration;
use parking_lot::Mutex;
use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::iterator::Signals;
use supervisor::Supervisor;
use supervisor::mount::{FAILED, READY, notify_helper, session_data};

use self::background::{run_periodic_tasks, unmount_on_signal};
use self::disk::Locking;
use self::error::{WorkerError, supervisor_failed, system};
use self::inherited::{CONTROL_SOCKET, Inherited, SESSION, StartMode};
use self::start::{PendingResends, Started};
use crate::admin::ControlSocket;
use crate::handler::Handler;
use crate::options::MountRequest;
use crate::remount::Controller;
use crate::sync_window;

/// The memory for the glocks and names of one inode that the kernel caches on a shared mount.
const BYTES_PER_SHARED_INODE: u64 = 1536;

/// What the threads of a mount wait on, apart from timers.
struct EventSources {
    server: Server,
    admin: Option<ControlSocket>,
    signals: Signals,
    resends: Option<PendingResends>,
    registration: Registration,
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
    let Inherited { mode, control_socket, request } = Inherited::restore(supervisor.as_mut(), request)?;
    let locking = Locking::of(&request)?;
    let is_resumed = matches!(mode, StartMode::Resume(_));
    let Started { claim: _claim, mounted, server, resends } = match mode {
        StartMode::Mount => start::mount(&request, &locking, caller, supervisor.as_mut())?,
        StartMode::Resume(predecessor) => {
            let supervisor = supervisor.as_mut().expect("a supervisor has kept the session");
            start::resume(&request, &locking, predecessor, supervisor)?
        }
    };
    if let Some(supervisor) = supervisor.as_mut() {
        let fds: Vec<_> = server.descriptors().collect();
        supervisor.store(SESSION, &session_data(&server), &fds).map_err(supervisor_failed)?;
    }
    let admin = ControlSocket::open(&request.device, control_socket);
    if let (Some(supervisor), Some(admin)) = (supervisor.as_mut(), &admin) {
        supervisor.store(CONTROL_SOCKET, &[], &[admin.listener()]).map_err(supervisor_failed)?;
    }
    tracing::info!(directory = %request.directory.display(), "mounted");

    let notifier = server.notifier();
    if let Some(state) = &mounted.shared {
        let inodes_max = (locking.inode_bytes(&request) / BYTES_PER_SHARED_INODE).max(1) as usize;
        state
            .names
            .limit(Pruning::start(inodes_max, notifier.clone()).map_err(system("cannot start a thread"))?);
    }
    let signals = Signals::new([SIGTERM, SIGINT]).map_err(system("cannot install signal handlers"))?;
    let handler = Arc::new(Handler::new(mounted, is_resumed, notifier, &request)?);
    let registration = crate::report::serve(&handler, &request, locking.shared_table().map(str::to_owned));
    notify_helper(READY);
    let sources = EventSources { server, admin, signals, resends, registration };
    run_threads(&handler, sources, request, supervisor)
}

/// Serves FUSE requests and runs the background threads until the unmount. Then closes the file system.
fn run_threads(
    handler: &Handler,
    sources: EventSources,
    request: MountRequest,
    supervisor: Option<Supervisor>,
) -> Result<(), WorkerError> {
    let EventSources { server, admin, signals, resends, registration } = sources;
    let notifier = server.notifier();
    let no_signals = signals.handle();
    let device = request.device.clone();
    let request = Mutex::new(request);
    let controller = Controller { request: &request, supervisor: Mutex::new(supervisor) };
    std::thread::scope(|scope| {
        let (ended, is_ended) = channel();
        scope.spawn(move || {
            // If the kernel does not answer, assume that the inode is open, and delete it on unmount.
            let is_known = |ino| notifier.is_known(handler.node_id(ino)).unwrap_or(true);
            handler.fs.deleter().run(is_known);
        });
        if let Some(PendingResends { session, inherited }) = resends {
            scope.spawn(move || handler.finish_resends(&session, inherited));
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
        handler.fs.unlinked().stop_delete_worker();
        // Closing also ends the background threads, so do it even if serving failed.
        let closed = handler.fs.close();
        served.and(closed.map_err(WorkerError::from))
    })
}
