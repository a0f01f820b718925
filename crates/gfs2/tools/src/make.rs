//! Builds a new file system that is identical, block for block, to the one that gfs2-utils 3.5 makes.
//!
//! The whole layout is planned before anything is written. The old superblock is erased first and the new one
//! is written last, so an interrupted run leaves no mountable file system.

mod allocator;
mod directory;
mod inode;
mod journal;
mod layout;
mod output;
mod system_files;
mod tree;

use std::collections::BTreeMap;
use std::io;

use block::Device;
use gfs2_format::dinode::{Dinode, FileType, Flags, Timestamp};
use gfs2_format::resource_group::RgrpHeader;
use gfs2_format::rgrp_plan::{PlanError, Stripe};
use gfs2_format::{BlockKind, BlockSize, Geometry, HEADER_BYTES, SUPERBLOCK_OFFSET, Superblock};
use zerocopy::IntoBytes;

use allocator::{Allocator, RgrpUsage};
use inode::DinodeFactory;
pub use layout::Group;
use layout::Layout;
use output::BlockWriter;
use system_files::{Content, SystemFiles};

/// Minimum journal size in MiB (`LGFS2_MIN_JSIZE`).
pub const JOURNAL_MIB_MIN: u32 = 8;

/// The parameters of a new file system. The caller validates the sizes against the limits of gfs2-utils.
#[derive(Clone, Debug)]
pub struct NewFileSystem {
    pub block: BlockSize,
    /// Size of the file system in blocks.
    pub blocks: u64,
    /// Number of journals, which limits how many nodes can mount at once; at least 1.
    pub journals: u32,
    pub journal_mib: u32,
    /// Size of each node's `quota_change` file in MiB.
    pub quota_change_mib: u32,
    /// Maximum size of a resource group in MiB.
    pub group_mib: u32,
    /// The RAID geometry to which resource groups are aligned.
    pub stripe: Stripe,
    /// The on-disk format version (`sb_fs_format`).
    pub format: u32,
    /// The lock protocol: `lock_dlm` or `lock_nolock`.
    pub lock_proto: String,
    /// The lock table name (`CLUSTER:NAME`), or an empty string.
    pub lock_table: String,
    pub uuid: [u8; 16],
    /// The creation time in seconds since the Unix epoch.
    pub time_s: i64,
    /// The sequence number of each journal's first log header, less than the journal's length in blocks.
    /// Missing entries are 0.
    pub sequences: Vec<u64>,
    /// Files created in the root directory have journaled data (`root_inherit_jdata`).
    pub inherits_jdata: bool,
}

/// The reason why a file system cannot be laid out. Nothing has been written.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
pub enum LayoutError {
    /// The device is too small for the journals and system files.
    #[error("gfs2 will not fit on this device.")]
    DoesNotFit,
    /// Stripe alignment would make a resource group exceed the maximum size.
    #[error("{}", PlanError::StripeTooWide)]
    StripeTooWide,
    /// The per-node files do not fit into a directory at this block size.
    #[error("Too many journals for this block size")]
    TooManyJournals,
}

impl From<PlanError> for LayoutError {
    fn from(why: PlanError) -> Self {
        match why {
            PlanError::TooLittleSpace => Self::DoesNotFit,
            PlanError::StripeTooWide => Self::StripeTooWide,
        }
    }
}

/// The default journal size in MiB for a file system of `blocks` blocks, or `None` if it is too small for its
/// journals.
pub fn default_journal_mib(block: BlockSize, blocks: u64, journals: u32) -> Option<u32> {
    /// The default journal sizes, as pairs of a limit and a size in blocks. The first pair whose limit
    /// exceeds the file system's blocks per journal applies.
    const SIZES: [(u64, u64); 5] =
        [(512 << 10, 4096), (2 << 20, 8192), (4 << 20, 16384), (256 << 20, 32768), (2560 << 20, 131_072)];
    const BIGGEST: u64 = 262_144;
    let blocks = blocks / u64::from(journals).max(1);
    let min_blocks = (u64::from(JOURNAL_MIB_MIN) << 20) >> block.shift();
    let size = match blocks {
        _ if blocks < 2 * min_blocks => return None,
        0..131_072 => min_blocks,
        _ => SIZES.iter().find(|(below, _)| blocks < *below).map_or(BIGGEST, |(_, size)| *size),
    };
    Some(((size << block.shift() >> 20) as u32).max(JOURNAL_MIB_MIN))
}

/// The stage that `Image::write` is about to start, for progress reports.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Step {
    /// Writing the journal with this number, and its resource group.
    Journal(u64),
    /// Writing the resource group with this number. Numbering includes the journals' groups.
    Group(u64),
    /// Writing the system files and the root directory.
    SystemFiles,
    /// The last stage of mkfs: flushing all earlier writes, then writing the superblock.
    Superblock,
}

/// The complete plan of a new file system, ready to be written.
#[derive(Debug)]
pub struct Image {
    geometry: Geometry,
    layout: Layout,
    /// Each journal's dinode, and the sequence number of its first log header.
    journals: Vec<(Dinode, u64)>,
    journal: journal::Shape,
    usage: Vec<RgrpUsage>,
    system_blocks: BTreeMap<u64, Content>,
    superblock: Superblock,
}

impl Image {
    /// Plans the location of every resource group, journal and system file.
    ///
    /// # Errors
    /// If they do not fit.
    pub fn new(wanted: &NewFileSystem) -> Result<Self, LayoutError> {
        let geometry = Geometry::new(wanted.block);
        let journal =
            journal::Shape::new(&geometry, (u64::from(wanted.journal_mib) << 20) >> wanted.block.shift());
        let layout = Layout::new(wanted, journal.total())?;
        let mut numbers = DinodeFactory { next: 1, time: Timestamp { s: wanted.time_s, ns: 0 } };
        let mut journals = Vec::new();
        for group in (0..u64::from(wanted.journals)).filter_map(|index| layout.group(index)) {
            let addr = group.entry.data0.get();
            let mut dinode = numbers.inode_at(addr, FileType::Regular, 0o600, Flags::SYSTEM);
            journal.fill_dinode(&mut dinode, &geometry);
            journals.push(dinode);
        }
        let space = Allocator::new(&layout, wanted.journals, journal.total() as u32);
        let placed = SystemFiles::new(&geometry, space, numbers).place(wanted, &journals, &layout)?;
        let system_blocks = placed.blocks;
        let usage = placed.space.into_usage();
        let mut superblock =
            Superblock::new(wanted.block, wanted.format, placed.master, placed.root, wanted.uuid);
        superblock.set_lock_proto(&wanted.lock_proto);
        superblock.set_lock_table(&wanted.lock_table);
        let sequences = wanted.sequences.iter().copied().chain(std::iter::repeat(0));
        let journals = journals.into_iter().zip(sequences).collect();
        Ok(Self { geometry, layout, journals, journal, usage, system_blocks, superblock })
    }

    /// The number of resource groups, including those of the journals.
    pub fn groups(&self) -> u64 {
        self.layout.len()
    }

    /// Returns resource group number `index`, or `None` if there are fewer.
    pub fn group(&self, index: u64) -> Option<Group> {
        self.layout.group(index)
    }

    /// The number of blocks from the start of the device to the end of the last resource group.
    pub fn blocks(&self) -> u64 {
        self.layout.end()
    }

    /// Zeroes the start of the device, including any old superblock, and flushes.
    ///
    /// # Errors
    /// If a write fails.
    pub fn erase_superblock(&self, device: &dyn Device) -> io::Result<()> {
        let mut output = BlockWriter::new(device, self.geometry.block.bytes());
        output.clear(0..self.superblock_addr() + 1)?;
        output.finish()
    }

    fn superblock_addr(&self) -> u64 {
        SUPERBLOCK_OFFSET >> self.geometry.block.shift()
    }

    /// Writes the file system, calling `on` before each step. Call `erase_superblock` first.
    ///
    /// # Errors
    /// If a write fails, which leaves no valid file system.
    pub fn write(&self, device: &dyn Device, mut on: impl FnMut(Step)) -> io::Result<()> {
        let block_bytes = self.geometry.block.bytes();
        let superblock = self.superblock_addr();
        let mut output = BlockWriter::new(device, block_bytes);
        let mut end = superblock + 1;
        for index in 0..self.layout.len() {
            let Some(group) = self.layout.group(index) else { break };
            let journal = self.journals.get(index as usize);
            on(if journal.is_some() { Step::Journal(index) } else { Step::Group(index) });
            // Zero the gap, so that fsck.gfs2 cannot find an old resource group header between two new ones.
            output.clear(end..group.entry.addr.get())?;
            self.write_group(index, &group, &mut output)?;
            if let Some((dinode, sequence)) = journal {
                self.journal.write(dinode, &self.geometry, *sequence, &mut output)?;
            }
            end = group.entry.end();
        }
        on(Step::SystemFiles);
        for (addr, content) in &self.system_blocks {
            self.fill(output.block(*addr)?, content);
        }
        on(Step::Superblock);
        output.finish()?;
        let mut output = BlockWriter::new(device, block_bytes);
        output.block(superblock)?[..size_of::<Superblock>()].copy_from_slice(self.superblock.as_bytes());
        output.finish()
    }

    fn write_group(&self, index: u64, group: &Group, output: &mut BlockWriter<'_>) -> io::Result<()> {
        let empty = RgrpUsage::default();
        let taken = self.usage.get(index as usize).unwrap_or(&empty);
        let entry = &group.entry;
        for part in 0..entry.length.get() {
            let block = output.block(entry.addr.get() + u64::from(part))?;
            if part == 0 {
                let free = entry.data.get() - taken.blocks;
                let header = RgrpHeader::new(entry, group.skip, free, taken.dinodes.len() as u32);
                block[..size_of::<RgrpHeader>()].copy_from_slice(header.as_bytes());
            } else {
                block[..HEADER_BYTES].copy_from_slice(BlockKind::ResourceBitmap.header(0).as_bytes());
            }
            taken.fill_bitmap(block, entry, part, &self.geometry);
        }
        Ok(())
    }

    fn fill(&self, block: &mut [u8], content: &Content) {
        match content {
            Content::Bytes(bytes) => block.copy_from_slice(bytes),
            Content::QuotaChange => {
                block[..HEADER_BYTES].copy_from_slice(BlockKind::QuotaChange.header(0).as_bytes());
            }
            Content::ResourceIndex(from) => self.layout.write_index(*from, block),
        }
    }
}
