//! Eager locking. After a write, the client keeps the data transaction (lock and dirty mark) open briefly,
//! because more writes usually follow (`cluster.eager-lock`, `cluster.post-op-delay-secs`).

use std::sync::Arc;
use std::time::Duration;

use futures_channel::oneshot;
use gluster_format::dict::{Dict, Value};
use gluster_format::fop::{Reply, Request};
use gluster_format::rpc::Caller;
use parking_lot::{Mutex, MutexGuard};

use super::data_transaction::DataTransaction;
use super::{Replicate, Replies};
use crate::Errno;
use crate::inode::{Fds, Inode};

/// How long an idle data transaction stays open (`post-op-delay-secs`).
const POST_OP_DELAY: Duration = Duration::from_secs(1);

/// The xdata key that makes WRITE and FSYNC report the number of locks in a domain. More than one means that
/// another client is waiting.
pub(crate) const LOCK_COUNT_REQUEST_KEY: &str = "glusterfs.inodelk-dom-count";
const LOCK_COUNT_KEY: &str = "glusterfs.inodelk-count";

/// Shares one data transaction among this client's writes to a file on one subvolume.
#[derive(Debug, Default)]
pub(crate) struct EagerLock(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    phase: Phase,
    /// The number of writes in flight.
    in_flight: u32,
    /// The number of writes started so far. The idle timer compares it to detect activity.
    writes_started: u64,
    /// Release the lock as soon as no write is in flight.
    should_release: bool,
    /// The idle timer task is running.
    has_timer: bool,
    waiting: Vec<oneshot::Sender<()>>,
}

#[derive(Debug, Default)]
enum Phase {
    #[default]
    Free,
    /// An async task is acquiring or releasing the eager lock through these brick descriptors.
    Transition(Fds),
    Held(Arc<DataTransaction>),
}

impl State {
    /// Returns a receiver that completes when the eager lock next changes phase, for example from being
    /// acquired to being held.
    fn wait(&mut self) -> oneshot::Receiver<()> {
        let (sender, receiver) = oneshot::channel();
        self.waiting.push(sender);
        receiver
    }

    /// Takes the open data transaction out of the eager lock, if one is held. The caller must then finish the
    /// transaction.
    fn take(&mut self) -> Option<Arc<DataTransaction>> {
        match std::mem::take(&mut self.phase) {
            Phase::Held(transaction) => {
                self.phase = Phase::Transition(transaction.fds.clone());
                self.should_release = false;
                Some(transaction)
            }
            other => {
                self.phase = other;
                None
            }
        }
    }
}

impl EagerLock {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock()
    }

    /// Changes the state of the eager lock, such as from being acquired to being held, and wakes all tasks
    /// that wait for a change.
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
    /// replies. Each attempt is sent only if `precondition` holds then.
    pub async fn write<'r>(
        self: &Arc<Self>,
        (inode, fds): (&Arc<Inode>, &Fds),
        caller: &Caller<'_>,
        payload: &[u8],
        precondition: impl Fn() -> Result<(), Errno>,
        request: impl Fn(usize) -> Request<'r>,
    ) -> Result<Replies, Errno> {
        loop {
            precondition()?;
            let epoch = self.transport.epoch();
            match self.try_to_write((inode, fds), caller, payload, &precondition, &request).await {
                // The set of connected bricks has changed, so retry. Bricks that have already applied the
                // write apply it again.
                Err(Errno::IO | Errno::NOTCONN) if self.transport.epoch() != epoch => {}
                outcome => return outcome,
            }
        }
    }

    async fn try_to_write<'r>(
        self: &Arc<Self>,
        (inode, fds): (&Arc<Inode>, &Fds),
        caller: &Caller<'_>,
        payload: &[u8],
        precondition: impl Fn() -> Result<(), Errno>,
        request: impl Fn(usize) -> Request<'r>,
    ) -> Result<Replies, Errno> {
        if self.bricks.len() == 1 {
            let mut replies = self.call(self.all(), caller, payload, &request).await;
            self.fail_short_writes(&mut replies, None, caller, payload, request).await;
            return if replies.succeeded().is_empty() { Err(replies.error()) } else { Ok(replies) };
        }
        self.healer().refuse_split_brain(inode).await?;
        let transaction = self.join_transaction(inode, fds).await?;
        let outcome = match precondition() {
            Ok(()) => self.write_in_transaction(&transaction, caller, payload, request).await,
            Err(errno) => Err(errno),
        };
        let is_contended = |replies: &Replies| {
            replies.successes().any(|(_, answer)| {
                let locks = answer
                    .decode::<Reply<'_, ()>>()
                    .ok()
                    .and_then(|(reply, _)| reply.xdata.number(LOCK_COUNT_KEY));
                locks.is_some_and(|count| count > 1)
            })
        };
        let keeps_lock = outcome
            .as_ref()
            .is_ok_and(|replies| replies.succeeded() == transaction.marked && !is_contended(replies));
        self.leave_transaction(inode, !keeps_lock).await;
        outcome
    }

    /// Releases the eager lock if it was taken through `fds`, so that they can be closed. Waits for writes in
    /// flight.
    pub async fn release_before_close(self: &Arc<Self>, inode: &Inode, fds: &Fds) {
        let eager_lock = inode.eager_lock::<EagerLock>(self.index);
        loop {
            let wakeup = {
                let mut state = eager_lock.state();
                match &state.phase {
                    Phase::Held(transaction) if transaction.fds.is_same_file(fds) && state.in_flight == 0 => {
                        break;
                    }
                    Phase::Held(transaction) if transaction.fds.is_same_file(fds) => {
                        state.should_release = true
                    }
                    Phase::Transition(used) if used.is_same_file(fds) => {}
                    _ => return,
                }
                state.wait()
            };
            // Check the state again, whatever woke us.
            let _ = wakeup.await;
        }
        self.release_eager_lock(inode).await;
    }

    /// Releases the eager lock, or marks it for release if writes are in flight. Called on flush and fsync,
    /// so that the application then finds no lock of this client on the file.
    pub async fn release_eager_lock(self: &Arc<Self>, inode: &Inode) {
        let eager_lock = inode.eager_lock::<EagerLock>(self.index);
        let transaction = {
            let mut state = eager_lock.state();
            if state.in_flight > 0 {
                state.should_release = true;
                return;
            }
            state.take()
        };
        if let Some(transaction) = transaction {
            self.release(inode, &transaction).await;
        }
    }

    /// Joins the file's open data transaction, or starts one.
    async fn join_transaction(&self, inode: &Inode, fds: &Fds) -> Result<Arc<DataTransaction>, Errno> {
        let eager_lock = inode.eager_lock::<EagerLock>(self.index);
        loop {
            let mut outdated = None;
            let wakeup = {
                let mut state = eager_lock.state();
                match &state.phase {
                    Phase::Held(transaction)
                        if !state.should_release && transaction.connected.epoch == self.transport.epoch() =>
                    {
                        let transaction = Arc::clone(transaction);
                        state.in_flight += 1;
                        state.writes_started += 1;
                        return Ok(transaction);
                    }
                    Phase::Held(_) if state.in_flight == 0 => {
                        outdated = state.take();
                        None
                    }
                    Phase::Held(_) => {
                        state.should_release = true;
                        Some(state.wait())
                    }
                    Phase::Free => {
                        state.phase = Phase::Transition(fds.clone());
                        None
                    }
                    Phase::Transition(_) => Some(state.wait()),
                }
            };
            if let Some(wakeup) = wakeup {
                // Check the state again, whatever woke us.
                let _ = wakeup.await;
                continue;
            }
            if let Some(transaction) = outdated {
                self.release(inode, &transaction).await;
                continue;
            }
            match self.lock_and_pre_op(inode.gfid, fds).await {
                Ok(transaction) => eager_lock.enter(Phase::Held(Arc::new(transaction))),
                Err(errno) => {
                    eager_lock.enter(Phase::Free);
                    return Err(errno);
                }
            }
        }
    }

    async fn leave_transaction(self: &Arc<Self>, inode: &Arc<Inode>, ends: bool) {
        let eager_lock = inode.eager_lock::<EagerLock>(self.index);
        let transaction = {
            let mut state = eager_lock.state();
            state.in_flight -= 1;
            state.should_release |= ends;
            if state.should_release && state.in_flight == 0 {
                state.take()
            } else {
                if !std::mem::replace(&mut state.has_timer, true) {
                    let (replicate, inode) = (Arc::clone(self), Arc::clone(inode));
                    self.transport.spawn(Box::pin(async move { replicate.release_when_idle(&inode).await }));
                }
                None
            }
        };
        if let Some(transaction) = transaction {
            self.release(inode, &transaction).await;
        }
    }

    /// Releases the inode's eager lock once a whole [`POST_OP_DELAY`] has passed without writes.
    async fn release_when_idle(&self, inode: &Inode) {
        let eager_lock = inode.eager_lock::<EagerLock>(self.index);
        let mut seen = eager_lock.state().writes_started;
        loop {
            let _ = self.transport.sleep(POST_OP_DELAY).await;
            let transaction = {
                let mut state = eager_lock.state();
                if state.writes_started == seen && state.in_flight == 0
                    || !matches!(state.phase, Phase::Held(_))
                {
                    state.has_timer = false;
                    state.take()
                } else {
                    seen = state.writes_started;
                    continue;
                }
            };
            if let Some(transaction) = transaction {
                self.release(inode, &transaction).await;
            }
            return;
        }
    }

    async fn release(&self, inode: &Inode, transaction: &DataTransaction) {
        self.finish_data_transaction(transaction).await;
        inode.eager_lock::<EagerLock>(self.index).enter(Phase::Free);
    }

    /// The xdata for WRITE and FSYNC, which asks whether other clients are waiting for the lock.
    pub fn write_xdata(&self) -> Dict<'static> {
        if self.bricks.len() == 1 {
            return Dict::default();
        }
        Dict::from_iter([(LOCK_COUNT_REQUEST_KEY.as_bytes().to_vec(), Value::text(&self.name))])
    }
}
