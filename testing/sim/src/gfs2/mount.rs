//! The process of one mount. It runs the real `gfs2-fs`, and starts the same threads as `gfs2-mount`. Workers
//! stand for the applications, and call the file system through a model of the kernel.

mod admin;
mod data;
mod device;
pub mod kernel;
mod metadata;
mod names;
pub mod session;
mod socket;

use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use gfs2_fs::{FileSystem, LockDlm};
use threads::Instant;
use threads::simulation::spawn;

use super::link::{Command, Link};
use super::site::{Notice, Site};
use super::workload::Worker;
use crate::rng::Rng;
use device::SimulatedDevice;
use kernel::{Kernel, Notifier};
use session::Session;
use socket::Socket;

pub const LOCKSPACE: &str = "gfs2";

/// How often the daemon checks whether a commit or a quota sync is due.
const TICK: Duration = Duration::from_millis(500);

/// The main thread of a mount's process.
pub fn main(site: &Arc<Site>, link: &Arc<Link>, mut rng: Rng) {
    let served: Result<(), String> = serve(site, link, &mut rng);
    site.trace(link, || format!("exits: {served:?}"));
    if let Err(why) = &served
        && !link.may_be_evicted()
    {
        site.fail(link, why);
    }
    site.notify(Notice::Exits(Arc::clone(link), served.is_ok()));
}

fn serve(site: &Arc<Site>, link: &Arc<Link>, rng: &mut Rng) -> Result<(), String> {
    let socket: Socket = Socket::new(Arc::clone(site), Arc::clone(link));
    let dlm: Arc<LockDlm> =
        LockDlm::join(Box::new(socket), LOCKSPACE).map_err(|why| format!("cannot join: {why}"))?;
    let device: SimulatedDevice =
        SimulatedDevice::new(Arc::clone(site), Arc::clone(link), Rng::new(rng.next(), 0));
    let fs: Arc<FileSystem> = FileSystem::open_shared(Box::new(device), &site.plan.options, dlm)
        .map_err(|why| format!("cannot mount: {why}"))?;
    let kernel: Arc<Kernel> = Arc::new(Kernel::new(fs.root().map_err(|why| format!("cannot mount: {why}"))?));
    fs.set_invalidator(Notifier(Arc::clone(&kernel)));
    site.trace(link, || "is mounted".to_owned());
    let session: Rc<Session> =
        Rc::new(Session { site: Arc::clone(site), link: Arc::clone(link), fs, kernel });
    start_threads(&session);
    let mut is_read_only: bool = false;
    while run_workers(&session, is_read_only, rng) == Command::Remount {
        is_read_only = !is_read_only;
        session.remount(is_read_only);
    }
    session.unmount()
}

fn start_threads(session: &Rc<Session>) {
    let start = |name: &str, work: fn(&Session)| {
        let session: Rc<Session> = Rc::clone(session);
        spawn(name, move || work(&session));
    };
    // A failure in one of these threads is a withdraw, which the main thread reports.
    start("log-writer", |session| drop(session.fs.run_log_writer()));
    start("periodic", |session| drop(run_periodic_tasks(session)));
    start("delete", |session| session.fs.run_delete_worker(|ino| session.kernel.is_known(ino)));
    start("forget", |session| {
        loop {
            let (ino, lookups): (u64, u64) = session.kernel.next_forget();
            session.site.trace(&session.link, || format!("forgets inode {ino}"));
            session.fs.forget(ino, lookups);
        }
    });
}

fn run_periodic_tasks(session: &Session) -> Result<(), gfs2_fs::Error> {
    let (mut committed, mut quotas_synced): (Instant, Instant) = (Instant::now(), Instant::now());
    loop {
        threads::sleep(TICK);
        let is_due: bool = committed.elapsed() >= session.site.plan.commit_interval;
        session.fs.tick(is_due)?;
        if is_due {
            committed = Instant::now();
        }
        // The end of a run waits for silence.
        if quotas_synced.elapsed() >= session.site.plan.quota_interval && !session.link.is_idle() {
            quotas_synced = Instant::now();
            session.fs.sync_quotas()?;
            session.fs.exchange_statfs()?;
        }
    }
}

/// Runs the workers until there is a command, and returns that once they have closed their files.
fn run_workers(session: &Rc<Session>, is_read_only: bool, rng: &mut Rng) -> Command {
    let link: &Link = &session.link;
    let running: Rc<Cell<u64>> = Rc::new(Cell::new(session.site.plan.workers));
    for _ in 0..running.get() {
        let worker: Worker = Worker::new(Rc::clone(session), is_read_only, Rng::new(rng.next(), 0));
        let (session, running): (Rc<Session>, Rc<Cell<u64>>) = (Rc::clone(session), Rc::clone(&running));
        spawn("worker", move || {
            worker.run();
            running.set(running.get() - 1);
            session.link.changed.notify_all();
        });
    }
    link.changed.wait_until(|| running.get() == 0);
    if !link.has_command() && !link.is_disconnected() {
        if is_read_only {
            // The last round is over. Only a writable mount deletes the unlinked files that it has closed.
            return Command::Remount;
        }
        session.kernel.shrink();
        link.set_idle();
    }
    link.changed.wait_until(|| link.has_command() || link.is_disconnected());
    link.take_command().unwrap_or(Command::Unmount)
}
