//! Directory lookup, insertion and removal. Entries are stuffed into the dinode while they fit, and
//! then move to the leaves of an extendible hash table.

mod exhash;
pub(crate) mod listing;

use gfs2_format::dinode::{DINODE_BYTES, Dinode, Flags};
use gfs2_format::directory::{DEPTH_MAX, LEAF_BYTES, Leaf, NewEntry};
use gfs2_format::{BlockKind, Inum, Malformed, directory, disk_hash};
use rustix::io::Errno;
use zerocopy::big_endian::U32;

use self::exhash::{CHAIN_MAX, hash_index, leaf_cycle};
use crate::error::{Abort, AtBlock, Attempt};
use crate::transaction::Transaction;

/// The result of a directory lookup: the entry's inode and type, and its position for removal or replacement.
#[derive(Clone, Copy, Debug)]
pub(crate) struct DirentLocation {
    pub inum: Inum,
    pub kind: u16,
    /// Address of the dinode or leaf block that contains the entry.
    addr: u64,
    at: usize,
    previous: Option<usize>,
}

/// The byte offset of the directory entries in a dinode or leaf block.
fn entries_offset(kind: BlockKind) -> usize {
    if kind == BlockKind::Dinode { DINODE_BYTES } else { LEAF_BYTES }
}

/// The entries of one directory, within an attempt. Link counts are left to the caller.
pub(crate) struct Directory<'t, 'c> {
    tx: &'t mut Transaction<'c>,
    ino: u64,
}

impl<'t, 'c> Directory<'t, 'c> {
    pub fn new(tx: &'t mut Transaction<'c>, ino: u64) -> Self {
        Self { tx, ino }
    }

    /// Returns a copy of the dinode, or fails with ENOTDIR.
    pub fn dinode(&mut self) -> Attempt<Dinode> {
        let block = self.tx.dinode(self.ino)?;
        let dinode = *Dinode::from_block(&block).at(self.ino)?;
        if dinode.is_directory() { Ok(dinode) } else { Err(Abort::Refused(Errno::NOTDIR)) }
    }

    /// The address and kind of the first block that can contain entries with this hash.
    fn first_block_for_hash(&mut self, dinode: &Dinode, hash: u32) -> Attempt<(u64, BlockKind)> {
        if !dinode.flags().contains(Flags::EXHASH) {
            return Ok((self.ino, BlockKind::Dinode));
        }
        let index = hash_index(hash, dinode.depth.get());
        Ok((self.table_entry(dinode, index)?, BlockKind::Leaf))
    }

    pub fn find_entry(&mut self, name: &[u8]) -> Attempt<Option<DirentLocation>> {
        let dinode = self.dinode()?;
        let hash = disk_hash(name);
        let (mut addr, kind) = self.first_block_for_hash(&dinode, hash)?;
        for _ in 0..CHAIN_MAX {
            let block = self.tx.block(addr, kind)?;
            if let Some((entry, previous)) =
                directory::find(&block[entries_offset(kind)..], name, hash).at(addr)?
            {
                let inum = entry.dirent.inum;
                let kind = entry.dirent.kind.get();
                return Ok(Some(DirentLocation { inum, kind, addr, at: entry.offset, previous }));
            }
            if kind == BlockKind::Dinode {
                return Ok(None);
            }
            addr = Leaf::check(&block).at(addr)?.next.get();
            if addr == 0 {
                return Ok(None);
            }
        }
        Err(leaf_cycle(self.ino))
    }

    /// Finds space for `new` without growing the directory. Returns the block's address and kind, and the
    /// offset to insert at.
    fn find_space(&mut self, new: &NewEntry<'_>) -> Attempt<Option<(u64, BlockKind, usize)>> {
        let dinode = self.dinode()?;
        let (mut addr, kind) = self.first_block_for_hash(&dinode, new.hash)?;
        for _ in 0..CHAIN_MAX {
            let block = self.tx.block(addr, kind)?;
            if let Some(at) =
                directory::find_space(&block[entries_offset(kind)..], new.name.len()).at(addr)?
            {
                return Ok(Some((addr, kind, at)));
            }
            if kind == BlockKind::Dinode {
                return Ok(None);
            }
            addr = Leaf::check(&block).at(addr)?.next.get();
            if addr == 0 {
                return Ok(None);
            }
        }
        Err(leaf_cycle(self.ino))
    }

    /// Adds an entry, growing the directory as needed. The name must not exist yet.
    ///
    /// # Errors
    /// ENOSPC.
    pub fn add_entry(&mut self, new: &NewEntry<'_>) -> Attempt<()> {
        let now = self.tx.now();
        loop {
            if let Some((addr, kind, at)) = self.find_space(new)? {
                directory::insert(&mut self.tx.modify(addr, kind)?[entries_offset(kind)..], at, new);
                self.adjust_leaf_count(addr, kind, 1)?;
                let (dinode, _) = self.tx.modify_dinode(self.ino)?;
                dinode.entries = U32::new(dinode.entries.get() + 1);
                dinode.set_mtime(now);
                dinode.set_ctime(now);
                return Ok(());
            }
            let dinode = self.dinode()?;
            if !dinode.flags().contains(Flags::EXHASH) {
                self.convert_to_exhash()?;
            } else if self.split_leaf(new.hash)? {
            } else if dinode.depth.get() < DEPTH_MAX {
                self.double_table()?;
            } else {
                self.add_leaf(new.hash)?;
            }
        }
    }

    /// Removes an entry returned by `find_entry`, and updates the directory's count and times.
    pub fn remove_entry(&mut self, found: &DirentLocation) -> Attempt<()> {
        let kind = if found.addr == self.ino { BlockKind::Dinode } else { BlockKind::Leaf };
        directory::remove(
            &mut self.tx.modify(found.addr, kind)?[entries_offset(kind)..],
            found.at,
            found.previous,
        );
        self.adjust_leaf_count(found.addr, kind, -1)?;
        let now = self.tx.now();
        let (dinode, _) = self.tx.modify_dinode(self.ino)?;
        dinode.entries = U32::new(dinode.entries.get().saturating_sub(1));
        dinode.set_mtime(now);
        dinode.set_ctime(now);
        Ok(())
    }

    /// Points an entry returned by `find_entry` at another inode.
    pub fn replace_entry(&mut self, found: &DirentLocation, inum: Inum, file_kind: u16) -> Attempt<()> {
        let kind = if found.addr == self.ino { BlockKind::Dinode } else { BlockKind::Leaf };
        directory::replace(
            &mut self.tx.modify(found.addr, kind)?[entries_offset(kind)..],
            found.at,
            inum,
            file_kind,
        );
        let now = self.tx.now();
        let (dinode, _) = self.tx.modify_dinode(self.ino)?;
        dinode.set_mtime(now);
        dinode.set_ctime(now);
        Ok(())
    }

    /// Returns the inode number of the system file `name`. A missing file is corruption.
    pub fn system_file(&mut self, name: &str) -> Attempt<u64> {
        let dir = self.ino;
        let missing = || Abort::corrupt(dir, Malformed::new("system directory", "name", "missing", name));
        Ok(self.find_entry(name.as_bytes())?.ok_or_else(missing)?.inum.addr.get())
    }
}
