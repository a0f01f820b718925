//! The device as it will be after the repairs that have been made so far.

use std::collections::BTreeMap;
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::ops::Range;

use block::Device;
use gfs2_format::{BlockSize, Geometry, SUPERBLOCK_OFFSET};
use parking_lot::Mutex;
use tempfile::SpooledTempFile;

use crate::error::{Error, Result};

/// Changed blocks beyond this amount go to a temporary file.
const MEMORY_BYTES_MAX: usize = 64 << 20;

/// The order in which changes reach the disk.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) enum Stage {
    /// The superblock that no node mounts.
    Guard,
    Replay,
    /// The journals become clean, so that a second run does not replay them over the repairs.
    Recovered,
    /// Blocks to which nothing on the disk points yet.
    New,
    InPlace,
    /// The bitmaps, by which a second run would take a new block for an inode.
    Bitmaps,
    /// The superblock that nodes mount.
    Done,
}

impl Stage {
    pub const ALL: [Self; 7] =
        [Self::Guard, Self::Replay, Self::Recovered, Self::New, Self::InPlace, Self::Bitmaps, Self::Done];
}

struct Changes {
    /// The offset in `store` of each version of a block.
    versions: BTreeMap<(u64, Stage), u64>,
    store: SpooledTempFile,
}

impl Changes {
    fn within(&self, blocks: Range<u64>) -> impl DoubleEndedIterator<Item = (&(u64, Stage), &u64)> {
        self.versions.range((blocks.start, Stage::Guard)..(blocks.end, Stage::Guard))
    }

    fn load(&mut self, offset: u64, into: &mut [u8]) -> Result {
        self.store
            .seek(SeekFrom::Start(offset))
            .and_then(|_| self.store.read_exact(into))
            .map_err(Error::Scratch)
    }
}

pub(crate) struct Draft<'a> {
    device: &'a dyn Device,
    geometry: Geometry,
    changes: Mutex<Changes>,
}

impl<'a> Draft<'a> {
    pub fn new(device: &'a dyn Device, block: BlockSize) -> Self {
        let changes = Changes { versions: BTreeMap::new(), store: SpooledTempFile::new(MEMORY_BYTES_MAX) };
        Self { device, geometry: Geometry::new(block), changes: Mutex::new(changes) }
    }

    pub fn device(&self) -> &'a dyn Device {
        self.device
    }

    pub fn geometry(&self) -> &Geometry {
        &self.geometry
    }

    pub fn block_bytes(&self) -> usize {
        self.geometry.block.bytes()
    }

    pub fn offset(&self, addr: u64) -> u64 {
        addr << self.geometry.block.shift()
    }

    pub fn superblock_addr(&self) -> u64 {
        SUPERBLOCK_OFFSET >> self.geometry.block.shift()
    }

    /// The device's blocks after the superblock.
    pub fn blocks(&self) -> Range<u64> {
        self.superblock_addr() + 1..self.device.size_bytes() >> self.geometry.block.shift()
    }

    pub fn will_read(&self, blocks: Range<u64>) {
        self.device.will_read(self.offset(blocks.start), self.offset(blocks.end - blocks.start));
    }

    /// Reads consecutive blocks.
    pub fn read_into(&self, addr: u64, into: &mut [u8]) -> Result {
        self.device.read_at(into, self.offset(addr)).map_err(|source| Error::Read { block: addr, source })?;
        let mut changes = self.changes.lock();
        let blocks = addr..addr + (into.len() / self.block_bytes()) as u64;
        let versions = Vec::from_iter(changes.within(blocks).map(|((block, _), offset)| (*block, *offset)));
        versions.into_iter().try_for_each(|(block, offset)| {
            changes.load(offset, &mut into[self.offset(block - addr) as usize..][..self.block_bytes()])
        })
    }

    /// Follows a pointer. One that leads off the device yields zeros, which are no kind of metadata.
    pub fn read(&self, addr: u64) -> Result<Vec<u8>> {
        let mut block = vec![0; self.block_bytes()];
        if self.blocks().contains(&addr) {
            self.read_into(addr, &mut block)?;
        }
        Ok(block)
    }

    /// Changes a block in `stage`, or in the later stage of an earlier change. `content` is padded with zeros.
    pub fn write(&self, stage: Stage, addr: u64, content: &[u8]) -> Result {
        let mut changes = self.changes.lock();
        let stage =
            changes.within(addr..addr + 1).next_back().map_or(stage, |((_, last), _)| stage.max(*last));
        let end = self.offset(changes.versions.len() as u64);
        let offset = *changes.versions.entry((addr, stage)).or_insert(end);
        let mut block = content.to_vec();
        block.resize(self.block_bytes(), 0);
        let store = &mut changes.store;
        store.seek(SeekFrom::Start(offset)).and_then(|_| store.write_all(&block)).map_err(Error::Scratch)
    }

    /// The changed blocks in ascending order, once for each stage that writes them.
    pub fn versions(&self) -> Vec<(u64, Stage)> {
        self.changes.lock().versions.keys().copied().collect()
    }

    /// The content of one of [`Self::versions`].
    pub fn version(&self, version: (u64, Stage)) -> Result<Vec<u8>> {
        let mut changes = self.changes.lock();
        let mut block = vec![0; self.block_bytes()];
        let offset = changes.versions[&version];
        changes.load(offset, &mut block).map(|()| block)
    }

    /// The draft as a device of whole blocks, whose writes belong to `stage`.
    pub fn in_stage(&self, stage: Stage) -> impl Device {
        Staged { draft: self, stage }
    }
}

struct Staged<'a> {
    draft: &'a Draft<'a>,
    stage: Stage,
}

impl Device for Staged<'_> {
    fn size_bytes(&self) -> u64 {
        self.draft.device.size_bytes()
    }

    fn read_at(&self, into: &mut [u8], offset: u64) -> io::Result<()> {
        self.draft.read_into(offset >> self.draft.geometry.block.shift(), into).map_err(io::Error::other)
    }

    fn write_at(&self, from: &[u8], offset: u64) -> io::Result<()> {
        let mut blocks =
            from.chunks(self.draft.block_bytes()).zip(offset >> self.draft.geometry.block.shift()..);
        blocks
            .try_for_each(|(block, addr)| self.draft.write(self.stage, addr, block))
            .map_err(io::Error::other)
    }

    fn flush(&self) -> io::Result<()> {
        Ok(())
    }

    fn discard(&self, _offset: u64, _len: u64) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }
}
