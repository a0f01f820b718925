//! Locks of programs (fcntl(2)): an owner has one kind of lock on each byte, and what it asks for replaces what it had.

use std::collections::VecDeque;

use gluster_format::fop::LockKind;
use rustix::io::Errno;

use super::range::Range;
use super::{ClientId, Owner, Ticket, Verdict};

/// A lock that is held.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Held {
    /// Whose it is.
    pub owner: Owner,
    /// What it covers.
    pub range: Range,
    /// For reading or for writing; of a request also `Unlock`.
    pub kind: LockKind,
    /// The process, for those who ask.
    pub pid: u32,
    /// The client's number of the open file through which it was taken.
    pub fd: i64,
    /// The mount that the owner's client belongs to, if it has said so.
    pub mount: Option<u64>,
}

impl Held {
    fn has_owner_of(&self, other: &Self) -> bool {
        let is_same_mount = self.mount.is_some() && self.mount == other.mount;
        self.owner.name == other.owner.name && (is_same_mount || self.owner.client == other.owner.client)
    }

    fn conflicts(&self, other: &Self) -> bool {
        !self.has_owner_of(other)
            && self.range.overlaps(other.range)
            && (self.kind == LockKind::Write || other.kind == LockKind::Write)
    }
}

/// All of one inode.
#[derive(Debug, Default)]
pub struct ProgramLocks {
    held: Vec<Held>,
    waiting: VecDeque<(Held, Ticket)>,
}

impl ProgramLocks {
    /// All, and whether they are held; those that are waited for come last.
    pub fn all(&self) -> impl Iterator<Item = (&Held, bool)> {
        let waiting = self.waiting.iter().map(|(lock, _)| (lock, false));
        self.held.iter().map(|lock| (lock, true)).chain(waiting)
    }

    /// The lock that a wanted one would have to wait for.
    pub fn in_the_way(&self, wanted: &Held) -> Option<&Held> {
        self.held.iter().find(|held| wanted.kind != LockKind::Unlock && wanted.conflicts(held))
    }

    /// Takes, changes or gives back a lock.
    pub fn set(&mut self, wanted: Held, waits: bool, ticket: Ticket) -> Result<Verdict, Errno> {
        if self.in_the_way(&wanted).is_some() {
            if !waits {
                return Err(Errno::AGAIN);
            }
            self.waiting.push_back((wanted, ticket));
            return Ok(Verdict::Waits(Vec::new()));
        }
        self.replace(wanted);
        Ok(Verdict::Done(self.serve()))
    }

    /// The owner's locks make room for the new one, or become one with it; what of others lies outside stays.
    fn replace(&mut self, mut new: Held) {
        let mut kept = Vec::with_capacity(self.held.len() + 2);
        for old in std::mem::take(&mut self.held) {
            if !old.has_owner_of(&new) || !old.range.overlaps(new.range) {
                kept.push(old);
                continue;
            }
            if old.kind == new.kind {
                new.range = new.range.joined(old.range);
                continue;
            }
            if old.range.first < new.range.first {
                let range = Range { first: old.range.first, last: new.range.first - 1 };
                kept.push(Held { range, ..old.clone() });
            }
            if old.range.last > new.range.last {
                let range = Range { first: new.range.last + 1, last: old.range.last };
                kept.push(Held { range, ..old });
            }
        }
        if new.kind != LockKind::Unlock {
            kept.push(new);
        }
        self.held = kept;
    }

    /// Drops all that are meant, held or waiting.
    pub fn forget(&mut self, is_meant: impl Fn(&Held) -> bool) -> Vec<Ticket> {
        self.waiting.retain(|(lock, _)| !is_meant(lock));
        self.release(is_meant)
    }

    /// Drops the held locks that are meant; requests go on waiting.
    pub fn release(&mut self, is_meant: impl Fn(&Held) -> bool) -> Vec<Ticket> {
        self.held.retain(|lock| !is_meant(lock));
        self.serve()
    }

    /// Moves a client's held locks to another client; returns how many.
    pub fn hand_over(&mut self, from: ClientId, to: ClientId) -> usize {
        let mut count = 0;
        for lock in self.held.iter_mut().filter(|lock| lock.owner.client == from) {
            lock.owner.client = to;
            count += 1;
        }
        count
    }

    /// Those that are meant wait no longer.
    pub fn interrupt(&mut self, is_meant: impl Fn(&Held) -> bool) -> Vec<Ticket> {
        let (meant, waiting) =
            std::mem::take(&mut self.waiting).into_iter().partition(|(lock, _)| is_meant(lock));
        self.waiting = waiting;
        let meant: VecDeque<(Held, Ticket)> = meant;
        meant.into_iter().map(|(_, ticket)| ticket).collect()
    }

    fn serve(&mut self) -> Vec<Ticket> {
        let mut turns = Vec::new();
        let mut at = 0;
        while let Some((wanted, _)) = self.waiting.get(at) {
            if self.in_the_way(wanted).is_none() {
                let (wanted, ticket) = self.waiting.remove(at).expect("it is there");
                self.replace(wanted);
                turns.push(ticket);
            } else {
                at += 1;
            }
        }
        turns
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lock(kind: LockKind, first: u64, last: u64, fd: i64) -> Held {
        let owner = Owner { client: ClientId(1), name: vec![7] };
        Held { owner, range: Range { first, last }, kind, pid: 9, fd, mount: None }
    }

    fn held(locks: &ProgramLocks) -> Vec<(u64, u64)> {
        let mut held: Vec<_> = locks.held.iter().map(|lock| (lock.range.first, lock.range.last)).collect();
        held.sort_unstable();
        held
    }

    #[test]
    fn an_owners_locks_of_one_kind_join_where_they_overlap() {
        let mut locks = ProgramLocks::default();
        let ticket = || Ticket { client: ClientId(1), xid: 1, answer: Vec::new() };
        for (kind, first, last) in [
            (LockKind::Write, 0, 99),
            (LockKind::Write, 200, 299),
            (LockKind::Write, 50, 249),
            (LockKind::Unlock, 120, 129),
            (LockKind::Read, 150, 159),
        ] {
            assert_eq!(locks.set(lock(kind, first, last, 3), false, ticket()), Ok(Verdict::Done(Vec::new())));
        }
        assert_eq!(held(&locks), [(0, 119), (130, 149), (150, 159), (160, 299)]);
    }
}
