//! Applications' POSIX locks (fcntl(2)). An owner has at most one lock type per byte, and a new lock replaces
//! the owner's earlier ones in its range.

use std::collections::VecDeque;

use gluster_format::fop::LockKind;
use rustix::io::Errno;

use super::counts::LockCounts;
use super::owner::Owner;
use super::range::Range;
use super::{CHECKED_WAITERS_MAX, LockResult};
use crate::client::ClientId;
use crate::response::PendingReply;

/// A granted or requested POSIX lock.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct PosixLock {
    pub owner: Owner,
    pub range: Range,
    /// Read or write. In a request it can also be `Unlock`.
    pub kind: LockKind,
    /// The pid that F_GETLK reports.
    pub pid: u32,
    /// The client's descriptor through which the lock was requested.
    pub fd: i64,
    /// An id of the GlusterFS mount that requested the lock, if the client has sent one. It lets the brick
    /// recognize the same lock owner on another connection.
    pub mount: Option<u64>,
    /// The application asked for a lock that also governs reads and writes.
    pub is_mandatory: bool,
}

impl PosixLock {
    fn has_same_owner(&self, other: &Self) -> bool {
        let is_same_mount = self.mount.is_some() && self.mount == other.mount;
        self.owner.name == other.owner.name && (is_same_mount || self.owner.client == other.owner.client)
    }

    pub(super) fn is_replaced_by(&self, new: &Self) -> bool {
        self.has_same_owner(new) && self.range.overlaps(new.range)
    }

    pub(super) fn conflicts(&self, other: &Self) -> bool {
        !self.has_same_owner(other)
            && self.range.overlaps(other.range)
            && (self.kind == LockKind::Write || other.kind == LockKind::Write)
    }
}

/// The granted and blocked POSIX locks of one inode. Each change updates `counts`, because one client's request can
/// merge, split or drop the locks of others.
#[derive(Debug, Default)]
pub struct PosixLocks {
    held: Vec<PosixLock>,
    waiting: VecDeque<(PosixLock, PendingReply)>,
}

impl PosixLocks {
    /// Iterates over granted locks (with `true`), then blocked ones (with `false`).
    pub fn all(&self) -> impl Iterator<Item = (&PosixLock, bool)> {
        let waiting = self.waiting.iter().map(|(lock, _)| (lock, false));
        self.held.iter().map(|lock| (lock, true)).chain(waiting)
    }

    /// The first granted lock that conflicts with `requested`.
    pub fn conflicting(&self, requested: &PosixLock) -> Option<&PosixLock> {
        self.held.iter().find(|held| requested.kind != LockKind::Unlock && requested.conflicts(held))
    }

    /// Panics if a request is blocked by no granted lock.
    pub fn check_waiters(&self) {
        for (requested, _) in self.waiting.iter().take(CHECKED_WAITERS_MAX) {
            assert!(self.conflicting(requested).is_some(), "{requested:?} waits for a free range");
        }
    }

    /// Acquires, converts or releases a lock. On a conflict, queues the request if `waits` is set and fails
    /// with EAGAIN otherwise.
    pub fn set(
        &mut self,
        requested: PosixLock,
        waits: bool,
        pending_reply: PendingReply,
        counts: &mut LockCounts,
    ) -> Result<LockResult, Errno> {
        if self.conflicting(&requested).is_some() {
            if !waits {
                return Err(Errno::AGAIN);
            }
            counts.add(requested.owner.client);
            self.waiting.push_back((requested, pending_reply));
            return Ok(LockResult::Blocked(Vec::new()));
        }
        self.replace(requested, counts);
        Ok(LockResult::Done(self.grant_blocked(counts)))
    }

    /// Drops the granted locks that conflict with `new`, which the caller must set next.
    pub fn preempt(&mut self, new: &PosixLock, counts: &mut LockCounts) {
        self.held
            .extract_if(.., |held| new.conflicts(held))
            .for_each(|held| counts.remove(held.owner.client));
    }

    /// Applies `new` to its owner's overlapping locks: merges those of the same type and trims the others.
    fn replace(&mut self, mut new: PosixLock, counts: &mut LockCounts) {
        let mut kept = Vec::with_capacity(self.held.len() + 2);
        for old in std::mem::take(&mut self.held) {
            if !old.is_replaced_by(&new) {
                kept.push(old);
                continue;
            }
            counts.remove(old.owner.client);
            if (old.kind, old.is_mandatory) == (new.kind, new.is_mandatory) {
                new.range = new.range.joined(old.range);
                continue;
            }
            if old.range.first < new.range.first {
                let range = Range { first: old.range.first, last: new.range.first - 1 };
                counts.add(old.owner.client);
                kept.push(PosixLock { range, ..old.clone() });
            }
            if old.range.last > new.range.last {
                let range = Range { first: new.range.last + 1, last: old.range.last };
                counts.add(old.owner.client);
                kept.push(PosixLock { range, ..old });
            }
        }
        debug_assert!(
            !kept.iter().any(|old| old.is_replaced_by(&new)),
            "{new:?} overlaps a lock of its owner"
        );
        if new.kind != LockKind::Unlock {
            debug_assert!(
                !kept.iter().any(|old| old.conflicts(&new)),
                "{new:?} conflicts with a granted lock"
            );
            counts.add(new.owner.client);
            kept.push(new);
        }
        self.held = kept;
    }

    /// Drops the selected locks, granted or blocked, and returns the replies that this unblocks.
    pub fn remove(
        &mut self,
        counts: &mut LockCounts,
        is_selected: impl Fn(&PosixLock) -> bool,
    ) -> Vec<PendingReply> {
        self.interrupt(counts, &is_selected);
        self.release(counts, is_selected)
    }

    /// Drops the selected granted locks, leaving blocked requests queued. Returns the replies that this
    /// unblocks.
    pub fn release(
        &mut self,
        counts: &mut LockCounts,
        is_selected: impl Fn(&PosixLock) -> bool,
    ) -> Vec<PendingReply> {
        self.held.extract_if(.., |lock| is_selected(lock)).for_each(|lock| counts.remove(lock.owner.client));
        self.grant_blocked(counts)
    }

    /// Transfers a client's granted locks to another client and returns their number.
    pub fn transfer(&mut self, from: ClientId, to: ClientId) -> usize {
        let mut count = 0;
        for lock in self.held.iter_mut().filter(|lock| lock.owner.client == from) {
            lock.owner.client = to;
            count += 1;
        }
        count
    }

    /// Removes the selected blocked requests and returns their pending replies.
    pub fn interrupt(
        &mut self,
        counts: &mut LockCounts,
        is_selected: impl Fn(&PosixLock) -> bool,
    ) -> Vec<PendingReply> {
        let (selected, waiting): (VecDeque<_>, _) =
            std::mem::take(&mut self.waiting).into_iter().partition(|(lock, _)| is_selected(lock));
        self.waiting = waiting;
        selected.iter().for_each(|(lock, _)| counts.remove(lock.owner.client));
        selected.into_iter().map(|(_, pending_reply)| pending_reply).collect()
    }

    /// Repeats its pass over the queue, because a granted downgrade can unblock the requests ahead of it.
    fn grant_blocked(&mut self, counts: &mut LockCounts) -> Vec<PendingReply> {
        let mut unblocked = Vec::new();
        loop {
            let mut at = 0;
            let mut may_have_downgraded = false;
            while let Some((requested, _)) = self.waiting.get(at) {
                if self.conflicting(requested).is_none() {
                    let (requested, pending_reply) =
                        self.waiting.remove(at).expect("the index was just checked");
                    may_have_downgraded |= at > 0 && requested.kind == LockKind::Read;
                    counts.remove(requested.owner.client);
                    self.replace(requested, counts);
                    unblocked.push(pending_reply);
                } else {
                    at += 1;
                }
            }
            if !may_have_downgraded {
                return unblocked;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lock(kind: LockKind, first: u64, last: u64, fd: i64) -> PosixLock {
        let owner = Owner { client: ClientId(1), name: vec![7] };
        PosixLock { owner, range: Range { first, last }, kind, pid: 9, fd, mount: None, is_mandatory: false }
    }

    fn held(locks: &PosixLocks) -> Vec<(u64, u64)> {
        let mut held: Vec<_> = locks.held.iter().map(|lock| (lock.range.first, lock.range.last)).collect();
        held.sort_unstable();
        held
    }

    #[test]
    fn an_owners_locks_of_one_kind_join_where_they_overlap() {
        let mut locks = PosixLocks::default();
        let mut counts = LockCounts::default();
        let pending_reply = || PendingReply { client: ClientId(1), xid: 1, reply: Vec::new() };
        for (kind, first, last) in [
            (LockKind::Write, 0, 99),
            (LockKind::Write, 200, 299),
            (LockKind::Write, 50, 249),
            (LockKind::Unlock, 120, 129),
            (LockKind::Read, 150, 159),
        ] {
            assert_eq!(
                locks.set(lock(kind, first, last, 3), false, pending_reply(), &mut counts),
                Ok(LockResult::Done(Vec::new()))
            );
        }
        assert_eq!(held(&locks), [(0, 119), (130, 149), (150, 159), (160, 299)]);
        assert_eq!(counts.of(ClientId(1)), 4);
    }
}
