//! Allocates and frees blocks, keeping bitmaps, resource group headers and statfs counters in step.

use std::ops::Range;

use gfs2_format::resource_group::{BLOCKS_PER_BYTE, BlockState, RgrpHeader, TRIMMED};
use gfs2_format::{BlockKind, Malformed, resource_group};
use zerocopy::FromBytes;
use zerocopy::big_endian::{U32, U64};

use super::search::AllocRequest;
use crate::error::{Abort, AtBlock, Attempt};
use crate::invariants::checks_all;
use crate::transaction::Transaction;

/// The bitmaps and resource group headers, within an attempt.
///
/// Invariant: a freed block is not allocated again until the commit that frees it is durable.
pub(crate) struct Allocator<'t, 'c> {
    pub(super) tx: &'t mut Transaction<'c>,
}

impl<'t, 'c> Allocator<'t, 'c> {
    pub fn new(tx: &'t mut Transaction<'c>) -> Self {
        Self { tx }
    }

    fn group_of(&self, block: u64) -> Attempt<usize> {
        let nowhere = || Malformed::new("block pointer", "address", block, "a block of a resource group");
        self.tx.core.rgrps.containing(block).ok_or_else(|| Abort::corrupt(block, nowhere()))
    }

    pub(super) fn group_header(&mut self, group: usize) -> Attempt<RgrpHeader> {
        let index = *self.tx.core.rgrps.index(group);
        let addr = index.addr.get();
        let block = self.tx.block(addr, BlockKind::ResourceGroup)?;
        RgrpHeader::check(&block, &index).at(addr).copied()
    }

    /// Locates the bitmap bits of `block`: the bitmap block's address and kind, the byte range of its bitmap,
    /// and the pair index.
    pub(super) fn locate_bits(&self, group: usize, block: u64) -> (u64, BlockKind, Range<usize>, u32) {
        let index = self.tx.core.rgrps.index(group);
        let (part, pair) = index.position(block, &self.tx.core.geometry);
        let (_, bytes) = index.bitmap_part(part, &self.tx.core.geometry);
        (index.addr.get() + u64::from(part), part_kind(part), bytes, pair)
    }

    /// Reads the allocation state of `block` from its resource group's bitmap.
    pub fn block_state(&mut self, block: u64) -> Attempt<BlockState> {
        let group = self.group_of(block)?;
        let (addr, kind, bytes, pair) = self.locate_bits(group, block);
        Ok(resource_group::state(&self.tx.block(addr, kind)?[bytes], pair))
    }

    /// Changes the bitmap state of a run of blocks in one resource group. Reports corruption if a block is
    /// not in the state `from`.
    fn set_states(&mut self, group: usize, run: Range<u64>, from: BlockState, to: BlockState) -> Attempt<()> {
        if from == BlockState::Free {
            self.check_committed_free(group, run.clone());
        }
        let mut block = run.start;
        while block < run.end {
            let (addr, kind, bytes, first) = self.locate_bits(group, block);
            let pairs = (bytes.len() as u32 * BLOCKS_PER_BYTE - first).min((run.end - block) as u32);
            let bitmap = &mut self.tx.modify(addr, kind)?[bytes];
            for pair in first..first + pairs {
                let is = resource_group::state(bitmap, pair);
                if is != from {
                    let block = block + u64::from(pair - first);
                    let why = Malformed::new(
                        "rgrp bitmap",
                        "state",
                        format_args!("{is:?}"),
                        format_args!("{from:?}"),
                    );
                    return Err(Abort::corrupt(block, why));
                }
                resource_group::set_state(bitmap, pair, to);
            }
            block += u64::from(pairs);
        }
        Ok(())
    }

    /// Applies `change` to a resource group's header and updates its checksum.
    fn change_group(&mut self, group: usize, change: impl FnOnce(&mut RgrpHeader)) -> Attempt<()> {
        let groups = &self.tx.core.rgrps;
        let addr = groups.index(group).addr.get();
        let next = (group + 1) % groups.len();
        let next = groups.index(next).addr.get();
        let block = self.tx.modify(addr, BlockKind::ResourceGroup)?;
        let (header, _) = RgrpHeader::mut_from_prefix(block).expect("the block is validated");
        change(header);
        if next > addr {
            header.skip = U32::new((next - addr) as u32);
        }
        header.crc = U32::new(header.checksum());
        Ok(())
    }

    /// Allocates a contiguous run of at least one and at most `request.blocks` blocks.
    ///
    /// # Errors
    /// ENOSPC.
    pub fn allocate(&mut self, request: &AllocRequest) -> Attempt<Range<u64>> {
        let (group, run) = self.find_free_run(request)?;
        let range = run.start..run.end();
        self.set_states(group, range.clone(), BlockState::Free, BlockState::Used)?;
        self.change_group(group, |header| header.free = U32::new(header.free.get() - run.blocks))?;
        self.tx.core.statfs.adjust(-i64::from(run.blocks), 0);
        Ok(range)
    }

    /// Allocates a block for a new dinode near `goal`. Returns its address and generation number.
    ///
    /// # Errors
    /// ENOSPC.
    pub fn allocate_dinode(&mut self, goal: u64) -> Attempt<(u64, u64)> {
        let (group, run) = self.find_free_run(&AllocRequest { owner: 0, goal, blocks: 1 })?;
        let addr = self.free_in_dinode_window(group)?.map_or(run.start, |free| free.start);
        self.set_states(group, addr..addr + 1, BlockState::Free, BlockState::Dinode)?;
        let mut generation = 0;
        self.change_group(group, |header| {
            // 0 is not a valid generation number.
            generation = header.generation.get().max(1);
            header.generation = U64::new(generation + 1);
            header.free = U32::new(header.free.get() - 1);
            header.dinodes = U32::new(header.dinodes.get() + 1);
        })?;
        self.tx.core.statfs.adjust(-1, 1);
        Ok((addr, generation))
    }

    /// Marks a run of used blocks as free. The caller must revoke those that were journaled.
    pub fn free_extent(&mut self, run: Range<u64>) -> Attempt<()> {
        let mut start = run.start;
        while start < run.end {
            let group = self.group_of(start)?;
            let end = run.end.min(self.tx.core.rgrps.index(group).end());
            self.set_states(group, start..end, BlockState::Used, BlockState::Free)?;
            let blocks = (end - start) as u32;
            self.change_group(group, |header| {
                header.free = U32::new(header.free.get() + blocks);
                header.flags = U32::new(header.flags.get() & !TRIMMED);
            })?;
            self.tx.core.rgrps.note_freed(group);
            self.tx.core.statfs.adjust(i64::from(blocks), 0);
            start = end;
        }
        Ok(())
    }

    /// Marks a dinode as unlinked in the bitmap, after its last link was removed.
    pub fn mark_unlinked(&mut self, dinode: u64) -> Attempt<()> {
        let group = self.group_of(dinode)?;
        self.set_states(group, dinode..dinode + 1, BlockState::Dinode, BlockState::Unlinked)?;
        self.change_group(group, |_| {})
    }

    /// Frees the block of an unlinked dinode and revokes its copies in the journal.
    pub fn free_dinode(&mut self, dinode: u64) -> Attempt<()> {
        let group = self.group_of(dinode)?;
        self.set_states(group, dinode..dinode + 1, BlockState::Unlinked, BlockState::Free)?;
        self.change_group(group, |header| {
            header.free = U32::new(header.free.get() + 1);
            header.dinodes = U32::new(header.dinodes.get().saturating_sub(1));
        })?;
        self.tx.core.rgrps.note_freed(group);
        self.tx.core.statfs.adjust(1, -1);
        self.tx.revoke(dinode)
    }

    /// Scans a resource group's bitmap for unlinked inodes, which are still open or were left by a failed
    /// node.
    pub fn unlinked_inodes(&mut self, group: usize) -> Attempt<Vec<u64>> {
        let index = *self.tx.core.rgrps.index(group);
        let mut found = Vec::new();
        for part in 0..index.length.get() {
            let block = self.tx.block(index.addr.get() + u64::from(part), part_kind(part))?;
            let (first, bytes) = index.bitmap_part(part, &self.tx.core.geometry);
            let bitmap = &block[bytes];
            let mut from = 0;
            while let Some(pair) = resource_group::find(bitmap, bitmap, from, BlockState::Unlinked) {
                found.push(first + u64::from(pair));
                from = pair + 1;
            }
        }
        Ok(found)
    }

    /// Checks that a run that is about to be allocated was free at the last commit, so that no crash returns it to a file.
    fn check_committed_free(&mut self, group: usize, run: Range<u64>) {
        if !cfg!(debug_assertions) {
            return;
        }
        let step = if checks_all((run.end - run.start) as usize) { 1 } else { run.end - run.start - 1 };
        for block in run.step_by(step as usize) {
            let (addr, _, bytes, pair) = self.locate_bits(group, block);
            let state = self
                .tx
                .committed_bitmap(addr)
                .map(|committed| resource_group::state(&committed[bytes], pair));
            assert!(
                state.is_none_or(|state| state == BlockState::Free),
                "block {block} is reused before its commit"
            );
        }
    }
}

/// The kind of a resource group's bitmap block number `part`. Block 0 is the header.
fn part_kind(part: u32) -> BlockKind {
    if part == 0 { BlockKind::ResourceGroup } else { BlockKind::ResourceBitmap }
}
