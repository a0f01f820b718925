//! Which blocks the bitmaps mark, and which the inodes have claimed.

use std::cell::Cell;
use std::ops::Range;

use gfs2_format::resource_group::{BlockState, RindexEntry, find, set_state, state};

use crate::error::{Error, Result};

/// A run is long if this many of its length make up the whole allocation.
const LONG_RUNS_MAX: u64 = 8;

/// Two bitmaps of one resource group, in the on-disk encoding.
struct Group {
    entry: RindexEntry,
    /// As on the disk, with the inodes that have been found, dropped and made since.
    marked: Vec<u8>,
    claimed: Vec<u8>,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Claim {
    Granted,
    /// Another pointer has claimed the block.
    Taken,
    /// The block is in no resource group.
    Outside,
}

pub(crate) struct Space {
    groups: Vec<Group>,
    /// The group that had the latest block. Most pointers stay within one.
    recent: Cell<usize>,
    /// Where the searches for a block continue: for one that is free on the disk, and for any without an owner.
    cursors: [(usize, u32); 2],
}

impl Space {
    pub fn new(groups: impl IntoIterator<Item = (RindexEntry, Vec<u8>)>) -> Self {
        let group = |(entry, marked): (RindexEntry, Vec<u8>)| Group { entry, claimed: Vec::new(), marked };
        let mut space = Self {
            groups: groups.into_iter().map(group).collect(),
            recent: 0.into(),
            cursors: Default::default(),
        };
        space.forget_claims();
        space
    }

    /// The blocks from the first group's data to the end of the last.
    pub fn blocks(&self) -> Range<u64> {
        self.groups.first().map_or(0, |first| first.entry.data0.get())
            ..self.groups.last().map_or(0, |last| last.entry.end())
    }

    /// Each group, and what its bitmap should be.
    pub fn claims(&self) -> impl Iterator<Item = (&RindexEntry, &[u8])> {
        self.groups.iter().map(|group| (&group.entry, &group.claimed[..]))
    }

    pub fn forget_claims(&mut self) {
        self.groups.iter_mut().for_each(|group| group.claimed = vec![0; group.marked.len()]);
        self.cursors = Default::default();
    }

    fn first_group_ending_after(&self, addr: u64) -> usize {
        self.groups.partition_point(|group| group.entry.end() <= addr)
    }

    fn position(&self, addr: u64) -> Option<(usize, u32)> {
        if !self.groups.get(self.recent.get())?.entry.contains(addr) {
            let index = self.first_group_ending_after(addr);
            self.groups.get(index).filter(|group| group.entry.contains(addr))?;
            self.recent.set(index);
        }
        Some((self.recent.get(), (addr - self.groups[self.recent.get()].entry.data0.get()) as u32))
    }

    pub fn marked(&self, addr: u64) -> Option<BlockState> {
        self.position(addr).map(|(group, pair)| state(&self.groups[group].marked, pair))
    }

    pub fn is_claimed(&self, addr: u64) -> bool {
        self.position(addr)
            .is_some_and(|(group, pair)| state(&self.groups[group].claimed, pair) != BlockState::Free)
    }

    pub fn mark(&mut self, addr: u64, new: BlockState) {
        if let Some((group, pair)) = self.position(addr) {
            set_state(&mut self.groups[group].marked, pair, new);
        }
    }

    pub fn claim(&mut self, addr: u64, new: BlockState) -> Claim {
        let Some((group, pair)) = self.position(addr) else { return Claim::Outside };
        let claimed = &mut self.groups[group].claimed;
        if state(claimed, pair) != BlockState::Free {
            return Claim::Taken;
        }
        set_state(claimed, pair, new);
        Claim::Granted
    }

    /// Takes a block from its owner. It stays marked, so it is reused only when nothing else is free.
    pub fn release(&mut self, addr: u64) {
        if let Some((group, pair)) = self.position(addr) {
            set_state(&mut self.groups[group].claimed, pair, BlockState::Free);
            set_state(&mut self.groups[group].marked, pair, BlockState::Used);
            self.cursors[1] = self.cursors[1].min((group, pair));
        }
    }

    /// The blocks from `from` on that are marked as `wanted`.
    pub fn marked_as(&self, wanted: BlockState, from: u64) -> impl Iterator<Item = u64> {
        self.groups[self.first_group_ending_after(from)..].iter().flat_map(move |group| {
            let first = group.entry.data0.get();
            let next = move |pair| find(&group.marked, &group.marked, pair, wanted);
            std::iter::successors(next(from.saturating_sub(first) as u32), move |pair| next(pair + 1))
                .map(move |pair| first + u64::from(pair))
        })
    }

    /// Allocates `blocks` blocks in few runs, each a multiple of `unit`.
    pub fn allocate_runs(&mut self, blocks: u64, unit: u64) -> Result<Vec<u64>> {
        let mut found = Vec::new();
        let long = unit.max(blocks / LONG_RUNS_MAX);
        for (must_be_unmarked, length_min) in [(true, long), (false, long), (true, unit), (false, unit)] {
            let mut needed = blocks - found.len() as u64;
            let is_needed = |run: &Range<u64>| {
                let rest = needed.saturating_sub((run.end - run.start) / unit * unit);
                std::mem::replace(&mut needed, rest) > 0
            };
            for run in Vec::from_iter(self.unclaimed_runs(must_be_unmarked, length_min).take_while(is_needed))
            {
                let length = ((run.end - run.start) / unit * unit).min(blocks - found.len() as u64);
                for addr in run.start..run.start + length {
                    self.claim(addr, BlockState::Used);
                    self.mark(addr, BlockState::Used);
                    found.push(addr);
                }
            }
        }
        if found.len() as u64 == blocks { Ok(found) } else { Err(Error::Full) }
    }

    fn unclaimed_runs(&self, must_be_unmarked: bool, length_min: u64) -> impl Iterator<Item = Range<u64>> {
        let runs = self.groups.iter().flat_map(move |group| {
            let first = group.entry.data0.get();
            let other = if must_be_unmarked { &group.marked } else { &group.claimed };
            let is_free = move |pair: &u32| {
                [&group.claimed, other].iter().all(|map| state(map, *pair) == BlockState::Free)
            };
            let run_from = move |from: u32| {
                let start = find(&group.claimed, other, from, BlockState::Free)?;
                Some(start..start + (start..group.entry.data.get()).take_while(is_free).count() as u32)
            };
            std::iter::successors(run_from(0), move |run| run_from(run.end))
                .map(move |run| first + u64::from(run.start)..first + u64::from(run.end))
        });
        runs.filter(move |run| run.end - run.start >= length_min)
    }

    pub fn allocate_block(&mut self) -> Result<u64> {
        self.allocate(BlockState::Used)
    }

    pub fn allocate_inode(&mut self) -> Result<u64> {
        self.allocate(BlockState::Dinode)
    }

    /// Prefers blocks that are free on the disk, because a second run may need what the others hold.
    fn allocate(&mut self, new: BlockState) -> Result<u64> {
        for ((index, from), must_be_unmarked) in self.cursors.iter_mut().zip([true, false]) {
            while let Some(group) = self.groups.get_mut(*index) {
                let other = if must_be_unmarked { &group.marked } else { &group.claimed };
                if let Some(pair) = find(&group.claimed, other, *from, BlockState::Free) {
                    set_state(&mut group.claimed, pair, new);
                    set_state(&mut group.marked, pair, new);
                    *from = pair;
                    return Ok(group.entry.data0.get() + u64::from(pair));
                }
                *index += 1;
                *from = 0;
            }
        }
        Err(Error::Full)
    }
}
