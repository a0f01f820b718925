//! One journal on disk: maps its blocks, finds its head, and replays it after a crash.

use std::collections::HashMap;
use std::io;

use block::Device;
use gfs2_format::log::{DESCRIPTOR_BYTES, DescriptorKind, LogDescriptor, LogHeader, RECOVERY, UNMOUNT};
use gfs2_format::{BlockKind, BlockSize, HEADER_BYTES, MAGIC, Malformed};

use crate::error::Corruption;
use crate::inode::extent::Extent;

/// The location of one journal on the device. Positions within it are journal block numbers.
#[derive(Clone, Debug)]
pub struct Journal {
    pub jid: u32,
    pub dinode: u64,
    pub blocks: u32,
    /// Each extent's first journal block, disk address and length, in journal order and without holes.
    extents: Vec<(u32, u64, u32)>,
    size: BlockSize,
}

/// Number of blocks per read when searching for the journal's head.
const CHUNK_BLOCKS: u32 = 256;

/// The valid range of journal sizes in bytes (`gfs2_jdesc_check`).
const LENGTH_BYTES: std::ops::RangeInclusive<u64> = 8 << 20..=1 << 30;

/// The reason why a journal cannot be read or replayed.
#[derive(Debug, thiserror::Error)]
pub enum JournalError {
    #[error("journal {jid}: {damage}")]
    Corrupt { jid: u32, damage: Corruption },
    #[error("journal {jid}: {source}")]
    Disk { jid: u32, source: io::Error },
}

/// The counts of blocks found, replayed and revoked during a replay, for the log.
#[derive(Clone, Copy, Debug, Default)]
pub struct ReplayStats {
    pub found: u32,
    pub replayed: u32,
    pub revokes: usize,
    /// The descriptors of unknown kinds, which are skipped as the kernel skips them.
    pub unknown: u32,
}

/// Decides whether a replay goes on after damage to the log.
type OnDamage<'a> = &'a dyn Fn(JournalError) -> Result<(), JournalError>;

impl Journal {
    pub fn new(
        jid: u32,
        dinode: u64,
        bytes: u64,
        size: BlockSize,
        extents: &[Extent],
    ) -> Result<Self, JournalError> {
        let damaged = |field, found: &dyn std::fmt::Display, expected| JournalError::Corrupt {
            jid,
            damage: Corruption { block: dinode, cause: Malformed::new("journal", field, found, expected) },
        };
        if !LENGTH_BYTES.contains(&bytes) {
            return Err(damaged("di_size", &bytes, "8 MiB to 1 GiB"));
        }
        let blocks = (bytes >> size.shift()) as u32;
        let ranges = extents
            .iter()
            .map(|extent| Some((extent.logical as u32, extent.physical?, extent.blocks as u32)));
        let extents: Option<Vec<_>> = ranges.collect();
        let extents = extents.ok_or_else(|| damaged("content", &"a hole", "all blocks"))?;
        Ok(Self { jid, dinode, blocks, extents, size })
    }

    /// Returns the disk address of journal block `at`, and the number of contiguous blocks from there.
    fn extent_at(&self, at: u32) -> (u64, u32) {
        let after = self.extents.partition_point(|(first, _, _)| *first <= at);
        let (first, addr, blocks) = self.extents[after - 1];
        (addr + u64::from(at - first), blocks - (at - first))
    }

    /// Returns the disk address of journal block `at`.
    pub fn address(&self, at: u32) -> u64 {
        self.extent_at(at).0
    }

    /// Maps `blocks` journal blocks to device offsets and lengths in bytes. `position` may exceed the
    /// journal's length and wraps around.
    pub fn byte_ranges(&self, position: u64, blocks: u64) -> Vec<(u64, usize)> {
        let mut at = (position % u64::from(self.blocks)) as u32;
        let mut left = blocks;
        let mut ranges = Vec::new();
        while left > 0 {
            let (addr, here) = self.extent_at(at);
            let here = u64::from(here).min(left);
            ranges.push((addr << self.size.shift(), (here << self.size.shift()) as usize));
            left -= here;
            at = (at + here as u32) % self.blocks;
        }
        ranges
    }

    fn io_error(&self, source: io::Error) -> JournalError {
        JournalError::Disk { jid: self.jid, source }
    }

    fn corrupt_at(&self, at: u32) -> impl FnOnce(Malformed) -> JournalError {
        let jid = self.jid;
        let block = self.address(at);
        move |cause| JournalError::Corrupt { jid, damage: Corruption { block, cause } }
    }

    fn read(&self, device: &dyn Device, at: u32, blocks: u32) -> Result<Vec<u8>, JournalError> {
        let mut bytes = vec![0; (blocks as usize) << self.size.shift()];
        let mut stats = 0;
        for (offset, len) in self.byte_ranges(u64::from(at), u64::from(blocks)) {
            device.read_at(&mut bytes[stats..stats + len], offset).map_err(|source| self.io_error(source))?;
            stats += len;
        }
        Ok(bytes)
    }

    /// Finds the newest valid log header, which has the highest sequence number (`gfs2_find_jhead`).
    pub fn find_head(&self, device: &dyn Device) -> Result<LogHeader, JournalError> {
        let mut last: Option<LogHeader> = None;
        let mut at = 0;
        while at < self.blocks {
            // Start with small reads: the head of a little-used journal is near its beginning.
            let blocks = at.clamp(CHUNK_BLOCKS / 16, CHUNK_BLOCKS).min(self.blocks - at);
            for (block, number) in self.read(device, at, blocks)?.chunks(self.size.bytes()).zip(at..) {
                let Ok(header) = LogHeader::read(block, number) else { continue };
                match last {
                    // From here on, the headers are from the previous pass around the ring.
                    Some(last) if header.sequence.get() < last.sequence.get() => return Ok(last),
                    _ => last = Some(header),
                }
            }
            at += blocks;
        }
        let none = Malformed::new("journal", "content", "no log header", "at least one");
        last.ok_or_else(|| self.corrupt_at(0)(none))
    }

    fn next(&self, at: u32, blocks: u32) -> u32 {
        ((u64::from(at) + u64::from(blocks)) % u64::from(self.blocks)) as u32
    }

    /// The number of blocks from `from` forward to `to`, wrapping around the ring.
    fn distance(&self, from: u32, to: u32) -> u32 {
        self.next(to, self.blocks - from % self.blocks)
    }

    /// Calls `visit` for each log descriptor between the journal's tail and the log header `last`. It passes
    /// the descriptor's journal block number, its bytes, its kind, its length in blocks and its entry count.
    ///
    /// A block that `on_damage` tolerates is skipped. That leads to the next descriptor, because no logged block can
    /// look like one. Returns the number of descriptors of unknown kinds.
    fn walk(
        &self,
        device: &dyn Device,
        last: &LogHeader,
        on_damage: OnDamage<'_>,
        mut visit: impl FnMut(u32, &[u8], DescriptorKind, u32, u32) -> Result<(), JournalError>,
    ) -> Result<u32, JournalError> {
        let mut at = last.tail.get();
        let end = last.block.get();
        let mut unknown = 0;
        if at >= self.blocks {
            let why = Malformed::new("log header", "lh_tail", at, format_args!("below {}", self.blocks));
            return Err(self.corrupt_at(end)(why));
        }
        while at != end {
            let block = self.read(device, at, 1)?;
            let length = match self.descriptor_in(&block, at, end) {
                Ok(Some((descriptor, kind))) => {
                    let length = descriptor.length.get();
                    let count = descriptor.count.get();
                    match kind {
                        Some(kind) => visit(at, &block, kind, length, count)?,
                        None => unknown += 1,
                    }
                    length
                }
                Ok(None) => 1,
                Err(why) => on_damage(self.corrupt_at(at)(why)).map(|()| 1)?,
            };
            at = self.next(at, length);
        }
        Ok(unknown)
    }

    /// Parses journal block `at` of a log that ends at `end`. Returns `None` for a log header.
    fn descriptor_in(
        &self,
        block: &[u8],
        at: u32,
        end: u32,
    ) -> Result<Option<(LogDescriptor, Option<DescriptorKind>)>, Malformed> {
        if BlockKind::of(block) == Some(BlockKind::LogHeader) {
            return LogHeader::read(block, at).map(|_| None);
        }
        let (descriptor, kind) = LogDescriptor::read(block, self.blocks)?;
        let length = descriptor.length.get();
        if length > self.distance(at, end) {
            return Err(Malformed::new(
                "log descriptor",
                "ld_length",
                length,
                "an end before the last header",
            ));
        }
        Ok(Some((descriptor, kind)))
    }

    /// Writes all committed, unrevoked blocks to their home locations and flushes the device.
    pub fn replay(&self, device: &dyn Device, last: &LogHeader) -> Result<ReplayStats, JournalError> {
        self.replay_despite(device, last, &Err)
    }

    /// Like [`Self::replay`], but leaves out each damaged block for which `on_damage` returns `Ok`. It may be called
    /// twice for a block. Transactions are then no longer atomic, so the file system must be checked.
    pub fn replay_despite(
        &self,
        device: &dyn Device,
        last: &LogHeader,
        on_damage: OnDamage<'_>,
    ) -> Result<ReplayStats, JournalError> {
        let tail = last.tail.get();
        // The distance from the tail of each block's last revoke. Earlier copies of the block are skipped.
        let mut revoked: HashMap<u64, u32> = HashMap::new();
        let unknown = self.walk(device, last, on_damage, |at, block, kind, length, count| {
            if kind == DescriptorKind::Revoke {
                let rest = self.read(device, self.next(at, 1), length - 1)?;
                let more = rest.chunks(self.size.bytes()).flat_map(|block| words(&block[HEADER_BYTES..]));
                for addr in words(&block[DESCRIPTOR_BYTES..]).chain(more).take(count as usize) {
                    revoked.insert(addr, self.distance(tail, at));
                }
            }
            Ok(())
        })?;
        // A daemon may have died before it flushed its last commit, which must not be lost once it is half replayed.
        device.flush().map_err(|source| self.io_error(source))?;
        // The journal's node may have grown the file system.
        let device_blocks = device.measure().map_err(|source| self.io_error(source))? >> self.size.shift();
        let mut stats = ReplayStats { revokes: revoked.len(), unknown, ..ReplayStats::default() };
        self.walk(device, last, on_damage, |at, block, kind, length, count| {
            let words: Vec<u64> = words(&block[DESCRIPTOR_BYTES..]).collect();
            let addresses: Vec<(u64, bool)> = match kind {
                DescriptorKind::Revoke => return Ok(()),
                DescriptorKind::Metadata => words.iter().map(|addr| (*addr, false)).collect(),
                DescriptorKind::JournaledData => {
                    words.chunks(2).map(|pair| (pair[0], pair.get(1) == Some(&1))).collect()
                }
            };
            let copies = self.read(device, self.next(at, 1), length - 1)?;
            let copies = copies.chunks(self.size.bytes()).take(count as usize);
            for ((copy, (addr, is_escaped)), position) in
                copies.zip(addresses).zip(self.distance(tail, at) + 1..)
            {
                stats.found += 1;
                if revoked.get(&addr).is_some_and(|revoke| position < *revoke) {
                    continue;
                }
                if addr >= device_blocks {
                    let why = Malformed::new("log descriptor", "address", addr, "a block of the device");
                    on_damage(self.corrupt_at(at)(why))?;
                    continue;
                }
                if kind == DescriptorKind::Metadata && BlockKind::of(copy).is_none() {
                    let why = Malformed::new("log", "block", "data", "metadata");
                    on_damage(self.corrupt_at(at)(why))?;
                    continue;
                }
                let mut copy = copy.to_vec();
                if is_escaped {
                    copy[..4].copy_from_slice(&MAGIC.to_be_bytes());
                }
                device.write_at(&copy, addr << self.size.shift()).map_err(|source| self.io_error(source))?;
                stats.replayed += 1;
            }
            Ok(())
        })?;
        device.flush().map_err(|source| self.io_error(source))?;
        Ok(stats)
    }

    /// Appends and returns a log header that leaves nothing to replay, so that a repeated recovery does not
    /// overwrite later changes. The journal is not marked clean, because its statfs changes are still to be
    /// merged.
    pub fn mark_replayed(&self, device: &dyn Device, last: &LogHeader) -> Result<LogHeader, JournalError> {
        if last.tail == last.block {
            return Ok(*last);
        }
        let at = self.next(last.block.get(), 1);
        let LogHeader { statfs_addr, quota_addr, statfs, .. } = *last;
        let header = LogHeader { statfs_addr, quota_addr, statfs, ..self.header_after(last, RECOVERY, at) };
        self.write_header(device, header)
    }

    /// Appends and returns an unmount header, which marks the journal as fully recovered.
    pub fn mark_clean(&self, device: &dyn Device, last: &LogHeader) -> Result<LogHeader, JournalError> {
        self.write_header(device, self.header_after(last, UNMOUNT | RECOVERY, 0))
    }

    fn header_after(&self, last: &LogHeader, flags: u32, tail: u32) -> LogHeader {
        let at = self.next(last.block.get(), 1);
        LogHeader::new(self.jid, last.sequence.get() + 1, flags, tail, at, self.address(at), self.dinode)
    }

    fn write_header(&self, device: &dyn Device, header: LogHeader) -> Result<LogHeader, JournalError> {
        let block = header.into_block(self.size.bytes());
        let offset = self.address(header.block.get()) << self.size.shift();
        let written = device.write_at(&block, offset).and_then(|()| device.flush());
        written.map(|()| header).map_err(|source| self.io_error(source))
    }
}

fn words(bytes: &[u8]) -> impl Iterator<Item = u64> {
    bytes.as_chunks::<8>().0.iter().copied().map(u64::from_be_bytes)
}
