//! The extendible hash table of a large directory: its entries, and the growth and freeing of its leaves.

use std::ops::Range;

use gfs2_format::dinode::{DINODE_BYTES, Dinode, Flags};
use gfs2_format::directory::{LEAF_BYTES, Leaf, NewEntry};
use gfs2_format::{BlockKind, HEADER_BYTES, Malformed, directory};
use rustix::io::Errno;
use zerocopy::big_endian::{U16, U32, U64};
use zerocopy::{FromBytes, IntoBytes};

use crate::error::{Abort, AtBlock, Attempt};
use crate::inode::bmap::{BlockMap, pointers_mut};
use crate::inode::directory::Directory;

/// Maximum length of a leaf chain. A longer chain is treated as a cycle.
pub(super) const CHAIN_MAX: u32 = 1 << 16;

/// The hash table index for `hash`: its top `depth` bits.
pub(super) fn hash_index(hash: u32, depth: u16) -> u64 {
    u64::from(hash) >> (32 - u32::from(depth))
}

#[cold]
pub(super) fn leaf_cycle(dir: u64) -> Abort {
    Abort::corrupt(dir, Malformed::new("directory leaf", "lf_next", "a cycle", "a chain that ends"))
}

impl Directory<'_, '_> {
    /// Locates hash table entry `index`. Returns the address and kind of its block, and its byte offset in
    /// that block.
    fn locate_table_entry(&mut self, dinode: &Dinode, index: u64) -> Attempt<(u64, BlockKind, usize)> {
        if dinode.is_stuffed() {
            return Ok((self.ino, BlockKind::Dinode, DINODE_BYTES + index as usize * 8));
        }
        let each = self.tx.core.geometry.payload_bytes as u64 / 8;
        let extent = BlockMap::new(self.tx, self.ino).map(index / each, 1)?;
        let missing = || Malformed::new("directory", "hash table", "a hole", "pointers to leaves");
        let block = extent.physical.ok_or_else(|| Abort::corrupt(self.ino, missing()))?;
        Ok((block, BlockKind::JournaledData, HEADER_BYTES + (index % each) as usize * 8))
    }

    pub(super) fn table_entry(&mut self, dinode: &Dinode, index: u64) -> Attempt<u64> {
        let (addr, kind, at) = self.locate_table_entry(dinode, index)?;
        let block = self.tx.block(addr, kind)?;
        let (pointer, _) = U64::ref_from_prefix(&block[at..]).expect("within the block");
        Ok(pointer.get())
    }

    fn set_table(&mut self, range: Range<u64>, leaf: u64) -> Attempt<()> {
        let dinode = self.dinode()?;
        let mut index = range.start;
        while index < range.end {
            let (addr, kind, at) = self.locate_table_entry(&dinode, index)?;
            let pointers = pointers_mut(&mut self.tx.modify(addr, kind)?[at..]);
            let here = pointers.len().min((range.end - index) as usize);
            pointers[..here].fill(U64::new(leaf));
            index += here as u64;
        }
        Ok(())
    }

    /// Updates a leaf's entry count and timestamp. Does nothing for a stuffed directory.
    pub(super) fn adjust_leaf_count(&mut self, addr: u64, kind: BlockKind, change: i16) -> Attempt<()> {
        if kind == BlockKind::Leaf {
            let now = self.tx.now();
            let leaf = self.leaf_mut(addr)?;
            leaf.entries = U16::new(leaf.entries.get().saturating_add_signed(change));
            leaf.time_s = U64::new(now.s as u64);
            leaf.time_ns = U32::new(now.ns);
        }
        Ok(())
    }

    fn leaf_mut(&mut self, addr: u64) -> Attempt<&mut Leaf> {
        let block = self.tx.modify(addr, BlockKind::Leaf)?;
        Ok(Leaf::mut_from_prefix(block).expect("a block can hold a leaf header").0)
    }

    fn new_leaf(&mut self, depth: u16, distance: u32) -> Attempt<u64> {
        let addr = BlockMap::new(self.tx, self.ino).allocate_metadata(BlockKind::Leaf)?;
        let block = self.tx.modify(addr, BlockKind::Leaf)?;
        let jid = Leaf::ref_from_prefix(block).expect("a block can hold a leaf header").0.header.jid;
        let mut leaf = Leaf::new(self.ino, depth, distance);
        leaf.header.jid = jid;
        block[..LEAF_BYTES].copy_from_slice(leaf.as_bytes());
        directory::clear(&mut block[LEAF_BYTES..]);
        Ok(addr)
    }

    /// Copies the entries in `names` whose hash passes `filter` into the leaf at address `to`.
    fn copy_entries(&mut self, names: &[u8], to: u64, filter: impl Fn(u32) -> bool) -> Attempt<()> {
        for entry in directory::entries(names) {
            let entry = entry.at(to)?;
            let dirent = entry.dirent;
            if !filter(dirent.hash.get()) {
                continue;
            }
            let inum = dirent.inum;
            let kind = dirent.kind.get();
            let read_ahead = dirent.read_ahead.get();
            let new = NewEntry { name: entry.name, hash: dirent.hash.get(), inum, kind, read_ahead };
            let into = &mut self.tx.modify(to, BlockKind::Leaf)?[LEAF_BYTES..];
            let at =
                directory::find_space(into, new.name.len()).at(to)?.ok_or(Abort::Refused(Errno::NOSPC))?;
            directory::insert(into, at, &new);
            self.adjust_leaf_count(to, BlockKind::Leaf, 1)?;
        }
        Ok(())
    }

    /// Converts a stuffed directory to a hashed one: moves its entries to a leaf and puts a hash table in
    /// their place.
    pub(super) fn convert_to_exhash(&mut self) -> Attempt<()> {
        let block = self.tx.dinode(self.ino)?;
        let leaf = self.new_leaf(0, 1)?;
        self.copy_entries(&block[DINODE_BYTES..], leaf, |_| true)?;
        let entries = self.tx.core.geometry.hash_pointers;
        let (dinode, content) = self.tx.modify_dinode(self.ino)?;
        content.fill(0);
        pointers_mut(content)[..entries].fill(U64::new(leaf));
        dinode.size = U64::new(entries as u64 * 8);
        dinode.flags = U32::new((dinode.flags() | Flags::EXHASH).0);
        dinode.depth = U16::new(entries.trailing_zeros() as u16);
        dinode.payload_format = U32::ZERO;
        Ok(())
    }

    /// Splits the leaf for `hash` in two. Returns false if only one table entry points to the leaf, or if the
    /// leaf has a chain.
    pub(super) fn split_leaf(&mut self, hash: u32) -> Attempt<bool> {
        let dinode = self.dinode()?;
        let depth = dinode.depth.get();
        let index = hash_index(hash, depth);
        let old = self.table_entry(&dinode, index)?;
        let block = self.tx.block(old, BlockKind::Leaf)?;
        let leaf = *Leaf::check(&block).at(old)?;
        if leaf.depth.get() >= depth || leaf.next != 0 {
            return Ok(false);
        }
        let entries = 1_u64 << (depth - leaf.depth.get());
        let start = index & !(entries - 1);
        let middle = start + entries / 2;
        // Hashes below the divider move to the new leaf.
        let divider = (middle << (32 - depth)) as u32;
        let new = self.new_leaf(leaf.depth.get() + 1, 1)?;
        self.copy_entries(&block[LEAF_BYTES..], new, |hash| hash < divider)?;
        directory::clear(&mut self.tx.modify(old, BlockKind::Leaf)?[LEAF_BYTES..]);
        let kept = self.leaf_mut(old)?;
        kept.depth = U16::new(leaf.depth.get() + 1);
        kept.entries = U16::ZERO;
        self.copy_entries(&block[LEAF_BYTES..], old, |hash| hash >= divider)?;
        self.set_table(start..middle, new)?;
        Ok(true)
    }

    /// Doubles the size of the directory's hash table.
    pub(super) fn double_table(&mut self) -> Attempt<()> {
        let dinode = self.dinode()?;
        let entries = 1_u64 << dinode.depth.get();
        let old: Vec<u64> =
            (0..entries).map(|index| self.table_entry(&dinode, index)).collect::<Attempt<_>>()?;
        let size = entries * 16;
        if dinode.is_stuffed() && size > self.tx.core.geometry.stuffed_bytes_max as u64 {
            BlockMap::new(self.tx, self.ino).unstuff()?;
        }
        let each = self.tx.core.geometry.payload_bytes as u64 / 8;
        if !self.dinode()?.is_stuffed() {
            for logical in 0..(entries * 2).div_ceil(each) {
                if BlockMap::new(self.tx, self.ino).map(logical, 1)?.physical.is_none() {
                    let new = BlockMap::new(self.tx, self.ino).fill_hole(logical, 1)?;
                    self.tx.create(new.physical.unwrap_or_default(), BlockKind::JournaledData)?;
                }
            }
        }
        let (changed, _) = self.tx.modify_dinode(self.ino)?;
        changed.size = U64::new(size);
        changed.depth = U16::new(dinode.depth.get() + 1);
        // Write each run of equal pointers in one call.
        let mut index = 0;
        for run in old.chunk_by(|one, other| one == other) {
            let end = index + run.len() as u64 * 2;
            self.set_table(index..end, run[0])?;
            index = end;
        }
        Ok(())
    }

    /// Appends an overflow leaf to the chain for `hash`. Used once the hash table is at its maximum depth.
    pub(super) fn add_leaf(&mut self, hash: u32) -> Attempt<()> {
        let dinode = self.dinode()?;
        let mut last = self.table_entry(&dinode, hash_index(hash, dinode.depth.get()))?;
        for distance in 2..CHAIN_MAX {
            let block = self.tx.block(last, BlockKind::Leaf)?;
            let leaf = Leaf::check(&block).at(last)?;
            if leaf.next == 0 {
                let new = self.new_leaf(leaf.depth.get(), distance)?;
                self.leaf_mut(last)?.next = U64::new(new);
                return Ok(());
            }
            last = leaf.next.get();
        }
        Err(Abort::Refused(Errno::NOSPC))
    }

    /// Frees up to `steps` leaf chains of a deleted directory, from the end of the hash table. Returns true
    /// when none are left.
    pub fn free_leaves(&mut self, steps: u32) -> Attempt<bool> {
        let dinode = self.dinode()?;
        if !dinode.flags().contains(Flags::EXHASH) {
            return Ok(true);
        }
        let entries = 1_u64 << dinode.depth.get();
        let mut end = entries;
        for _ in 0..steps {
            // Table entries whose leaves are already freed are 0.
            while end > 0 && self.table_entry(&dinode, end - 1)? == 0 {
                end -= 1;
            }
            if end == 0 {
                return Ok(true);
            }
            let first = self.table_entry(&dinode, end - 1)?;
            let mut chain = vec![first];
            let block = self.tx.block(first, BlockKind::Leaf)?;
            let leaf = *Leaf::check(&block).at(first)?;
            let mut next = leaf.next.get();
            while next != 0 && chain.len() < CHAIN_MAX as usize {
                chain.push(next);
                next = Leaf::check(&self.tx.block(next, BlockKind::Leaf)?).at(next)?.next.get();
            }
            BlockMap::new(self.tx, self.ino).free_blocks(&chain, true)?;
            let start = (end - 1) & !((1_u64 << dinode.depth.get().saturating_sub(leaf.depth.get())) - 1);
            self.set_table(start..end, 0)?;
            end = start;
        }
        Ok(false)
    }
}
