//! File data: maps reads and writes to disk locations, and implements truncate, fallocate and lseek.

use std::ops::Range;

use gfs2_format::dinode::{DINODE_BYTES, Dinode, FileType, Flags};
use rustix::io::Errno;
use zerocopy::big_endian::{U16, U32, U64};

use crate::error::{Abort, AtBlock, Attempt};
use crate::inode::bmap::BlockMap;
use crate::transaction::Transaction;
use crate::transaction::data_write::WriteSource;

/// One contiguous part of a file read, and where its bytes come from: the cache, the device or a hole.
#[derive(Debug)]
pub(crate) enum ReadSegment {
    /// Data copied from the cache: stuffed, journaled or dirty data.
    Bytes(Vec<u8>),
    /// Data to read from the device at this byte offset.
    Disk { offset: u64, len: usize },
    /// A hole of this many bytes, which reads as zeroes.
    Zeroes(usize),
}

/// The target of an `lseek` in a sparse file.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Seek {
    /// The next offset that contains data (`SEEK_DATA`).
    Data,
    /// The next hole, or the end of the file (`SEEK_HOLE`).
    Hole,
}

/// The maximum file size: the largest value of the kernel's `loff_t`.
pub(crate) const SIZE_MAX: u64 = i64::MAX as u64;

/// Maximum number of blocks that fallocate allocates in one transaction (64 MiB with 4 KiB blocks).
const PREALLOCATE_BLOCKS_MAX: u64 = 16384;

/// Larger writes go to the disk at once, which costs less than copying them.
const BUFFERED_WRITE_BYTES_MAX: usize = 64 << 10;

/// The content and size of one regular file, within an attempt.
pub(crate) struct FileData<'t, 'c> {
    tx: &'t mut Transaction<'c>,
    ino: u64,
}

impl<'t, 'c> FileData<'t, 'c> {
    pub fn new(tx: &'t mut Transaction<'c>, ino: u64) -> Self {
        Self { tx, ino }
    }

    fn regular_dinode(&mut self) -> Attempt<Dinode> {
        let block = self.tx.dinode(self.ino)?;
        let dinode = *Dinode::from_block(&block).at(self.ino)?;
        match dinode.file_type() {
            Some(FileType::Regular) => Ok(dinode),
            Some(FileType::Directory) => Err(Abort::Refused(Errno::ISDIR)),
            _ => Err(Abort::Refused(Errno::INVAL)),
        }
    }

    fn block_bytes(&self) -> u64 {
        self.tx.core.geometry.block.bytes() as u64
    }

    /// Maps up to `len` bytes at `offset` to segments, stopping at the end of the file. Does no data I/O.
    pub fn plan_read(&mut self, offset: u64, len: usize) -> Attempt<Vec<ReadSegment>> {
        let dinode = self.regular_dinode()?;
        let end = dinode.size.get().min(offset.saturating_add(len as u64));
        if offset >= end {
            return Ok(Vec::new());
        }
        if dinode.is_stuffed() {
            let block = self.tx.dinode(self.ino)?;
            return Ok(vec![ReadSegment::Bytes(
                block[DINODE_BYTES..][offset as usize..end as usize].to_vec(),
            )]);
        }
        let size = self.block_bytes();
        let mut at = offset;
        let mut segments = Vec::new();
        while at < end {
            let within = at % size;
            let extent =
                BlockMap::new(self.tx, self.ino).map(at / size, (end - at + within).div_ceil(size))?;
            let mut len = (extent.blocks * size - within).min(end - at);
            match extent.physical {
                None => segments.push(ReadSegment::Zeroes(len as usize)),
                Some(block) if dinode.flags().contains(Flags::JDATA) => {
                    len = len.min(size - within);
                    segments.push(ReadSegment::Bytes(
                        self.tx.data_block(block)?[within as usize..][..len as usize].to_vec(),
                    ));
                }
                Some(block) => {
                    let start = block * size + within;
                    segments.extend(self.tx.plan_device_read(start..start + len));
                }
            }
            at += len;
        }
        Ok(segments)
    }

    /// Allocates blocks for `payload` at `offset` and queues the data writes. The caller checks the
    /// immutable and append-only flags.
    ///
    /// # Errors
    /// ENOSPC, EDQUOT, EFBIG.
    pub fn plan_write(&mut self, offset: u64, payload: &[u8]) -> Attempt<()> {
        let dinode = self.regular_dinode()?;
        let end = offset.checked_add(payload.len() as u64).filter(|end| *end <= SIZE_MAX);
        let end = end.ok_or(Abort::Refused(Errno::FBIG))?;
        let now = self.tx.now();
        if dinode.is_stuffed() && end <= self.tx.core.geometry.stuffed_bytes_max as u64 {
            let (_, content) = self.tx.modify_dinode(self.ino)?;
            content[offset as usize..end as usize].copy_from_slice(payload);
        } else {
            // The content of a system file is metadata.
            if !dinode.is_stuffed() && end <= dinode.size.get() && !dinode.flags().contains(Flags::SYSTEM) {
                self.tx.declare_rewrite(self.ino);
            }
            self.zero_tail(offset)?;
            BlockMap::new(self.tx, self.ino).unstuff()?;
            self.allocate_range(offset..end, Some(payload), dinode.flags().contains(Flags::JDATA))?;
        }
        let (dinode, _) = self.tx.modify_dinode(self.ino)?;
        dinode.size = U64::new(dinode.size.get().max(end));
        dinode.set_mtime(now);
        dinode.set_ctime(now);
        Ok(())
    }

    /// Allocates the holes in a byte range and queues writes of `payload`. Without a payload, new blocks are
    /// zeroed and existing ones are left unchanged.
    fn allocate_range(
        &mut self,
        range: Range<u64>,
        payload: Option<&[u8]>,
        is_journaled: bool,
    ) -> Attempt<()> {
        let size = self.block_bytes();
        let mut at = range.start;
        while at < range.end {
            let within = at % size;
            let blocks = (range.end - at + within).div_ceil(size);
            let mut extent = BlockMap::new(self.tx, self.ino).map(at / size, blocks)?;
            let is_new = extent.physical.is_none();
            if is_new {
                extent = BlockMap::new(self.tx, self.ino).fill_hole(at / size, extent.blocks.min(blocks))?;
            }
            let physical = extent.physical.ok_or(Abort::Refused(Errno::IO))?;
            let len = (extent.blocks * size - within).min(range.end - at);
            let from = (at - range.start) as usize;
            if is_journaled {
                let part = payload.map(|payload| &payload[from..from + len as usize]);
                self.write_journaled(physical, within as usize, len, part, is_new)?;
            } else {
                let whole = physical * size..(physical + extent.blocks) * size;
                let part = whole.start + within..whole.start + within + len;
                match payload {
                    Some(payload) => {
                        if is_new && payload.len() <= BUFFERED_WRITE_BYTES_MAX {
                            self.tx.buffer_new_blocks(physical..physical + extent.blocks);
                        }
                        if is_new {
                            self.write_zeroes(whole.start..part.start);
                        }
                        let source =
                            WriteSource::Payload { range: from..from + len as usize, is_first: is_new };
                        self.tx.queue_write(part.start, source);
                        if is_new {
                            self.write_zeroes(part.end..whole.end);
                        }
                    }
                    None if is_new => self.write_zeroes(whole),
                    None => {}
                }
            }
            at += len;
        }
        Ok(())
    }

    fn write_zeroes(&mut self, range: Range<u64>) {
        if !range.is_empty() {
            self.tx.queue_write(range.start, WriteSource::Zeroes(range.end - range.start));
        }
    }

    /// Writes `payload` into cached blocks of a file with journaled data. Without a payload, only creates new
    /// blocks as zeroes.
    fn write_journaled(
        &mut self,
        first: u64,
        within: usize,
        len: u64,
        payload: Option<&[u8]>,
        is_new: bool,
    ) -> Attempt<()> {
        let size = self.block_bytes() as usize;
        let mut block = first;
        let mut at = within;
        let mut done = 0;
        while done < len as usize {
            let here = (size - at).min(len as usize - done);
            let content = if is_new { self.tx.create_data(block)? } else { self.tx.modify_data(block)? };
            if let Some(payload) = payload {
                content[at..at + here].copy_from_slice(&payload[done..done + here]);
            }
            done += here;
            block += 1;
            at = 0;
        }
        Ok(())
    }

    /// Sets a file's size. Shrinking only sets the `TRUNCATING` flag; the caller must then run `free_range`
    /// and `end_truncate`.
    pub fn resize(&mut self, new: u64) -> Attempt<()> {
        let dinode = self.regular_dinode()?;
        let old = dinode.size.get();
        let now = self.tx.now();
        if dinode.flags().contains(Flags::IMMUTABLE) || dinode.flags().contains(Flags::APPEND_ONLY) {
            return Err(Abort::Refused(Errno::PERM));
        }
        if new > SIZE_MAX {
            return Err(Abort::Refused(Errno::FBIG));
        }
        self.zero_tail(new)?;
        if new > self.tx.core.geometry.stuffed_bytes_max as u64 {
            BlockMap::new(self.tx, self.ino).unstuff()?;
        }
        let is_stuffed = self.regular_dinode()?.is_stuffed();
        if !is_stuffed && new < old {
            self.zero_partial_block(new..new.next_multiple_of(self.block_bytes()))?;
        }
        let (dinode, content) = self.tx.modify_dinode(self.ino)?;
        dinode.size = U64::new(new);
        dinode.set_mtime(now);
        dinode.set_ctime(now);
        if is_stuffed {
            content[new as usize..].fill(0);
        } else if new < old {
            dinode.flags = U32::new((dinode.flags() | Flags::TRUNCATING).0);
        }
        Ok(())
    }

    /// Clears the `TRUNCATING` flag once all blocks beyond the new size are freed. An empty file becomes
    /// stuffed again.
    pub fn end_truncate(&mut self) -> Attempt<()> {
        let (dinode, content) = self.tx.modify_dinode(self.ino)?;
        dinode.flags = U32::new(dinode.flags().without(Flags::TRUNCATING).0);
        if dinode.size == 0 {
            dinode.height = U16::ZERO;
            content.fill(0);
        }
        Ok(())
    }

    /// Zeroes the last block from the end of the file up to the offset `until`, before the file is extended over that
    /// gap. An append that a crash has undone may have left its data there.
    fn zero_tail(&mut self, until: u64) -> Attempt<()> {
        let dinode = self.regular_dinode()?;
        let size = dinode.size.get();
        if dinode.is_stuffed() || until <= size {
            return Ok(());
        }
        self.zero_partial_block(size..until.min(size.next_multiple_of(self.block_bytes())))
    }

    /// Zeroes the first extent of `gap`, which begins at a block boundary beyond the end of the file. Returns the
    /// offset at which to continue.
    pub fn zero_preallocated(&mut self, gap: Range<u64>) -> Attempt<u64> {
        let size = self.block_bytes();
        let is_journaled = self.regular_dinode()?.flags().contains(Flags::JDATA);
        let extent =
            BlockMap::new(self.tx, self.ino).map(gap.start / size, (gap.end - gap.start).div_ceil(size))?;
        let end = gap.end.min(gap.start + extent.blocks * size);
        let Some(block) = extent.physical else { return Ok(end) };
        // A transaction without changes would pass a freeze, and would not be ordered before the next commit.
        self.tx.modify_dinode(self.ino)?;
        if is_journaled {
            let end = end.min(gap.start + size);
            return self.zero_partial_block(gap.start..end).map(|()| end);
        }
        self.write_zeroes(block * size..block * size + (end - gap.start));
        Ok(end)
    }

    /// Zeroes a byte range that lies within one block, unless that block is a hole.
    fn zero_partial_block(&mut self, range: Range<u64>) -> Attempt<()> {
        if range.is_empty() {
            return Ok(());
        }
        let size = self.block_bytes();
        let is_journaled = self.regular_dinode()?.flags().contains(Flags::JDATA);
        let Some(block) = BlockMap::new(self.tx, self.ino).map(range.start / size, 1)?.physical else {
            return Ok(());
        };
        let from = range.start % size;
        let len = range.end - range.start;
        if is_journaled {
            self.tx.modify_data(block)?[from as usize..(from + len) as usize].fill(0);
        } else {
            self.write_zeroes(block * size + from..block * size + from + len);
        }
        Ok(())
    }

    /// Fills the holes in the first part of `range` with zeroed blocks. Returns the offset at which to
    /// continue.
    ///
    /// # Errors
    /// ENOSPC, EDQUOT, EFBIG, EPERM.
    pub fn preallocate(&mut self, range: Range<u64>, keeps_size: bool) -> Attempt<u64> {
        let dinode = self.regular_dinode()?;
        if dinode.flags().contains(Flags::IMMUTABLE) {
            return Err(Abort::Refused(Errno::PERM));
        }
        if range.end > SIZE_MAX {
            return Err(Abort::Refused(Errno::FBIG));
        }
        let end = range.end.min(range.start.saturating_add(PREALLOCATE_BLOCKS_MAX * self.block_bytes()));
        if !keeps_size {
            self.zero_tail(end)?;
        }
        if !dinode.is_stuffed() || range.end > self.tx.core.geometry.stuffed_bytes_max as u64 {
            BlockMap::new(self.tx, self.ino).unstuff()?;
            self.allocate_range(range.start..end, None, dinode.flags().contains(Flags::JDATA))?;
        }
        let now = self.tx.now();
        let (dinode, _) = self.tx.modify_dinode(self.ino)?;
        if !keeps_size {
            dinode.size = U64::new(dinode.size.get().max(end));
        }
        dinode.set_mtime(now);
        dinode.set_ctime(now);
        Ok(end)
    }

    /// Zeroes the partial blocks at both ends of `range`. Returns the logical blocks between them, which the
    /// caller must free.
    pub fn begin_punch_hole(&mut self, range: Range<u64>) -> Attempt<Range<u64>> {
        let dinode = self.regular_dinode()?;
        let now = self.tx.now();
        let size = self.block_bytes();
        if dinode.flags().contains(Flags::IMMUTABLE) || dinode.flags().contains(Flags::APPEND_ONLY) {
            return Err(Abort::Refused(Errno::PERM));
        }
        // Preallocated blocks beyond the end of the file are freed too.
        let end = range.end.min(SIZE_MAX);
        let (changed, content) = self.tx.modify_dinode(self.ino)?;
        changed.set_mtime(now);
        changed.set_ctime(now);
        if range.start >= end {
            return Ok(0..0);
        }
        if dinode.is_stuffed() {
            let end = (end as usize).min(content.len());
            content[(range.start as usize).min(end)..end].fill(0);
            return Ok(0..0);
        }
        let first = range.start.div_ceil(size);
        let last = end / size;
        if first > last {
            self.zero_partial_block(range.start..end)?;
            return Ok(0..0);
        }
        self.zero_partial_block(range.start..first * size)?;
        self.zero_partial_block(last * size..end)?;
        Ok(first..last)
    }

    /// Returns the offset of the next data or hole at or after `offset`.
    ///
    /// # Errors
    /// ENXIO if `offset` is at or beyond the end of the file, or no data follows.
    pub fn seek(&mut self, offset: u64, wanted: Seek) -> Attempt<u64> {
        let dinode = self.regular_dinode()?;
        let end = dinode.size.get();
        let size = self.block_bytes();
        if offset >= end {
            return Err(Abort::Refused(Errno::NXIO));
        }
        if dinode.is_stuffed() {
            return Ok(if wanted == Seek::Data { offset } else { end });
        }
        let mut at = offset;
        while at < end {
            let extent = BlockMap::new(self.tx, self.ino).map(at / size, u64::MAX >> 16)?;
            if extent.physical.is_some() == (wanted == Seek::Data) {
                return Ok(at);
            }
            at = (at / size + extent.blocks).saturating_mul(size);
        }
        if wanted == Seek::Hole { Ok(end) } else { Err(Abort::Refused(Errno::NXIO)) }
    }

    /// Returns the address of a file's block, unless it is a hole or is written through the journal.
    pub fn block_address(&mut self, block: u64) -> Attempt<Option<u64>> {
        let dinode = self.regular_dinode()?;
        let is_journaled = dinode.is_stuffed() || dinode.flags().contains(Flags::JDATA);
        if is_journaled || block >= dinode.size.get().div_ceil(self.block_bytes()) {
            return Ok(None);
        }
        Ok(BlockMap::new(self.tx, self.ino).map(block, 1)?.physical)
    }
}
