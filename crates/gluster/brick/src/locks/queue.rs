//! The granted and blocked queues that INODELK and ENTRYLK share. Blocked requests are granted in arrival
//! order.

use std::collections::VecDeque;
use std::time::Instant;

use gluster_format::Gfid;
use rustix::io::Errno;

use super::{Claim, Ticket, Verdict};
use crate::notice::Notice;

/// A lock type that a [`Queue`] can hold.
pub trait Lock {
    /// Whether the two locks cannot be granted at the same time.
    fn conflicts(&self, other: &Self) -> bool;
    fn is_of_same_owner(&self, other: &Self) -> bool;
    /// Builds the contention upcall for this lock's holder, if the lock type has one.
    fn is_wanted(&self, _gfid: Gfid, _domain: &[u8]) -> Option<Notice> {
        None
    }
}

/// A granted lock, with the time of its last contention upcall.
#[derive(Debug)]
struct Held<L> {
    lock: L,
    told_at: Option<Instant>,
}

/// The granted and blocked locks of one inode in one domain.
#[derive(Debug)]
pub struct Queue<L> {
    held: Vec<Held<L>>,
    waiting: VecDeque<(L, Ticket)>,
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

    /// The number of granted and blocked locks.
    pub fn len(&self) -> usize {
        self.held.len() + self.waiting.len()
    }

    /// Iterates over granted locks (with `true`), then blocked ones (with `false`).
    pub fn all(&self) -> impl Iterator<Item = (&L, bool)> {
        let waiting = self.waiting.iter().map(|(lock, _)| (lock, false));
        self.held.iter().map(|held| (&held.lock, true)).chain(waiting)
    }

    /// Counts the selected locks, granted or blocked.
    pub fn count(&self, is_meant: impl Fn(&L) -> bool) -> usize {
        self.all().filter(|(lock, _)| is_meant(lock)).count()
    }

    /// Whether `lock` conflicts with no granted lock and none of the first `earlier` blocked ones. An owner
    /// that already holds a lock skips the queue, because the blocked requests may be waiting for that owner.
    fn is_free_for(&self, lock: &L, earlier: usize) -> bool {
        let is_known = self.held.iter().any(|held| held.lock.is_of_same_owner(lock));
        self.held.iter().all(|held| !lock.conflicts(&held.lock))
            && (is_known || self.waiting.iter().take(earlier).all(|(other, _)| !lock.conflicts(other)))
    }

    /// Grants the lock if possible. Otherwise queues the request if `waits` is set, or reports it as busy.
    pub fn take(&mut self, lock: L, waits: bool, claim: Claim<'_>) -> Result<Verdict, Errno> {
        if self.is_free_for(&lock, self.waiting.len()) {
            self.held.push(Held { lock, told_at: None });
            return Ok(Verdict::Done(Vec::new()));
        }
        let notices = self.notices(&lock, &claim);
        if !waits {
            return Ok(Verdict::Taken(notices));
        }
        self.waiting.push_back((lock, claim.ticket));
        Ok(Verdict::Waits(notices))
    }

    /// Builds contention upcalls for the conflicting holders that have not had one recently.
    fn notices(&mut self, lock: &L, claim: &Claim<'_>) -> Vec<Notice> {
        let Some(pause) = claim.pause else { return Vec::new() };
        let now = Instant::now();
        let is_due = |held: &Held<L>| held.told_at.is_none_or(|then| now.duration_since(then) >= pause);
        let due = self.held.iter_mut().filter(|held| lock.conflicts(&held.lock) && is_due(held));
        due.filter_map(|held| {
            held.told_at = Some(now);
            held.lock.is_wanted(claim.gfid, claim.domain)
        })
        .collect()
    }

    /// Releases the first selected granted lock. Fails with EINVAL if there is none.
    pub fn release(&mut self, is_meant: impl Fn(&L) -> bool) -> Result<Verdict, Errno> {
        let at = self.held.iter().position(|held| is_meant(&held.lock)).ok_or(Errno::INVAL)?;
        self.held.swap_remove(at);
        Ok(Verdict::Done(self.serve()))
    }

    /// Drops the selected locks, granted or blocked, and returns the replies that this unblocks.
    pub fn forget(&mut self, is_meant: impl Fn(&L) -> bool) -> Vec<Ticket> {
        self.held.retain(|held| !is_meant(&held.lock));
        self.waiting.retain(|(lock, _)| !is_meant(lock));
        self.serve()
    }

    /// Grants every blocked request that no longer conflicts, and returns the replies.
    fn serve(&mut self) -> Vec<Ticket> {
        let mut turns = Vec::new();
        let mut at = 0;
        while let Some((lock, _)) = self.waiting.get(at) {
            if self.is_free_for(lock, at) {
                let (lock, ticket) = self.waiting.remove(at).expect("the index was just checked");
                self.held.push(Held { lock, told_at: None });
                turns.push(ticket);
            } else {
                at += 1;
            }
        }
        turns
    }
}
