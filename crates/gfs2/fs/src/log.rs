//! The journal as the running node sees it: what changed since the last commit, what is committed and not yet in its place.
//!
//! Places in the journal are numbers that only grow; the block is the remainder. `tail <= in_place <= head`:
//!
//! | from | to | |
//! |---|---|---|
//! | `tail` | `in_place` | is where it belongs; the journal's copies are free as soon as a header says so |
//! | `in_place` | `head` | a crash needs it |
//!
//! *Invariant:* the running transaction always fits between `head` and `tail`.

use std::sync::Arc;

use gfs2_format::Geometry;
use gfs2_format::log::{DescriptorKind, LogDescriptor, LogHeader};
use gfs2_format::quota::StatfsChange;
use gfs2_format::{BlockKind, HEADER_BYTES, MAGIC};
use rustc_hash::{FxHashMap, FxHashSet};
use zerocopy::IntoBytes;
use zerocopy::big_endian::{U32, U64};

use crate::cache::{Block, State};
use crate::journal::Journal;

/// Blocks of the journal that are kept free for headers that only move the tail, and for the node's own records.
const SPARE_BLOCKS: u64 = 16;

#[derive(Debug)]
pub(crate) struct Log {
    pub journal: Journal,
    head: u64,
    tail: u64,
    in_place: u64,
    sequence: u64,
    /// Blocks that changed since the last commit, with what they are.
    running: FxHashMap<u64, State>,
    running_data: usize,
    revokes: FxHashSet<u64>,
    /// Committed, and to be written where they belong.
    pending: FxHashMap<u64, Block>,
    /// The last header says that nothing is to be replayed, and nothing was written since.
    pub is_closed: bool,
    /// Where the newest copy of a block is in the journal.
    copies: FxHashMap<u64, u64>,
    /// Counts transactions.
    pub generation: u64,
}

/// A transaction on its way to the journal.
#[derive(Debug)]
pub(crate) struct Batch {
    pub generation: u64,
    metadata: Vec<(u64, Block)>,
    data: Vec<(u64, Block)>,
    revokes: Vec<u64>,
    first: u64,
    sequence: u64,
    /// What the header will say.
    tail: u64,
}

impl Log {
    /// Goes on after a header at block `last` of the journal with this sequence number.
    pub fn new(journal: Journal, last: u32, sequence: u64) -> Self {
        let head = u64::from(last) + 1;
        Self {
            journal,
            head,
            tail: head,
            in_place: head,
            sequence,
            running: FxHashMap::default(),
            running_data: 0,
            revokes: FxHashSet::default(),
            pending: FxHashMap::default(),
            is_closed: false,
            copies: FxHashMap::default(),
            generation: 1,
        }
    }

    /// Notes what a block is to the running transaction.
    pub fn note(&mut self, addr: u64, state: State) {
        let before = match state {
            State::Clean => self.running.remove(&addr),
            changed => self.running.insert(addr, changed),
        };
        self.running_data -= usize::from(before == Some(State::Data));
        self.running_data += usize::from(state == State::Data);
    }

    /// Whether the journal has a copy of a block that a replay would put into its place.
    pub fn has_copy(&self, addr: u64) -> bool {
        self.copies.get(&addr).is_some_and(|place| *place >= self.tail)
    }

    /// Tells replays to leave earlier copies alone. False if that was said already.
    pub fn revoke(&mut self, addr: u64) -> bool {
        self.revokes.insert(addr)
    }

    pub fn unrevoke(&mut self, addr: u64) {
        self.revokes.remove(&addr);
    }

    /// Whether a block must stay in memory until it is written.
    pub fn is_pending(&self, addr: u64) -> bool {
        self.pending.contains_key(&addr)
    }

    /// What is committed of a block and not yet in its place.
    pub fn pending(&self, addr: u64) -> Option<Block> {
        self.pending.get(&addr).cloned()
    }

    /// The number of the header that will make the running transaction stable.
    pub fn next_sequence(&self) -> u64 {
        self.sequence + 1
    }

    /// Whether there is something to commit.
    pub fn is_changed(&self) -> bool {
        !self.running.is_empty() || !self.revokes.is_empty()
    }

    fn blocks(&self) -> u64 {
        u64::from(self.journal.blocks)
    }

    fn free(&self) -> u64 {
        self.blocks() - (self.head - self.tail)
    }

    /// Blocks that a commit of the running transaction takes.
    fn needed(&self, geometry: &Geometry) -> u64 {
        let metadata = self.running.len() - self.running_data;
        let pointers = geometry.descriptor_pointers;
        let described = |blocks: usize, limit: usize| (blocks + blocks.div_ceil(limit)) as u64;
        described(metadata, pointers)
            + described(self.running_data, pointers / 2)
            + revoke_blocks(self.revokes.len(), geometry)
            + 1
    }

    /// Whether the running transaction can be committed as it is.
    pub fn has_room(&self, geometry: &Geometry) -> bool {
        self.needed(geometry) + SPARE_BLOCKS <= self.free()
    }

    /// Whether it is time to commit, although nobody asks for it: a quarter of the journal is enough for one transaction.
    pub fn wants_commit(&self, geometry: &Geometry) -> bool {
        self.needed(geometry) > self.blocks() / 4
    }

    /// Whether it is time to write blocks to where they belong: half of the journal is in use.
    pub fn wants_checkpoint(&self) -> bool {
        self.head - self.in_place > self.blocks() / 2
    }

    /// Closes the running transaction. `block` gives the blocks' content.
    pub fn begin_commit(&mut self, geometry: &Geometry, mut block: impl FnMut(u64) -> Block) -> Batch {
        let needed = self.needed(geometry);
        assert!(
            needed <= self.free(),
            "a transaction of {needed} blocks was let in where {} are free",
            self.free()
        );
        let of = |wanted: State, running: &FxHashMap<u64, State>| {
            let mut all: Vec<u64> =
                running.iter().filter(|(_, state)| **state == wanted).map(|(addr, _)| *addr).collect();
            all.sort_unstable();
            all
        };
        let metadata: Vec<_> =
            of(State::Metadata, &self.running).into_iter().map(|addr| (addr, block(addr))).collect();
        let data: Vec<_> =
            of(State::Data, &self.running).into_iter().map(|addr| (addr, block(addr))).collect();
        let mut revokes: Vec<u64> = self.revokes.drain().collect();
        revokes.sort_unstable();
        for addr in &revokes {
            // Its block may belong to somebody else as soon as this is stable.
            self.pending.remove(addr);
        }
        // No checkpoint begins before this is stable.
        for (addr, block) in metadata.iter().chain(&data) {
            self.copies.insert(*addr, self.head);
            self.pending.insert(*addr, Arc::clone(block));
        }
        let batch = Batch {
            generation: self.generation,
            metadata,
            data,
            revokes,
            first: self.head,
            sequence: self.sequence + 1,
            tail: self.in_place,
        };
        self.running.clear();
        self.running_data = 0;
        self.head += needed;
        self.sequence += 1;
        self.generation += 1;
        batch
    }

    /// The header is stable: what it says counts.
    pub fn end_commit(&mut self, batch: &Batch) {
        if self.tail != batch.tail {
            self.tail = batch.tail;
            self.copies.retain(|_, place| *place >= batch.tail);
        }
    }

    /// Everything that is committed, in the order of the disk, and up to where it reaches.
    pub fn begin_checkpoint(&self) -> (Vec<(u64, Block)>, u64) {
        let mut blocks: Vec<_> =
            self.pending.iter().map(|(addr, block)| (*addr, Arc::clone(block))).collect();
        blocks.sort_unstable_by_key(|(addr, _)| *addr);
        (blocks, self.head)
    }

    /// What `begin_checkpoint` gave was written. No commit may have ended in between.
    pub fn end_checkpoint(&mut self, reaches: u64) {
        self.pending.clear();
        self.in_place = reaches;
    }
}

fn revoke_blocks(revokes: usize, geometry: &Geometry) -> u64 {
    if revokes == 0 {
        return 0;
    }
    let more = revokes.saturating_sub(geometry.descriptor_pointers);
    1 + more.div_ceil(geometry.indirect_pointers) as u64
}

impl Batch {
    /// Blocks of metadata in it.
    pub fn metadata(&self) -> &[(u64, Block)] {
        &self.metadata
    }

    /// Blocks for the journal, and the place of the first one. The header comes after them.
    pub fn blocks(&self, geometry: &Geometry) -> (Vec<u8>, u64) {
        let mut out = Vec::new();
        let size = geometry.block.bytes();
        for chunk in self.metadata.chunks(geometry.descriptor_pointers) {
            let addresses = chunk.iter().map(|(addr, _)| [*addr]);
            describe(&mut out, size, DescriptorKind::Metadata, chunk.len(), addresses.flatten());
            chunk.iter().for_each(|(_, block)| out.extend_from_slice(block));
        }
        for chunk in self.data.chunks(geometry.descriptor_pointers / 2) {
            let words = chunk.iter().map(|(addr, block)| [*addr, u64::from(is_escaped(block))]);
            describe(&mut out, size, DescriptorKind::JournaledData, chunk.len(), words.flatten());
            for (_, block) in chunk {
                let at = out.len();
                out.extend_from_slice(block);
                if is_escaped(block) {
                    out[at..at + 4].fill(0);
                }
            }
        }
        self.push_revokes(&mut out, geometry);
        (out, self.first)
    }

    fn push_revokes(&self, out: &mut Vec<u8>, geometry: &Geometry) {
        if self.revokes.is_empty() {
            return;
        }
        let length = revoke_blocks(self.revokes.len(), geometry) as u32;
        let (first, more) = self.revokes.split_at(self.revokes.len().min(geometry.descriptor_pointers));
        let begin = out.len();
        out.extend_from_slice(
            LogDescriptor::new(DescriptorKind::Revoke, length, self.revokes.len() as u32).as_bytes(),
        );
        first.iter().for_each(|addr| out.extend_from_slice(&addr.to_be_bytes()));
        out.resize(begin + geometry.block.bytes(), 0);
        for chunk in more.chunks(geometry.indirect_pointers) {
            let begin = out.len();
            out.extend_from_slice(BlockKind::LogBlock.header(0).as_bytes());
            debug_assert_eq!(out.len() - begin, HEADER_BYTES);
            chunk.iter().for_each(|addr| out.extend_from_slice(&addr.to_be_bytes()));
            out.resize(begin + geometry.block.bytes(), 0);
        }
    }

    /// The header that makes it count, and its place.
    pub fn header(&self, log: &HeaderFields<'_>, geometry: &Geometry, blocks: u64) -> (Vec<u8>, u64) {
        let place = self.first + blocks;
        let in_ring = |place: u64| (place % u64::from(log.journal.blocks)) as u32;
        let at = in_ring(place);
        let mut header = LogHeader::new(
            log.journal.jid,
            self.sequence,
            log.flags,
            in_ring(self.tail),
            at,
            log.journal.address(at),
            log.journal.dinode,
        );
        header.time_s = U64::new(log.time.s as u64);
        header.time_ns = U32::new(log.time.ns);
        header.statfs_addr = U64::new(log.statfs_addr);
        header.quota_addr = U64::new(log.quota_addr);
        header.statfs = log.statfs;
        (header.into_block(geometry.block.bytes()), place)
    }
}

/// What a header says beside what follows from its transaction.
pub(crate) struct HeaderFields<'a> {
    pub journal: &'a Journal,
    pub flags: u32,
    pub time: gfs2_format::dinode::Timestamp,
    pub statfs_addr: u64,
    pub quota_addr: u64,
    pub statfs: StatfsChange,
}

/// Data that begins like metadata would be taken for it in the journal.
fn is_escaped(block: &[u8]) -> bool {
    block.starts_with(&MAGIC.to_be_bytes())
}

fn describe(
    out: &mut Vec<u8>,
    block_bytes: usize,
    kind: DescriptorKind,
    blocks: usize,
    words: impl Iterator<Item = u64>,
) {
    let begin = out.len();
    out.extend_from_slice(LogDescriptor::new(kind, blocks as u32 + 1, blocks as u32).as_bytes());
    words.for_each(|word| out.extend_from_slice(&word.to_be_bytes()));
    out.resize(begin + block_bytes, 0);
}
