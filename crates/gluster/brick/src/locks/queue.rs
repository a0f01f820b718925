//! Locks that are held, and those that wait for them in the order in which they came.

use std::collections::VecDeque;
use std::time::Instant;

use gluster_format::Gfid;
use rustix::io::Errno;

use super::{Claim, Ticket, Verdict};
use crate::notice::Notice;

/// Something that two may not have at once.
pub trait Lock {
    /// Whether the other one is in the way of this.
    fn conflicts(&self, other: &Self) -> bool;
    /// Whether both have the same owner.
    fn is_of_same_owner(&self, other: &Self) -> bool;
    /// Tells its client that somebody else wants it, where clients care.
    fn is_wanted(&self, _gfid: Gfid, _domain: &[u8]) -> Option<Notice> {
        None
    }
}

/// A lock, and when its client was last told that others want it.
#[derive(Debug)]
struct Held<L> {
    lock: L,
    told_at: Option<Instant>,
}

/// Locks of one inode in one domain.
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
    /// Nothing is held, nobody waits.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Held or waited for.
    pub fn len(&self) -> usize {
        self.held.len() + self.waiting.len()
    }

    /// All, and whether they are held; those that are waited for come last.
    pub fn all(&self) -> impl Iterator<Item = (&L, bool)> {
        let waiting = self.waiting.iter().map(|(lock, _)| (lock, false));
        self.held.iter().map(|held| (&held.lock, true)).chain(waiting)
    }

    /// Those held or waited for that are meant.
    pub fn count(&self, is_meant: impl Fn(&L) -> bool) -> usize {
        self.all().filter(|(lock, _)| is_meant(lock)).count()
    }

    /// Who has a lock already goes first: it may hold what the others wait for.
    fn is_free_for(&self, lock: &L, earlier: usize) -> bool {
        let is_known = self.held.iter().any(|held| held.lock.is_of_same_owner(lock));
        self.held.iter().all(|held| !lock.conflicts(&held.lock))
            && (is_known || self.waiting.iter().take(earlier).all(|(other, _)| !lock.conflicts(other)))
    }

    /// Takes a lock, or waits for it, or says that it is taken.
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

    /// For those in the way of a lock who were not told of others lately.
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

    /// Gives back one lock.
    pub fn release(&mut self, is_meant: impl Fn(&L) -> bool) -> Result<Verdict, Errno> {
        let at = self.held.iter().position(|held| is_meant(&held.lock)).ok_or(Errno::INVAL)?;
        self.held.swap_remove(at);
        Ok(Verdict::Done(self.serve()))
    }

    /// Drops all that are meant, held or waiting.
    pub fn forget(&mut self, is_meant: impl Fn(&L) -> bool) -> Vec<Ticket> {
        self.held.retain(|held| !is_meant(&held.lock));
        self.waiting.retain(|(lock, _)| !is_meant(lock));
        self.serve()
    }

    /// Whose turn it is now.
    fn serve(&mut self) -> Vec<Ticket> {
        let mut turns = Vec::new();
        let mut at = 0;
        while let Some((lock, _)) = self.waiting.get(at) {
            if self.is_free_for(lock, at) {
                let (lock, ticket) = self.waiting.remove(at).expect("it is there");
                self.held.push(Held { lock, told_at: None });
                turns.push(ticket);
            } else {
                at += 1;
            }
        }
        turns
    }
}
