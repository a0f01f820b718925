//! [`ActivityLog`]: the parts of the device that the metadata marks for a resync after a crash.
//!
//! A transaction of the on-disk log activates at most 64 extents, which would cost a discard a flush for every
//! 256 MiB. So a discard of all that one bitmap page covers activates that page instead: the page is stored with all
//! bits set, whatever the bitmap in memory has. Any version of DRBD then resyncs it after a crash.
//!
//! Upstream: drbd_actlog.c, which has only extents.

use std::ops::Range;

use drbd_format::activity_log::{CONTEXT_MAX, EXTENT_SECTORS, Kind, Transaction};
use units::SectorRange;

use crate::metadata::active_set::ActiveSet;
use crate::step::Step;
use crate::time::Instant;

/// The number of extents that one bitmap page covers.
pub const PAGE_EXTENTS: u32 = 32;

/// The active pages may cover this many times as much as `al-extents`, so that the next ones can be marked while the
/// peer flushes the last.
const PAGE_LOGS: u16 = 2;

/// The size in which a write's place is recorded.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub enum Unit {
    /// 4 MiB, in the on-disk activity log.
    #[default]
    Extent,
    /// 128 MiB, in the on-disk bitmap.
    Page,
}

impl Unit {
    pub const ALL: [Self; 2] = [Self::Extent, Self::Page];

    pub fn sectors(self) -> u64 {
        match self {
            Self::Extent => EXTENT_SECTORS,
            Self::Page => EXTENT_SECTORS * u64::from(PAGE_EXTENTS),
        }
    }
}

/// The consecutive extents, or pages, that a write references. The default is none.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Extents {
    unit: Unit,
    first: u32,
    end: u32,
}

impl Extents {
    /// The extents that `range` touches.
    pub fn of(range: SectorRange) -> Self {
        Self::in_units(Unit::Extent, range)
    }

    /// The page that `range` fills, or else the extents that it touches.
    pub fn coarsest(range: SectorRange) -> Self {
        let page = Unit::Page.sectors();
        let is_page = range.count == page && range.start.is_multiple_of(page);
        Self::in_units(if is_page { Unit::Page } else { Unit::Extent }, range)
    }

    fn in_units(unit: Unit, range: SectorRange) -> Self {
        let first = range.start / unit.sectors();
        let end = range.end().div_ceil(unit.sectors());
        Self { unit, first: first as u32, end: end as u32 }
    }

    pub fn numbers(self) -> Range<u32> {
        self.first..self.end
    }

    pub fn is_empty(self) -> bool {
        self.first == self.end
    }
}

/// The active extents and pages, with the waiters of type `T` that need more.
#[derive(Debug)]
pub struct ActivityLog<T> {
    /// Indexed by [`Unit`].
    sets: [ActiveSet<T>; 2],
    next_number: u32,
    context_start: u16,
}

impl<T> ActivityLog<T> {
    /// Creates an empty log with `slots` slots (`al-extents`). `next_number` is the number of the next
    /// transaction.
    pub fn new(slots: u16, next_number: u32) -> Self {
        let pages = (slots / PAGE_EXTENTS as u16 * PAGE_LOGS).max(1);
        Self { sets: [ActiveSet::new(slots), ActiveSet::new(pages)], next_number, context_start: 0 }
    }

    pub fn active(&self, unit: Unit) -> &ActiveSet<T> {
        &self.sets[unit as usize]
    }

    pub fn active_mut(&mut self, unit: Unit) -> &mut ActiveSet<T> {
        &mut self.sets[unit as usize]
    }

    /// Returns the next on-disk transaction, which records the planned `updates` of extents.
    pub fn transaction(&mut self, updates: Vec<(u16, u32)>) -> Transaction {
        let start = usize::from(self.context_start);
        let slots = self.active(Unit::Extent).slots();
        let size = slots.len();
        let transaction = Transaction {
            number: self.next_number,
            kind: Kind::UPDATE,
            updates,
            context_size: size as u16,
            context_start: self.context_start,
            context: slots.skip(start).take(CONTEXT_MAX).collect(),
        };
        self.next_number = self.next_number.wrapping_add(1);
        let next = start + CONTEXT_MAX;
        self.context_start = if next < size { next as u16 } else { 0 };
        transaction
    }

    /// Returns `blocks` transactions without updates, enough to overwrite every older transaction in the
    /// on-disk ring.
    pub fn fresh_ring(&mut self, blocks: u32) -> Vec<Transaction> {
        (0..blocks).map(|_| self.transaction(Vec::new())).collect()
    }

    /// References `extents` and returns `waiter`, if all are active. Otherwise queues `waiter`.
    pub fn acquire(&mut self, extents: Extents, waiter: T) -> Option<T> {
        self.active_mut(extents.unit).acquire(extents.numbers(), waiter)
    }

    /// Takes another reference to each of `extents`, which the caller has acquired.
    pub fn retain(&mut self, extents: Extents) {
        self.active_mut(extents.unit).retain(extents.numbers());
    }

    /// Releases one reference to each of `extents`.
    pub fn release(&mut self, extents: Extents, now: Instant) {
        self.active_mut(extents.unit).release(extents.numbers(), now);
    }

    /// Returns when idle extents or pages should next be dropped.
    pub fn next_cooling(&self) -> Option<Instant> {
        self.sets.iter().filter_map(ActiveSet::next_cooling).min()
    }

    /// Returns all waiters, because the disk is gone.
    pub fn abandon(&mut self) -> Vec<T> {
        self.sets.iter_mut().flat_map(|set| set.withdraw().into_iter().chain(set.committed())).collect()
    }

    /// Returns the number of active extents, active pages and waiting writes.
    pub fn entries(&self) -> usize {
        self.sets.iter().map(ActiveSet::entries).sum()
    }

    /// Returns the number of each extent and page once for every reference that a write holds or waits for.
    pub fn claims(&self) -> impl Iterator<Item = u32> {
        self.sets.iter().flat_map(ActiveSet::claims)
    }

    pub fn check_invariants(&self, step: Step) {
        self.sets.iter().for_each(|set| set.check_invariants(step));
    }
}
