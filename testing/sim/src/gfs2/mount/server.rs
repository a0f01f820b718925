//! The process that serves a mount's FUSE requests. It runs the real `gfs2-fs`, and starts the same threads as the
//! worker of `gfs2-mount`.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use gfs2_fs::{
    Delivery, FileSystem, HandoverKey, HandoverStore, Inheritance, LockDlm, OpenError, Options, Resends,
};
use rustc_hash::FxHashSet;
use threads::Instant;
use threads::simulation::{Process, current_process, spawn};

use super::LOCKSPACE;
use super::device::SimulatedDevice;
use super::kernel::{Kernel, Notifier};
use super::session::Session;
use super::socket::Socket;
use super::supervisor::Supervisor;
use crate::gfs2::link::Link;
use crate::gfs2::site::Site;
use crate::rng::Rng;

/// How often the server checks whether a commit or a quota sync is due.
const TICK: Duration = Duration::from_millis(500);

pub struct Server {
    pub fs: Arc<FileSystem>,
    pub dlm: Arc<LockDlm>,
    pub handover: Arc<dyn HandoverStore>,
    pub resends: Resends,
    pub process: Process,
    /// The requests for which previous servers have changed something.
    completed: FxHashSet<u64>,
}

impl Server {
    pub fn delivery(&self, request: u64, is_resent: bool) -> Delivery {
        match is_resent {
            false => Delivery::New,
            true => Delivery::of_resent(request, &self.completed, Some(&*self.handover)),
        }
    }
}

/// What a server starts with.
struct Start<'a> {
    site: &'a Site,
    link: &'a Link,
    supervisor: &'a Supervisor,
    socket: Box<Socket>,
    device: Box<SimulatedDevice>,
    handover: Arc<dyn HandoverStore>,
}

/// The main thread of a server. It mounts the file system, or continues the mount of a previous server.
pub fn main(site: &Arc<Site>, link: &Arc<Link>, supervisor: &Rc<Supervisor>, rng: Rng) {
    let lifeline = link.lifeline();
    let start = Start {
        site,
        link,
        supervisor,
        socket: Box::new(Socket::new(Arc::clone(site), lifeline.clone())),
        device: Box::new(SimulatedDevice::new(Arc::clone(site), lifeline.clone(), rng)),
        handover: supervisor.handover_store(lifeline),
    };
    let inherited = supervisor.kernel();
    let started = match inherited.clone() {
        None => start.mount().map_err(|why| format!("cannot mount: {why}")),
        Some(kernel) => start.resume(kernel).map_err(|why| format!("cannot resume: {why}")),
    };
    let (server, kernel) = match started {
        Ok((server, kernel)) => (Rc::new(server), kernel),
        Err(why) => return super::exit(site, link, Err(why)),
    };
    site.trace(link, || "is mounted".to_owned());
    start_threads(&Rc::new(Session::new(site, link, supervisor, Arc::clone(&kernel))), &server);
    supervisor.attach(Rc::clone(&server), kernel);
    if inherited.is_some() {
        server.resends.wait(|| supervisor.has_queued_resends());
        site.trace(link, || "has answered the resent requests".to_owned());
        server.fs.end_resends();
    }
}

impl Start<'_> {
    /// Tokens need to be unique only on one node.
    fn token(&self) -> u64 {
        self.link.initiator.mount
    }

    fn mount(self) -> anyhow::Result<(Server, Arc<Kernel>)> {
        let token = self.token();
        let dlm = LockDlm::join(self.socket, LOCKSPACE)?;
        let fs = FileSystem::open_shared(self.device, &self.site.plan.options, Arc::clone(&dlm))?;
        if self.site.plan.has_restarts {
            dlm.allow_resume(token, Arc::clone(&self.handover)).map_err(OpenError::from)?;
            fs.record_operations(self.supervisor.redo_log())?;
        }
        let kernel = Arc::new(Kernel::new(fs.root()?, self.site.plan.has_restarts));
        fs.glocks().set_invalidator(Notifier(Arc::clone(&kernel)));
        Ok((new_server(fs, dlm, self.handover, FxHashSet::default()), kernel))
    }

    fn resume(self, kernel: Arc<Kernel>) -> anyhow::Result<(Server, Arc<Kernel>)> {
        let token = self.token();
        let (dlm, glocks) = LockDlm::resume(self.socket, token, Arc::clone(&self.handover))?;
        let mappings = self.handover.entries().into_iter().filter_map(|(key, _)| match key {
            HandoverKey::Mapping { ino, .. } => Some(ino),
            _ => None,
        });
        let inheritance =
            Inheritance { glocks, redo: self.supervisor.redo_log(), mappings: mappings.collect() };
        let options = Options { read_only: self.supervisor.is_read_only(), ..self.site.plan.options.clone() };
        let notifier = |_| Notifier(Arc::clone(&kernel));
        let (fs, completed) =
            FileSystem::resume_shared(self.device, &options, Arc::clone(&dlm), inheritance, notifier)?;
        Ok((new_server(fs, dlm, self.handover, completed), kernel))
    }
}

fn new_server(
    fs: Arc<FileSystem>,
    dlm: Arc<LockDlm>,
    handover: Arc<dyn HandoverStore>,
    completed: FxHashSet<u64>,
) -> Server {
    Server { fs, dlm, handover, resends: Resends::default(), process: current_process(), completed }
}

fn start_threads(session: &Rc<Session>, server: &Server) {
    let start = |name: &str, work: fn(&Session, &FileSystem)| {
        let session = Rc::clone(session);
        let fs = Arc::clone(&server.fs);
        spawn(name, move || work(&session, &fs));
    };
    // A failure in one of these threads is a withdraw, which the unmount reports.
    start("log-writer", |_, fs| drop(fs.journal().run_log_writer()));
    start("periodic", |session, fs| drop(run_periodic_tasks(session, fs)));
    start("delete", |session, fs| fs.deleter().run(|ino| session.kernel.is_known(ino)));
    start("forget", |session, fs| {
        loop {
            let (ino, lookups) = session.kernel.next_forget();
            session.site.trace(&session.link, || format!("forgets inode {ino}"));
            fs.unlinked().forget(ino, lookups);
        }
    });
}

fn run_periodic_tasks(session: &Session, fs: &FileSystem) -> Result<(), gfs2_fs::Error> {
    let mut committed = Instant::now();
    let mut quotas_synced = Instant::now();
    loop {
        threads::sleep(TICK);
        let is_due = committed.elapsed() >= session.site.plan.commit_interval;
        fs.journal().flush_if_due(is_due)?;
        if is_due {
            committed = Instant::now();
        }
        // The end of a run waits for silence.
        if quotas_synced.elapsed() >= session.site.plan.quota_interval && !session.link.is_idle() {
            quotas_synced = Instant::now();
            fs.quotas().sync()?;
            fs.exchange_statfs()?;
        }
    }
}
