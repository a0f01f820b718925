//! Eager locking: consecutive operations on an inode share one transaction. It ends when the inode is idle, a
//! file is closed, or another client asks for the lock.

use std::collections::BTreeMap;
use std::ops::{Deref, Range};
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::future::join_all;
use gluster_format::Gfid;
use parking_lot::Mutex;

use super::DisperseSet;
use super::claims::EVERYTHING;
use super::transaction::Transaction;
use crate::Result;
use crate::brick_set::BrickSet;
use crate::claims::{Claim, Claims};

/// What an operation does with its range of an inode.
#[derive(Clone, Copy, Eq, PartialEq)]
pub enum Access {
    /// Other clients may read at the same time.
    Read,
    /// Reads, but may have to drop a brick, and so excludes other clients.
    Sync,
    Write,
}

/// The inodes that this client has locked or is waiting for.
#[derive(Default)]
pub struct EagerLocks(Mutex<BTreeMap<Gfid, Weak<EagerLock>>>);

/// One inode's lock. Operations and the idle timer keep it alive.
struct EagerLock {
    set: Arc<DisperseSet>,
    gfid: Gfid,
    claims: Claims,
    /// Locked while a transaction begins or ends.
    current: futures_util::lock::Mutex<Option<Arc<Transaction>>>,
    /// An operation is waiting for an exclusive transaction.
    wants_exclusive: AtomicBool,
    /// An operation has run since the timer's last tick.
    was_used: AtomicBool,
    is_ending: AtomicBool,
    is_held: AtomicBool,
}

/// An operation's part in a transaction. The transaction does not end while it exists.
pub struct Joined {
    transaction: Arc<Transaction>,
    lock: Arc<EagerLock>,
    _claim: Claim,
}

impl Deref for Joined {
    type Target = Transaction;

    fn deref(&self) -> &Transaction {
        &self.transaction
    }
}

impl Drop for Joined {
    fn drop(&mut self) {
        self.lock.was_used.store(true, Relaxed);
        if self.is_broken() || self.lock.set.options.lock_timeout(self.found().is_file()).is_zero() {
            self.lock.end_soon();
        }
    }
}

impl Drop for EagerLock {
    fn drop(&mut self) {
        let all = &mut self.set.eager_locks.0.lock();
        if all.get(&self.gfid).is_some_and(|listed| listed.strong_count() == 0) {
            all.remove(&self.gfid);
        }
    }
}

impl Transaction {
    fn is_usable(&self, access: Access) -> bool {
        let is_hampered =
            self.good().len() < self.set().options.quorum() || !self.contents().undecided.is_empty();
        let may_improve = is_hampered && self.connected().epoch != self.set().transport.epoch();
        !self.is_broken() && !may_improve && (access == Access::Read || self.is_exclusive())
    }
}

impl EagerLock {
    /// Arranges for the end of a transaction that has just begun.
    fn keep(self: &Arc<Self>, transaction: &Arc<Transaction>) {
        self.is_held.store(true, Relaxed);
        // A client that queued before this one was granted the lock causes no notice.
        let is_contended = transaction.is_exclusive() || transaction.lock().had_to_wait();
        let timeout = self.set.options.lock_timeout(transaction.found().is_file());
        if is_contended && transaction.found().locks() > 1 {
            self.end_soon();
        }
        if !timeout.is_zero() {
            let watch = Arc::clone(self).watch(Arc::downgrade(transaction), timeout / 2);
            self.set.transport.spawn(Box::pin(watch));
        }
    }

    /// Ends the transaction once the operations that have begun are done.
    async fn end(&self) {
        let _claim = self.claims.acquire(EVERYTHING, true).await;
        let mut current = self.current.lock().await;
        self.is_ending.store(false, Relaxed);
        if let Some(transaction) = current.take() {
            self.is_held.store(false, Relaxed);
            transaction.end().await;
        }
    }

    fn end_soon(self: &Arc<Self>) {
        if !self.is_ending.swap(true, Relaxed) {
            let lock = Arc::clone(self);
            self.set.transport.spawn(Box::pin(async move { lock.end().await }));
        }
    }

    /// Ends `transaction` when it has been idle for a tick. A brick's contention notice can be lost or switched
    /// off, so a busy transaction looks for waiting clients itself.
    async fn watch(self: Arc<Self>, transaction: Weak<Transaction>, tick: Duration) {
        while self.set.transport.sleep(tick).await.is_ok()
            && let Some(transaction) = transaction.upgrade()
        {
            let is_wanted = self.was_used.swap(false, Relaxed) && {
                let first: BrickSet = transaction.lock().holders().iter().take(1).collect();
                let target = self.set.target(self.gfid);
                let found = self.set.inspect(transaction.connected(), first, &target).await;
                found.iter().flatten().any(|fragment| fragment.locks <= 1)
            };
            if !is_wanted {
                return self.end_soon();
            }
        }
    }
}

impl DisperseSet {
    fn eager_lock(&self, gfid: &Gfid) -> Option<Arc<EagerLock>> {
        self.eager_locks.0.lock().get(gfid).and_then(Weak::upgrade)
    }

    fn eager_lock_or_new(self: &Arc<Self>, gfid: Gfid) -> Arc<EagerLock> {
        let all = &mut self.eager_locks.0.lock();
        all.get(&gfid).and_then(Weak::upgrade).unwrap_or_else(|| {
            let (claims, current, wants_exclusive, was_used, is_ending, is_held) = Default::default();
            let set = Arc::clone(self);
            let lock =
                EagerLock { set, gfid, claims, current, wants_exclusive, was_used, is_ending, is_held };
            let lock = Arc::new(lock);
            all.insert(gfid, Arc::downgrade(&lock));
            lock
        })
    }

    /// Joins this client's transaction on an inode, or begins one. `range` is in stripes, or one of the ranges
    /// in [`super::claims`].
    pub(super) async fn join(
        self: &Arc<Self>,
        gfid: Gfid,
        range: Range<u64>,
        access: Access,
    ) -> Result<Joined> {
        let lock = self.eager_lock_or_new(gfid);
        loop {
            lock.wants_exclusive.fetch_or(access != Access::Read, Relaxed);
            let claim = lock.claims.acquire(range.clone(), access == Access::Write).await;
            let mut current = lock.current.lock().await;
            let transaction = match &*current {
                Some(transaction) if transaction.is_usable(access) => Arc::clone(transaction),
                Some(_) => {
                    drop((current, claim));
                    lock.end().await;
                    continue;
                }
                None => {
                    let is_exclusive = lock.wants_exclusive.swap(false, Relaxed) || access != Access::Read;
                    let transaction = Arc::new(Box::pin(Transaction::begin(self, gfid, is_exclusive)).await?);
                    lock.keep(&transaction);
                    Arc::clone(current.insert(transaction))
                }
            };
            debug_assert!(lock.is_held.load(Relaxed), "a transaction runs that lookups do not know of");
            drop(current);
            return Ok(Joined { transaction, lock, _claim: claim });
        }
    }

    pub(super) fn holds_lock(&self, gfid: &Gfid) -> bool {
        self.eager_lock(gfid).is_some_and(|lock| lock.is_held.load(Relaxed))
    }

    /// A file's size, if this client is writing it and every brick has a good fragment.
    pub fn size_while_writing(&self, gfid: &Gfid) -> Option<u64> {
        let transaction = self.eager_lock(gfid)?.current.try_lock()?.clone()?;
        let is_sound = transaction.is_usable(Access::Write)
            && transaction.good() == self.all()
            && transaction.contents().is_sound();
        is_sound.then(|| transaction.size())
    }

    /// Ends this client's transaction on an inode, if it has one.
    pub async fn end_transaction(&self, gfid: Gfid) {
        if let Some(lock) = self.eager_lock(&gfid) {
            lock.end().await;
        }
    }

    /// Takes a brick that has lost its fragment out of this client's transaction, which would otherwise take a new, empty
    /// copy for the one that it has seen. Does not wait, because the caller may be part of that transaction.
    pub(super) fn forget_fragment(&self, gfid: &Gfid, brick: usize) {
        if let Some(lock) = self.eager_lock(gfid)
            && let Some(transaction) = lock.current.try_lock().and_then(|current| current.clone())
            && transaction.found().present().contains(brick)
        {
            transaction.drop_bricks(BrickSet::one(brick));
            lock.end_soon();
        }
    }

    pub async fn end_transactions(&self) {
        let all: Vec<Gfid> = self.eager_locks.0.lock().keys().copied().collect();
        join_all(all.into_iter().map(|gfid| self.end_transaction(gfid))).await;
    }

    /// Handles a brick's notice that another client wants a lock in `domain`.
    pub fn yield_lock(&self, gfid: &Gfid, domain: &[u8]) {
        if domain == self.name.as_bytes()
            && let Some(lock) = self.eager_lock(gfid)
        {
            lock.end_soon();
        }
    }
}
