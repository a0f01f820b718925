//! Block reservations: windows of free blocks set aside for growing files, so that concurrent writers do not
//! interleave on disk. They are only hints; an allocation that finds nothing else ignores them.

use std::collections::BTreeMap;
use std::ops::Range;

use rustc_hash::FxHashMap;

/// A contiguous range of blocks on disk.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(crate) struct BlockRun {
    pub start: u64,
    pub blocks: u32,
}

impl BlockRun {
    pub fn new(start: u64, blocks: u32) -> Self {
        Self { start, blocks }
    }

    pub fn end(self) -> u64 {
        self.start + u64::from(self.blocks)
    }
}

#[derive(Debug, Default)]
pub(crate) struct Reservations {
    /// Maps the first block of each block reservation to its end and its owning inode. Reservations do not
    /// overlap.
    windows: BTreeMap<u64, (u64, u64)>,
    /// Maps each inode with a block reservation to the first reserved block.
    owners: FxHashMap<u64, u64>,
}

/// Maximum number of inodes with a reservation. Further inodes get none.
const OWNERS_MAX: usize = 4096;

impl Reservations {
    /// Returns the first part of `free` that is not reserved for an inode other than `owner`. It may be
    /// empty.
    pub fn clip(&self, free: BlockRun, owner: u64) -> BlockRun {
        let start = self.skip(free.start, owner).min(free.end());
        let next = self.windows.range(start..free.end()).find(|(_, (_, holder))| *holder != owner);
        let end = next.map_or(free.end(), |(begin, _)| *begin);
        BlockRun::new(start, (end - start) as u32)
    }

    /// Returns the first block from `at` on that is not reserved for an inode other than `owner`.
    pub fn skip(&self, mut at: u64, owner: u64) -> u64 {
        while let Some((_, (until, holder))) = self.windows.range(..=at).next_back()
            && *holder != owner
            && *until > at
        {
            at = *until;
        }
        at
    }

    pub fn window(&self, owner: u64) -> Option<Range<u64>> {
        let start = *self.owners.get(&owner)?;
        Some(start..self.windows.get(&start)?.0)
    }

    /// Replaces the reservation of `owner` with as much of `wanted` as is available, or with none if its
    /// first block is reserved.
    pub fn set(&mut self, owner: u64, wanted: BlockRun) {
        self.remove(owner);
        let run = self.clip(wanted, owner);
        if run.start == wanted.start && run.blocks > 0 && self.owners.len() < OWNERS_MAX {
            self.windows.insert(run.start, (run.end(), owner));
            self.owners.insert(owner, run.start);
        }
        self.check_invariants(owner);
    }

    /// Drops the reservation of the inode `owner`, if it has one.
    pub fn remove(&mut self, owner: u64) {
        if let Some(start) = self.owners.remove(&owner) {
            self.windows.remove(&start);
        }
        self.check_invariants(owner);
    }

    /// Checks the window of `owner` against its neighbors.
    fn check_invariants(&self, owner: u64) {
        if !cfg!(debug_assertions) {
            return;
        }
        assert_eq!(self.windows.len(), self.owners.len(), "each reservation has one owner");
        if let Some(own) = self.window(owner) {
            let before = self.windows.range(..own.start).next_back().map_or(0, |(_, (end, _))| *end);
            assert!(
                before <= own.start && self.windows.range(own.clone()).count() == 1,
                "the reservation {own:?} overlaps another"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{BlockRun, Reservations};

    #[test]
    fn reserved_blocks_are_skipped_for_other_inodes() {
        let mut reservations = Reservations::default();
        reservations.set(1, BlockRun::new(100, 50));
        let clip = |of: &Reservations, start, blocks, owner| {
            let run = of.clip(BlockRun::new(start, blocks), owner);
            (run.start, run.blocks)
        };
        assert_eq!(clip(&reservations, 100, 50, 1), (100, 50));
        assert_eq!(clip(&reservations, 90, 100, 2), (90, 10));
        assert_eq!(clip(&reservations, 120, 100, 2), (150, 70));
        assert_eq!(clip(&reservations, 110, 10, 2), (120, 0));
        reservations.set(2, BlockRun::new(90, 30));
        assert_eq!(clip(&reservations, 90, 60, 1), (100, 50));
        reservations.remove(1);
        assert_eq!(clip(&reservations, 90, 60, 3), (100, 50));
    }
}
