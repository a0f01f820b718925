//! One mount. Workers stand for the applications, and call the file system through a model of the kernel. The FUSE
//! server is a process of its own, which can be killed and restarted.

mod admin;
mod data;
mod device;
pub mod file_locks;
pub mod kernel;
mod metadata;
mod names;
pub mod server;
pub mod session;
mod socket;
pub mod supervisor;

use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;

use threads::simulation::spawn;

use super::link::{Command, Link};
use super::site::{Notice, Site};
use super::workload::Worker;
use crate::rng::Rng;
use session::Session;
use supervisor::Supervisor;

pub const LOCKSPACE: &str = "gfs2";

/// The main thread of the applications' process. It also runs the administrator's commands.
pub fn main(site: &Arc<Site>, link: &Arc<Link>, supervisor: &Rc<Supervisor>, mut rng: Rng) {
    let session = Rc::new(Session::new(site, link, supervisor, supervisor.wait_for_mount()));
    let mut is_read_only = false;
    while run_workers(&session, is_read_only, &mut rng) == Command::Remount {
        is_read_only = !is_read_only;
        session.remount(is_read_only);
    }
    exit(site, link, session.unmount());
}

fn exit(site: &Site, link: &Arc<Link>, result: Result<(), String>) {
    site.trace(link, || format!("exits: {result:?}"));
    if let Err(why) = &result
        && !link.may_be_evicted()
    {
        if why.starts_with("cannot mount") && why.contains("does not answer on TCP port") {
            site.notify(Notice::Unreachable(Arc::clone(link), why.clone()));
        } else {
            site.fail(link, why);
        }
    }
    site.notify(Notice::Exits(Arc::clone(link), result.is_ok()));
}

/// Runs the workers until there is a command, and returns that once they have closed their files.
fn run_workers(session: &Rc<Session>, is_read_only: bool, rng: &mut Rng) -> Command {
    let link = &session.link;
    let running = Rc::new(Cell::new(session.site.plan.workers));
    for _ in 0..running.get() {
        let worker = Worker::new(Rc::clone(session), is_read_only, Rng::new(rng.next(), 0));
        let session = Rc::clone(session);
        let running = Rc::clone(&running);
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
