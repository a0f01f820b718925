//! Builds the system files and the empty root directory of a new file system.

use std::collections::BTreeMap;

use gfs2_format::dinode::{Dinode, FileType, Flags};
use gfs2_format::quota::{InumRange, Quota, StatfsChange};
use gfs2_format::resource_group::RindexEntry;
use gfs2_format::{Geometry, Inum};
use zerocopy::IntoBytes;
use zerocopy::big_endian::{I64, U16, U32, U64};

use super::allocator::Allocator;
use super::directory::Directory;
use super::inode::{self, DinodeFactory, allocate_block};
use super::layout::Layout;
use super::tree::BlockMap;
use super::{LayoutError, NewFileSystem};

/// The payload format of the `rindex` file (`GFS2_FORMAT_RI`).
const INDEX_FORMAT: u32 = 1100;
/// The payload format of the `quota` file (`GFS2_FORMAT_QU`).
const QUOTA_FORMAT: u32 = 1500;

/// The content of one system file block. Bulky content is generated only when it is written.
#[derive(Clone, Debug)]
pub enum Content {
    /// The complete content of a system file's block, already in its on-disk format.
    Bytes(Vec<u8>),
    /// An empty block of a GFS2 `quota_change` system file, generated when it is written.
    QuotaChange,
    /// The part of the `rindex` file that starts at this byte offset.
    ResourceIndex(u64),
}

/// Allocates and builds the system files in memory, in upstream's order.
pub struct SystemFiles<'a> {
    geometry: &'a Geometry,
    space: Allocator<'a>,
    numbers: DinodeFactory,
    blocks: BTreeMap<u64, Content>,
}

/// The system files and root directory of a new file system, built in memory with their block addresses
/// assigned.
pub struct Placed<'a> {
    /// The blocks that mkfs must write for the system files and the root directory, by block address.
    pub blocks: BTreeMap<u64, Content>,
    /// The block allocator, in which the blocks of the system files and the root directory are marked as
    /// used.
    pub space: Allocator<'a>,
    /// The master directory, which contains the system files.
    pub master: Inum,
    pub root: Inum,
}

impl<'a> SystemFiles<'a> {
    /// Prepares to build the system files of a new GFS2 file system, in the blocks that `space` has left
    /// after the journals.
    pub fn new(geometry: &'a Geometry, space: Allocator<'a>, numbers: DinodeFactory) -> Self {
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
    ) -> Result<Placed<'a>, LayoutError> {
        let dinode = self.numbers.inode(&mut self.space, FileType::Directory, 0o755, Flags::SYSTEM)?;
        let mut master = Directory::new(dinode, None, self.geometry);
        let mut jindex = self.directory(&mut master, "jindex")?;
        for (number, journal) in journals.iter().enumerate() {
            jindex.add(&format!("journal{number}"), journal, &mut self.space)?;
        }
        self.store_directory(jindex);
        self.per_node(&mut master, wanted)?;
        let inum = self.file(&mut master, "inum", Flags::SYSTEM | Flags::JDATA)?;
        let statfs = self.file(&mut master, "statfs", Flags::SYSTEM | Flags::JDATA)?;
        self.resource_index(&mut master, layout)?;
        self.quota(&mut master)?;
        let inherited = if wanted.inherits_jdata { Flags::INHERIT_JDATA } else { Flags::default() };
        let root = self.numbers.inode(&mut self.space, FileType::Directory, 0o755, inherited)?;
        let inums = (master.dinode.num, root.num);
        self.store_directory(Directory::new(root, None, self.geometry));
        self.store_directory(master);
        self.store_stuffed_file(inum, U64::new(self.numbers.next).as_bytes());
        let (used, dinodes) = self.space.used();
        let total = layout.data_blocks();
        let counters = StatfsChange {
            total: I64::new(total as i64),
            free: I64::new((total - used) as i64),
            dinodes: I64::new(dinodes as i64),
        };
        self.store_stuffed_file(statfs, counters.as_bytes());
        Ok(Placed { blocks: self.blocks, space: self.space, master: inums.0, root: inums.1 })
    }

    /// Builds the `per_node` directory, with three files for each journal.
    fn per_node(&mut self, master: &mut Directory<'_>, wanted: &NewFileSystem) -> Result<(), LayoutError> {
        let mut per_node = self.directory(master, "per_node")?;
        let changes = (u64::from(wanted.quota_change_mib) << 20) >> self.geometry.block.shift();
        for node in 0..wanted.journals {
            let journaled = Flags::SYSTEM | Flags::JDATA;
            let inum_range = self.file(&mut per_node, &format!("inum_range{node}"), journaled)?;
            self.store_stuffed_file(inum_range, InumRange::default().as_bytes());
            let statfs_change = self.file(&mut per_node, &format!("statfs_change{node}"), journaled)?;
            self.store_stuffed_file(statfs_change, StatfsChange::default().as_bytes());
            let quota_change = self.file(&mut per_node, &format!("quota_change{node}"), Flags::SYSTEM)?;
            // Upstream sizes the block map for one block more than the file has.
            let tree = BlockMap::new(self.geometry, changes + 1);
            let bytes = changes << self.geometry.block.shift();
            self.store_mapped_file(quota_change, tree, changes, bytes, |_| Content::QuotaChange)?;
        }
        self.store_directory(per_node);
        Ok(())
    }

    fn resource_index(&mut self, master: &mut Directory<'_>, layout: &Layout) -> Result<(), LayoutError> {
        const ENTRY_BYTES: u64 = size_of::<RindexEntry>() as u64;
        let mut rindex = self.file(master, "rindex", Flags::SYSTEM | Flags::JDATA)?;
        rindex.payload_format = U32::new(INDEX_FORMAT);
        let bytes = layout.len() * ENTRY_BYTES;
        // Upstream writes an empty entry after the last one.
        let with_spare_entry = bytes + ENTRY_BYTES;
        if with_spare_entry <= self.geometry.stuffed_bytes_max as u64 {
            let groups = (0..layout.len()).filter_map(|index| layout.group(index));
            let content: Vec<u8> = groups.flat_map(|group| group.entry.as_bytes().to_vec()).collect();
            self.store_stuffed_file(rindex, &content);
            return Ok(());
        }
        let tree = BlockMap::new(self.geometry, 1);
        let shift = self.geometry.block.shift();
        let blocks = self.geometry.blocks(with_spare_entry);
        self.store_mapped_file(rindex, tree, blocks, bytes, |at| Content::ResourceIndex(at << shift))
    }

    /// Builds the `quota` file. User 0 and group 0 each start with one block: the root directory's dinode.
    fn quota(&mut self, master: &mut Directory<'_>) -> Result<(), LayoutError> {
        let mut quota = self.file(master, "quota", Flags::SYSTEM | Flags::JDATA)?;
        quota.payload_format = U32::new(QUOTA_FORMAT);
        let record = Quota { limit: U64::ZERO, warn: U64::ZERO, value: I64::new(1), reserved: [0; 64] };
        self.store_stuffed_file(quota, [record; 2].as_bytes());
        Ok(())
    }

    fn directory(&mut self, parent: &mut Directory<'_>, name: &str) -> Result<Directory<'a>, LayoutError> {
        let dinode = self.numbers.inode(&mut self.space, FileType::Directory, 0o700, Flags::SYSTEM)?;
        parent.add(name, &dinode, &mut self.space)?;
        Ok(Directory::new(dinode, Some(parent.dinode.num), self.geometry))
    }

    fn file(&mut self, parent: &mut Directory<'_>, name: &str, flags: Flags) -> Result<Dinode, LayoutError> {
        let dinode = self.numbers.inode(&mut self.space, FileType::Regular, 0o600, flags)?;
        parent.add(name, &dinode, &mut self.space)?;
        Ok(dinode)
    }

    fn store_directory(&mut self, directory: Directory<'_>) {
        self.blocks.extend(directory.blocks().into_iter().map(|(addr, block)| (addr, Content::Bytes(block))));
    }

    /// Adds a system file to the blocks that mkfs will write, with `content` stuffed into its dinode.
    fn store_stuffed_file(&mut self, mut dinode: Dinode, content: &[u8]) {
        dinode.size = U64::new(content.len() as u64);
        let block = inode::block(&dinode, content, self.geometry.block.bytes());
        self.blocks.insert(dinode.num.addr.get(), Content::Bytes(block));
    }

    fn store_mapped_file(
        &mut self,
        mut dinode: Dinode,
        mut tree: BlockMap,
        blocks: u64,
        bytes: u64,
        content: impl Fn(u64) -> Content,
    ) -> Result<(), LayoutError> {
        for index in 0..blocks {
            tree.reserve(index, || allocate_block(&mut dinode, &mut self.space))?;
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
