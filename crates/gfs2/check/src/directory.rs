//! Reads a directory. It yields every entry that can be saved, and the first reason why the directory must be rebuilt.

mod entries;
mod listing;

use std::collections::HashSet;

use gfs2_format::dinode::{FileType, Flags};
use gfs2_format::directory::{DEPTH_MAX, LEAF_BYTES, Leaf};
use gfs2_format::{BlockKind, HEADER_BYTES, Inum};
use zerocopy::FromBytes;

use crate::block_map::{BlockMap, pointers};
use crate::draft::Draft;
use crate::error::Result;
use crate::inode::Inode;
pub(crate) use entries::Entry;
pub(crate) use listing::{Listing, Target};

pub(crate) const DIRECTORY: u16 = FileType::Directory.dirent_kind();

/// All about a directory but its names.
#[derive(Default)]
pub(crate) struct Layout {
    /// What `..` names.
    pub parent: Option<Inum>,
    /// The blocks of the hash table, and the leaves.
    pub blocks: Vec<u64>,
    pub fault: Option<String>,
}

impl Layout {
    fn require(&mut self, holds: bool, fault: impl FnOnce() -> String) {
        if !holds && self.fault.is_none() {
            self.fault = Some(fault());
        }
    }
}

/// Calls `visit` with each entry but `.` and `..`. `strays` are leaves to which the hash table may no longer lead.
pub(crate) fn read(
    draft: &Draft<'_>,
    directory: &Inode<impl AsRef<[u8]> + AsMut<[u8]>>,
    strays: &[u64],
    visit: impl FnMut(&Entry<'_>),
) -> Result<Layout> {
    let mut reader = Reader {
        draft,
        own: directory.inum(),
        layout: Layout::default(),
        seen: HashSet::new(),
        entries: 0,
        dots: 0,
        visit,
    };
    let dinode = directory.dinode();
    if directory.has_flag(Flags::EXHASH) {
        let table = reader.read_table(directory)?;
        reader.read_leaves(&table)?;
    } else {
        let is_stuffed =
            dinode.is_stuffed() && dinode.size == directory.body().len() as u64 && dinode.depth == 0;
        reader.layout.require(is_stuffed, || "di_size, di_height or di_depth is wrong".to_owned());
        let found = entries::parse(directory.body(), &mut reader.layout.fault);
        reader.take(found);
    }
    strays.iter().try_for_each(|leaf| reader.read_chain(*leaf, None))?;
    let Reader { mut layout, entries, dots, .. } = reader;
    layout.require(dots == 2 && layout.parent.is_some(), || "`.` or `..` is missing".to_owned());
    layout.require(u64::from(dinode.entries.get()) == entries, || {
        format!("di_entries is {}, not {entries}", dinode.entries)
    });
    Ok(layout)
}

/// The directory for which a leaf was made, if it records one.
pub(crate) fn leaf_owner(block: &[u8]) -> Option<u64> {
    Some(leaf_header(block).inode.get())
        .filter(|owner| *owner != 0 && BlockKind::of(block) == Some(BlockKind::Leaf))
}

fn leaf_header(block: &[u8]) -> &Leaf {
    Leaf::ref_from_prefix(block).expect("a leaf's header fits into the smallest block").0
}

struct Reader<'a, V> {
    draft: &'a Draft<'a>,
    own: Inum,
    layout: Layout,
    seen: HashSet<u64>,
    entries: u64,
    dots: u64,
    visit: V,
}

/// The hashes that belong in a leaf: those whose first `depth` bits are `prefix`.
#[derive(Clone, Copy)]
struct Place {
    depth: u32,
    prefix: u64,
}

impl<V: FnMut(&Entry<'_>)> Reader<'_, V> {
    /// Returns a power of two of pointers, or none.
    fn read_table(&mut self, directory: &Inode<impl AsRef<[u8]> + AsMut<[u8]>>) -> Result<Vec<u64>> {
        let dinode = directory.dinode();
        let geometry = self.draft.geometry();
        let depths = geometry.hash_pointers.ilog2() as u16..=DEPTH_MAX;
        let stated = Some(dinode.depth.get()).filter(|depth| depths.contains(depth));
        let implied = depths.clone().find(|depth| dinode.size == 8 << depth);
        self.layout
            .require(stated.is_some() && stated == implied, || "di_depth and di_size disagree".to_owned());
        let Some(bytes) = stated.max(implied).map(|depth| 8 << depth) else { return Ok(Vec::new()) };
        let mut table = directory.body().to_vec();
        if !dinode.is_stuffed() {
            let map =
                BlockMap::read(self.draft, directory, usize::div_ceil(bytes, geometry.payload_bytes) as u64)?;
            self.layout.require(!map.has_more, || "the hash table has surplus blocks".to_owned());
            table.clear();
            for addr in &map.content {
                let block = self.draft.read(*addr)?;
                let is_table = BlockKind::of(&block) == Some(BlockKind::JournaledData);
                self.layout.require(is_table, || format!("block {addr} is no part of a hash table"));
                table.extend(&block[HEADER_BYTES..]);
            }
            self.layout.blocks.extend(map.indirect.into_iter().chain(map.content));
        }
        table.resize(bytes, 0);
        Ok(pointers(&table).iter().map(|pointer| pointer.get()).collect())
    }

    fn read_leaves(&mut self, table: &[u64]) -> Result {
        let runs = || table.chunk_by(|one, next| one == next);
        for run in runs().filter(|run| self.draft.blocks().contains(&run[0])) {
            self.draft.will_read(run[0]..run[0] + 1);
        }
        let mut start: usize = 0;
        for run in runs() {
            let is_aligned = run[0] != 0 && run.len().is_power_of_two() && start.is_multiple_of(run.len());
            self.layout.require(is_aligned, || format!("the hash table is damaged at index {start}"));
            let place =
                Place { depth: table.len().ilog2() - run.len().ilog2(), prefix: (start / run.len()) as u64 };
            self.read_chain(run[0], Some(place))?;
            start += run.len();
        }
        Ok(())
    }

    fn read_chain(&mut self, mut addr: u64, place: Option<Place>) -> Result {
        let mut chain: Vec<(u64, Vec<u8>)> = Vec::new();
        while addr != 0 {
            let block = if self.seen.insert(addr) { self.read_leaf(addr)? } else { None };
            self.layout
                .require(block.is_some(), || format!("block {addr} is no leaf of it, or is used twice"));
            let Some(block) = block else { break };
            let next = leaf_header(&block).next.get();
            chain.push((std::mem::replace(&mut addr, next), block));
        }
        let mut all = Vec::new();
        for (addr, block) in &chain {
            let leaf = leaf_header(block);
            let found = entries::parse(&block[LEAF_BYTES..], &mut self.layout.fault);
            let is_in_place = place.is_some_and(|Place { depth, prefix }| {
                let belongs = |entry: &Entry<'_>| u64::from(entry.hash) << depth >> u32::BITS == prefix;
                u32::from(leaf.depth.get()) == depth && found.iter().all(belongs)
            });
            self.layout
                .require(is_in_place, || format!("leaf {addr} does not match its place in the hash table"));
            self.layout.require(usize::from(leaf.entries.get()) == found.len(), || {
                format!("leaf {addr} has a wrong count")
            });
            self.layout.blocks.push(*addr);
            all.extend(found);
        }
        self.take(all);
        Ok(())
    }

    fn read_leaf(&mut self, addr: u64) -> Result<Option<Vec<u8>>> {
        let block = self.draft.read(addr)?;
        let is_leaf = BlockKind::of(&block) == Some(BlockKind::Leaf);
        let owner = leaf_header(&block).inode.get();
        self.layout.require(is_leaf, || format!("block {addr} is no leaf"));
        if owner == self.own.addr.get() {
            return Ok(Some(block));
        }
        // Old leaves record no owner, and nothing else depends on that field.
        let is_foreign =
            is_leaf && Inode::read(self.draft, owner)?.is_some_and(|other| other.dinode().is_directory());
        Ok((is_leaf && !is_foreign).then_some(block))
    }

    /// Takes entries among which are all that have their hashes.
    fn take(&mut self, mut found: Vec<Entry<'_>>) {
        found.sort_unstable_by(|one, other| (one.hash, &one.name).cmp(&(other.hash, &other.name)));
        let is_unique =
            found.windows(2).all(|pair| pair[0].hash != pair[1].hash || pair[0].name != pair[1].name);
        self.layout.require(is_unique, || "a name occurs twice".to_owned());
        self.entries += found.len() as u64;
        for entry in &found {
            match &*entry.name {
                b"." => self
                    .layout
                    .require(entry.target.inum == self.own, || "`.` names another inode".to_owned()),
                b".." => self.layout.parent = Some(entry.target.inum),
                _ => {
                    (self.visit)(entry);
                    continue;
                }
            }
            self.dots += 1;
            self.layout.require(entry.target.kind == DIRECTORY, || "`.` or `..` has a wrong type".to_owned());
        }
    }
}
