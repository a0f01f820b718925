//! Block allocation from resource groups and their bitmaps.

use std::ops::Range;

use gfs2_format::BlockKind;
use gfs2_format::dinode::{DINODE_BYTES, Dinode};
use gfs2_format::resource_group::{
    self, BLOCKS_PER_BYTE, BlockState, NO_ALLOCATION, RgrpHeader, RindexEntry, TRIMMED,
};
use gfs2_format::{Geometry, Malformed};
use rustix::io::Errno;
use zerocopy::FromBytes;
use zerocopy::big_endian::{U32, U64};

use crate::error::{Abort, AtBlock, Attempt};
use crate::glock::{LockMode, LockName};
use crate::reservation::{BlockRun, Reservations};
use crate::transaction::Transaction;

/// The in-memory resource group index, sorted by address, with allocation hints.
#[derive(Debug, Default)]
pub(crate) struct ResourceGroups {
    all: Vec<ResourceGroup>,
    /// The index matches the current contents of the `rindex` file.
    is_loaded: bool,
    pub reservations: Reservations,
    /// The resource group in which the last subdirectory of a top-level directory was placed.
    next_spread: usize,
    /// On a shared mount, this node's journal ID and the number of journals. They select the resource groups
    /// that it prefers.
    set_node_share: Option<(usize, usize)>,
}

#[derive(Debug)]
struct ResourceGroup {
    index: RindexEntry,
    /// An upper bound on the length of the longest free run, or `u32::MAX` if unknown.
    longest_free_run: u32,
    /// The bitmap has been scanned for unlinked inodes.
    is_scanned: bool,
}

/// The parameters of a block allocation (`gfs2_alloc_parms`).
#[derive(Clone, Copy, Debug)]
pub(crate) struct AllocRequest {
    /// The inode that the blocks are for, whose reservation may be used.
    pub owner: u64,
    /// The address at which the search starts.
    pub goal: u64,
    /// The desired number of contiguous blocks. Fewer may be allocated.
    pub blocks: u32,
}

impl ResourceGroups {
    fn load(&mut self, mut index: Vec<RindexEntry>) {
        index.sort_unstable_by_key(|entry| entry.addr.get());
        let group = |index| ResourceGroup { index, longest_free_run: u32::MAX, is_scanned: false };
        (self.all, self.is_loaded) = (index.into_iter().map(group).collect(), true);
    }

    /// Makes the allocator prefer every `journals`th resource group, starting at `jid`, so that nodes rarely
    /// contend.
    pub fn set_node_share(&mut self, jid: u32, journals: usize) {
        self.set_node_share = Some((jid as usize, journals));
    }

    /// Marks the index as stale, so that the next attempt rereads the `rindex` file.
    pub fn invalidate(&mut self) {
        self.is_loaded = false;
    }

    /// The total number of allocatable blocks, or 0 before the index is loaded.
    pub fn blocks(&self) -> i64 {
        self.all.iter().map(|group| i64::from(group.index.data.get())).sum()
    }

    /// The address of the first block after the last resource group.
    pub fn end(&self) -> u64 {
        self.all.last().map_or(0, |group| group.index.end())
    }

    pub fn len(&self) -> usize {
        self.all.len()
    }

    pub fn index(&self, number: usize) -> &RindexEntry {
        &self.all[number].index
    }

    /// The number of the resource group that has `block` among its allocatable blocks.
    pub fn containing(&self, block: u64) -> Option<usize> {
        let after = self.all.partition_point(|group| group.index.addr.get() <= block);
        after.checked_sub(1).filter(|number| self.all[*number].index.contains(block))
    }

    /// For the bitmap block at `addr`, returns the first block that it covers and the byte range of its
    /// bitmap.
    pub fn bitmap(&self, addr: u64, geometry: &Geometry) -> Option<(u64, Range<usize>)> {
        let after = self.all.partition_point(|group| group.index.addr.get() <= addr);
        let index = self.all[after.checked_sub(1)?].index;
        let part = u32::try_from(addr - index.addr.get()).ok().filter(|part| *part < index.length.get())?;
        Some(index.bitmap_part(part, geometry))
    }

    /// The header address of the resource group that contains the bitmap block at address `bitmap`.
    pub fn group_of_bitmap(&self, bitmap: u64) -> u64 {
        let after = self.all.partition_point(|group| group.index.addr.get() <= bitmap);
        after.checked_sub(1).map_or(bitmap, |number| self.all[number].index.addr.get())
    }

    /// Forgets the longest free run of the resource group at address `bitmap`, because more blocks may have
    /// become free.
    pub fn reset_free_run_hint(&mut self, bitmap: u64) {
        let after = self.all.partition_point(|group| group.index.addr.get() <= bitmap);
        if let Some(group) = after.checked_sub(1).and_then(|number| self.all.get_mut(number)) {
            group.longest_free_run = u32::MAX;
        }
    }

    /// Returns an allocation goal in the next resource group, round-robin, to spread top-level directories
    /// over the disk.
    pub fn next_spread_goal(&mut self) -> u64 {
        self.next_spread = (self.next_spread + 1) % self.all.len().max(1);
        self.all.get(self.next_spread).map_or(0, |group| group.index.data0.get())
    }

    /// Marks all resource groups as not scanned, because a failed node may have left unlinked inodes.
    pub fn restart_unlinked_scan(&mut self) {
        self.all.iter_mut().for_each(|group| group.is_scanned = false);
    }

    /// Returns the next resource group to scan for unlinked inodes, and marks it as scanned.
    pub fn next_unscanned(&mut self) -> Option<usize> {
        let number = self.all.iter().position(|group| !group.is_scanned)?;
        self.all[number].is_scanned = true;
        Some(number)
    }
}

/// Sanity limit for the size of the `rindex` file, above what the largest device needs.
const INDEX_BYTES_MAX: u64 = 256 << 20;

impl Transaction<'_> {
    /// Loads the resource group index if it is stale. Does nothing early in a mount, before the `rindex` file
    /// is located.
    pub fn ensure_rindex(&mut self) -> Attempt<()> {
        let file = self.core.system_inodes.rindex;
        if file == 0 {
            return Ok(());
        }
        let glocks = self.core.glocks.as_ref();
        if glocks.is_some_and(|glocks| !glocks.is_usable(LockName::inode(file), LockMode::Shared)) {
            return Err(Abort::NeedsRindex);
        }
        if self.core.rgrps.is_loaded {
            return Ok(());
        }
        // Use an empty index while reading the file, which disables the range check of block pointers.
        let mut groups = std::mem::take(&mut self.core.rgrps);
        let read = self.read_rindex(file).map(|index| groups.load(index));
        self.core.rgrps = groups;
        read
    }

    fn read_rindex(&mut self, file: u64) -> Attempt<Vec<RindexEntry>> {
        let block = self.dinode(file)?;
        let dinode = Dinode::from_block(&block).at(file)?;
        let size = dinode.size.get();
        let wrong = |field, found: u64, expected| {
            Abort::corrupt(file, Malformed::new("rindex", field, found, expected))
        };
        if size > INDEX_BYTES_MAX {
            return Err(wrong("di_size", size, "at most 256 MiB"));
        }
        let mut bytes = Vec::new();
        if dinode.is_stuffed() {
            bytes.extend_from_slice(&block[DINODE_BYTES..]);
        }
        while (bytes.len() as u64) < size {
            let at = self.core.geometry.blocks(bytes.len() as u64);
            let extent = self.map(file, at, self.core.geometry.blocks(size) - at)?;
            let first = extent.physical.ok_or_else(|| wrong("block", at, "no hole"))?;
            let blocks: Vec<u64> = (first..first + extent.blocks).collect();
            self.require_blocks(&blocks)?;
            for addr in blocks {
                bytes.extend_from_slice(&self.data_block(addr)?);
            }
        }
        let entries = bytes[..size as usize].chunks_exact(size_of::<RindexEntry>());
        let entries = entries
            .map(|entry| RindexEntry::read_from_bytes(entry).expect("the slice has the size of an entry"));
        let checked = entries.map(|entry| entry.check(&self.core.geometry, u64::MAX).map(|()| entry));
        checked.collect::<Result<_, _>>().at(file)
    }

    fn group_of(&self, block: u64) -> Attempt<usize> {
        let nowhere = || Malformed::new("block pointer", "address", block, "a block of a resource group");
        self.core.rgrps.containing(block).ok_or_else(|| Abort::corrupt(block, nowhere()))
    }

    fn group_header(&mut self, group: usize) -> Attempt<RgrpHeader> {
        let index = *self.core.rgrps.index(group);
        let addr = index.addr.get();
        let block = self.block(addr, BlockKind::ResourceGroup)?;
        RgrpHeader::check(&block, &index).at(addr).copied()
    }

    /// Locates the bitmap bits of `block`: the bitmap block's address and kind, the byte range of its bitmap,
    /// and the pair index.
    fn locate_bits(&self, group: usize, block: u64) -> (u64, BlockKind, Range<usize>, u32) {
        let index = self.core.rgrps.index(group);
        let (part, pair) = index.position(block, &self.core.geometry);
        let (_, bytes) = index.bitmap_part(part, &self.core.geometry);
        (index.addr.get() + u64::from(part), part_kind(part), bytes, pair)
    }

    /// Reads the allocation state of `block` from its resource group's bitmap.
    pub fn block_state(&mut self, block: u64) -> Attempt<BlockState> {
        let group = self.group_of(block)?;
        let (addr, kind, bytes, pair) = self.locate_bits(group, block);
        Ok(resource_group::state(&self.block(addr, kind)?[bytes], pair))
    }

    /// Changes the bitmap state of a run of blocks in one resource group. Reports corruption if a block is
    /// not in the state `from`.
    fn set_states(&mut self, group: usize, run: Range<u64>, from: BlockState, to: BlockState) -> Attempt<()> {
        let mut block = run.start;
        while block < run.end {
            let (addr, kind, bytes, first) = self.locate_bits(group, block);
            let pairs = (bytes.len() as u32 * BLOCKS_PER_BYTE - first).min((run.end - block) as u32);
            let bitmap = &mut self.modify(addr, kind)?[bytes];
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
        let groups = &self.core.rgrps;
        let (addr, next) = (groups.index(group).addr.get(), (group + 1) % groups.len());
        let next = groups.index(next).addr.get();
        let block = self.modify(addr, BlockKind::ResourceGroup)?;
        let (header, _) = RgrpHeader::mut_from_prefix(block).expect("the block is validated");
        change(header);
        if next > addr {
            header.skip = U32::new((next - addr) as u32);
        }
        header.crc = U32::new(header.checksum());
        Ok(())
    }

    /// Returns the first free run that satisfies the request, searching from `from` and wrapping, or else the
    /// longest one. `all` includes other inodes' reservations.
    fn find_run(
        &mut self,
        group: usize,
        from: u64,
        request: &AllocRequest,
        all: bool,
    ) -> Attempt<Option<BlockRun>> {
        let index = *self.core.rgrps.index(group);
        let begin = if index.contains(from) { from } else { index.data0.get() };
        let mut best = BlockRun::default();
        for range in [begin..index.end(), index.data0.get()..begin] {
            let mut at = range.start;
            while at < range.end {
                let Some(free) = self.next_free(group, at..range.end, request.blocks)? else { break };
                let run = if all { free } else { self.core.rgrps.reservations.clip(free, request.owner) };
                if run.blocks > best.blocks {
                    best = run;
                }
                if best.blocks >= request.blocks {
                    return Ok(Some(best));
                }
                at = if run.blocks > 0 { run.end() } else { free.end() };
            }
        }
        if all {
            self.core.rgrps.all[group].longest_free_run = best.blocks;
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
            let data = self.block(addr, kind)?;
            let stable = self
                .core
                .cache
                .get(addr)
                .and_then(|slot| slot.committed.clone())
                .unwrap_or_else(|| data.clone());
            let (bitmap, stable) = (&data[bytes.clone()], &stable[bytes]);
            let pairs = (bitmap.len() as u32 * BLOCKS_PER_BYTE).min(first + (range.end - at) as u32);
            let is_free = |pair| {
                resource_group::state(bitmap, pair) == BlockState::Free
                    && resource_group::state(stable, pair) == BlockState::Free
            };
            let begin = match run {
                Some(_) => first,
                None => match resource_group::find(bitmap, stable, first, BlockState::Free) {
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
        let index = *self.core.rgrps.index(group);
        let range = range.start.max(index.data0.get())..range.end.min(index.end());
        Ok(self.next_free(group, range, blocks_max)?.map(|run| run.start..run.end()))
    }

    /// Returns whether this node holds or prefers the resource group, so that using it is unlikely to disturb
    /// another node (`fast_to_acquire`).
    fn is_fast_to_acquire(&self, group: usize) -> bool {
        let Some(glocks) = &self.core.glocks else { return true };
        let is_own = |(jid, journals)| group % journals == jid;
        let addr = self.core.rgrps.index(group).addr.get();
        glocks.is_usable(LockName::rgrp(addr), LockMode::Exclusive)
            || self.core.rgrps.set_node_share.is_some_and(is_own)
    }

    /// Chooses a resource group and a free run, starting at the goal. Prefers this node's resource groups and
    /// runs of full length, and uses other inodes' reservations only as a last resort.
    fn find_free_run(&mut self, request: &AllocRequest) -> Attempt<(usize, BlockRun)> {
        let groups = self.core.rgrps.len();
        let home = self.core.rgrps.containing(request.goal).unwrap_or(0);
        if self.core.rgrps.set_node_share.is_some() {
            for group in (0..groups).map(|step| (home + step) % groups) {
                if !self.is_fast_to_acquire(group)
                    || self.core.rgrps.all[group].longest_free_run < request.blocks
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
                if self.core.rgrps.all[group].longest_free_run <= longest {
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

    /// Allocates a contiguous run of at least one and at most `request.blocks` blocks.
    ///
    /// # Errors
    /// ENOSPC.
    pub fn allocate(&mut self, request: &AllocRequest) -> Attempt<Range<u64>> {
        let (group, run) = self.find_free_run(request)?;
        let range = run.start..run.end();
        self.set_states(group, range.clone(), BlockState::Free, BlockState::Used)?;
        self.change_group(group, |header| header.free = U32::new(header.free.get() - run.blocks))?;
        self.adjust_statfs(-i64::from(run.blocks), 0);
        Ok(range)
    }

    /// Allocates a block for a new dinode near `goal`. Returns its address and generation number.
    ///
    /// # Errors
    /// ENOSPC.
    pub fn allocate_dinode(&mut self, goal: u64) -> Attempt<(u64, u64)> {
        let (group, run) = self.find_free_run(&AllocRequest { owner: 0, goal, blocks: 1 })?;
        self.set_states(group, run.start..run.start + 1, BlockState::Free, BlockState::Dinode)?;
        let mut generation = 0;
        self.change_group(group, |header| {
            // 0 is not a valid generation number.
            generation = header.generation.get().max(1);
            header.generation = U64::new(generation + 1);
            header.free = U32::new(header.free.get() - 1);
            header.dinodes = U32::new(header.dinodes.get() + 1);
        })?;
        self.adjust_statfs(-1, 1);
        Ok((run.start, generation))
    }

    /// Marks a run of used blocks as free. The caller must revoke those that were journaled.
    pub fn free_extent(&mut self, run: Range<u64>) -> Attempt<()> {
        let mut start = run.start;
        while start < run.end {
            let group = self.group_of(start)?;
            let end = run.end.min(self.core.rgrps.index(group).end());
            self.set_states(group, start..end, BlockState::Used, BlockState::Free)?;
            let blocks = (end - start) as u32;
            self.change_group(group, |header| {
                header.free = U32::new(header.free.get() + blocks);
                header.flags = U32::new(header.flags.get() & !TRIMMED);
            })?;
            self.core.rgrps.all[group].longest_free_run = u32::MAX;
            self.adjust_statfs(i64::from(blocks), 0);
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
        self.core.rgrps.all[group].longest_free_run = u32::MAX;
        self.adjust_statfs(1, -1);
        self.revoke(dinode)
    }

    /// Scans a resource group's bitmap for unlinked inodes, which are still open or were left by a failed
    /// node.
    pub fn unlinked_inodes(&mut self, group: usize) -> Attempt<Vec<u64>> {
        let index = *self.core.rgrps.index(group);
        let mut found = Vec::new();
        for part in 0..index.length.get() {
            let block = self.block(index.addr.get() + u64::from(part), part_kind(part))?;
            let (first, bytes) = index.bitmap_part(part, &self.core.geometry);
            let bitmap = &block[bytes];
            let mut from = 0;
            while let Some(pair) = resource_group::find(bitmap, bitmap, from, BlockState::Unlinked) {
                found.push(first + u64::from(pair));
                from = pair + 1;
            }
        }
        Ok(found)
    }
}

/// The kind of a resource group's bitmap block number `part`. Block 0 is the header.
fn part_kind(part: u32) -> BlockKind {
    if part == 0 { BlockKind::ResourceGroup } else { BlockKind::ResourceBitmap }
}
