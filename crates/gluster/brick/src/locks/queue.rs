//! The granted and blocked queues that INODELK and ENTRYLK share. Blocked requests are granted in arrival
//! order.

use std::collections::VecDeque;
use std::time::Instant;

use gluster_format::Gfid;
use rustix::io::Errno;

use super::{CHECKED_WAITERS_MAX, LockRequest, LockResult};
use crate::callback::Upcall;
use crate::response::PendingReply;

pub trait Lock {
    /// Whether the two locks cannot be granted at the same time.
    fn conflicts(&self, other: &Self) -> bool;
    fn is_of_same_owner(&self, other: &Self) -> bool;
    /// Builds the contention upcall for this lock's holder, if the lock type has one.
    fn contention_upcall(&self, _gfid: Gfid, _domain: &[u8]) -> Option<Upcall> {
        None
    }
}

/// A granted lock, with the time of its last contention upcall.
#[derive(Debug)]
struct Granted<L> {
    lock: L,
    notified_at: Option<Instant>,
}

/// The granted and blocked locks of one inode in one domain.
#[derive(Debug)]
pub struct Queue<L> {
    held: Vec<Granted<L>>,
    waiting: VecDeque<(L, PendingReply)>,
}

impl<L> Default for Queue<L> {
    fn default() -> Self {
        Self { held: Vec::new(), waiting: VecDeque::new() }
    }
}

impl<L: Lock> Queue<L> {
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The number of locks that are granted, plus the number of lock requests that are blocked.
    pub fn len(&self) -> usize {
        self.held.len() + self.waiting.len()
    }

    /// Iterates over granted locks (with `true`), then blocked ones (with `false`).
    pub fn all(&self) -> impl Iterator<Item = (&L, bool)> {
        let waiting = self.waiting.iter().map(|(lock, _)| (lock, false));
        self.held.iter().map(|held| (&held.lock, true)).chain(waiting)
    }

    pub fn count(&self, is_selected: impl Fn(&L) -> bool) -> usize {
        self.all().filter(|(lock, _)| is_selected(lock)).count()
    }

    /// Whether `lock` conflicts with no granted lock and none of the first `earlier` blocked ones. An owner
    /// that already holds a lock skips the queue, because the blocked requests may be waiting for that owner.
    fn can_grant(&self, lock: &L, earlier: usize) -> bool {
        let is_holder = self.held.iter().any(|held| held.lock.is_of_same_owner(lock));
        self.held.iter().all(|held| !lock.conflicts(&held.lock))
            && (is_holder || self.waiting.iter().take(earlier).all(|(other, _)| !lock.conflicts(other)))
    }

    fn grant(&mut self, lock: L) {
        debug_assert!(self.held.iter().all(|held| !held.lock.conflicts(&lock)), "two granted locks conflict");
        self.held.push(Granted { lock, notified_at: None });
    }

    /// Panics if a request is blocked by neither a granted lock nor an earlier request.
    pub fn check_waiters(&self) {
        for (at, (lock, reply)) in self.waiting.iter().enumerate().take(CHECKED_WAITERS_MAX) {
            let is_blocked = self.all().take(self.held.len() + at).any(|(other, _)| other.conflicts(lock));
            assert!(is_blocked, "{:?} waits for a free lock", reply.client);
        }
    }

    /// Grants the lock if possible. Otherwise queues the request if `waits` is set, or reports it as busy.
    pub fn acquire(&mut self, lock: L, waits: bool, request: LockRequest<'_>) -> Result<LockResult, Errno> {
        if self.can_grant(&lock, self.waiting.len()) {
            self.grant(lock);
            return Ok(LockResult::Done(Vec::new()));
        }
        let upcalls = self.contention_upcalls(&lock, &request);
        if !waits {
            return Ok(LockResult::Busy(upcalls));
        }
        self.waiting.push_back((lock, request.pending_reply));
        Ok(LockResult::Blocked(upcalls))
    }

    /// Builds contention upcalls for the conflicting holders that have not had one recently.
    fn contention_upcalls(&mut self, lock: &L, request: &LockRequest<'_>) -> Vec<Upcall> {
        let Some(interval) = request.contention_interval else { return Vec::new() };
        let now = Instant::now();
        let is_due =
            |held: &Granted<L>| held.notified_at.is_none_or(|then| now.duration_since(then) >= interval);
        let due = self.held.iter_mut().filter(|held| lock.conflicts(&held.lock) && is_due(held));
        due.filter_map(|held| {
            held.notified_at = Some(now);
            held.lock.contention_upcall(request.gfid, request.domain)
        })
        .collect()
    }

    /// Releases the first granted lock for which `is_selected` returns true, and grants the requests that
    /// this unblocks. Fails with EINVAL if there is no such lock.
    pub fn release(&mut self, is_selected: impl Fn(&L) -> bool) -> Result<LockResult, Errno> {
        let at = self.held.iter().position(|held| is_selected(&held.lock)).ok_or(Errno::INVAL)?;
        self.held.swap_remove(at);
        Ok(LockResult::Done(self.grant_blocked()))
    }

    /// Drops the selected locks, granted or blocked, and returns the replies that this unblocks.
    pub fn remove(&mut self, is_selected: impl Fn(&L) -> bool) -> Vec<PendingReply> {
        self.cancel(&is_selected);
        self.release_all(is_selected)
    }

    /// Removes the selected blocked requests, and returns their pending replies. The requests behind them
    /// are granted by the next [`Self::release_all`].
    pub fn cancel(&mut self, is_selected: impl Fn(&L) -> bool) -> Vec<PendingReply> {
        let mut cancelled: Vec<PendingReply> = Vec::new();
        self.waiting.retain(|(lock, reply)| {
            cancelled.extend(is_selected(lock).then(|| reply.clone()));
            !is_selected(lock)
        });
        cancelled
    }

    /// Drops the selected granted locks, and returns the replies that this unblocks.
    pub fn release_all(&mut self, is_selected: impl Fn(&L) -> bool) -> Vec<PendingReply> {
        self.held.retain(|held| !is_selected(&held.lock));
        self.grant_blocked()
    }

    /// Grants every blocked request that no longer conflicts, and returns the replies.
    fn grant_blocked(&mut self) -> Vec<PendingReply> {
        let mut unblocked = Vec::new();
        let mut at = 0;
        while let Some((lock, _)) = self.waiting.get(at) {
            if self.can_grant(lock, at) {
                let (lock, reply) = self.waiting.remove(at).expect("the index was just checked");
                self.grant(lock);
                unblocked.push(reply);
            } else {
                at += 1;
            }
        }
        unblocked
    }
}
