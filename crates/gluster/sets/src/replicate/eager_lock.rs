//! Eager locking. After a write, the client keeps the data transaction (lock and dirty mark) open briefly,
//! because more writes usually follow (`cluster.eager-lock`, `cluster.post-op-delay-secs`).

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use futures_channel::oneshot;
use parking_lot::Mutex;

use super::Replicate;
use super::data_transaction::DataTransaction;
use crate::Result;
use crate::claims::{Claim, Claims};
use crate::inode::{Fds, Inode};

/// How long an idle data transaction stays open (`post-op-delay-secs`).
const POST_OP_DELAY: Duration = Duration::from_secs(1);

/// Shares one data transaction among this client's writes to a file on one subvolume.
#[derive(Default)]
pub(super) struct EagerLock {
    state: Mutex<State>,
    claims: Claims,
}

#[derive(Default)]
struct State {
    phase: Phase,
    writes_in_flight: u32,
    /// The idle timer compares this count to detect activity.
    writes_started: u64,
    /// The last write in flight releases the lock.
    should_release: bool,
    has_timer: bool,
    waiting: Vec<oneshot::Sender<()>>,
}

#[derive(Default)]
enum Phase {
    #[default]
    Free,
    /// A task is acquiring or releasing the lock through these descriptors.
    Transition(Fds),
    Held(Arc<DataTransaction>),
}

/// What a task does next in order to join a transaction.
enum JoinStep {
    Joined(Arc<DataTransaction>),
    Begin,
    FinishOutdated(Arc<DataTransaction>),
    Wait(oneshot::Receiver<()>),
}

impl State {
    fn check_invariants(&self) {
        let is_busy = self.writes_in_flight > 0;
        debug_assert!(!is_busy || matches!(self.phase, Phase::Held(_)), "a write has no transaction");
        debug_assert!(is_busy || !self.should_release, "no write is left to release the lock");
        let will_change = self.should_release || matches!(self.phase, Phase::Transition(_));
        debug_assert!(will_change || self.waiting.is_empty(), "a waiting task would never wake");
    }

    /// Returns a receiver that completes when the lock is next acquired or released.
    fn wait(&mut self) -> oneshot::Receiver<()> {
        let (sender, receiver) = oneshot::channel();
        self.waiting.push(sender);
        receiver
    }

    fn enter(&mut self, phase: Phase) {
        self.phase = phase;
        // A send fails only if the waiter was cancelled.
        self.waiting.drain(..).for_each(|waiter| _ = waiter.send(()));
    }

    /// Returns the transaction if it is idle, and the caller must then finish it. Otherwise its last write does.
    fn release(&mut self) -> Option<Arc<DataTransaction>> {
        let Phase::Held(transaction) = &self.phase else { return None };
        self.should_release = self.writes_in_flight > 0;
        let transaction = (!self.should_release).then(|| Arc::clone(transaction))?;
        self.phase = Phase::Transition(transaction.fds().clone());
        Some(transaction)
    }

    fn join(&mut self, fds: &Fds) -> JoinStep {
        match &self.phase {
            Phase::Held(transaction) if !self.should_release && transaction.is_of_current_epoch() => {
                self.writes_in_flight += 1;
                self.writes_started += 1;
                JoinStep::Joined(Arc::clone(transaction))
            }
            Phase::Free => {
                self.phase = Phase::Transition(fds.clone());
                JoinStep::Begin
            }
            _ => self.release().map_or_else(|| JoinStep::Wait(self.wait()), JoinStep::FinishOutdated),
        }
    }
}

impl EagerLock {
    fn update<T>(&self, step: impl FnOnce(&mut State) -> T) -> T {
        let mut state = self.state.lock();
        let outcome = step(&mut state);
        state.check_invariants();
        outcome
    }

    /// Waits for this client's earlier changes of these bytes. A brick executes calls in any order, so two that overlap
    /// could leave the replicas different, with nothing to heal.
    pub async fn claim(&self, bytes: Range<u64>) -> Claim {
        self.claims.acquire(bytes, true).await
    }

    /// Joins the file's open data transaction, or begins one. The caller must [leave](Self::leave) it.
    pub async fn join(&self, set: &Arc<Replicate>, inode: &Inode, fds: &Fds) -> Result<Arc<DataTransaction>> {
        loop {
            match self.update(|state| state.join(fds)) {
                JoinStep::Joined(transaction) => return Ok(transaction),
                JoinStep::Wait(wakeup) => _ = wakeup.await,
                JoinStep::FinishOutdated(transaction) => self.finish(Some(transaction)).await,
                JoinStep::Begin => {
                    let begun = DataTransaction::begin(set, inode.gfid, fds).await;
                    let transaction = begun.inspect_err(|_| self.update(|state| state.enter(Phase::Free)))?;
                    self.update(|state| state.enter(Phase::Held(Arc::new(transaction))));
                }
            }
        }
    }

    /// Ends a write. The transaction stays open for a while, unless the write `ends` it.
    pub async fn leave(self: &Arc<Self>, set: &Arc<Replicate>, inode: &Arc<Inode>, ends: bool) {
        let released = self.update(|state| {
            state.writes_in_flight -= 1;
            let released = if ends || state.should_release { state.release() } else { None };
            if released.is_none() && !std::mem::replace(&mut state.has_timer, true) {
                let timer = Arc::clone(self).release_when_idle(Arc::clone(set), Arc::clone(inode));
                set.transport.spawn(Box::pin(timer));
            }
            released
        });
        self.finish(released).await;
    }

    /// Releases the lock once a whole [`POST_OP_DELAY`] has passed without writes. Holds the inode until then,
    /// so that a later write finds this lock.
    async fn release_when_idle(self: Arc<Self>, set: Arc<Replicate>, _inode: Arc<Inode>) {
        let mut seen = self.update(|state| state.writes_started);
        loop {
            let _ = set.transport.sleep(POST_OP_DELAY).await;
            let released = self.update(|state| {
                let was_used = std::mem::replace(&mut seen, state.writes_started) != seen;
                state.has_timer =
                    (was_used || state.writes_in_flight > 0) && matches!(state.phase, Phase::Held(_));
                (!state.has_timer).then(|| state.release())
            });
            if let Some(released) = released {
                return self.finish(released).await;
            }
        }
    }

    /// Releases the lock, or leaves that to the writes in flight.
    pub async fn release(&self) {
        self.finish(self.update(State::release)).await;
    }

    /// Waits until the lock is not held through `fds`.
    pub async fn release_before_close(&self, fds: &Fds) {
        let step = |state: &mut State| {
            let used = match &state.phase {
                Phase::Free => return None,
                Phase::Transition(used) => used,
                Phase::Held(transaction) => transaction.fds(),
            };
            used.is_same_file(fds).then(|| state.release().ok_or_else(|| state.wait()))
        };
        while let Some(released) = self.update(step) {
            match released {
                Ok(transaction) => return self.finish(Some(transaction)).await,
                Err(wakeup) => _ = wakeup.await,
            }
        }
    }

    async fn finish(&self, released: Option<Arc<DataTransaction>>) {
        if let Some(transaction) = released {
            transaction.finish().await;
            self.update(|state| state.enter(Phase::Free));
        }
    }
}
