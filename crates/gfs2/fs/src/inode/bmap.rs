//! The block map: a tree of pointers, from the dinode through indirect blocks, that maps a file's logical
//! blocks to disk.

use std::ops::Range;

use gfs2_format::dinode::{DINODE_BYTES, Dinode, FileType, Flags};
use gfs2_format::{BlockKind, HEADER_BYTES, Malformed};
use rustix::io::Errno;
use zerocopy::FromBytes;
use zerocopy::big_endian::{U16, U64};

use super::extent::Extent;
use crate::error::{Abort, Attempt};
use crate::quota::charge::QuotaRecords;
use crate::rgrp::allocate::Allocator;
use crate::rgrp::reservation::BlockRun;
use crate::rgrp::search::AllocRequest;
use crate::transaction::Transaction;
use crate::transaction::data_write::WriteSource;

/// The bounds on the size of a reservation, which is twice the size of the file's last allocation.
const RESERVE_BLOCKS: Range<u32> = 8..2048;

fn pointers(bytes: &[u8]) -> &[U64] {
    let count = bytes.len() / 8;
    <[U64]>::ref_from_prefix_with_elems(bytes, count).map_or(&[], |(pointers, _)| pointers)
}

pub(crate) fn pointers_mut(bytes: &mut [u8]) -> &mut [U64] {
    let count = bytes.len() / 8;
    <[U64]>::mut_from_prefix_with_elems(bytes, count).map_or(&mut [], |(pointers, _)| pointers)
}

/// The position of one pointer in a file's block map.
#[derive(Clone, Copy, Debug)]
struct PointerLocation {
    /// The block address of the dinode or indirect block in which this block-map pointer is stored.
    addr: u64,
    index: usize,
}

/// The block map of one inode, within an attempt. It keeps the inode's block count and quota usage in step.
pub(crate) struct BlockMap<'t, 'c> {
    tx: &'t mut Transaction<'c>,
    ino: u64,
}

impl<'t, 'c> BlockMap<'t, 'c> {
    pub fn new(tx: &'t mut Transaction<'c>, ino: u64) -> Self {
        Self { tx, ino }
    }

    /// The number of file blocks covered by one pointer at `level` of a tree of `height`. Level 0 is the
    /// dinode.
    fn span(&self, height: u16, level: u16) -> u64 {
        (self.tx.core.geometry.indirect_pointers as u64).saturating_pow(u32::from(height - 1 - level))
    }

    /// Calls `read` with the pointers of the block at `addr`, which is the dinode if `level` is 0.
    fn with_pointers<T>(&mut self, addr: u64, level: u16, read: impl FnOnce(&[U64]) -> T) -> Attempt<T> {
        if level == 0 {
            return Ok(read(pointers(&self.tx.dinode(addr)?[DINODE_BYTES..])));
        }
        Ok(read(pointers(&self.tx.block(addr, BlockKind::Indirect)?[HEADER_BYTES..])))
    }

    fn modify_pointers(&mut self, addr: u64, level: u16) -> Attempt<&mut [U64]> {
        if level == 0 {
            return Ok(pointers_mut(self.tx.modify_dinode(addr)?.1));
        }
        Ok(pointers_mut(&mut self.tx.modify(addr, BlockKind::Indirect)?[HEADER_BYTES..]))
    }

    /// Walks the block map toward file block `logical`. Returns the pointer's location and level at the
    /// bottom of the tree, or at the first null pointer.
    fn descend(&mut self, height: u16, logical: u64) -> Attempt<(PointerLocation, u16)> {
        let mut addr = self.ino;
        let mut rest = logical;
        for level in 0..height {
            let span = self.span(height, level);
            let index = (rest / span) as usize;
            rest %= span;
            let pointer =
                self.with_pointers(addr, level, |pointers| pointers.get(index).map(|pointer| pointer.get()))?;
            let beyond = || Malformed::new("block tree", "index", index, "a pointer of the block");
            let pointer = pointer.ok_or_else(|| Abort::corrupt(addr, beyond()))?;
            if level + 1 == height || pointer == 0 {
                return Ok((PointerLocation { addr, index }, level));
            }
            addr = pointer;
        }
        unreachable!("a tree has at least one level")
    }

    /// Returns the extent or hole that starts at file block `logical`, at most `blocks_max` long.
    pub fn map(&mut self, logical: u64, blocks_max: u64) -> Attempt<Extent> {
        let dinode = self.tx.dinode(self.ino)?;
        let height = Dinode::from_block(&dinode).map_or(0, |dinode| dinode.height.get());
        let hole =
            |blocks: u64| Extent { logical, physical: None, blocks: blocks.clamp(1, blocks_max.max(1)) };
        if height == 0 || logical >= self.max_blocks(height) {
            return Ok(hole(blocks_max));
        }
        let (PointerLocation { addr, index }, level) = self.descend(height, logical)?;
        let span = self.span(height, level);
        let extent = self.with_pointers(addr, level, |pointers| {
            let first = pointers[index].get();
            let run = pointers[index..].iter().enumerate().take_while(|(i, pointer)| {
                *i as u64 * span < blocks_max
                    && pointer.get() == if first == 0 { 0 } else { first + *i as u64 }
            });
            let run = run.count() as u64;
            if first == 0 {
                return hole(run * span - logical % span);
            }
            Extent { logical, physical: Some(first), blocks: run.min(blocks_max) }
        })?;
        // Skip the range check while `rindex` itself is being read, when no resource groups are known.
        if let Some(physical) = extent.physical
            && self.tx.core.rgrps.len() > 0
            && self.tx.core.rgrps.containing(physical).is_none()
        {
            let why = Malformed::new("block tree", "pointer", physical, "a block of a resource group");
            return Err(Abort::corrupt(addr, why));
        }
        Ok(extent)
    }

    /// Drops all cached data blocks of a file, including those beyond its end. They must have been
    /// checkpointed.
    pub fn evict_journaled_data(&mut self) -> Attempt<()> {
        let height = Dinode::from_block(&self.tx.dinode(self.ino)?).map_or(0, |dinode| dinode.height.get());
        let mut at = 0;
        let end = if height == 0 { 0 } else { self.max_blocks(height) };
        while at < end {
            let extent = self.map(at, end - at)?;
            if let Some(first) = extent.physical {
                (first..first + extent.blocks).for_each(|addr| self.tx.core.evict(addr));
            }
            at += extent.blocks;
        }
        Ok(())
    }

    /// The number of file blocks that a tree of this height can address.
    fn max_blocks(&self, height: u16) -> u64 {
        self.tx.core.geometry.height_bytes[usize::from(height)] >> self.tx.core.geometry.block.shift()
    }

    /// Allocates up to `blocks` blocks for the hole at file block `logical`. Returns the new extent, whose
    /// contents are uninitialized.
    pub fn fill_hole(&mut self, logical: u64, blocks: u64) -> Attempt<Extent> {
        self.grow_height(logical)?;
        let height = Dinode::from_block(&self.tx.dinode(self.ino)?).map_or(1, |dinode| dinode.height.get());
        let (mut at, mut level) = self.descend(height, logical)?;
        while level + 1 < height {
            let new = self.allocate_metadata(BlockKind::Indirect)?;
            self.modify_pointers(at.addr, level)?[at.index] = U64::new(new);
            level += 1;
            let span = self.span(height, level);
            at = PointerLocation {
                addr: new,
                index: (logical / span) as usize % self.tx.core.geometry.indirect_pointers,
            };
        }
        let index = at.index;
        let missing = self.with_pointers(at.addr, level, |pointers| {
            pointers[index..].iter().take_while(|pointer| **pointer == 0).count() as u64
        })?;
        let goal = Dinode::from_block(&self.tx.dinode(self.ino)?)
            .map_or(self.ino, |dinode| dinode.goal_data.get())
            + 1;
        let request = AllocRequest {
            owner: self.ino,
            goal,
            blocks: missing.min(blocks).min(u64::from(u32::MAX)) as u32,
        };
        let run = Allocator::new(self.tx).allocate(&request)?;
        let allocated = run.end - run.start;
        for (pointer, block) in self.modify_pointers(at.addr, level)?[index..].iter_mut().zip(run.clone()) {
            *pointer = U64::new(block);
        }
        self.adjust_block_count(allocated as i64, Some(run.end - 1))?;
        let reserve = (allocated as u32).saturating_mul(2).clamp(RESERVE_BLOCKS.start, RESERVE_BLOCKS.end);
        self.tx.core.rgrps.reservations.set(self.ino, BlockRun::new(run.end, reserve));
        Ok(Extent { logical, physical: Some(run.start), blocks: allocated })
    }

    /// Adds `blocks`, which may be negative, to an inode's block count and quota usage, and optionally moves
    /// its allocation goal.
    pub fn adjust_block_count(&mut self, blocks: i64, goal: Option<u64>) -> Attempt<()> {
        let (dinode, _) = self.tx.modify_dinode(self.ino)?;
        dinode.blocks = U64::new(dinode.blocks.get().saturating_add_signed(blocks));
        if let Some(goal) = goal {
            dinode.goal_data = U64::new(goal);
            dinode.goal_meta = U64::new(goal);
        }
        let uid = dinode.uid.get();
        let gid = dinode.gid.get();
        let is_system = dinode.flags().contains(Flags::SYSTEM);
        if is_system { Ok(()) } else { QuotaRecords::new(self.tx).charge(uid, gid, blocks) }
    }

    /// Allocates and initializes a metadata block for the inode, and returns its address.
    pub fn allocate_metadata(&mut self, kind: BlockKind) -> Attempt<u64> {
        let goal = Dinode::from_block(&self.tx.dinode(self.ino)?)
            .map_or(self.ino, |dinode| dinode.goal_meta.get())
            + 1;
        let block =
            Allocator::new(self.tx).allocate(&AllocRequest { owner: self.ino, goal, blocks: 1 })?.start;
        self.tx.create(block, kind)?;
        self.adjust_block_count(1, Some(block))?;
        Ok(block)
    }

    /// Adds levels to the block map until it can address file block `logical`.
    fn grow_height(&mut self, logical: u64) -> Attempt<()> {
        loop {
            let block = self.tx.dinode(self.ino)?;
            let height = Dinode::from_block(&block).map_or(0, |dinode| dinode.height.get());
            if height > 0 && logical < self.max_blocks(height) {
                return Ok(());
            }
            if usize::from(height) + 1 >= self.tx.core.geometry.height_bytes.len() {
                return Err(Abort::Refused(Errno::FBIG));
            }
            let own = &block[DINODE_BYTES..];
            if height > 0 && own.iter().any(|byte| *byte != 0) {
                let new = self.allocate_metadata(BlockKind::Indirect)?;
                self.tx.modify(new, BlockKind::Indirect)?[HEADER_BYTES..][..own.len()].copy_from_slice(own);
                let pointers = self.modify_pointers(self.ino, 0)?;
                pointers.fill(U64::ZERO);
                pointers[0] = U64::new(new);
            }
            self.tx.modify_dinode(self.ino)?.0.height = U16::new(height + 1);
        }
    }

    /// Moves stuffed content from the dinode into a newly allocated block. Does nothing if the inode is not
    /// stuffed.
    pub fn unstuff(&mut self) -> Attempt<()> {
        let block = self.tx.dinode(self.ino)?;
        let dinode = *Dinode::from_block(&block).map_err(|why| Abort::corrupt(self.ino, why))?;
        if !dinode.is_stuffed() {
            return Ok(());
        }
        let (inode, content) = self.tx.modify_dinode(self.ino)?;
        inode.height = U16::new(1);
        content.fill(0);
        let size = dinode.size.get() as usize;
        if size == 0 {
            return Ok(());
        }
        let content = &block[DINODE_BYTES..][..size.min(block.len() - DINODE_BYTES)];
        let new = if dinode.is_directory() {
            let new = self.allocate_metadata(BlockKind::JournaledData)?;
            self.tx.modify(new, BlockKind::JournaledData)?[HEADER_BYTES..][..content.len()]
                .copy_from_slice(content);
            new
        } else {
            let new = Allocator::new(self.tx)
                .allocate(&AllocRequest { owner: self.ino, goal: dinode.goal_data.get() + 1, blocks: 1 })?
                .start;
            self.adjust_block_count(1, Some(new))?;
            if dinode.flags().contains(Flags::JDATA) {
                self.tx.create_data(new)?[..content.len()].copy_from_slice(content);
            } else {
                let mut bytes = content.to_vec();
                bytes.resize(self.tx.core.geometry.block.bytes(), 0);
                let offset = new << self.tx.core.geometry.block.shift();
                self.tx.buffer_new_blocks(new..new + 1);
                self.tx.queue_write(offset, WriteSource::Bytes(bytes));
            }
            new
        };
        self.modify_pointers(self.ino, 0)?[0] = U64::new(new);
        Ok(())
    }

    /// Frees the file blocks in `range` from the end, with any indirect blocks that become empty, visiting at
    /// most `steps` pointer blocks. Returns the new end of the range, which equals its start when done.
    pub fn free_range(&mut self, range: Range<u64>, steps: u32) -> Attempt<u64> {
        let block = self.tx.dinode(self.ino)?;
        let dinode = Dinode::from_block(&block).map_err(|why| Abort::corrupt(self.ino, why))?;
        let height = dinode.height.get();
        if height == 0 {
            return Ok(range.start);
        }
        let is_journaled =
            dinode.flags().contains(Flags::JDATA) || dinode.file_type() == Some(FileType::Directory);
        let mut end = range.end.min(self.max_blocks(height));
        for _ in 0..steps {
            if end <= range.start {
                return Ok(range.start);
            }
            end = self.free_last(height, range.start..end, is_journaled)?;
        }
        Ok(end.max(range.start))
    }

    /// Frees the part of `range` covered by its last pointer block, and returns the new end of the range.
    fn free_last(&mut self, height: u16, range: Range<u64>, is_journaled: bool) -> Attempt<u64> {
        let last = range.end - 1;
        let (PointerLocation { addr, index }, level) = self.descend(height, last)?;
        let span = self.span(height, level);
        // The index, among all pointers of this level, of this block's first pointer.
        let base = last / span - index as u64;
        if level + 1 < height {
            // This subtree is a hole. Skip it, and the null pointers before it.
            let missing = self.with_pointers(addr, level, |pointers| {
                pointers[..=index].iter().rev().take_while(|pointer| **pointer == 0).count()
            })?;
            return Ok(((base + index as u64 + 1 - missing as u64) * span).max(range.start));
        }
        let from = range.start.saturating_sub(base) as usize;
        let pointers = self.modify_pointers(addr, level)?;
        let freed: Vec<u64> = pointers[from..=index]
            .iter()
            .map(|pointer| pointer.get())
            .filter(|pointer| *pointer != 0)
            .collect();
        pointers[from..=index].fill(U64::ZERO);
        self.free_blocks(&freed, is_journaled)?;
        self.prune(height, base)?;
        Ok(base.max(range.start))
    }

    /// Frees blocks of the inode and updates its block count. Revokes them if `is_journaled` is set.
    pub fn free_blocks(&mut self, blocks: &[u64], is_journaled: bool) -> Attempt<()> {
        let mut rest = blocks;
        while let Some(first) = rest.first() {
            let run = rest.iter().zip(*first..).take_while(|(block, expected)| *block == expected).count();
            Allocator::new(self.tx).free_extent(*first..*first + run as u64)?;
            rest = &rest[run..];
        }
        if is_journaled {
            blocks.iter().try_for_each(|block| self.tx.revoke(*block))?;
        }
        self.adjust_block_count(-(blocks.len() as i64), None)
    }

    /// Frees the empty indirect blocks on the path to file block `logical`, from the bottom up.
    fn prune(&mut self, height: u16, logical: u64) -> Attempt<()> {
        loop {
            let mut parent = None;
            let mut addr = self.ino;
            for level in 0..height {
                let span = self.span(height, level);
                let index = (logical / span) as usize;
                let index = if level == 0 { index } else { index % self.tx.core.geometry.indirect_pointers };
                let is_empty =
                    self.with_pointers(addr, level, |pointers| pointers.iter().all(|pointer| *pointer == 0))?;
                if is_empty {
                    let Some((above, index, above_level)) = parent else { return Ok(()) };
                    self.modify_pointers(above, above_level)?[index] = U64::ZERO;
                    self.free_blocks(&[addr], true)?;
                    break;
                }
                let pointer = self.with_pointers(addr, level, |pointers| pointers[index].get())?;
                if pointer == 0 || level + 1 == height {
                    return Ok(());
                }
                parent = Some((addr, index, level));
                addr = pointer;
            }
        }
    }

    /// Returns the extents and holes in a range of a file's blocks. Fetches the indirect blocks in one batch.
    pub fn map_range(&mut self, blocks: Range<u64>) -> Attempt<Vec<Extent>> {
        let mut missing: Vec<u64> = Vec::new();
        for logical in blocks.clone().step_by(self.tx.core.geometry.indirect_pointers) {
            match self.map(logical, 1) {
                Err(Abort::MissingBlocks(more)) => missing.extend(more),
                mapped => drop(mapped?),
            }
        }
        self.tx.require_blocks(&missing)?;
        let mut at = blocks.start;
        let mut extents = Vec::new();
        while at < blocks.end {
            let extent = self.map(at, blocks.end - at)?;
            at += extent.blocks;
            extents.push(extent);
        }
        Ok(extents)
    }
}
