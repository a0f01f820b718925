//! [`ActiveSet`]: the extents of one size that may differ between the disks if this node crashes.
//!
//! An extent is active ("hot") while it has a slot. A write references its extents until it is durable on
//! both disks. Only unreferenced extents are evicted, and the change that activates an extent is durable
//! before the first write to it.
//!
//! Upstream: `lru_cache`.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::time::Duration;

use drbd_format::activity_log::{EXTENT_FREE, UPDATES_MAX};

use crate::step::Step;
use crate::time::Instant;

#[derive(Clone, Copy, Debug)]
struct Slot {
    extent: u32,
    references: u32,
    /// The logical time at which this slot's last reference was released. It orders the idle slots for reuse.
    idle_since: u64,
}

/// An extent that has been idle this long is dropped from the log, so that it is not needlessly resynced
/// after a crash.
const COLD_AFTER: Duration = Duration::from_secs(5);

/// The minimum interval between two transactions that only drop idle extents.
const COOLING_INTERVAL: Duration = Duration::from_secs(1);

/// A write counts as sequential if this many extents directly before its own are active.
const SEQUENTIAL_EXTENTS_MIN: usize = 4;

/// The transaction that is being written, and the waiting writes that may start once it is
/// durable.
#[derive(Debug)]
struct Planned<T> {
    updates: Vec<(u16, u32)>,
    admitted: Vec<T>,
}

/// A transaction that the caller must make durable.
#[derive(Debug, PartialEq)]
pub struct Change {
    /// The slots that change, each with its new extent or `EXTENT_FREE`.
    pub updates: Vec<(u16, u32)>,
    /// The extents that lose their slot. Their bitmap bits must be durable before the transaction is written.
    pub evicted: Vec<u32>,
}

/// An LRU set of active extents, with a queue of waiters of type `T` whose extents are not active yet.
///
/// At most one transaction is in flight: the caller gets it from `plan`, writes it, and then calls
/// `committed`.
#[derive(Debug)]
pub struct ActiveSet<T> {
    slots: Vec<Slot>,
    by_extent: BTreeMap<u32, u16>,
    free: Vec<u16>,
    /// The unreferenced slots, least recently used first, each with the time at which it became idle.
    idle: BTreeMap<u64, (u16, Instant)>,
    clock: u64,
    cooled_at: Instant,
    planned: Option<Planned<T>>,
    waiting: VecDeque<(Range<u32>, T)>,
}

impl<T> ActiveSet<T> {
    pub fn new(slots: u16) -> Self {
        Self {
            slots: vec![Slot { extent: EXTENT_FREE, references: 0, idle_since: 0 }; usize::from(slots)],
            by_extent: BTreeMap::new(),
            free: (0..slots).collect(),
            idle: BTreeMap::new(),
            clock: 0,
            cooled_at: Instant(0),
            planned: None,
            waiting: VecDeque::new(),
        }
    }

    /// The extent in each slot, or `EXTENT_FREE`.
    pub fn slots(&self) -> impl ExactSizeIterator<Item = u32> {
        self.slots.iter().map(|slot| slot.extent)
    }

    /// Whether `extent` is active, or becomes so with the transaction in flight.
    pub fn contains(&self, extent: u32) -> bool {
        self.by_extent.contains_key(&extent)
    }

    fn reference(&mut self, extent: u32) {
        let slot = &mut self.slots[usize::from(self.by_extent[&extent])];
        if slot.references == 0 {
            self.idle.remove(&slot.idle_since);
        }
        slot.references += 1;
    }

    /// Takes a reference to each of `extents` and returns `waiter`, if all are active.
    /// Otherwise queues `waiter` until a transaction has activated them.
    pub fn acquire(&mut self, extents: Range<u32>, waiter: T) -> Option<T> {
        let all_hot = extents.clone().all(|extent| self.contains(extent));
        if all_hot && self.waiting.is_empty() && !self.being_written(&extents) {
            for extent in extents {
                self.reference(extent);
            }
            return Some(waiter);
        }
        self.waiting.push_back((extents, waiter));
        None
    }

    /// Takes another reference to each of `extents`, which the caller has acquired.
    pub fn retain(&mut self, extents: Range<u32>) {
        extents.for_each(|extent| self.reference(extent));
    }

    /// Whether no extent is active.
    pub fn is_empty(&self) -> bool {
        self.by_extent.is_empty()
    }

    /// Returns the number of extents that writes currently reference.
    pub fn referenced(&self) -> usize {
        self.slots.len() - self.free.len() - self.idle.len()
    }

    fn being_written(&self, extents: &Range<u32>) -> bool {
        self.planned.as_ref().is_some_and(|p| p.updates.iter().any(|(_, e)| extents.contains(e)))
    }

    /// Builds the transaction that activates the extents of the oldest waiting writes. Returns
    /// `None` if none waits, a transaction is in flight, or all slots are referenced. The device has
    /// `device_extents` whole extents.
    pub fn plan(&mut self, device_extents: u32, now: Instant) -> Option<Change> {
        if self.planned.is_some() || self.waiting.is_empty() {
            return None;
        }
        let mut updates: Vec<(u16, u32)> = Vec::new();
        let mut evicted = Vec::new();
        let mut admitted = Vec::new();
        while let Some((extents, _)) = self.waiting.front() {
            let cold: Vec<u32> = extents.clone().filter(|e| !self.by_extent.contains_key(e)).collect();
            let hot_and_idle = extents
                .clone()
                .filter_map(|e| self.by_extent.get(&e))
                .filter(|&&slot| self.slots[usize::from(slot)].references == 0)
                .count();
            let available = self.free.len() + self.idle.len() - hot_and_idle;
            if cold.len() > available || updates.len() + cold.len() > UPDATES_MAX {
                break;
            }
            let (extents, waiter) = self.waiting.pop_front().expect("the queue has a first waiter");
            for extent in extents.filter(|e| !cold.contains(e)) {
                self.reference(extent);
            }
            for extent in cold {
                updates.push((self.activate(extent, &mut evicted), extent));
            }
            admitted.push(waiter);
        }
        if admitted.is_empty() {
            return None;
        }
        let ahead = self.extents_ahead(&updates, device_extents);
        updates.extend(ahead.clone().map(|extent| (self.activate(extent, &mut evicted), extent)));
        self.release(ahead, now);
        self.planned = Some(Planned { updates: updates.clone(), admitted });
        Some(Change { updates, evicted })
    }

    /// Gives `extent` a free or idle slot and one reference.
    fn activate(&mut self, extent: u32, evicted: &mut Vec<u32>) -> u16 {
        let slot = self.free.pop().unwrap_or_else(|| {
            let (_, (slot, _)) = self.idle.pop_first().expect("enough idle slots were counted");
            let old = self.slots[usize::from(slot)].extent;
            self.by_extent.remove(&old);
            evicted.push(old);
            slot
        });
        self.by_extent.insert(extent, slot);
        self.slots[usize::from(slot)] = Slot { extent, references: 1, idle_since: 0 };
        slot
    }

    /// The extents that a sequential writer will need after the last of `updates`. Otherwise it would wait for a
    /// flush after every 4 MiB. The window is as long as the run before it, so at most half of the run is in vain.
    fn extents_ahead(&self, updates: &[(u16, u32)], device_extents: u32) -> Range<u32> {
        let Some(&(_, last)) = updates.last().filter(|_| self.waiting.is_empty()) else { return 0..0 };
        let is_active = |extent: &u32| self.by_extent.contains_key(extent);
        let run: usize = (0..last).rev().take(UPDATES_MAX).take_while(is_active).count();
        if run < SEQUENTIAL_EXTENTS_MIN {
            return 0..0;
        }
        let room = (UPDATES_MAX - updates.len()).min((self.free.len() + self.idle.len()) / 2);
        // An extent that this transaction evicts may be among them. It then only moves to another slot.
        let cold = (last + 1..device_extents).take(run.min(room)).take_while(|extent| !is_active(extent));
        last + 1..last + 1 + cold.count() as u32
    }

    /// Builds a transaction that drops the extents that have been idle for [`COLD_AFTER`], if
    /// such a transaction is due.
    pub fn plan_cooling(&mut self, now: Instant) -> Option<Change> {
        if self.next_cooling()? > now {
            return None;
        }
        let cold = self.idle.values().take_while(|(_, since)| now.since(*since) >= COLD_AFTER);
        let change = self.evict_oldest(cold.take(UPDATES_MAX).count());
        self.cooled_at = now;
        self.planned = Some(Planned { updates: change.updates.clone(), admitted: Vec::new() });
        Some(change)
    }

    /// Drops all idle extents at once, without a transaction, and returns them.
    pub fn evict_idle(&mut self) -> Vec<u32> {
        self.evict_oldest(self.idle.len()).evicted
    }

    fn evict_oldest(&mut self, count: usize) -> Change {
        let mut change = Change { updates: Vec::new(), evicted: Vec::new() };
        for (_, (slot, _)) in std::iter::from_fn(|| self.idle.pop_first()).take(count) {
            let old = std::mem::replace(&mut self.slots[usize::from(slot)].extent, EXTENT_FREE);
            self.by_extent.remove(&old);
            self.free.push(slot);
            change.evicted.push(old);
            change.updates.push((slot, EXTENT_FREE));
        }
        change
    }

    /// Returns when idle extents should next be dropped. Returns `None` while a
    /// transaction is in flight or a write waits for one: both end with an event of their own, and a deadline
    /// in the past would make the timer spin.
    pub fn next_cooling(&self) -> Option<Instant> {
        if self.planned.is_some() || !self.waiting.is_empty() {
            return None;
        }
        let (_, (_, oldest)) = self.idle.first_key_value()?;
        Some((*oldest + COLD_AFTER).max(self.cooled_at + COOLING_INTERVAL))
    }

    /// Records that the planned transaction is durable. Returns the admitted waiters, whose extents are now
    /// referenced.
    pub fn committed(&mut self) -> Vec<T> {
        let Some(Planned { mut admitted, .. }) = self.planned.take() else { return Vec::new() };
        // Writes that arrived during the transaction often need only its extents.
        while let Some((extents, waiter)) = self
            .waiting
            .pop_front_if(|(extents, _)| extents.clone().all(|extent| self.by_extent.contains_key(&extent)))
        {
            extents.for_each(|extent| self.reference(extent));
            admitted.push(waiter);
        }
        admitted
    }

    /// Releases one reference to each of `extents`.
    pub fn release(&mut self, extents: Range<u32>, now: Instant) {
        for extent in extents {
            let index = self.by_extent[&extent];
            let slot = &mut self.slots[usize::from(index)];
            assert!(slot.references > 0, "extent {extent} was not referenced");
            slot.references -= 1;
            if slot.references == 0 {
                self.clock += 1;
                slot.idle_since = self.clock;
                self.idle.insert(self.clock, (index, now));
            }
        }
    }

    /// Whether writes wait although no transaction is in flight, so that only releasing references can admit
    /// them.
    pub fn is_starving(&self) -> bool {
        self.planned.is_none() && !self.waiting.is_empty()
    }

    /// Removes and returns all writes that wait for extents, except those that the transaction
    /// in flight admits.
    pub fn withdraw(&mut self) -> Vec<T> {
        std::mem::take(&mut self.waiting).into_iter().map(|(_, waiter)| waiter).collect()
    }

    /// Returns the number of active extents and waiting writes.
    pub fn entries(&self) -> usize {
        self.by_extent.len() + self.waiting.len()
    }

    /// Returns each extent once for every reference that a write holds or waits for.
    pub fn claims(&self) -> impl Iterator<Item = u32> {
        let slots = self.by_extent.values().map(|&index| &self.slots[usize::from(index)]);
        let held = slots.flat_map(|slot| std::iter::repeat_n(slot.extent, slot.references as usize));
        held.chain(self.waiting.iter().flat_map(|(extents, _)| extents.clone()))
    }

    pub fn check_invariants(&self, step: Step) {
        assert_eq!(
            self.by_extent.len() + self.free.len(),
            self.slots.len(),
            "a slot is neither free nor active"
        );
        if !step.affords(self.by_extent.len()) {
            return;
        }
        let mut idle = 0;
        for (&extent, &index) in &self.by_extent {
            let slot = &self.slots[usize::from(index)];
            assert_eq!(slot.extent, extent, "an active extent has lost its slot");
            idle += usize::from(slot.references == 0);
        }
        assert_eq!(idle, self.idle.len(), "an unreferenced slot cannot be evicted");
        for &(index, _) in self.idle.values() {
            assert_eq!(self.slots[usize::from(index)].references, 0, "a referenced slot can be evicted");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn extents_become_hot_by_a_transaction_and_stay_so() {
        let mut hot = ActiveSet::new(4);
        assert_eq!(hot.acquire(1..2, 'a'), None);
        assert_eq!(hot.acquire(1..3, 'b'), None);
        let plan = hot.plan(1000, Instant(0)).expect("two wait");
        assert_eq!(plan.updates, vec![(3, 1), (2, 2)], "slots from the last one down");
        assert_eq!(plan.evicted, vec![]);
        assert_eq!(hot.plan(1000, Instant(0)), None, "one transaction at a time");
        assert_eq!(hot.committed(), vec!['a', 'b']);
        assert_eq!(hot.acquire(2..3, 'c'), Some('c'), "hot: nothing to write");
    }

    #[test]
    fn writes_to_the_extent_in_flight_share_its_transaction() {
        let mut hot = ActiveSet::new(4);
        hot.acquire(1..2, 'a');
        hot.plan(1000, Instant(0));
        for (extent, write) in [(1, 'b'), (2, 'c'), (1, 'd')] {
            assert_eq!(hot.acquire(extent..extent + 1, write), None);
        }
        assert_eq!(hot.committed(), ['a', 'b']);
    }

    /// Writes to each extent in turn, and returns the extents of each transaction.
    fn transactions(extents: impl Iterator<Item = u32>) -> Vec<Vec<u32>> {
        let mut hot = ActiveSet::new(200);
        let mut all = Vec::new();
        for extent in extents {
            if hot.acquire(extent..extent + 1, ()).is_none() {
                all.push(hot.plan(1000, Instant(0)).unwrap().updates.iter().map(|update| update.1).collect());
                assert_eq!(hot.committed().len(), 1);
            }
            hot.release(extent..extent + 1, Instant(0));
        }
        assert_eq!(hot.referenced(), 0);
        all
    }

    #[test]
    fn only_a_sequential_writer_gets_extents_ahead_and_none_beyond_the_device() {
        let sequential = transactions(0..1000);
        assert_eq!(sequential.concat(), Vec::from_iter(0..1000));
        assert!(sequential.len() < 25 && sequential.iter().all(|extents| extents.len() <= UPDATES_MAX));
        assert!(transactions((0..1000).step_by(2)).iter().all(|extents| extents.len() == 1));
    }

    #[test]
    fn an_extent_ahead_is_not_used_before_its_transaction_is_durable() {
        let mut hot = ActiveSet::new(67);
        hot.acquire(0..5, 'a');
        hot.plan(1000, Instant(0));
        assert_eq!(hot.acquire(5..6, 'b'), None);
        assert_eq!(hot.committed(), ['a', 'b']);
    }

    #[test]
    fn idle_extents_are_dropped_after_a_while() {
        let at = |s: u64| Instant(s * 1_000_000_000);
        let mut hot = ActiveSet::new(4);
        hot.acquire(1..2, 'a');
        hot.acquire(2..3, 'b');
        hot.plan(1000, Instant(0));
        hot.committed();
        hot.release(1..2, at(1));
        assert_eq!(hot.plan_cooling(at(5)), None, "not idle for long enough");
        let plan = hot.plan_cooling(at(6)).expect("extent 1 is idle since 1");
        hot.release(2..3, at(6));
        assert_eq!(hot.next_cooling(), None, "a transaction is under way");
        assert_eq!((plan.evicted, plan.updates), (vec![1], vec![(3, EXTENT_FREE)]));
        assert_eq!(hot.acquire(1..2, 'c'), None, "cold");
        assert_eq!(hot.committed(), vec![]);
        assert_eq!(hot.next_cooling(), None, "a write waits");
        assert_eq!(hot.plan(1000, Instant(0)).map(|p| p.updates), Some(vec![(3, 1)]));
        hot.committed();
        assert_eq!(hot.next_cooling(), Some(at(11)));
    }

    #[test]
    fn only_unreferenced_extents_lose_their_slot_oldest_first() {
        let mut hot = ActiveSet::new(2);
        hot.acquire(1..2, 'a');
        hot.acquire(2..3, 'b');
        hot.plan(1000, Instant(0));
        hot.committed();
        hot.acquire(3..4, 'c');
        assert_eq!(hot.plan(1000, Instant(0)), None);
        assert!(hot.is_starving(), "both slots are referenced");
        hot.release(2..3, Instant(0));
        hot.release(1..2, Instant(0));
        let plan = hot.plan(1000, Instant(0)).expect("slots are idle now");
        assert_eq!(plan.evicted, vec![2]);
        assert_eq!(hot.committed(), vec!['c']);
        assert_eq!(hot.acquire(1..2, 'd'), Some('d'));
    }
}
