//! Builds the directories of a new file system. Entries are stuffed into the dinode, or hashed into leaves if
//! they do not fit.

use gfs2_format::dinode::{DINODE_BYTES, Dinode, FileType, Flags};
use gfs2_format::directory::{
    DEPTH_MAX, LEAF_BYTES, Leaf, NewEntry, PAYLOAD_FORMAT, clear, entries, find, find_space, insert, remove,
};
use gfs2_format::{BlockKind, Geometry, HEADER_BYTES, Inum, Malformed};
use zerocopy::IntoBytes;
use zerocopy::big_endian::{U16, U32, U64};

use super::LayoutError;
use super::allocator::Allocator;
use super::inode::{self, allocate_block};
use super::tree::BlockMap;

/// A directory under construction, held in memory until `blocks` serializes it.
#[derive(Debug)]
pub struct Directory<'a> {
    pub dinode: Dinode,
    geometry: &'a Geometry,
    names: Entries,
}

#[derive(Debug)]
enum Entries {
    /// The directory entries of a small directory, stored in the dinode's own block after the dinode header.
    Stuffed(Vec<u8>),
    Hashed(Table),
}

/// The extendible hash table of a directory, and its leaves.
#[derive(Debug)]
struct Table {
    /// For each value of a hash's top `depth` bits, the index of its leaf in `leaves`.
    leaf: Vec<usize>,
    depth: u16,
    leaves: Vec<LeafBlock>,
    /// The block map of the directory's hash table, or `None` while the hash table is stuffed into the
    /// dinode.
    tree: Option<BlockMap>,
}

#[derive(Debug)]
struct LeafBlock {
    addr: u64,
    /// Number of leading hash bits that all entries in this leaf have in common.
    depth: u16,
    names: Vec<u8>,
}

/// The `expect` message for parsing entries that this module wrote itself.
const VALID_ENTRIES: &str = "entries written by this module are valid";

impl LeafBlock {
    fn new(addr: u64, depth: u16, geometry: &Geometry) -> Self {
        let mut names = vec![0; geometry.block.bytes() - LEAF_BYTES];
        clear(&mut names);
        Self { addr, depth, names }
    }

    fn block(&self, directory: u64) -> Vec<u8> {
        let mut head = Leaf::new(directory, self.depth, 0);
        head.entries = U16::new(entries(&self.names).count() as u16);
        [head.as_bytes(), &self.names].concat()
    }
}

/// Inserts a directory entry into `names`, the entry bytes of a leaf or a stuffed directory. Returns false if
/// it does not fit.
fn try_insert(names: &mut [u8], new: &NewEntry<'_>) -> bool {
    let room = find_space(names, new.name.len()).expect(VALID_ENTRIES);
    room.inspect(|at| insert(names, *at, new)).is_some()
}

/// Returns the name, inode and type of each directory entry encoded in `names`, in on-disk order.
fn list(names: &[u8]) -> Vec<(Vec<u8>, Inum, u16)> {
    let entries = entries(names).collect::<Result<Vec<_>, Malformed>>().expect(VALID_ENTRIES);
    let owned = |entry: &gfs2_format::directory::Entry<'_>| {
        (entry.name.to_vec(), entry.dirent.inum, entry.dirent.kind.get())
    };
    entries.iter().map(owned).collect()
}

impl<'a> Directory<'a> {
    /// Starts a directory with the entries `.` and `..`. Without a `parent`, `..` refers to the directory
    /// itself.
    pub fn new(mut dinode: Dinode, parent: Option<Inum>, geometry: &'a Geometry) -> Self {
        let mut names = vec![0; geometry.stuffed_bytes_max];
        clear(&mut names);
        let kind = FileType::Directory.dirent_kind();
        for (name, inum) in [(&b"."[..], dinode.num), (b"..", parent.unwrap_or(dinode.num))] {
            assert!(
                try_insert(&mut names, &NewEntry::new(name, inum, kind)),
                "every block has room for two names"
            );
        }
        dinode.nlink = U32::new(2);
        dinode.size = U64::new(geometry.stuffed_bytes_max as u64);
        dinode.flags = U32::new((dinode.flags() | Flags::JDATA).0);
        dinode.payload_format = U32::new(PAYLOAD_FORMAT);
        dinode.entries = U32::new(2);
        Self { dinode, geometry, names: Entries::Stuffed(names) }
    }

    /// Adds an entry for `dinode`, allocating leaves and table blocks as needed.
    ///
    /// # Errors
    /// If no block is free, or a leaf overflows at the maximum hash depth.
    pub fn add(&mut self, name: &str, dinode: &Dinode, space: &mut Allocator<'_>) -> Result<(), LayoutError> {
        let kind = dinode.file_type().map_or(0, FileType::dirent_kind);
        let new = NewEntry::new(name.as_bytes(), dinode.num, kind);
        if let Entries::Stuffed(names) = &mut self.names
            && !try_insert(names, &new)
        {
            let names = std::mem::take(names);
            self.names = Entries::Hashed(Table::new(&names, &mut self.dinode, self.geometry, space)?);
        }
        if let Entries::Hashed(table) = &mut self.names {
            table.add(&new, &mut self.dinode, self.geometry, space)?;
        }
        self.dinode.entries += 1;
        if dinode.is_directory() {
            self.dinode.nlink += 1;
        }
        Ok(())
    }

    /// Serializes the directory into its blocks, each with its address.
    pub fn blocks(mut self) -> Vec<(u64, Vec<u8>)> {
        let addr = self.dinode.num.addr.get();
        let block_bytes = self.geometry.block.bytes();
        let table = match &self.names {
            Entries::Stuffed(names) => return vec![(addr, inode::block(&self.dinode, names, block_bytes))],
            Entries::Hashed(table) => table,
        };
        let mut blocks: Vec<_> = table.leaves.iter().map(|leaf| (leaf.addr, leaf.block(addr))).collect();
        let pointers: Vec<u8> =
            table.leaf.iter().flat_map(|leaf| U64::new(table.leaves[*leaf].addr).to_bytes()).collect();
        let Some(tree) = &table.tree else {
            blocks.push((addr, inode::block(&self.dinode, &pointers, block_bytes)));
            return blocks;
        };
        self.dinode.height = U16::new(tree.height());
        blocks.push((addr, inode::block(&self.dinode, &tree.pointers(), block_bytes)));
        blocks.extend(tree.indirect_blocks(block_bytes));
        let header = BlockKind::JournaledData.header(0);
        for (addr, part) in tree.content().iter().zip(pointers.chunks(self.geometry.payload_bytes)) {
            let mut block = [header.as_bytes(), part].concat();
            block.resize(block_bytes, 0);
            blocks.push((*addr, block));
        }
        blocks
    }
}

impl Table {
    /// Creates a table with one leaf from the entries of a stuffed directory (`dir_make_exhash`).
    fn new(
        names: &[u8],
        dinode: &mut Dinode,
        geometry: &Geometry,
        space: &mut Allocator<'_>,
    ) -> Result<Self, LayoutError> {
        let mut first = LeafBlock::new(allocate_block(dinode, space)?, 0, geometry);
        for (name, inum, kind) in list(names) {
            assert!(try_insert(&mut first.names, &NewEntry::new(&name, inum, kind)), "a leaf has more room");
        }
        let table = Self {
            leaf: vec![0; geometry.hash_pointers],
            depth: geometry.hash_pointers.trailing_zeros() as u16,
            leaves: vec![first],
            tree: None,
        };
        dinode.flags = U32::new((dinode.flags() | Flags::EXHASH).0);
        dinode.payload_format = U32::ZERO;
        table.describe(dinode);
        Ok(table)
    }

    fn describe(&self, dinode: &mut Dinode) {
        dinode.depth = U16::new(self.depth);
        dinode.size = U64::new(self.leaf.len() as u64 * 8);
    }

    fn add(
        &mut self,
        new: &NewEntry<'_>,
        dinode: &mut Dinode,
        geometry: &Geometry,
        space: &mut Allocator<'_>,
    ) -> Result<(), LayoutError> {
        loop {
            let at = (new.hash >> (32 - self.depth)) as usize;
            let leaf = &mut self.leaves[self.leaf[at]];
            if try_insert(&mut leaf.names, new) {
                return Ok(());
            }
            if leaf.depth < self.depth {
                self.split(at, allocate_block(dinode, space)?, geometry);
            } else if self.depth < DEPTH_MAX {
                self.double(dinode, geometry, space)?;
            } else {
                return Err(LayoutError::TooManyJournals);
            }
        }
    }

    /// Moves the lower half of a leaf's hash range to a new leaf at `addr` (`dir_split_leaf`).
    fn split(&mut self, at: usize, addr: u64, geometry: &Geometry) {
        let new_leaf = self.leaves.len();
        let old = &mut self.leaves[self.leaf[at]];
        let half = 1 << (self.depth - old.depth - 1);
        let start = at & !(2 * half - 1);
        let divider = ((start + half) as u64) << (32 - self.depth);
        old.depth += 1;
        let mut new = LeafBlock::new(addr, old.depth, geometry);
        for (name, inum, kind) in list(&old.names) {
            let moved = NewEntry::new(&name, inum, kind);
            if u64::from(moved.hash) < divider {
                assert!(
                    try_insert(&mut new.names, &moved),
                    "an empty leaf has room for what another one had"
                );
                let (entry, previous) =
                    find(&old.names, &name, moved.hash).expect(VALID_ENTRIES).expect(VALID_ENTRIES);
                let at = entry.offset;
                remove(&mut old.names, at, previous);
            }
        }
        self.leaf[start..start + half].fill(new_leaf);
        self.leaves.push(new);
    }

    /// Doubles the table, repeating each entry twice (`dir_double_exhash`).
    fn double(
        &mut self,
        dinode: &mut Dinode,
        geometry: &Geometry,
        space: &mut Allocator<'_>,
    ) -> Result<(), LayoutError> {
        let block_bytes = geometry.block.bytes();
        let tree = self.tree.get_or_insert_with(|| BlockMap::new(geometry, 1));
        // Allocate in upstream's order, from the end: each half block of entries becomes a whole block.
        for part in (0..self.leaf.len() * 8 / (block_bytes / 2)).rev() {
            let bytes = part * block_bytes..(part + 1) * block_bytes;
            for index in bytes.start / geometry.payload_bytes..bytes.end.div_ceil(geometry.payload_bytes) {
                tree.reserve(index as u64, || allocate_block(dinode, space))?;
            }
        }
        self.leaf = self.leaf.iter().flat_map(|leaf| [*leaf; 2]).collect();
        self.depth += 1;
        self.describe(dinode);
        Ok(())
    }
}

const _: () = assert!(DINODE_BYTES > LEAF_BYTES && LEAF_BYTES > HEADER_BYTES);
