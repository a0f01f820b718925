//! The connection that DHT has to a disperse set, and the locks that DHT takes through it.
//!
//! DHT expects locks and descriptors to last exactly as long as the connection. The set's connection therefore ends,
//! and everything is released, when too few bricks are left or a lock has lost too many.

use std::sync::Arc;
use std::sync::atomic::AtomicI32;
use std::sync::atomic::Ordering::Relaxed;

use gluster_format::rpc::Caller;
use parking_lot::Mutex;

use super::brick_lock::{BrickLock, LockId, Scope};
use super::{DisperseSet, WHOLE};
use crate::brick_set::BrickSet;
use crate::connection_snapshot::{ConnectionSnapshot, SetConnection};
use crate::errno::ensure;
use crate::healer_client::HEALER_PID;
use crate::lock::{HeldLocks, Lock};
use crate::{Errno, Result};

#[derive(Default)]
pub struct Session {
    state: Mutex<State>,
    /// The pid in the requests for DHT's locks.
    lock_pid: AtomicI32,
}

#[derive(Default)]
struct State {
    /// The transport's epoch for which `is_connected` was determined.
    epoch: Option<u64>,
    is_connected: bool,
    /// The number of connections that have ended.
    generation: u32,
    locks: Vec<BrickLock>,
}

impl SetConnection for DisperseSet {
    fn number(&self) -> Option<u32> {
        self.connection()
    }
}

impl DisperseSet {
    /// The number of the current connection to the set, as [`crate::Transport::connection`] defines it.
    pub(super) fn connection(&self) -> Option<u32> {
        let epoch = self.transport.epoch();
        let mut state = self.session.state.lock();
        if state.epoch != Some(epoch) {
            let is_connected = self.is_served_by(|number| self.transport.connection(number).is_some());
            let has_lost_lock = state.locks.iter().any(|lock| lock.holders().len() < self.data_bricks());
            if state.is_connected && !is_connected || has_lost_lock {
                state.generation += 1;
                for lock in state.locks.drain(..) {
                    self.transport.spawn(Box::pin(self.unlock_bricks(&lock)));
                }
                self.files.close_all();
            }
            state.epoch = Some(epoch);
            state.is_connected = is_connected;
        }
        debug_assert!(state.is_connected || state.locks.is_empty(), "a lock outlives its connection");
        state.is_connected.then_some(state.generation)
    }

    /// The number of the current connection. Fails with ENOTCONN if too few bricks are connected.
    pub(super) fn require_connection(&self) -> Result<u32> {
        self.connection().ok_or(Errno::NOTCONN)
    }

    /// Repeats a read or write that has failed while bricks connected or disconnected.
    pub(super) async fn until_steady<T, F>(&self, attempt: impl Fn() -> F) -> Result<T>
    where
        F: Future<Output = Result<T>>,
    {
        loop {
            let epoch = self.transport.epoch();
            match attempt().await {
                Err(Errno::IO | Errno::NOTCONN) if self.transport.epoch() != epoch => {}
                outcome => return outcome,
            }
        }
    }

    pub fn up(&self) -> BrickSet {
        self.connection().map_or(BrickSet::NONE, |_| WHOLE)
    }

    pub fn snapshot_connections(self: &Arc<Self>) -> ConnectionSnapshot {
        ConnectionSnapshot::of_set(self.transport.epoch(), Arc::<Self>::clone(self))
    }

    pub fn may_retake_locks(&self, holders: BrickSet) -> bool {
        !self.options.has_strict_locks || !holders.is_empty()
    }

    pub fn lock_as_internal_client(&self, pid: i32) {
        self.session.lock_pid.store(pid, Relaxed);
    }

    pub async fn lock<'a>(self: &Arc<Self>, locks: Vec<Lock<'a>>) -> Result<HeldLocks<'a>> {
        self.lock_with_pid(self.session.lock_pid.load(Relaxed), locks).await
    }

    pub async fn lock_without_delaying_unlink<'a>(self: &Arc<Self>, lock: Lock<'a>) -> Result<HeldLocks<'a>> {
        self.lock_with_pid(HEALER_PID, vec![lock]).await
    }

    async fn lock_with_pid<'a>(self: &Arc<Self>, pid: i32, locks: Vec<Lock<'a>>) -> Result<HeldLocks<'a>> {
        let owner = self.new_owner(pid);
        let connected = self.snapshot_connections();
        ensure(connected.is_still_connected(0), Errno::NOTCONN)?;
        let mut held = HeldLocks { owner, members: WHOLE, connected, locks: Vec::new() };
        for lock in locks {
            if let Err(errno) = self.lock_one(&held, &lock).await {
                self.unlock(held);
                return Err(errno);
            }
            held.locks.push((lock, WHOLE));
        }
        Ok(held)
    }

    /// Fails with ENOTCONN if the connection of the `held` locks has ended by the time that the lock is granted.
    async fn lock_one(&self, held: &HeldLocks<'_>, lock: &Lock<'_>) -> Result<()> {
        let granted = self.lock_bricks(self.lock_id(&held.owner, lock), lock.kind(), true).await?;
        if !held.connected.is_still_connected(0) {
            self.unlock_bricks(&granted).await;
            return Err(Errno::NOTCONN);
        }
        {
            let mut state = self.session.state.lock();
            state.locks.push(granted);
            // A brick may have disconnected since the check.
            state.epoch = None;
        }
        ensure(held.connected.is_still_connected(0), Errno::NOTCONN)
    }

    fn lock_id(&self, owner: &Caller<'static>, lock: &Lock<'_>) -> LockId {
        let (domain, scope) = match *lock {
            Lock::Inode { domain, range: (start, length), .. } => (domain, Scope::Bytes(start, length)),
            Lock::Open { domain, start, .. } => (domain, Scope::Bytes(start, 0)),
            Lock::Entry { domain, name, .. } => (domain, Scope::Name(name.to_vec())),
        };
        // Rebalance locks in the subvolume's own domain, which would block this layer's transactions.
        let suffix = if domain == self.name { ":dht" } else { "" };
        LockId { gfid: lock.inode(), domain: [domain, suffix].concat().into(), scope, owner: owner.clone() }
    }

    /// Takes one of DHT's locks out of the session, unless the end of its connection has released it.
    fn forget_lock(&self, owner: &Caller<'static>, lock: &Lock<'_>) -> Option<BrickLock> {
        self.connection()?;
        let id = self.lock_id(owner, lock);
        let locks = &mut self.session.state.lock().locks;
        Some(locks.swap_remove(locks.iter().position(|lock| *lock.id() == id)?))
    }

    pub fn unlock(&self, held: HeldLocks<'_>) {
        for (lock, _) in held.locks.iter().rev() {
            if let Some(granted) = self.forget_lock(&held.owner, lock) {
                self.transport.spawn(Box::pin(self.unlock_bricks(&granted)));
            }
        }
    }

    pub async fn unlock_one(&self, owner: &Caller<'static>, copies: BrickSet, lock: &Lock<'_>) {
        if !copies.is_empty()
            && let Some(granted) = self.forget_lock(owner, lock)
        {
            self.unlock_bricks(&granted).await;
        }
    }
}
