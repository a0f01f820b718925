//! Block allocation from resource groups and their bitmaps.

use std::ops::Range;

use gfs2_format::BlockKind;
use gfs2_format::dinode::{DINODE_BYTES, Dinode};
use gfs2_format::resource_group::{
    self, BLOCKS_PER_BYTE, BlockState, GroupHeader, IndexEntry, NO_ALLOCATION, TRIMMED,
};
use gfs2_format::{Geometry, Malformed};
use rustix::io::Errno;
use zerocopy::FromBytes;
use zerocopy::big_endian::{U32, U64};

use crate::cluster::{LockMode, LockName};
use crate::reservation::{Reservations, Run};
use crate::stop::{At, Attempt, Stop};
use crate::transaction::Transaction;

/// The in-memory resource group index, sorted by address, with allocation hints.
#[derive(Debug, Default)]
pub(crate) struct Groups {
    all: Vec<Group>,
    /// The index matches the current contents of the `rindex` file.
    is_known: bool,
    pub reservations: Reservations,
    /// The resource group in which the last subdirectory of a top-level directory was placed.
    next_spread: usize,
    /// On a shared mount, this node's journal ID and the number of journals. They select the resource groups
    /// that it prefers.
    share: Option<(usize, usize)>,
}

#[derive(Debug)]
struct Group {
    index: IndexEntry,
    /// An upper bound on the length of the longest free run, or `u32::MAX` if unknown.
    run_max: u32,
    /// The bitmap has been scanned for unlinked inodes.
    is_swept: bool,
}

/// The parameters of a block allocation (`gfs2_alloc_parms`).
#[derive(Clone, Copy, Debug)]
pub(crate) struct Wish {
    /// The inode that the blocks are for, whose reservation may be used.
    pub owner: u64,
    /// The address at which the search starts.
    pub near: u64,
    /// The desired number of contiguous blocks. Fewer may be allocated.
    pub blocks: u32,
}

impl Groups {
    fn learn(&mut self, mut index: Vec<IndexEntry>) {
        index.sort_unstable_by_key(|entry| entry.addr.get());
        let group = |index| Group { index, run_max: u32::MAX, is_swept: false };
        (self.all, self.is_known) = (index.into_iter().map(group).collect(), true);
    }

    /// Makes the allocator prefer every `journals`th resource group, starting at `jid`, so that nodes rarely
    /// contend.
    pub fn share(&mut self, jid: u32, journals: usize) {
        self.share = Some((jid as usize, journals));
    }

    /// Marks the index as stale, so that the next attempt rereads the `rindex` file.
    pub fn outdate(&mut self) {
        self.is_known = false;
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

    pub fn index(&self, number: usize) -> &IndexEntry {
        &self.all[number].index
    }

    /// The number of the resource group that has `block` among its allocatable blocks.
    pub fn of(&self, block: u64) -> Option<usize> {
        let after = self.all.partition_point(|group| group.index.addr.get() <= block);
        after.checked_sub(1).filter(|number| self.all[*number].index.contains(block))
    }

    /// For the bitmap block at `addr`, returns the first block that it covers and the byte range of its
    /// bitmap.
    pub fn bitmap(&self, addr: u64, geometry: &Geometry) -> Option<(u64, Range<usize>)> {
        let after = self.all.partition_point(|group| group.index.addr.get() <= addr);
        let index = self.all[after.checked_sub(1)?].index;
        let part = u32::try_from(addr - index.addr.get()).ok().filter(|part| *part < index.length.get())?;
        Some(index.part(part, geometry))
    }

    /// The header address of the resource group that contains the bitmap block at address `bitmap`.
    pub fn group_of_bitmap(&self, bitmap: u64) -> u64 {
        let after = self.all.partition_point(|group| group.index.addr.get() <= bitmap);
        after.checked_sub(1).map_or(bitmap, |number| self.all[number].index.addr.get())
    }

    /// Forgets the longest free run of the resource group at address `bitmap`, because more blocks may have
    /// become free.
    pub fn refresh(&mut self, bitmap: u64) {
        let after = self.all.partition_point(|group| group.index.addr.get() <= bitmap);
        if let Some(group) = after.checked_sub(1).and_then(|number| self.all.get_mut(number)) {
            group.run_max = u32::MAX;
        }
    }

    /// Returns an allocation goal in the next resource group, round-robin, to spread top-level directories
    /// over the disk.
    pub fn spread(&mut self) -> u64 {
        self.next_spread = (self.next_spread + 1) % self.all.len().max(1);
        self.all.get(self.next_spread).map_or(0, |group| group.index.data0.get())
    }

    /// Marks all resource groups as not scanned, because a failed node may have left unlinked inodes.
    pub fn sweep_again(&mut self) {
        self.all.iter_mut().for_each(|group| group.is_swept = false);
    }

    /// Returns the next resource group to scan for unlinked inodes, and marks it as scanned.
    pub fn next_unswept(&mut self) -> Option<usize> {
        let number = self.all.iter().position(|group| !group.is_swept)?;
        self.all[number].is_swept = true;
        Some(number)
    }
}

/// Sanity limit for the size of the `rindex` file, above what the largest device needs.
const INDEX_BYTES_MAX: u64 = 256 << 20;

impl Transaction<'_> {
    /// Loads the resource group index if it is stale. Does nothing early in a mount, before the `rindex` file
    /// is located.
    pub fn know_groups(&mut self) -> Attempt<()> {
        let file = self.core.files.rindex;
        if file == 0 {
            return Ok(());
        }
        let held = self.core.held.as_ref();
        if held.is_some_and(|held| !held.has(LockName::inode(file), LockMode::Shared)) {
            return Err(Stop::NoIndex);
        }
        if self.core.groups.is_known {
            return Ok(());
        }
        // Use an empty index while reading the file, which disables the range check of block pointers.
        let mut groups = std::mem::take(&mut self.core.groups);
        let read = self.read_index(file).map(|index| groups.learn(index));
        self.core.groups = groups;
        read
    }

    fn read_index(&mut self, file: u64) -> Attempt<Vec<IndexEntry>> {
        let block = self.dinode(file)?;
        let dinode = Dinode::of(&block).at(file)?;
        let size = dinode.size.get();
        let wrong = |field, found: u64, expected| {
            Stop::damaged(file, Malformed::new("rindex", field, found, expected))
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
            self.need_all(&blocks)?;
            for addr in blocks {
                bytes.extend_from_slice(&self.data_block(addr)?);
            }
        }
        let entries = bytes[..size as usize].chunks_exact(size_of::<IndexEntry>());
        let entries = entries.map(|entry| IndexEntry::read_from_bytes(entry).expect("the slice has the size of an entry"));
        let checked = entries.map(|entry| entry.check(&self.core.geometry, u64::MAX).map(|()| entry));
        checked.collect::<Result<_, _>>().at(file)
    }

    fn group_of(&self, block: u64) -> Attempt<usize> {
        let nowhere = || Malformed::new("block pointer", "address", block, "a block of a resource group");
        self.core.groups.of(block).ok_or_else(|| Stop::damaged(block, nowhere()))
    }

    fn group_header(&mut self, group: usize) -> Attempt<GroupHeader> {
        let index = *self.core.groups.index(group);
        let addr = index.addr.get();
        let block = self.block(addr, BlockKind::ResourceGroup)?;
        GroupHeader::check(&block, &index).at(addr).copied()
    }

    /// Locates the bitmap bits of `block`: the bitmap block's address and kind, the byte range of its bitmap,
    /// and the pair index.
    fn bits(&self, group: usize, block: u64) -> (u64, BlockKind, Range<usize>, u32) {
        let index = self.core.groups.index(group);
        let (part, pair) = index.position(block, &self.core.geometry);
        let (_, bytes) = index.part(part, &self.core.geometry);
        (index.addr.get() + u64::from(part), part_kind(part), bytes, pair)
    }

    /// Reads the allocation state of `block` from its resource group's bitmap.
    pub fn block_state(&mut self, block: u64) -> Attempt<BlockState> {
        let group = self.group_of(block)?;
        let (addr, kind, bytes, pair) = self.bits(group, block);
        Ok(resource_group::state(&self.block(addr, kind)?[bytes], pair))
    }

    /// Changes the bitmap state of a run of blocks in one resource group. Reports corruption if a block is
    /// not in the state `from`.
    fn set_states(&mut self, group: usize, run: Range<u64>, from: BlockState, to: BlockState) -> Attempt<()> {
        let mut block = run.start;
        while block < run.end {
            let (addr, kind, bytes, first) = self.bits(group, block);
            let pairs = (bytes.len() as u32 * BLOCKS_PER_BYTE - first).min((run.end - block) as u32);
            let bitmap = &mut self.change(addr, kind)?[bytes];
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
                    return Err(Stop::damaged(block, why));
                }
                resource_group::set_state(bitmap, pair, to);
            }
            block += u64::from(pairs);
        }
        Ok(())
    }

    /// Applies `change` to a resource group's header and updates its checksum.
    fn change_group(&mut self, group: usize, change: impl FnOnce(&mut GroupHeader)) -> Attempt<()> {
        let groups = &self.core.groups;
        let (addr, next) = (groups.index(group).addr.get(), (group + 1) % groups.len());
        let next = groups.index(next).addr.get();
        let block = self.change(addr, BlockKind::ResourceGroup)?;
        let (header, _) = GroupHeader::mut_from_prefix(block).expect("the block is validated");
        change(header);
        if next > addr {
            header.skip = U32::new((next - addr) as u32);
        }
        header.crc = U32::new(header.checksum());
        Ok(())
    }

    /// Returns the first free run that satisfies the request, searching from `from` and wrapping, or else the
    /// longest one. `all` includes other inodes' reservations.
    fn find_run(&mut self, group: usize, from: u64, wish: &Wish, all: bool) -> Attempt<Option<Run>> {
        let index = *self.core.groups.index(group);
        let begin = if index.contains(from) { from } else { index.data0.get() };
        let mut best = Run::default();
        for range in [begin..index.end(), index.data0.get()..begin] {
            let mut at = range.start;
            while at < range.end {
                let Some(free) = self.next_free(group, at..range.end, wish.blocks)? else { break };
                let run = if all { free } else { self.core.groups.reservations.clip(free, wish.owner) };
                if run.blocks > best.blocks {
                    best = run;
                }
                if best.blocks >= wish.blocks {
                    return Ok(Some(best));
                }
                at = if run.blocks > 0 { run.end() } else { free.end() };
            }
        }
        if all {
            self.core.groups.all[group].run_max = best.blocks;
        }
        Ok((best.blocks > 0).then_some(best))
    }

    /// Returns the first run of allocatable blocks in `range`, at most `blocks_max` long. Blocks freed since
    /// the last commit are skipped.
    fn next_free(&mut self, group: usize, range: Range<u64>, blocks_max: u32) -> Attempt<Option<Run>> {
        let mut run: Option<Run> = None;
        let mut at = range.start;
        while at < range.end {
            let (addr, kind, bytes, first) = self.bits(group, at);
            let data = self.block(addr, kind)?;
            let stable = self
                .core
                .cache
                .get(addr)
                .and_then(|slot| slot.stable.clone())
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
            let found = run.get_or_insert(Run { start: at + u64::from(begin - first), blocks: 0 });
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
        let index = *self.core.groups.index(group);
        let range = range.start.max(index.data0.get())..range.end.min(index.end());
        Ok(self.next_free(group, range, blocks_max)?.map(|run| run.start..run.end()))
    }

    /// Returns whether this node holds or prefers the resource group, so that using it is unlikely to disturb
    /// another node (`fast_to_acquire`).
    fn is_at_hand(&self, group: usize) -> bool {
        let Some(held) = &self.core.held else { return true };
        let is_own = |(jid, journals)| group % journals == jid;
        let addr = self.core.groups.index(group).addr.get();
        held.has(LockName::group(addr), LockMode::Exclusive) || self.core.groups.share.is_some_and(is_own)
    }

    /// Chooses a resource group and a free run, starting at the goal. Prefers this node's resource groups and
    /// runs of full length, and uses other inodes' reservations only as a last resort.
    fn find(&mut self, wish: &Wish) -> Attempt<(usize, Run)> {
        let groups = self.core.groups.len();
        let home = self.core.groups.of(wish.near).unwrap_or(0);
        if self.core.groups.share.is_some() {
            for group in (0..groups).map(|step| (home + step) % groups) {
                if !self.is_at_hand(group) || self.core.groups.all[group].run_max < wish.blocks {
                    continue;
                }
                let header = self.group_header(group)?;
                let has_room = header.free >= wish.blocks && header.flags.get() & NO_ALLOCATION == 0;
                if has_room
                    && let Some(run) = self.find_run(group, wish.near, wish, false)?
                    && run.blocks >= wish.blocks
                {
                    return Ok((group, run));
                }
            }
        }
        for all in [false, true] {
            let mut best: Option<(usize, Run)> = None;
            for group in (0..groups).map(|step| (home + step) % groups) {
                let longest = best.map_or(0, |(_, run)| run.blocks);
                if self.core.groups.all[group].run_max <= longest {
                    continue;
                }
                let header = self.group_header(group)?;
                if header.free == 0 || header.flags.get() & NO_ALLOCATION != 0 {
                    continue;
                }
                let Some(run) = self.find_run(group, wish.near, wish, all)? else { continue };
                if run.blocks >= wish.blocks || group == home && run.blocks * 4 >= wish.blocks {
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
        Err(Stop::Refused(Errno::NOSPC))
    }

    /// Allocates a contiguous run of at least one and at most `request.blocks` blocks.
    ///
    /// # Errors
    /// ENOSPC.
    pub fn allocate(&mut self, wish: &Wish) -> Attempt<Range<u64>> {
        let (group, run) = self.find(wish)?;
        let range = run.start..run.end();
        self.set_states(group, range.clone(), BlockState::Free, BlockState::Used)?;
        self.change_group(group, |header| header.free = U32::new(header.free.get() - run.blocks))?;
        self.count(-i64::from(run.blocks), 0);
        Ok(range)
    }

    /// Allocates a block for a new dinode near `goal`. Returns its address and generation number.
    ///
    /// # Errors
    /// ENOSPC.
    pub fn allocate_dinode(&mut self, near: u64) -> Attempt<(u64, u64)> {
        let (group, run) = self.find(&Wish { owner: 0, near, blocks: 1 })?;
        self.set_states(group, run.start..run.start + 1, BlockState::Free, BlockState::Dinode)?;
        let mut generation = 0;
        self.change_group(group, |header| {
            // 0 is not a valid generation number.
            generation = header.generation.get().max(1);
            header.generation = U64::new(generation + 1);
            header.free = U32::new(header.free.get() - 1);
            header.dinodes = U32::new(header.dinodes.get() + 1);
        })?;
        self.count(-1, 1);
        Ok((run.start, generation))
    }

    /// Marks a run of used blocks as free. The caller must revoke those that were journaled.
    pub fn release(&mut self, run: Range<u64>) -> Attempt<()> {
        let mut start = run.start;
        while start < run.end {
            let group = self.group_of(start)?;
            let end = run.end.min(self.core.groups.index(group).end());
            self.set_states(group, start..end, BlockState::Used, BlockState::Free)?;
            let blocks = (end - start) as u32;
            self.change_group(group, |header| {
                header.free = U32::new(header.free.get() + blocks);
                header.flags = U32::new(header.flags.get() & !TRIMMED);
            })?;
            self.core.groups.all[group].run_max = u32::MAX;
            self.count(i64::from(blocks), 0);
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
    pub fn release_dinode(&mut self, dinode: u64) -> Attempt<()> {
        let group = self.group_of(dinode)?;
        self.set_states(group, dinode..dinode + 1, BlockState::Unlinked, BlockState::Free)?;
        self.change_group(group, |header| {
            header.free = U32::new(header.free.get() + 1);
            header.dinodes = U32::new(header.dinodes.get().saturating_sub(1));
        })?;
        self.core.groups.all[group].run_max = u32::MAX;
        self.count(1, -1);
        self.forget(dinode)
    }

    /// Scans a resource group's bitmap for unlinked inodes, which are still open or were left by a failed
    /// node.
    pub fn unlinked(&mut self, group: usize) -> Attempt<Vec<u64>> {
        let index = *self.core.groups.index(group);
        let mut found = Vec::new();
        for part in 0..index.length.get() {
            let block = self.block(index.addr.get() + u64::from(part), part_kind(part))?;
            let (first, bytes) = index.part(part, &self.core.geometry);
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
