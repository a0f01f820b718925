//! File data that a mount keeps in memory, under the file's exclusive glock, until the next commit.
//!
//! A shared disk or a DRBD export has no page cache, so each small write would otherwise wait for it. Only newly
//! allocated blocks become dirty, and no node could find those after a power cut anyway.
//!
//! *Invariant:* all reads and writes of a dirty block go to memory until its latest change is committed. Neither a
//! commit nor a replay of the redo log can therefore overwrite newer data. A block that is freed stays dirty too.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use gfs2_format::BlockSize;

use super::cache::Block;
use super::data_write::DataWrite;
use crate::inode::file::ReadSegment;

/// A commit writes one run of adjacent blocks at a time, while fsync(2) and other nodes wait. It is due at half this
/// many runs, and beyond them writers go to the disk themselves, in parallel.
const RUNS_MAX: usize = 256;

/// The changes that one attempt makes to the dirty blocks.
#[derive(Debug, Default)]
pub(crate) struct BufferedWrites {
    /// The blocks that become dirty. `parts` cover them completely.
    pub new_blocks: Vec<u64>,
    /// The device offset and the bytes of each write. None crosses a block boundary.
    pub parts: Vec<(u64, Vec<u8>)>,
}

#[derive(Debug)]
pub(crate) struct DirtyData {
    size: BlockSize,
    /// Each block by its address, with the number of the transaction that changed it last.
    blocks: BTreeMap<u64, (Block, u64)>,
    /// How many of them belong to the running transaction.
    running: usize,
    /// An upper bound on the runs that those form.
    runs: usize,
}

impl DirtyData {
    pub(super) fn new(size: BlockSize) -> Self {
        Self { size, blocks: BTreeMap::new(), running: 0, runs: 0 }
    }

    pub(super) fn running_blocks(&self) -> usize {
        self.running
    }

    pub(super) fn has_room(&self) -> bool {
        self.runs < RUNS_MAX
    }

    pub(super) fn wants_commit(&self) -> bool {
        self.runs >= RUNS_MAX / 2
    }

    /// Divides a byte range of the device into parts. A part is either within one dirty or new block, and then marked,
    /// or outside all of them.
    fn divide(&self, bytes: Range<u64>, new_blocks: &[u64]) -> Vec<(Range<u64>, bool)> {
        let size = self.size.bytes() as u64;
        let touched = bytes.start / size..bytes.end.div_ceil(size);
        let mut dirty: Vec<u64> = self.blocks.range(touched.clone()).map(|(addr, _)| *addr).collect();
        dirty.extend(new_blocks.iter().filter(|addr| touched.contains(addr)));
        dirty.sort_unstable();
        let mut parts = Vec::new();
        let mut at = bytes.start;
        for addr in dirty {
            let start = at.max(addr * size);
            let end = bytes.end.min((addr + 1) * size);
            parts.extend([(at..start, false), (start..end, true)]);
            at = end;
        }
        parts.push((at..bytes.end, false));
        parts.retain(|(part, _)| !part.is_empty());
        parts
    }

    /// Removes from `writes` what falls on dirty blocks or on `new_blocks`, and returns that.
    pub(super) fn take_from(
        &self,
        writes: &mut Vec<DataWrite>,
        new_blocks: Vec<u64>,
        payload: &[u8],
    ) -> BufferedWrites {
        let mut buffered = BufferedWrites { new_blocks, parts: Vec::new() };
        if self.blocks.is_empty() && buffered.new_blocks.is_empty() {
            return buffered;
        }
        for write in std::mem::take(writes) {
            for (part, is_dirty) in self.divide(write.offset..write.end(), &buffered.new_blocks) {
                let source = write.source.slice(part.start - write.offset..part.end - write.offset);
                if is_dirty {
                    buffered.parts.push((part.start, source.bytes(payload).into_owned()));
                } else {
                    writes.push(DataWrite { offset: part.start, source });
                }
            }
        }
        buffered
    }

    /// Adds the result of `take_from` to the running transaction, which has the number `generation`.
    pub(super) fn apply(&mut self, buffered: &BufferedWrites, generation: u64) {
        for (offset, bytes) in &buffered.parts {
            let addr = offset >> self.size.shift();
            let mut nearby = self.blocks.range(addr.saturating_sub(1)..=addr + 1);
            self.runs += usize::from(nearby.all(|(_, (_, changed_in))| *changed_in != generation));
            let zeroes = || (std::iter::repeat_n(0, self.size.bytes()).collect(), 0);
            let (block, changed_in) = self.blocks.entry(addr).or_insert_with(zeroes);
            self.running += usize::from(std::mem::replace(changed_in, generation) != generation);
            Arc::make_mut(block)[*offset as usize % self.size.bytes()..][..bytes.len()]
                .copy_from_slice(bytes);
        }
    }

    /// The segments from which a byte range of the device is read.
    pub(super) fn plan_read(&self, bytes: Range<u64>) -> impl Iterator<Item = ReadSegment> {
        self.divide(bytes, &[]).into_iter().map(|(part, _)| {
            let within = part.start as usize % self.size.bytes();
            let len = (part.end - part.start) as usize;
            match self.blocks.get(&(part.start >> self.size.shift())) {
                Some((block, _)) => ReadSegment::Bytes(block[within..][..len].to_vec()),
                None => ReadSegment::Disk { offset: part.start, len },
            }
        })
    }

    /// Returns the blocks that must be written before the running transaction is logged, sorted by address.
    pub(super) fn begin_commit(&mut self) -> Vec<(u64, Block)> {
        self.running = 0;
        self.runs = 0;
        self.blocks.iter().map(|(addr, (block, _))| (*addr, Arc::clone(block))).collect()
    }

    pub(super) fn end_commit(&mut self, generation: u64) {
        self.blocks.retain(|_, (_, changed_in)| *changed_in > generation);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_scattered_blocks_fill_it() {
        let has_room = |stride: u64| {
            let mut dirty = DirtyData::new(BlockSize::new(512).unwrap());
            let parts = (0..RUNS_MAX as u64).map(|run| (run * stride * 512, vec![1; 512])).collect();
            dirty.apply(&BufferedWrites { parts, ..BufferedWrites::default() }, 1);
            dirty.has_room()
        };
        assert_eq!([1, 2].map(has_room), [true, false]);
    }
}
