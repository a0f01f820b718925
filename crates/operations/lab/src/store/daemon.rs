//! The store's worker process, which serves the FUSE file system and the control socket.

use std::convert::Infallible;
use std::sync::Arc;
use std::thread;

use control::{Peer, Server};
use fuse::Session;

use super::files::Volumes;
use super::parked::Parked;
use super::supervisor::{Descriptors, ExitPipe};
use super::watch::DiskWatcher;
use super::{Reply, Request, RequestError, fuse_server};
use crate::error::{Context, Error, Result};
use crate::layout::Lab;
use crate::process::Process;

/// The prctl(2) option that marks a process as part of the block I/O path (`linux/prctl.h`).
const PR_SET_IO_FLUSHER: libc::c_int = 57;

/// The state shared by the threads of the FUSE daemon that serves the virtual disks of the test lab.
struct Worker {
    volumes: Volumes,
    parked: Parked,
    watch: Arc<DiskWatcher>,
    /// The FUSE session through which size changes are sent to the kernel.
    notifications: Session,
    farewell: Arc<ExitPipe>,
}

/// Runs the worker process of the lab's volume daemon until it is killed or the FUSE file system is
/// unmounted. If it replaces a dead worker (`successor`), first asks the kernel to resend unanswered
/// requests.
pub fn run(lab: &Lab, kept: Descriptors, farewell: Arc<ExitPipe>, successor: bool) -> Result<Infallible> {
    lock_memory();
    abort_on_panic();
    let Descriptors { server, sessions } = kept;
    let notifications =
        fuse_server::reply_session(&sessions[0]).context(|| "duplicate the FUSE device".into())?;
    let watch = Arc::new(DiskWatcher::new(lab.clone())?);
    let volumes = Volumes::new(lab.clone());
    let worker = Arc::new(Worker { volumes, parked: Parked::default(), watch, notifications, farewell });
    for session in sessions {
        worker.spawn("fuse", move |worker| {
            fuse_server::serve(session, &worker.volumes, &worker.parked).context(|| "serve volumes".into())
        })?;
    }
    worker.spawn("parked", |worker| worker.parked.run().context(|| "serve volumes".into()))?;
    if successor {
        worker
            .notifications
            .notifier()
            .resend()
            .context(|| "ask the kernel to resend unanswered requests".into())?;
    }
    if let Err(error) = worker.watch.refresh() {
        // A problem with one server must not keep the others from their volumes.
        eprintln!("{error}");
    }
    worker.spawn("partitions", |worker| worker.watch.run())?;
    worker.listen(&server)
}

impl Worker {
    /// Starts a thread of the lab's volume daemon. When the thread ends, the whole daemon exits, so that I/O
    /// to volumes fails instead of hanging.
    fn spawn(
        self: &Arc<Self>,
        name: &str,
        work: impl FnOnce(&Self) -> Result<()> + Send + 'static,
    ) -> Result<()> {
        let worker = self.clone();
        let until_end = move || {
            if let Err(error) = work(&worker) {
                eprintln!("lockstep lab store: {error}");
            }
            worker.farewell.exit()
        };
        let spawned = thread::Builder::new().name(name.into()).spawn(until_end);
        spawned.map(drop).context(|| "start a thread".into())
    }

    fn listen(self: &Arc<Self>, server: &Server) -> Result<Infallible> {
        let handler =
            |_: Peer, request: Request| -> Reply { self.handle(request).map_err(RequestError::from) };
        server.serve(handler).context(|| "serve the store's socket".into())?;
        Err(Error::refused("the store's socket is closed"))
    }

    fn handle(self: &Arc<Self>, request: Request) -> Result<bool> {
        let of = |volume| move || format!("volume {volume}");
        match request {
            Request::Refresh => self.watch.refresh()?,
            Request::Cut(volume) => {
                self.volumes.cut(volume).context(of(volume))?;
                // Hung requests now fail, so that processes blocked on them can be killed.
                self.parked.release(volume);
            }
            Request::Restore { volume, generation } => self.volumes.restore(volume, generation),
            Request::Close(volume) => self.volumes.close(volume),
            Request::ReadFaults(volume) => {
                self.volumes.read_faults(volume).context(of(volume))?;
                self.parked.release(volume);
            }
            Request::Freeze { volume, requester } => self.freeze(volume, requester)?,
            Request::Thaw(volume) => self.thaw(volume),
            Request::Resize(volume) => {
                for node in self.volumes.resize(volume).context(of(volume))? {
                    // Invalidate only the attributes; cached data is still valid.
                    self.notifications.notifier().invalidate_inode(node, -1, 0).context(of(volume))?;
                }
            }
            Request::ExchangeByte { volume, at, expected, new } => {
                return self.volumes.exchange_byte(volume, at, expected, new).context(of(volume));
            }
        }
        Ok(true)
    }

    /// Suspends writes to a virtual disk of the test lab, and resumes them when the requesting process `tool`
    /// exits.
    fn freeze(self: &Arc<Self>, volume: uuid::Uuid, tool: Process) -> Result<()> {
        let Some(alive) = tool.pidfd() else {
            return Err(Error::refused("the process that requested the freeze has exited"));
        };
        self.volumes.freeze(volume, true);
        let worker = self.clone();
        let watch = move || {
            let mut fds = [rustix::event::PollFd::new(&alive, rustix::event::PollFlags::IN)];
            let _ = rustix::io::retry_on_intr(|| rustix::event::poll(&mut fds, None));
            worker.thaw(volume);
        };
        // The requester holds the lab's lock, so no other process can have frozen the volume since.
        let spawned = thread::Builder::new().name("freeze".into()).spawn(watch);
        spawned.map(drop).context(|| "start a thread".into()).inspect_err(|_| self.thaw(volume))
    }

    fn thaw(&self, volume: uuid::Uuid) {
        self.volumes.freeze(volume, false);
        self.parked.release(volume);
    }
}

/// Locks the memory of the volume daemon's worker process and marks the process as an I/O flusher.
///
/// If the worker is killed while the kernel copies a request into a page that is not resident, the request
/// fails instead of being resent. The flusher mark keeps the worker from waiting for writeback, which itself
/// waits for the worker.
fn lock_memory() {
    // SAFETY: neither call takes a pointer. Both are best effort.
    unsafe {
        libc::mlockall(libc::MCL_CURRENT | libc::MCL_FUTURE | libc::MCL_ONFAULT);
        libc::prctl(PR_SET_IO_FLUSHER, 1, 0, 0, 0);
    }
}

/// Makes a panic abort the volume daemon's worker process. A dead thread would leave its FUSE requests
/// hanging, whereas a new worker receives them again.
fn abort_on_panic() {
    let previous = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        previous(panic);
        std::process::abort();
    }));
}
