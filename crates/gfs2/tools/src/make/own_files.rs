//! Builds the system files and the empty root directory of a new file system.

use std::collections::BTreeMap;

use gfs2_format::dinode::{Dinode, FileType, Flags};
use gfs2_format::quota::{InumRange, Quota, StatfsChange};
use gfs2_format::resource_group::IndexEntry;
use gfs2_format::{Geometry, Inum};
use zerocopy::IntoBytes;
use zerocopy::big_endian::{I64, U16, U32, U64};

use super::directory::Directory;
use super::inode::{self, Numbers, grow};
use super::layout::Layout;
use super::space::Space;
use super::tree::Tree;
use super::{NewFileSystem, Refusal};

/// The payload format of the `rindex` file (`GFS2_FORMAT_RI`).
const INDEX_FORMAT: u32 = 1100;
/// The payload format of the `quota` file (`GFS2_FORMAT_QU`).
const QUOTA_FORMAT: u32 = 1500;

/// The content of one system file block. Bulky content is generated only when it is written.
#[derive(Clone, Debug)]
pub enum Content {
    /// The complete block.
    Bytes(Vec<u8>),
    /// An empty block of a `quota_change` file.
    QuotaChange,
    /// The part of the `rindex` file that starts at this byte offset.
    ResourceIndex(u64),
}

/// Allocates and builds the system files in memory, in upstream's order.
pub struct OwnFiles<'a> {
    geometry: &'a Geometry,
    space: Space<'a>,
    numbers: Numbers,
    blocks: BTreeMap<u64, Content>,
}

/// The planned system files and root directory.
pub struct Placed<'a> {
    /// The content of each block, by address.
    pub blocks: BTreeMap<u64, Content>,
    /// The allocator, with all these blocks marked as used.
    pub space: Space<'a>,
    /// The master directory, which contains the system files.
    pub master: Inum,
    pub root: Inum,
}

impl<'a> OwnFiles<'a> {
    /// Prepares to allocate the system files from the space left after the journals.
    pub fn new(geometry: &'a Geometry, space: Space<'a>, numbers: Numbers) -> Self {
        Self { geometry, space, numbers, blocks: BTreeMap::new() }
    }

    /// Builds all system files. Their order follows upstream, because it determines their addresses.
    ///
    /// # Errors
    /// If they do not fit.
    pub fn place(
        mut self,
        wanted: &NewFileSystem,
        journals: &[Dinode],
        layout: &Layout,
    ) -> Result<Placed<'a>, Refusal> {
        let dinode = self.numbers.inode(&mut self.space, FileType::Directory, 0o755, Flags::SYSTEM)?;
        let mut master = Directory::new(dinode, None, self.geometry);
        let mut jindex = self.directory(&mut master, "jindex")?;
        for (number, journal) in journals.iter().enumerate() {
            jindex.add(&format!("journal{number}"), journal, &mut self.space)?;
        }
        self.keep_directory(jindex);
        self.per_node(&mut master, wanted)?;
        let inum = self.file(&mut master, "inum", Flags::SYSTEM | Flags::JDATA)?;
        let statfs = self.file(&mut master, "statfs", Flags::SYSTEM | Flags::JDATA)?;
        self.resource_index(&mut master, layout)?;
        self.quota(&mut master)?;
        let inherited = if wanted.inherits_jdata { Flags::INHERIT_JDATA } else { Flags::default() };
        let root = self.numbers.inode(&mut self.space, FileType::Directory, 0o755, inherited)?;
        let inums = (master.dinode.num, root.num);
        self.keep_directory(Directory::new(root, None, self.geometry));
        self.keep_directory(master);
        self.keep_file(inum, U64::new(self.numbers.next).as_bytes());
        let (used, dinodes) = self.space.used();
        let total = layout.data_blocks();
        let totals = StatfsChange {
            total: I64::new(total as i64),
            free: I64::new((total - used) as i64),
            dinodes: I64::new(dinodes as i64),
        };
        self.keep_file(statfs, totals.as_bytes());
        Ok(Placed { blocks: self.blocks, space: self.space, master: inums.0, root: inums.1 })
    }

    /// Builds the `per_node` directory, with three files for each journal.
    fn per_node(&mut self, master: &mut Directory<'_>, wanted: &NewFileSystem) -> Result<(), Refusal> {
        let mut per_node = self.directory(master, "per_node")?;
        let changes = (u64::from(wanted.quota_change_mib) << 20) >> self.geometry.block.shift();
        for node in 0..wanted.journals {
            let journaled = Flags::SYSTEM | Flags::JDATA;
            let inum_range = self.file(&mut per_node, &format!("inum_range{node}"), journaled)?;
            self.keep_file(inum_range, InumRange::default().as_bytes());
            let statfs_change = self.file(&mut per_node, &format!("statfs_change{node}"), journaled)?;
            self.keep_file(statfs_change, StatfsChange::default().as_bytes());
            let quota_change = self.file(&mut per_node, &format!("quota_change{node}"), Flags::SYSTEM)?;
            // Upstream sizes the block map for one block more than the file has.
            let tree = Tree::new(self.geometry, changes + 1);
            let bytes = changes << self.geometry.block.shift();
            self.keep_tree(quota_change, tree, changes, bytes, |_| Content::QuotaChange)?;
        }
        self.keep_directory(per_node);
        Ok(())
    }

    fn resource_index(&mut self, master: &mut Directory<'_>, layout: &Layout) -> Result<(), Refusal> {
        const ENTRY_BYTES: u64 = size_of::<IndexEntry>() as u64;
        let mut rindex = self.file(master, "rindex", Flags::SYSTEM | Flags::JDATA)?;
        rindex.payload_format = U32::new(INDEX_FORMAT);
        let bytes = layout.len() * ENTRY_BYTES;
        // Upstream writes an empty entry after the last one.
        let with_room = bytes + ENTRY_BYTES;
        if with_room <= self.geometry.stuffed_bytes_max as u64 {
            let groups = (0..layout.len()).filter_map(|index| layout.group(index));
            let content: Vec<u8> = groups.flat_map(|group| group.entry.as_bytes().to_vec()).collect();
            self.keep_file(rindex, &content);
            return Ok(());
        }
        let (tree, shift) = (Tree::new(self.geometry, 1), self.geometry.block.shift());
        let blocks = self.geometry.blocks(with_room);
        self.keep_tree(rindex, tree, blocks, bytes, |at| Content::ResourceIndex(at << shift))
    }

    /// Builds the `quota` file. User 0 and group 0 each start with one block: the root directory's dinode.
    fn quota(&mut self, master: &mut Directory<'_>) -> Result<(), Refusal> {
        let mut quota = self.file(master, "quota", Flags::SYSTEM | Flags::JDATA)?;
        quota.payload_format = U32::new(QUOTA_FORMAT);
        let record = Quota { limit: U64::ZERO, warn: U64::ZERO, value: I64::new(1), reserved: [0; 64] };
        self.keep_file(quota, [record; 2].as_bytes());
        Ok(())
    }

    fn directory(&mut self, parent: &mut Directory<'_>, name: &str) -> Result<Directory<'a>, Refusal> {
        let dinode = self.numbers.inode(&mut self.space, FileType::Directory, 0o700, Flags::SYSTEM)?;
        parent.add(name, &dinode, &mut self.space)?;
        Ok(Directory::new(dinode, Some(parent.dinode.num), self.geometry))
    }

    fn file(&mut self, parent: &mut Directory<'_>, name: &str, flags: Flags) -> Result<Dinode, Refusal> {
        let dinode = self.numbers.inode(&mut self.space, FileType::Regular, 0o600, flags)?;
        parent.add(name, &dinode, &mut self.space)?;
        Ok(dinode)
    }

    fn keep_directory(&mut self, directory: Directory<'_>) {
        self.blocks.extend(directory.blocks().into_iter().map(|(addr, block)| (addr, Content::Bytes(block))));
    }

    /// Stores a file whose content is stuffed into its dinode.
    fn keep_file(&mut self, mut dinode: Dinode, content: &[u8]) {
        dinode.size = U64::new(content.len() as u64);
        let block = inode::block(&dinode, content, self.geometry.block.bytes());
        self.blocks.insert(dinode.num.addr.get(), Content::Bytes(block));
    }

    fn keep_tree(
        &mut self,
        mut dinode: Dinode,
        mut tree: Tree,
        blocks: u64,
        bytes: u64,
        content: impl Fn(u64) -> Content,
    ) -> Result<(), Refusal> {
        for index in 0..blocks {
            tree.reserve(index, || grow(&mut dinode, &mut self.space))?;
        }
        dinode.size = U64::new(bytes);
        dinode.height = U16::new(tree.height());
        let block_bytes = self.geometry.block.bytes();
        let block = inode::block(&dinode, &tree.pointers(), block_bytes);
        self.blocks.insert(dinode.num.addr.get(), Content::Bytes(block));
        let pointers = tree.indirect_blocks(block_bytes);
        self.blocks.extend(pointers.map(|(addr, block)| (addr, Content::Bytes(block))));
        self.blocks.extend((0..).zip(tree.content()).map(|(at, addr)| (*addr, content(at))));
        Ok(())
    }
}
