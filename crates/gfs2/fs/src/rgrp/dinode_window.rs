//! Sets free blocks aside for the next dinodes, so that a shared mount can take their glocks before it needs them.
//!
//! A window is a reservation whose owner is the resource group's address. It is no larger than the number of inodes
//! that this node has created since it got the group's glock, so at most half of the locks are taken in vain.

use std::ops::Range;

use rustc_hash::FxHashMap;

use super::reservation::BlockRun;
use super::search::AllocRequest;
use crate::error::Attempt;
use crate::glock::name::{LockMode, LockName};
use crate::rgrp::allocate::Allocator;

const WINDOW_BLOCKS_MIN: u32 = 2;
const WINDOW_BLOCKS_MAX: u32 = 256;

/// How many inodes this node has created in each resource group, by the group's address.
#[derive(Debug, Default)]
pub(crate) struct CreateCounts {
    counts: FxHashMap<u64, u32>,
    /// One window at a time is being prepared.
    is_preparing: bool,
}

impl CreateCounts {
    pub fn forget(&mut self, rgrp: u64) {
        self.counts.remove(&rgrp);
    }

    /// Counts a new inode. Returns the size of the next window if the caller is to prepare one.
    pub fn add(&mut self, rgrp: u64, has_window: bool) -> Option<u32> {
        let count = self.counts.entry(rgrp).or_default();
        *count = (*count + 1).min(WINDOW_BLOCKS_MAX);
        let is_due = !has_window && *count >= WINDOW_BLOCKS_MIN && !self.is_preparing;
        self.is_preparing |= is_due;
        is_due.then_some(*count)
    }

    /// Records that the window that `add` asked for is ready.
    pub fn end_preparation(&mut self) {
        self.is_preparing = false;
    }
}

impl Allocator<'_, '_> {
    /// The first free block in the window of resource group number `group`.
    pub(super) fn free_in_dinode_window(&mut self, group: usize) -> Attempt<Option<Range<u64>>> {
        let window = self.tx.core.rgrps.reservations.window(self.tx.core.rgrps.index(group).addr.get());
        window.map_or(Ok(None), |window| self.free_run(group, window, 1))
    }

    /// Moves the window behind the dinode `ino`, and returns its free blocks.
    pub fn move_dinode_window(&mut self, ino: u64, blocks: u32) -> Attempt<Vec<u64>> {
        let owner = self.tx.core.rgrps.group_of_bitmap(ino);
        let is_held = self.tx.has_glock(LockName::rgrp(owner), LockMode::Exclusive);
        let Some(group) = self.tx.core.rgrps.containing(ino).filter(|_| is_held) else {
            return Ok(Vec::new());
        };
        let Some(first) = self.find_run(group, ino, &AllocRequest { owner, goal: ino, blocks: 1 }, false)?
        else {
            return Ok(Vec::new());
        };
        let blocks = u64::from(blocks).min(self.tx.core.rgrps.index(group).end() - first.start) as u32;
        self.tx.core.rgrps.reservations.set(owner, BlockRun::new(first.start, blocks));
        let mut rest = self.tx.core.rgrps.reservations.window(owner).unwrap_or_default();
        let mut free: Vec<u64> = Vec::new();
        while let Some(run) = self.free_run(group, rest.clone(), blocks)? {
            rest.start = run.end;
            free.extend(run);
        }
        Ok(free)
    }
}
