//! The state that the mounts of all nodes share with the simulation: the disk, the oracle and the verdict.

use std::sync::Arc;

use cluster_engine::dlm::{ClientEvent, ClientRequest};
use threads::simulation::now_ns;

use super::disk::Disk;
use super::history::History;
use super::link::{Lifeline, Link};
use super::mount::file_locks::HeldFileLock;
use super::plan::Plan;
use crate::shared::Shared;

/// Something that a task did, to which the simulation must react.
#[derive(Debug)]
pub enum Notice {
    /// The mount has sent a request to its lock manager.
    Sent(Arc<Link>, ClientRequest),
    /// The lock manager has written to the connection of one of the mount's servers.
    Answered(Lifeline, ClientEvent),
    /// It has shut that connection down.
    HungUp(Lifeline),
    /// The mount's process exits, after a clean unmount if the flag is set.
    Exits(Arc<Link>, bool),
    /// The mount was refused, with this message, because the lock manager could not connect to a member in time.
    Unreachable(Arc<Link>, String),
    Fault(String),
}

/// How far the run has got.
#[derive(Clone, Copy, Debug, Default)]
pub struct Progress {
    /// Workers make a few calls whenever this number rises.
    pub round: u64,
    /// The current round is the last.
    pub is_finishing: bool,
    /// The number of completed calls.
    pub calls: u64,
    /// The virtual time of the latest disk or lock request.
    pub last_request_ns: u64,
    /// The number of completed disk writes, and the node that made the last one.
    pub writes: u64,
    pub last_writer: usize,
    /// The last value used for an inode's tag or a write's stamp.
    pub last_stamp: u32,
    /// The number of calls of `grow` that have not succeeded.
    pub interrupted_grows: u64,
    pub grows: u32,
    pub added_journals: u32,
}

#[derive(Debug)]
pub struct Site {
    pub plan: Plan,
    pub disk: Shared<Disk>,
    pub history: Shared<History>,
    pub progress: Shared<Progress>,
    /// The mount that has frozen the file system.
    pub freezer: Shared<Option<Arc<Link>>>,
    pub file_locks: Shared<Vec<HeldFileLock>>,
    notices: Shared<Vec<Notice>>,
    is_tracing: bool,
}

impl Site {
    pub fn new(plan: Plan, is_tracing: bool) -> Self {
        Self {
            disk: Shared::new(Disk::new(plan.template.image())),
            plan,
            history: Shared::default(),
            progress: Shared::default(),
            freezer: Shared::default(),
            file_locks: Shared::default(),
            notices: Shared::default(),
            is_tracing,
        }
    }

    pub fn progress(&self) -> Progress {
        self.progress.with(|progress| *progress)
    }

    pub fn notify(&self, notice: Notice) {
        self.notices.with(|notices| notices.push(notice));
    }

    pub fn take_notices(&self) -> Vec<Notice> {
        self.notices.with(std::mem::take)
    }

    /// Ends the run because a mount has violated an invariant.
    pub fn fail(&self, link: &Link, what: &str) {
        if !link.is_killed() {
            let node = link.initiator.node;
            let mount = link.initiator.mount;
            self.notify(Notice::Fault(format!("mount {mount} on {node} {what}")));
        }
    }

    pub fn trace(&self, link: &Link, what: impl FnOnce() -> String) {
        if self.is_tracing && !link.is_killed() {
            let node = link.initiator.node;
            let mount = link.initiator.mount;
            println!("{:10.3} ms  mount {mount} on {node} {}", now_ns() as f64 / 1e6, what());
        }
    }
}
