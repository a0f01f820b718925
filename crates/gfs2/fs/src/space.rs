//! Which blocks are free: resource groups and their bitmaps.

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

/// All resource groups, in the order of the disk.
#[derive(Debug, Default)]
pub(crate) struct Groups {
    all: Vec<Group>,
    /// That is what the file `rindex` says.
    is_known: bool,
    pub reservations: Reservations,
    /// Where the next directory of a spread directory goes.
    next_spread: usize,
    /// Of so many nodes at most this is which: each has groups that it looks through first.
    share: Option<(usize, usize)>,
}

#[derive(Debug)]
struct Group {
    index: IndexEntry,
    /// No run of free blocks in it is longer, as far as is known.
    run_max: u32,
    /// Blocks without a name were looked for.
    is_swept: bool,
}

/// Whose block is wanted.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Wish {
    /// The inode it is for.
    pub owner: u64,
    /// Close to this block.
    pub near: u64,
    /// So many in a row at most.
    pub blocks: u32,
}

impl Groups {
    fn learn(&mut self, mut index: Vec<IndexEntry>) {
        index.sort_unstable_by_key(|entry| entry.addr.get());
        let group = |index| Group { index, run_max: u32::MAX, is_swept: false };
        (self.all, self.is_known) = (index.into_iter().map(group).collect(), true);
    }

    /// Several nodes take blocks, and this one uses journal `jid` of so many.
    pub fn share(&mut self, jid: u32, journals: usize) {
        self.share = Some((jid as usize, journals));
    }

    /// The file `rindex` may say something else now.
    pub fn outdate(&mut self) {
        self.is_known = false;
    }

    /// Blocks that files can have; none where that is not known.
    pub fn blocks(&self) -> i64 {
        self.all.iter().map(|group| i64::from(group.index.data.get())).sum()
    }

    /// The block after the last one that a group has.
    pub fn end(&self) -> u64 {
        self.all.last().map_or(0, |group| group.index.end())
    }

    pub fn len(&self) -> usize {
        self.all.len()
    }

    pub fn index(&self, number: usize) -> &IndexEntry {
        &self.all[number].index
    }

    /// The group whose bitmap tells of a block.
    pub fn of(&self, block: u64) -> Option<usize> {
        let after = self.all.partition_point(|group| group.index.addr.get() <= block);
        after.checked_sub(1).filter(|number| self.all[*number].index.contains(block))
    }

    /// What a block of a bitmap tells of: the first block, and the bytes that do.
    pub fn bitmap(&self, addr: u64, geometry: &Geometry) -> Option<(u64, Range<usize>)> {
        let after = self.all.partition_point(|group| group.index.addr.get() <= addr);
        let index = self.all[after.checked_sub(1)?].index;
        let part = u32::try_from(addr - index.addr.get()).ok().filter(|part| *part < index.length.get())?;
        Some(index.part(part, geometry))
    }

    /// The address of the group that a block of a bitmap is in.
    pub fn group_of_bitmap(&self, bitmap: u64) -> u64 {
        let after = self.all.partition_point(|group| group.index.addr.get() <= bitmap);
        after.checked_sub(1).map_or(bitmap, |number| self.all[number].index.addr.get())
    }

    /// What was freed in the group of this bitmap is stable now: its runs are longer than was known.
    pub fn refresh(&mut self, bitmap: u64) {
        let after = self.all.partition_point(|group| group.index.addr.get() <= bitmap);
        if let Some(group) = after.checked_sub(1).and_then(|number| self.all.get_mut(number)) {
            group.run_max = u32::MAX;
        }
    }

    /// A block to begin with for a directory that is to lie far from the last such one.
    pub fn spread(&mut self) -> u64 {
        self.next_spread = (self.next_spread + 1) % self.all.len().max(1);
        self.all.get(self.next_spread).map_or(0, |group| group.index.data0.get())
    }

    /// A node has died, and left blocks without a name.
    pub fn sweep_again(&mut self) {
        self.all.iter_mut().for_each(|group| group.is_swept = false);
    }

    /// The next group that was not looked through for blocks without a name.
    pub fn next_unswept(&mut self) -> Option<usize> {
        let number = self.all.iter().position(|group| !group.is_swept)?;
        self.all[number].is_swept = true;
        Some(number)
    }
}

/// Of the file `rindex`: more than the largest disk needs.
const INDEX_BYTES_MAX: u64 = 256 << 20;

impl Transaction<'_> {
    /// Sees to it that the groups are known, as soon as it is known where the file `rindex` is.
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
        // While that file is read, nobody can say which blocks there are.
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
        let entries = entries.map(|entry| IndexEntry::read_from_bytes(entry).expect("as long as it is"));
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

    /// Where a block's bits are: the block of the bitmap, its kind, the bytes of it, and the pair in them.
    fn bits(&self, group: usize, block: u64) -> (u64, BlockKind, Range<usize>, u32) {
        let index = self.core.groups.index(group);
        let (part, pair) = index.position(block, &self.core.geometry);
        let (_, bytes) = index.part(part, &self.core.geometry);
        (index.addr.get() + u64::from(part), part_kind(part), bytes, pair)
    }

    /// What a block is.
    pub fn block_state(&mut self, block: u64) -> Attempt<BlockState> {
        let group = self.group_of(block)?;
        let (addr, kind, bytes, pair) = self.bits(group, block);
        Ok(resource_group::state(&self.block(addr, kind)?[bytes], pair))
    }

    /// Changes a run of blocks of one group from one state to another.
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

    /// Changes a group's header; its checksum follows.
    fn change_group(&mut self, group: usize, change: impl FnOnce(&mut GroupHeader)) -> Attempt<()> {
        let groups = &self.core.groups;
        let (addr, next) = (groups.index(group).addr.get(), (group + 1) % groups.len());
        let next = groups.index(next).addr.get();
        let block = self.change(addr, BlockKind::ResourceGroup)?;
        let (header, _) = GroupHeader::mut_from_prefix(block).expect("it was checked");
        change(header);
        if next > addr {
            header.skip = U32::new((next - addr) as u32);
        }
        header.crc = U32::new(header.checksum());
        Ok(())
    }

    /// The first long enough run of free blocks from `from` on, or else the longest one.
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

    /// The first free run in a range of a group, counted up to `blocks_max`.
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

    /// The first run of free blocks of a group in a range, counted up to `blocks_max`.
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

    /// Whether this node can have a group without taking it from another one that uses it, as far as is known (the kernel's `fast_to_acquire`).
    fn is_at_hand(&self, group: usize) -> bool {
        let Some(held) = &self.core.held else { return true };
        let is_own = |(jid, journals)| group % journals == jid;
        let addr = self.core.groups.index(group).addr.get();
        held.has(LockName::group(addr), LockMode::Exclusive) || self.core.groups.share.is_some_and(is_own)
    }

    /// A run for a wish: in the group it is near to, then in the others, first in those that no other node needs; what is reserved for others only
    /// if there is nothing else. Long runs are looked for first.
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

    /// Takes up to as many blocks in a row as are wished for, at least one.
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

    /// Takes a block for a new dinode. Gives its address and the number that tells it from earlier ones there.
    ///
    /// # Errors
    /// ENOSPC.
    pub fn allocate_dinode(&mut self, near: u64) -> Attempt<(u64, u64)> {
        let (group, run) = self.find(&Wish { owner: 0, near, blocks: 1 })?;
        self.set_states(group, run.start..run.start + 1, BlockState::Free, BlockState::Dinode)?;
        let mut generation = 0;
        self.change_group(group, |header| {
            // 0 is no generation.
            generation = header.generation.get().max(1);
            header.generation = U64::new(generation + 1);
            header.free = U32::new(header.free.get() - 1);
            header.dinodes = U32::new(header.dinodes.get() + 1);
        })?;
        self.count(-1, 1);
        Ok((run.start, generation))
    }

    /// Gives back blocks that were somebody's. What the journal has of blocks of metadata or journaled data is to be forgotten
    /// by the caller.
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

    /// A dinode has lost its last name.
    pub fn mark_unlinked(&mut self, dinode: u64) -> Attempt<()> {
        let group = self.group_of(dinode)?;
        self.set_states(group, dinode..dinode + 1, BlockState::Dinode, BlockState::Unlinked)?;
        self.change_group(group, |_| {})
    }

    /// Gives back a dinode without a name.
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

    /// Dinodes of a group that have no name: open somewhere, or left by a node that died.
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

/// The first block of a group is its header.
fn part_kind(part: u32) -> BlockKind {
    if part == 0 { BlockKind::ResourceGroup } else { BlockKind::ResourceBitmap }
}
