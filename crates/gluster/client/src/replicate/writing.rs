//! Eager locking. After a write, the client keeps the data transaction (lock and dirty mark) open briefly,
//! because more writes usually follow (`cluster.eager-lock`, `cluster.post-op-delay-secs`).

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_channel::oneshot;
use gluster_format::dict::{Dict, Value};
use gluster_format::fop::{Reply, Request};
use gluster_format::rpc::Caller;

use super::grip::Grip;
use super::{Answers, Replicate};
use crate::Errno;
use crate::inode::{Fds, Inode};

/// How long an idle data transaction stays open (`post-op-delay-secs`).
const KEPT: Duration = Duration::from_secs(1);

/// The xdata key that makes WRITE and FSYNC report the number of locks in a domain. More than one means that
/// another client is waiting.
pub(crate) const LOCKS_OF: &str = "glusterfs.inodelk-dom-count";
const LOCKS: &str = "glusterfs.inodelk-count";

/// Shares one data transaction among this client's writes to a file on one subvolume.
#[derive(Debug, Default)]
pub(crate) struct Writing(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    phase: Phase,
    /// The number of writes in flight.
    users: u32,
    /// The number of writes started so far. The idle timer compares it to detect activity.
    count: u64,
    /// Release the lock as soon as no write is in flight.
    ends: bool,
    /// The idle timer task is running.
    is_watched: bool,
    waiting: Vec<oneshot::Sender<()>>,
}

#[derive(Debug, Default)]
enum Phase {
    #[default]
    Free,
    /// A task is acquiring or releasing the lock through these descriptors.
    Changes(Fds),
    Held(Arc<Grip>),
}

impl State {
    /// Returns a receiver that completes at the next phase change.
    fn wait(&mut self) -> oneshot::Receiver<()> {
        let (sender, receiver) = oneshot::channel();
        self.waiting.push(sender);
        receiver
    }

    /// Takes the held transaction, if any. The caller must then release it.
    fn take(&mut self) -> Option<Arc<Grip>> {
        match std::mem::take(&mut self.phase) {
            Phase::Held(grip) => {
                self.phase = Phase::Changes(grip.fds.clone());
                self.ends = false;
                Some(grip)
            }
            other => {
                self.phase = other;
                None
            }
        }
    }
}

impl Writing {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Switches to `phase` and wakes all waiters.
    fn enter(&self, phase: Phase) {
        let mut state = self.state();
        state.phase = phase;
        for waiter in state.waiting.drain(..) {
            // A send fails only if the waiter was cancelled.
            let _ = waiter.send(());
        }
    }
}

impl Replicate {
    /// Runs an operation that changes a file's data within a data transaction, and returns the bricks'
    /// replies.
    pub async fn write<'r>(
        self: &Arc<Self>,
        (inode, fds): (&Arc<Inode>, &Fds),
        caller: &Caller<'_>,
        payload: &[u8],
        request: impl Fn(usize) -> Request<'r>,
    ) -> Result<Answers, Errno> {
        loop {
            let epoch = self.port.epoch();
            match self.try_to_write((inode, fds), caller, payload, &request).await {
                // The set of connected bricks has changed, so retry. Bricks that have already applied the
                // write apply it again.
                Err(Errno::IO | Errno::NOTCONN) if self.port.epoch() != epoch => {}
                outcome => return outcome,
            }
        }
    }

    async fn try_to_write<'r>(
        self: &Arc<Self>,
        (inode, fds): (&Arc<Inode>, &Fds),
        caller: &Caller<'_>,
        payload: &[u8],
        request: impl Fn(usize) -> Request<'r>,
    ) -> Result<Answers, Errno> {
        if self.bricks.len() == 1 {
            let answers = self.ask(self.all(), caller, payload, request).await;
            return if answers.succeeded().is_empty() { Err(answers.error()) } else { Ok(answers) };
        }
        self.refuse_split_brain(inode).await?;
        let grip = self.begin(inode, fds).await?;
        let outcome = self.change_gripped(&grip, caller, payload, request).await;
        let has_rivals = |answers: &Answers| {
            answers.each().any(|(_, answer)| {
                let locks =
                    answer.read::<Reply<'_, ()>>().ok().and_then(|(reply, _)| reply.xdata.number(LOCKS));
                locks.is_some_and(|count| count > 1)
            })
        };
        let goes_on =
            outcome.as_ref().is_ok_and(|answers| answers.succeeded() == grip.marked && !has_rivals(answers));
        self.finish(inode, !goes_on).await;
        outcome
    }

    /// Releases the eager lock if it was taken through `fds`, so that they can be closed. Waits for writes in
    /// flight.
    pub async fn let_go(self: &Arc<Self>, inode: &Inode, fds: &Fds) {
        let writing = inode.writing(self.at);
        loop {
            let waits = {
                let mut state = writing.state();
                match &state.phase {
                    Phase::Held(grip) if grip.fds.is_same_file(fds) && state.users == 0 => break,
                    Phase::Held(grip) if grip.fds.is_same_file(fds) => state.ends = true,
                    Phase::Changes(used) if used.is_same_file(fds) => {}
                    _ => return,
                }
                state.wait()
            };
            // Check the state again, whatever woke us.
            let _ = waits.await;
        }
        self.end_writing(inode).await;
    }

    /// Releases the eager lock, or marks it for release if writes are in flight. Called on flush and fsync,
    /// so that the application then finds no lock of this client on the file.
    pub async fn end_writing(self: &Arc<Self>, inode: &Inode) {
        let writing = inode.writing(self.at);
        let grip = {
            let mut state = writing.state();
            if state.users > 0 {
                state.ends = true;
                return;
            }
            state.take()
        };
        if let Some(grip) = grip {
            self.give_back(inode, &grip).await;
        }
    }

    /// Joins the file's open data transaction, or starts one.
    async fn begin(&self, inode: &Inode, fds: &Fds) -> Result<Arc<Grip>, Errno> {
        let writing = inode.writing(self.at);
        loop {
            let mut forgotten = None;
            let waits = {
                let mut state = writing.state();
                match &state.phase {
                    Phase::Held(grip) if !state.ends && grip.connected.epoch == self.port.epoch() => {
                        let grip = Arc::clone(grip);
                        state.users += 1;
                        state.count += 1;
                        return Ok(grip);
                    }
                    Phase::Held(_) if state.users == 0 => {
                        forgotten = state.take();
                        None
                    }
                    Phase::Held(_) => {
                        state.ends = true;
                        Some(state.wait())
                    }
                    Phase::Free => {
                        state.phase = Phase::Changes(fds.clone());
                        None
                    }
                    Phase::Changes(_) => Some(state.wait()),
                }
            };
            if let Some(waits) = waits {
                // Check the state again, whatever woke us.
                let _ = waits.await;
                continue;
            }
            if let Some(grip) = forgotten {
                self.give_back(inode, &grip).await;
                continue;
            }
            match self.grip(inode.gfid, fds).await {
                Ok(grip) => writing.enter(Phase::Held(Arc::new(grip))),
                Err(errno) => {
                    writing.enter(Phase::Free);
                    return Err(errno);
                }
            }
        }
    }

    async fn finish(self: &Arc<Self>, inode: &Arc<Inode>, ends: bool) {
        let writing = inode.writing(self.at);
        let grip = {
            let mut state = writing.state();
            state.users -= 1;
            state.ends |= ends;
            if state.ends && state.users == 0 {
                state.take()
            } else {
                if !std::mem::replace(&mut state.is_watched, true) {
                    let (replicate, inode) = (Arc::clone(self), Arc::clone(inode));
                    self.port.spawn(Box::pin(async move { replicate.watch(&inode).await }));
                }
                None
            }
        };
        if let Some(grip) = grip {
            self.give_back(inode, &grip).await;
        }
    }

    /// The idle timer: releases the lock after a whole [`POST_OP_DELAY`] without writes.
    async fn watch(&self, inode: &Inode) {
        let writing = inode.writing(self.at);
        let mut seen = writing.state().count;
        loop {
            let _ = self.port.sleep(KEPT).await;
            let grip = {
                let mut state = writing.state();
                if state.count == seen && state.users == 0 || !matches!(state.phase, Phase::Held(_)) {
                    state.is_watched = false;
                    state.take()
                } else {
                    seen = state.count;
                    continue;
                }
            };
            if let Some(grip) = grip {
                self.give_back(inode, &grip).await;
            }
            return;
        }
    }

    async fn give_back(&self, inode: &Inode, grip: &Grip) {
        self.release_grip(grip).await;
        inode.writing(self.at).enter(Phase::Free);
    }

    /// The xdata for WRITE and FSYNC, which asks whether other clients are waiting for the lock.
    pub fn wishes_of_write(&self) -> Dict<'static> {
        if self.bricks.len() == 1 {
            return Dict::default();
        }
        Dict::from_iter([(LOCKS_OF.as_bytes().to_vec(), Value::text(&self.name))])
    }
}
