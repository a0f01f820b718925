//! A directory's names in memory. Every change to a directory writes it anew from these, into other blocks.

use std::collections::BTreeMap;

use gfs2_format::dinode::Flags;
use gfs2_format::directory::{
    DEPTH_MAX, LEAF_BYTES, Leaf, NewEntry, PAYLOAD_FORMAT, clear, dirent_size, insert,
};
use gfs2_format::{BlockKind, Inum};
use zerocopy::IntoBytes;
use zerocopy::big_endian::U64;

use super::DIRECTORY;
use crate::block_map;
use crate::draft::{Draft, Stage};
use crate::error::Result;
use crate::inode::Inode;
use crate::space::Space;

/// What an entry says about its inode.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct Target {
    pub inum: Inum,
    pub kind: u16,
}

impl Target {
    pub fn of(inode: &Inode) -> Self {
        Self { inum: inode.inum(), kind: inode.kind() }
    }
}

pub(crate) struct Listing {
    inode: Inode,
    parent: Inum,
    names: BTreeMap<Vec<u8>, Target>,
    /// The blocks that the directory has claimed for its names. A damaged one claims none.
    claimed: Vec<u64>,
}

impl Listing {
    pub fn empty(inode: Inode, parent: Inum) -> Self {
        Self { inode, parent, names: BTreeMap::new(), claimed: Vec::new() }
    }

    /// Reads a sound directory.
    pub fn read(draft: &Draft<'_>, inode: Inode) -> Result<Self> {
        let mut names = BTreeMap::new();
        let layout =
            super::read(draft, &inode, &[], |entry| _ = names.insert(entry.name.to_vec(), entry.target))?;
        Ok(Self { parent: layout.parent.unwrap_or(inode.inum()), inode, names, claimed: layout.blocks })
    }

    /// Reads a damaged directory. Of two entries with one name it keeps the first whose hash confirms it.
    pub fn salvage(draft: &Draft<'_>, inode: Inode, strays: &[u64]) -> Result<Self> {
        let mut names = BTreeMap::new();
        let mut doubtful = BTreeMap::new();
        let layout = super::read(draft, &inode, strays, |entry| {
            let kept = if entry.is_confirmed { &mut names } else { &mut doubtful };
            kept.entry(entry.name.to_vec()).or_insert(entry.target);
        })?;
        doubtful.append(&mut names);
        Ok(Self {
            parent: layout.parent.unwrap_or(inode.inum()),
            inode,
            names: doubtful,
            claimed: Vec::new(),
        })
    }

    pub fn inum(&self) -> Inum {
        self.inode.inum()
    }

    pub fn set_parent(&mut self, parent: Inum) {
        self.parent = parent;
    }

    pub fn names(&self) -> &BTreeMap<Vec<u8>, Target> {
        &self.names
    }

    pub fn set(&mut self, name: &[u8], target: Target) {
        self.names.insert(name.to_vec(), target);
    }

    pub fn remove(&mut self, name: &[u8]) {
        self.names.remove(name);
    }

    /// Writes the directory. Its dinode, which is written in `stage`, switches from the old names to the new at once.
    pub fn write(self, draft: &Draft<'_>, space: &mut Space, stage: Stage) -> Result {
        let Self { mut inode, parent, names, claimed } = self;
        claimed.iter().for_each(|addr| space.release(*addr));
        let dots = [NewEntry::new(b".", inode.inum(), DIRECTORY), NewEntry::new(b"..", parent, DIRECTORY)];
        let named = names.iter().map(|(name, target)| NewEntry::new(name, target.inum, target.kind));
        let mut entries = Vec::from_iter(dots.into_iter().chain(named));
        inode.body_mut().fill(0);
        let dinode = inode.dinode_mut();
        dinode.blocks.set(dinode.blocks.get().saturating_sub(claimed.len() as u64));
        dinode.entries.set(entries.len() as u32);
        dinode.nlink.set(entries.iter().filter(|entry| entry.kind == DIRECTORY).count() as u32);
        dinode.flags.set((dinode.flags().without(Flags::EXHASH) | Flags::JDATA).0);
        dinode.height = 0.into();
        dinode.depth = 0.into();
        let stuffed_bytes = draft.geometry().stuffed_bytes_max;
        if fitting(&entries, stuffed_bytes) == entries.len() {
            dinode.size = (stuffed_bytes as u64).into();
            dinode.payload_format = PAYLOAD_FORMAT.into();
            fill(inode.body_mut(), &entries);
        } else {
            entries.sort_by_key(|entry| entry.hash);
            HashTable { draft, space, inode: &mut inode, leaves: Vec::new() }.write(&entries)?;
        }
        inode.write(draft, stage)
    }
}

/// How many of the first entries fit into `room` bytes.
fn fitting(entries: &[NewEntry<'_>], room: usize) -> usize {
    let left = |left: &mut usize, entry: &NewEntry<'_>| {
        left.checked_sub(dirent_size(entry.name.len())).map(|rest| *left = rest)
    };
    entries.iter().scan(room, left).count()
}

fn fill(area: &mut [u8], entries: &[NewEntry<'_>]) {
    clear(area);
    let mut last = 0;
    let mut end = 0;
    for entry in entries {
        insert(area, last, entry);
        last = end;
        end += dirent_size(entry.name.len());
    }
}

struct HashTable<'a> {
    draft: &'a Draft<'a>,
    space: &'a mut Space,
    inode: &'a mut Inode,
    /// The address and the depth of each leaf, in the order of their hashes.
    leaves: Vec<(u64, u16)>,
}

impl HashTable<'_> {
    /// `entries` are sorted by their hashes.
    fn write(mut self, entries: &[NewEntry<'_>]) -> Result {
        self.write_leaves(entries, 0)?;
        let geometry = self.draft.geometry();
        let depth = self
            .leaves
            .iter()
            .fold(geometry.hash_pointers.ilog2() as u16, |most, (_, depth)| most.max(*depth));
        let runs = self
            .leaves
            .iter()
            .flat_map(|(addr, own)| std::iter::repeat_n(U64::new(*addr), 1 << (depth - own)));
        let table = Vec::from_iter(runs).as_bytes().to_vec();
        let dinode = self.inode.dinode_mut();
        dinode.size = (table.len() as u64).into();
        dinode.depth = depth.into();
        dinode.payload_format = 0.into();
        dinode.flags |= Flags::EXHASH.0;
        if let Some(inside) = self.inode.body_mut().get_mut(..table.len()) {
            inside.copy_from_slice(&table);
            return Ok(());
        }
        let parts = Vec::from_iter(table.chunks(geometry.payload_bytes));
        let addresses = parts.iter().map(|_| self.space.allocate_block()).collect::<Result<Vec<_>>>()?;
        block_map::build(self.draft, self.space, self.inode, &addresses, |index, _| {
            [BlockKind::JournaledData.header(0).as_bytes(), parts[index as usize]].concat()
        })
    }

    /// Writes the leaves for entries whose hashes have their first `depth` bits in common.
    fn write_leaves(&mut self, mut entries: &[NewEntry<'_>], depth: u16) -> Result {
        let mut area = vec![0; self.draft.block_bytes() - LEAF_BYTES];
        if depth < DEPTH_MAX && fitting(entries, area.len()) < entries.len() {
            let (low, high) =
                entries.split_at(entries.partition_point(|entry| (entry.hash << depth).leading_ones() == 0));
            return self.write_leaves(low, depth + 1).and_then(|()| self.write_leaves(high, depth + 1));
        }
        let mut addr = self.space.allocate_block()?;
        self.leaves.push((addr, depth));
        for distance in 1.. {
            let here = entries.split_off(..fitting(entries, area.len())).expect("no more than all fit");
            let mut leaf = Leaf::new(self.inode.addr(), depth, distance);
            leaf.entries.set(here.len() as u16);
            leaf.next.set(if entries.is_empty() { 0 } else { self.space.allocate_block()? });
            fill(&mut area, here);
            self.draft.write(Stage::New, addr, &[leaf.as_bytes(), &area].concat())?;
            self.inode.dinode_mut().blocks += 1;
            addr = leaf.next.get();
            if addr == 0 {
                break;
            }
        }
        Ok(())
    }
}
