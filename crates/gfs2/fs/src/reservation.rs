//! Free blocks that a growing file will take next, so that many writers do not take turns on the disk. They are wishes: who
//! finds nothing else takes them.

use std::collections::BTreeMap;

use rustc_hash::FxHashMap;

/// Blocks in a row.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(crate) struct Run {
    pub start: u64,
    pub blocks: u32,
}

impl Run {
    pub fn new(start: u64, blocks: u32) -> Self {
        Self { start, blocks }
    }

    pub fn end(self) -> u64 {
        self.start + u64::from(self.blocks)
    }
}

#[derive(Debug, Default)]
pub(crate) struct Reservations {
    /// Begin to end and owner; they do not overlap.
    windows: BTreeMap<u64, (u64, u64)>,
    /// Owner to begin.
    owners: FxHashMap<u64, u64>,
}

/// Files with a reservation at most; beyond that they do without.
const OWNERS_MAX: usize = 4096;

impl Reservations {
    /// The part of a free run that is not reserved for others than `owner`: the first such part.
    pub fn clip(&self, free: Run, owner: u64) -> Run {
        let mut start = free.start;
        // A window may begin before the run.
        if let Some((_, (until, whose))) = self.windows.range(..=start).next_back()
            && *whose != owner
            && *until > start
        {
            start = (*until).min(free.end());
        }
        let next = self.windows.range(start..free.end()).find(|(_, (_, whose))| *whose != owner);
        let end = next.map_or(free.end(), |(begin, _)| *begin);
        Run::new(start, (end - start) as u32)
    }

    /// Reserves blocks for `owner` in place of what it had, unless others have the first of them.
    pub fn set(&mut self, owner: u64, wanted: Run) {
        self.drop_of(owner);
        let run = self.clip(wanted, owner);
        if run.start == wanted.start && run.blocks > 0 && self.owners.len() < OWNERS_MAX {
            self.windows.insert(run.start, (run.end(), owner));
            self.owners.insert(owner, run.start);
        }
    }

    /// `owner` grows no more.
    pub fn drop_of(&mut self, owner: u64) {
        if let Some(start) = self.owners.remove(&owner) {
            self.windows.remove(&start);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Reservations, Run};

    #[test]
    fn others_keep_off() {
        let mut reservations = Reservations::default();
        reservations.set(1, Run::new(100, 50));
        let clip = |of: &Reservations, start, blocks, owner| {
            let run = of.clip(Run::new(start, blocks), owner);
            (run.start, run.blocks)
        };
        assert_eq!(clip(&reservations, 100, 50, 1), (100, 50));
        assert_eq!(clip(&reservations, 90, 100, 2), (90, 10));
        assert_eq!(clip(&reservations, 120, 100, 2), (150, 70));
        assert_eq!(clip(&reservations, 110, 10, 2), (120, 0));
        reservations.set(2, Run::new(90, 30));
        assert_eq!(clip(&reservations, 90, 60, 1), (100, 50));
        reservations.drop_of(1);
        assert_eq!(clip(&reservations, 90, 60, 3), (100, 50));
    }
}
