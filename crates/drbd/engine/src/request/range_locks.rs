//! Exclusive locks on sector ranges, which serialize overlapping operations in arrival order.

use std::collections::{BTreeMap, VecDeque};

use units::SectorRange;

use crate::event::Tag;
use crate::step::Step;

/// A table of exclusive range locks with waiters of type `T`. Held ranges are disjoint, and a waiter never
/// overtakes an earlier one that it overlaps.
#[derive(Debug, Default)]
pub struct RangeLocks<T> {
    held: BTreeMap<u64, u64>,
    waiting: VecDeque<(SectorRange, T)>,
}

impl<T> RangeLocks<T> {
    pub fn new() -> Self {
        Self { held: BTreeMap::new(), waiting: VecDeque::new() }
    }

    fn is_held(&self, range: SectorRange) -> bool {
        self.held.range(..range.end()).next_back().is_some_and(|(_, &end)| end > range.start)
    }

    /// Locks `range` and returns `owner`, if no holder or waiter overlaps it. Otherwise queues `owner`, which
    /// is returned by the later unlock that frees the range.
    pub fn lock(&mut self, range: SectorRange, owner: T) -> Option<T> {
        if self.is_held(range) || self.waiting.iter().any(|(w, _)| w.overlaps(range)) {
            self.waiting.push_back((range, owner));
            return None;
        }
        self.held.insert(range.start, range.end());
        Some(owner)
    }

    /// Locks the sectors in `range` unless a holder or a waiter overlaps them. Returns whether they were
    /// locked.
    pub fn try_lock(&mut self, range: SectorRange) -> bool {
        let free = !self.is_held(range) && !self.waiting.iter().any(|(w, _)| w.overlaps(range));
        if free {
            self.held.insert(range.start, range.end());
        }
        free
    }

    /// Unlocks `range`. Returns the waiters that this admits, which now hold their ranges.
    ///
    /// # Panics
    /// If exactly this range is not held. Continuing could let two writers into the same range.
    pub fn unlock(&mut self, range: SectorRange) -> Vec<T> {
        assert_eq!(self.held.remove(&range.start), Some(range.end()), "range {range:?} was not held");
        self.admit()
    }

    fn admit(&mut self) -> Vec<T> {
        let mut admitted = Vec::new();
        if self.waiting.is_empty() {
            return admitted;
        }
        let mut passed_over: Vec<SectorRange> = Vec::new();
        let mut still = VecDeque::with_capacity(self.waiting.len());
        for (range, owner) in std::mem::take(&mut self.waiting) {
            if self.is_held(range) || passed_over.iter().any(|p| p.overlaps(range)) {
                passed_over.push(range);
                still.push_back((range, owner));
            } else {
                self.held.insert(range.start, range.end());
                admitted.push(owner);
            }
        }
        self.waiting = still;
        admitted
    }

    /// Removes the waiters that match the predicate. Returns them, and the waiters that their removal admits.
    pub fn withdraw(&mut self, mut gone: impl FnMut(&T) -> bool) -> (Vec<T>, Vec<T>) {
        let mut withdrawn = Vec::new();
        let mut still = VecDeque::with_capacity(self.waiting.len());
        for (range, owner) in std::mem::take(&mut self.waiting) {
            if gone(&owner) {
                withdrawn.push(owner);
            } else {
                still.push_back((range, owner));
            }
        }
        self.waiting = still;
        (withdrawn, self.admit())
    }

    /// Whether no sector range is locked and no operation waits for one.
    pub fn is_idle(&self) -> bool {
        self.held.is_empty() && self.waiting.is_empty()
    }

    /// Returns the number of holders and waiters.
    pub fn entries(&self) -> usize {
        self.held.len() + self.waiting.len()
    }

    pub fn check_invariants(&self, step: Step) {
        if let Some((range, _)) = self.waiting.front() {
            assert!(self.is_held(*range), "the oldest waiter for {range:?} waits for nothing");
        }
        if !step.affords(self.held.len()) {
            return;
        }
        let mut free_from = 0;
        for (&start, &end) in &self.held {
            assert!(free_from <= start, "sector {start} is locked twice");
            free_from = end;
        }
    }
}

/// The operation that holds or waits for a range lock.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum LockOwner {
    /// A fragment of an application write.
    Fragment(Tag),
    PeerWrite(Tag),
    /// A resync or verify read for the peer.
    PeerRead(Tag),
    /// A received resync block, identified by its first sector.
    Resync(u64),
    /// A block under online verify, identified by its first sector.
    Verify(u64),
}

#[cfg(test)]
mod tests {
    use super::*;

    fn r(start: u64, count: u64) -> SectorRange {
        SectorRange::new(start, count)
    }

    #[test]
    fn overlapping_ranges_take_turns_in_order() {
        let mut locks = RangeLocks::new();
        assert_eq!(locks.lock(r(0, 8), 'a'), Some('a'));
        assert_eq!(locks.lock(r(8, 8), 'b'), Some('b'));
        assert_eq!(locks.lock(r(4, 8), 'c'), None, "overlaps a and b");
        assert_eq!(locks.lock(r(10, 2), 'd'), None, "overlaps b and waits behind c");
        assert_eq!(locks.lock(r(16, 8), 'e'), Some('e'), "overlaps no other range");
        assert_eq!(locks.unlock(r(8, 8)), vec![], "c still waits for a, d for c");
        assert_eq!(locks.unlock(r(0, 8)), vec!['c']);
        assert_eq!(locks.unlock(r(4, 8)), vec!['d']);
        assert_eq!(locks.unlock(r(10, 2)), vec![]);
        assert_eq!(locks.unlock(r(16, 8)), vec![]);
        assert!(locks.is_idle());
    }

    #[test]
    fn a_waiter_that_withdraws_lets_the_next_pass() {
        let mut locks = RangeLocks::new();
        locks.lock(r(0, 8), 1);
        locks.lock(r(4, 8), 2);
        locks.lock(r(10, 8), 3);
        assert_eq!(locks.withdraw(|&w| w == 2), (vec![2], vec![3]));
        assert!(!locks.try_lock(r(12, 1)));
        assert!(locks.try_lock(r(30, 1)));
    }

    #[test]
    #[should_panic(expected = "was not held")]
    fn unlocking_a_range_that_is_not_held_panics() {
        let mut locks = RangeLocks::new();
        locks.lock(r(0, 8), ());
        locks.unlock(r(0, 4));
    }
}
