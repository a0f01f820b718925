//! Lists a directory in an order that stays the same while entries are added and removed.

use gfs2_format::dinode::{DINODE_BYTES, Flags};
use gfs2_format::directory::{LEAF_BYTES, Leaf};
use gfs2_format::{BlockKind, Malformed, directory, disk_hash};

use super::exhash::{CHAIN_MAX, hash_index, leaf_cycle};
use crate::error::{AtBlock, Attempt};
use crate::inode::directory::Directory;

#[derive(Clone, Debug, Eq, PartialEq)]
pub struct DirectoryEntry {
    pub name: Vec<u8>,
    pub ino: u64,
    /// The file type, as a `DT_*` value of readdir(3).
    pub kind: u16,
    /// The readdir cookie at which the listing continues after this entry.
    pub next: u64,
}

/// An entry's position in readdir order: its hash, extended by a second hash to make collisions unlikely.
/// Cookies 0 and 1 are reserved.
fn cookie(name: &[u8], hash: u32) -> u64 {
    let other = u64::from(disk_hash(&[b"/", name].concat()) >> 8);
    (u64::from(hash) << 24 | other) + 2
}

fn hash_of_cookie(cookie: u64) -> u32 {
    (cookie.saturating_sub(2) >> 24).min(u64::from(u32::MAX)) as u32
}

impl Directory<'_, '_> {
    /// Lists entries in cookie order, starting at cookie `from`. Stops at the first leaf boundary after `max`
    /// entries, so it may return more.
    pub fn list(&mut self, from: u64, max: usize) -> Attempt<Vec<DirectoryEntry>> {
        let dinode = self.dinode()?;
        let mut all = Vec::new();
        if !dinode.flags().contains(Flags::EXHASH) {
            let block = self.tx.dinode(self.ino)?;
            collect(&block[DINODE_BYTES..], from, &mut all).at(self.ino)?;
            sort(&mut all);
            return Ok(all);
        }
        let depth = dinode.depth.get();
        let mut index = hash_index(hash_of_cookie(from), depth);
        while index < 1 << depth && all.len() < max {
            let first = self.table_entry(&dinode, index)?;
            let mut chain = Vec::new();
            let leaf_depth = self.collect_chain(first, from, &mut chain)?;
            sort(&mut chain);
            all.extend(chain);
            let entries = 1_u64 << depth.saturating_sub(leaf_depth);
            index = (index & !(entries - 1)) + entries;
        }
        Ok(all)
    }

    fn collect_chain(&mut self, first: u64, from: u64, into: &mut Vec<DirectoryEntry>) -> Attempt<u16> {
        let mut addr = first;
        let mut depth = None;
        for _ in 0..CHAIN_MAX {
            let block = self.tx.block(addr, BlockKind::Leaf)?;
            let leaf = Leaf::check(&block).at(addr)?;
            collect(&block[LEAF_BYTES..], from, into).at(addr)?;
            let depth = *depth.get_or_insert(leaf.depth.get());
            addr = leaf.next.get();
            if addr == 0 {
                return Ok(depth);
            }
        }
        Err(leaf_cycle(first))
    }
}

fn collect(names: &[u8], from: u64, into: &mut Vec<DirectoryEntry>) -> Result<(), Malformed> {
    for entry in directory::entries(names) {
        let entry = entry?;
        let cookie = cookie(entry.name, entry.dirent.hash.get());
        if cookie >= from {
            into.push(DirectoryEntry {
                name: entry.name.to_vec(),
                ino: entry.dirent.inum.addr.get(),
                kind: entry.dirent.kind.get(),
                next: cookie + 1,
            });
        }
    }
    Ok(())
}

fn sort(entries: &mut [DirectoryEntry]) {
    entries.sort_unstable_by(|one, other| (one.next, &one.name).cmp(&(other.next, &other.name)));
}
