//! Makes a file system, block for block the one that gfs2-utils 3.5 makes.
//!
//! Everything is planned before the first byte is written, and the superblock is written last: whoever is interrupted
//! leaves no GFS2 behind, neither the old one nor half a new one.

mod directory;
mod inode;
mod journal;
mod layout;
mod output;
mod own_files;
mod space;
mod tree;

use std::collections::BTreeMap;
use std::io;

use block::Device;
use gfs2_format::dinode::{Dinode, FileType, Flags, Timestamp};
use gfs2_format::group_plan::{Indivisible, Stripe};
use gfs2_format::resource_group::GroupHeader;
use gfs2_format::{BlockKind, BlockSize, Geometry, HEADER_BYTES, SUPERBLOCK_OFFSET, Superblock};
use zerocopy::IntoBytes;

use inode::Numbers;
pub use layout::Group;
use layout::Layout;
use output::Output;
use own_files::{Content, OwnFiles};
use space::{Space, Taken};

/// `LGFS2_MIN_JSIZE`.
pub const JOURNAL_MIB_MIN: u32 = 8;

/// What is asked for. Sizes as gfs2-utils limits them.
#[derive(Clone, Debug)]
pub struct NewFileSystem {
    /// Size of a block.
    pub block: BlockSize,
    /// Size of the file system.
    pub blocks: u64,
    /// How many nodes can mount it at a time; at least one.
    pub journals: u32,
    /// Size of each journal.
    pub journal_mib: u32,
    /// Size of each journal's file `quota_change`.
    pub quota_change_mib: u32,
    /// Size of a resource group at most.
    pub group_mib: u32,
    /// Where resource groups should begin.
    pub stripe: Stripe,
    /// `sb_fs_format`.
    pub format: u32,
    /// `lock_dlm` or `lock_nolock`.
    pub lock_proto: String,
    /// `CLUSTER:NAME`, or nothing.
    pub lock_table: String,
    /// Its UUID.
    pub uuid: [u8; 16],
    /// When it is made, in seconds since 1970.
    pub time_s: i64,
    /// The number of each journal's first header, any that is smaller than the journal's blocks; 0 where none is given.
    pub sequences: Vec<u64>,
    /// New files are written through the journal (`root_inherit_jdata`).
    pub inherits_jdata: bool,
}

/// Why a file system cannot be made. Nothing has been written.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
pub enum Refusal {
    /// There is less space than its own files need.
    #[error("gfs2 will not fit on this device.")]
    DoesNotFit,
    /// A resource group would be longer than allowed.
    #[error("{}", Indivisible::StripeTooWide)]
    StripeTooWide,
    /// Their names do not fit into a directory.
    #[error("Too many journals for this block size")]
    TooManyJournals,
}

impl From<Indivisible> for Refusal {
    fn from(why: Indivisible) -> Self {
        match why {
            Indivisible::TooLittle => Self::DoesNotFit,
            Indivisible::StripeTooWide => Self::StripeTooWide,
        }
    }
}

/// The size of a journal where none is asked for, in MiB; none where the file system is too small for its journals.
pub fn default_journal_mib(block: BlockSize, blocks: u64, journals: u32) -> Option<u32> {
    /// Blocks for each journal below which it has so many.
    const SIZES: [(u64, u64); 5] =
        [(512 << 10, 4096), (2 << 20, 8192), (4 << 20, 16384), (256 << 20, 32768), (2560 << 20, 131_072)];
    const BIGGEST: u64 = 262_144;
    let blocks = blocks / u64::from(journals).max(1);
    let least = (u64::from(JOURNAL_MIB_MIN) << 20) >> block.shift();
    let size = match blocks {
        _ if blocks < 2 * least => return None,
        0..131_072 => least,
        _ => SIZES.iter().find(|(below, _)| blocks < *below).map_or(BIGGEST, |(_, size)| *size),
    };
    Some(((size << block.shift() >> 20) as u32).max(JOURNAL_MIB_MIN))
}

/// What `Image::write` is at.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Step {
    /// A journal with its resource group, by number.
    Journal(u64),
    /// A resource group, by number; journals' count.
    Group(u64),
    /// The file system's own files.
    OwnFiles,
    /// The superblock, after everything else is stable.
    Superblock,
}

/// A file system that is planned and not written yet.
#[derive(Debug)]
pub struct Image {
    geometry: Geometry,
    layout: Layout,
    /// Dinodes, and the first header's number.
    journals: Vec<(Dinode, u64)>,
    journal: journal::Shape,
    taken: Vec<Taken>,
    own: BTreeMap<u64, Content>,
    superblock: Superblock,
}

impl Image {
    /// Decides where everything will be.
    ///
    /// # Errors
    /// Where it does not fit.
    pub fn new(wanted: &NewFileSystem) -> Result<Self, Refusal> {
        let geometry = Geometry::new(wanted.block);
        let journal =
            journal::Shape::new(&geometry, (u64::from(wanted.journal_mib) << 20) >> wanted.block.shift());
        let layout = Layout::new(wanted, journal.total())?;
        let mut numbers = Numbers { next: 1, time: Timestamp { s: wanted.time_s, ns: 0 } };
        let mut journals = Vec::new();
        for group in (0..u64::from(wanted.journals)).filter_map(|index| layout.group(index)) {
            let addr = group.entry.data0.get();
            let mut dinode = numbers.inode_at(addr, FileType::Regular, 0o600, Flags::SYSTEM);
            journal.describe(&mut dinode, &geometry);
            journals.push(dinode);
        }
        let space = Space::new(&layout, wanted.journals, journal.total() as u32);
        let placed = OwnFiles::new(&geometry, space, numbers).place(wanted, &journals, &layout)?;
        let (own, taken) = (placed.blocks, placed.space.into_taken());
        let mut superblock =
            Superblock::new(wanted.block, wanted.format, placed.master, placed.root, wanted.uuid);
        superblock.set_lock_proto(&wanted.lock_proto);
        superblock.set_lock_table(&wanted.lock_table);
        let sequences = wanted.sequences.iter().copied().chain(std::iter::repeat(0));
        let journals = journals.into_iter().zip(sequences).collect();
        Ok(Self { geometry, layout, journals, journal, taken, own, superblock })
    }

    /// How many resource groups there are.
    pub fn groups(&self) -> u64 {
        self.layout.len()
    }

    /// One of them.
    pub fn group(&self, index: u64) -> Option<Group> {
        self.layout.group(index)
    }

    /// Blocks from the beginning of the device to the end of the last resource group.
    pub fn blocks(&self) -> u64 {
        self.layout.end()
    }

    /// Ends what has been on the device: from here on there is no file system until the new one is whole.
    ///
    /// # Errors
    /// From the disk.
    pub fn forget_old(&self, device: &dyn Device) -> io::Result<()> {
        let mut output = Output::new(device, self.geometry.block.bytes());
        output.clear(0..self.superblock_addr() + 1)?;
        output.finish()
    }

    fn superblock_addr(&self) -> u64 {
        SUPERBLOCK_OFFSET >> self.geometry.block.shift()
    }

    /// Writes it, after `forget_old`. `on` is told of each step before it is done.
    ///
    /// # Errors
    /// From the disk; there is no file system then.
    pub fn write(&self, device: &dyn Device, mut on: impl FnMut(Step)) -> io::Result<()> {
        let block_bytes = self.geometry.block.bytes();
        let superblock = self.superblock_addr();
        let mut output = Output::new(device, block_bytes);
        let mut end = superblock + 1;
        for index in 0..self.layout.len() {
            let Some(group) = self.layout.group(index) else { break };
            let journal = self.journals.get(index as usize);
            on(if journal.is_some() { Step::Journal(index) } else { Step::Group(index) });
            // Nobody is to find an old resource group between two new ones.
            output.clear(end..group.entry.addr.get())?;
            self.write_group(index, &group, &mut output)?;
            if let Some((dinode, sequence)) = journal {
                self.journal.write(dinode, &self.geometry, *sequence, &mut output)?;
            }
            end = group.entry.end();
        }
        on(Step::OwnFiles);
        for (addr, content) in &self.own {
            self.fill(output.block(*addr)?, content);
        }
        on(Step::Superblock);
        output.finish()?;
        let mut output = Output::new(device, block_bytes);
        output.block(superblock)?[..size_of::<Superblock>()].copy_from_slice(self.superblock.as_bytes());
        output.finish()
    }

    fn write_group(&self, index: u64, group: &Group, output: &mut Output<'_>) -> io::Result<()> {
        let empty = Taken::default();
        let taken = self.taken.get(index as usize).unwrap_or(&empty);
        let entry = &group.entry;
        for part in 0..entry.length.get() {
            let block = output.block(entry.addr.get() + u64::from(part))?;
            if part == 0 {
                let free = entry.data.get() - taken.blocks;
                let header = GroupHeader::new(entry, group.skip, free, taken.dinodes.len() as u32);
                block[..size_of::<GroupHeader>()].copy_from_slice(header.as_bytes());
            } else {
                block[..HEADER_BYTES].copy_from_slice(BlockKind::ResourceBitmap.header(0).as_bytes());
            }
            taken.draw(block, entry, part, &self.geometry);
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
