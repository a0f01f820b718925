//! Searches the bitmaps for a run of free blocks.

use std::ops::Range;

use gfs2_format::resource_group;
use gfs2_format::resource_group::{BLOCKS_PER_BYTE, BlockState, NO_ALLOCATION};
use rustix::io::Errno;

use super::reservation::BlockRun;
use crate::error::{Abort, Attempt};
use crate::glock::name::{LockMode, LockName};
use crate::rgrp::allocate::Allocator;

/// The parameters of a block allocation (`gfs2_alloc_parms`).
#[derive(Clone, Copy, Debug)]
pub(crate) struct AllocRequest {
    /// The inode that the blocks are for, whose reservation may be used.
    pub owner: u64,
    /// The disk block address at which the search for free blocks starts.
    pub goal: u64,
    /// The desired number of contiguous blocks. Fewer may be allocated.
    pub blocks: u32,
}

impl Allocator<'_, '_> {
    /// Searches resource group `group` for a free run, starting at `from` and wrapping around. Returns the
    /// first run that satisfies `request`, or else the longest one. If `all` is set, blocks reserved for
    /// other inodes count as free.
    pub(super) fn find_run(
        &mut self,
        group: usize,
        from: u64,
        request: &AllocRequest,
        all: bool,
    ) -> Attempt<Option<BlockRun>> {
        let index = *self.tx.core.rgrps.index(group);
        let begin = if index.contains(from) { from } else { index.data0.get() };
        let mut best = BlockRun::default();
        for range in [begin..index.end(), index.data0.get()..begin] {
            let mut at = range.start;
            while at < range.end {
                let Some(free) = self.next_free(group, at..range.end, request.blocks)? else { break };
                let run = if all { free } else { self.tx.core.rgrps.reservations.clip(free, request.owner) };
                if run.blocks > best.blocks {
                    best = run;
                }
                if best.blocks >= request.blocks {
                    return Ok(Some(best));
                }
                at = if run.blocks > 0 {
                    run.end()
                } else {
                    self.tx.core.rgrps.reservations.skip(free.end(), request.owner)
                };
            }
        }
        if all {
            self.tx.core.rgrps.note_searched(group, best.blocks);
        }
        Ok((best.blocks > 0).then_some(best))
    }

    /// Returns the first run of allocatable blocks in `range`, at most `blocks_max` long. Blocks freed since
    /// the last commit are skipped.
    fn next_free(&mut self, group: usize, range: Range<u64>, blocks_max: u32) -> Attempt<Option<BlockRun>> {
        let mut run: Option<BlockRun> = None;
        let mut at = range.start;
        while at < range.end {
            let (addr, kind, bytes, first) = self.locate_bits(group, at);
            let data = self.tx.block(addr, kind)?;
            let committed = self.tx.committed_bitmap(addr).unwrap_or_else(|| data.clone());
            let bitmap = &data[bytes.clone()];
            let committed = &committed[bytes];
            let pairs = (bitmap.len() as u32 * BLOCKS_PER_BYTE).min(first + (range.end - at) as u32);
            let is_free = |pair| {
                resource_group::state(bitmap, pair) == BlockState::Free
                    && resource_group::state(committed, pair) == BlockState::Free
            };
            let begin = match run {
                Some(_) => first,
                None => match resource_group::find(bitmap, committed, first, BlockState::Free) {
                    Some(pair) if pair < pairs => pair,
                    _ => {
                        at += u64::from(pairs - first);
                        continue;
                    }
                },
            };
            let found = run.get_or_insert(BlockRun { start: at + u64::from(begin - first), blocks: 0 });
            let mut pair = begin;
            while pair < pairs && found.blocks < blocks_max && is_free(pair) {
                found.blocks += 1;
                pair += 1;
            }
            if pair < pairs || found.blocks == blocks_max {
                break;
            }
            at += u64::from(pairs - first);
        }
        Ok(run.filter(|run| run.blocks > 0))
    }

    /// Returns the first free run, at most `blocks_max` long, in the part of `range` that lies in resource
    /// group `group`.
    pub fn free_run(
        &mut self,
        group: usize,
        range: Range<u64>,
        blocks_max: u32,
    ) -> Attempt<Option<Range<u64>>> {
        let index = *self.tx.core.rgrps.index(group);
        let range = range.start.max(index.data0.get())..range.end.min(index.end());
        Ok(self.next_free(group, range, blocks_max)?.map(|run| run.start..run.end()))
    }

    /// Returns whether this node holds or prefers the resource group, so that using it is unlikely to disturb
    /// another node (`fast_to_acquire`).
    fn is_fast_to_acquire(&self, group: usize) -> bool {
        let addr = self.tx.core.rgrps.index(group).addr.get();
        self.tx.has_glock(LockName::rgrp(addr), LockMode::Exclusive) || self.tx.core.rgrps.is_preferred(group)
    }

    /// Chooses a resource group and a free run, starting at the goal. Prefers this node's resource groups and
    /// runs of full length, and uses other inodes' reservations only as a last resort.
    pub(super) fn find_free_run(&mut self, request: &AllocRequest) -> Attempt<(usize, BlockRun)> {
        let groups = self.tx.core.rgrps.len();
        let home = self.tx.core.rgrps.containing(request.goal).unwrap_or(0);
        if self.tx.core.rgrps.has_node_share() {
            for group in (0..groups).map(|step| (home + step) % groups) {
                if !self.is_fast_to_acquire(group)
                    || self.tx.core.rgrps.longest_free_run(group) < request.blocks
                {
                    continue;
                }
                let header = self.group_header(group)?;
                let has_space = header.free >= request.blocks && header.flags.get() & NO_ALLOCATION == 0;
                if has_space
                    && let Some(run) = self.find_run(group, request.goal, request, false)?
                    && run.blocks >= request.blocks
                {
                    return Ok((group, run));
                }
            }
        }
        for all in [false, true] {
            let mut best: Option<(usize, BlockRun)> = None;
            for group in (0..groups).map(|step| (home + step) % groups) {
                let longest = best.map_or(0, |(_, run)| run.blocks);
                if self.tx.core.rgrps.longest_free_run(group) <= longest {
                    continue;
                }
                let header = self.group_header(group)?;
                if header.free == 0 || header.flags.get() & NO_ALLOCATION != 0 {
                    continue;
                }
                let Some(run) = self.find_run(group, request.goal, request, all)? else { continue };
                if run.blocks >= request.blocks || group == home && run.blocks * 4 >= request.blocks {
                    return Ok((group, run));
                }
                if run.blocks > longest {
                    best = Some((group, run));
                }
            }
            if let Some(best) = best {
                return Ok(best);
            }
        }
        Err(Abort::Refused(Errno::NOSPC))
    }
}
