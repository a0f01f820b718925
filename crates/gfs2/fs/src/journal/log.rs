//! The in-memory state of this node's journal: the running transaction, and the committed blocks that await a
//! checkpoint.
//!
//! Journal positions increase forever; the journal block is the position modulo the length. They satisfy
//! `tail <= checkpointed <= head`:
//!
//! | From | To | Contents |
//! |---|---|---|
//! | `tail` | `checkpointed` | written in place; the space is free once a header moves the tail |
//! | `checkpointed` | `head` | needed for replay after a crash |
//!
//! *Invariant:* the running transaction always fits into the free space between `head` and `tail`.

use std::borrow::Cow;
use std::sync::Arc;

use gfs2_format::log::{DescriptorKind, LogDescriptor, LogHeader, UNMOUNT};
use gfs2_format::quota::StatfsChange;
use gfs2_format::{BlockKind, Geometry, HEADER_BYTES, MAGIC};
use rustc_hash::{FxHashMap, FxHashSet};
use zerocopy::IntoBytes;
use zerocopy::big_endian::{U32, U64};

use super::disk::Journal;
use crate::transaction::cache::{Block, BufferState};

/// Journal blocks kept free for headers that only move the tail, and for the node's `statfs_change` block.
const SPARE_BLOCKS: u64 = 16;

/// Tracks the contents and free space of this node's journal. Does no I/O: `begin_commit` and
/// `begin_checkpoint` return the blocks to write.
#[derive(Debug)]
pub(crate) struct Log {
    journal: Journal,
    head: u64,
    tail: u64,
    checkpointed: u64,
    sequence: u64,
    /// The blocks modified by the running transaction, and whether each is metadata or data.
    running: FxHashMap<u64, BufferState>,
    running_data: usize,
    revokes: FxHashSet<u64>,
    /// Committed blocks that have not been written to their home locations yet.
    pending: FxHashMap<u64, Block>,
    /// The newest header marks the journal as clean.
    is_closed: bool,
    /// For each logged block, the journal position of the transaction with its newest copy.
    logged_at: FxHashMap<u64, u64>,
    /// The number of the running transaction, starting at 1 on mount.
    generation: u64,
}

/// A closed transaction that is being written to the journal.
#[derive(Debug)]
pub(crate) struct Batch {
    pub generation: u64,
    metadata: Vec<(u64, Block)>,
    data: Vec<(u64, Block)>,
    revokes: Vec<u64>,
    first: u64,
    sequence: u64,
    /// The tail position to record in the transaction's log header.
    tail: u64,
}

impl Log {
    /// Resumes a replayed journal whose newest log header is `last`.
    pub fn new(journal: Journal, last: &LogHeader) -> Self {
        let head: u64 = u64::from(last.block.get()) + 1;
        Self {
            journal,
            head,
            tail: head,
            checkpointed: head,
            sequence: last.sequence.get(),
            running: FxHashMap::default(),
            running_data: 0,
            revokes: FxHashSet::default(),
            pending: FxHashMap::default(),
            is_closed: last.flags.get() & UNMOUNT != 0,
            logged_at: FxHashMap::default(),
            generation: 1,
        }
    }

    /// The ID of this node's journal.
    pub fn jid(&self) -> u32 {
        self.journal.jid
    }

    /// The number of the running transaction.
    pub fn generation(&self) -> u64 {
        self.generation
    }

    /// The number of the newest transaction that has changes, which a sync must make durable.
    pub fn newest_generation(&self) -> u64 {
        if self.is_dirty() { self.generation } else { self.generation - 1 }
    }

    /// Returns whether the newest log header marks the journal as clean.
    pub fn is_closed(&self) -> bool {
        self.is_closed
    }

    /// Adds a block to the running transaction, or removes it if `state` is `Clean`.
    pub fn set_state(&mut self, addr: u64, state: BufferState) {
        let before = match state {
            BufferState::Clean => self.running.remove(&addr),
            changed => self.running.insert(addr, changed),
        };
        self.running_data -= usize::from(before == Some(BufferState::Data));
        self.running_data += usize::from(state == BufferState::Data);
    }

    /// Returns whether the active part of the journal has a copy of the block, which a replay would write.
    pub fn has_copy(&self, addr: u64) -> bool {
        self.logged_at.get(&addr).is_some_and(|position| *position >= self.tail)
    }

    /// Adds a revoke, which makes replay skip earlier copies of the block. Returns false if the running
    /// transaction has one already.
    pub fn revoke(&mut self, addr: u64) -> bool {
        self.revokes.insert(addr)
    }

    pub fn unrevoke(&mut self, addr: u64) {
        self.revokes.remove(&addr);
    }

    /// Returns whether the block is committed but not yet checkpointed, so that its home location is stale.
    pub fn is_pending(&self, addr: u64) -> bool {
        self.pending.contains_key(&addr)
    }

    /// The committed contents of a block that awaits a checkpoint.
    pub fn pending(&self, addr: u64) -> Option<Block> {
        self.pending.get(&addr).cloned()
    }

    /// The sequence number of the header that will commit the running transaction.
    pub fn next_sequence(&self) -> u64 {
        self.sequence + 1
    }

    /// Returns whether the running transaction has any blocks or revokes.
    pub fn is_dirty(&self) -> bool {
        !self.running.is_empty() || !self.revokes.is_empty()
    }

    fn blocks(&self) -> u64 {
        u64::from(self.journal.blocks)
    }

    fn free_blocks(&self) -> u64 {
        self.blocks() - (self.head - self.tail)
    }

    /// The number of journal blocks that committing the running transaction takes, including descriptors and
    /// header.
    fn blocks_needed(&self, geometry: &Geometry) -> u64 {
        let metadata = self.running.len() - self.running_data;
        let pointers = geometry.descriptor_pointers;
        let described = |blocks: usize, limit: usize| (blocks + blocks.div_ceil(limit)) as u64;
        described(metadata, pointers)
            + described(self.running_data, pointers / 2)
            + revoke_blocks(self.revokes.len(), geometry)
            + 1
    }

    /// Returns whether the running transaction and the spare blocks fit into the journal's free space.
    pub fn has_space(&self, geometry: &Geometry) -> bool {
        self.blocks_needed(geometry) + SPARE_BLOCKS <= self.free_blocks()
    }

    /// Returns whether the running transaction exceeds a quarter of the journal and should be committed.
    pub fn wants_commit(&self, geometry: &Geometry) -> bool {
        self.blocks_needed(geometry) > self.blocks() / 4
    }

    /// Returns whether more than half of the journal awaits a checkpoint.
    pub fn wants_checkpoint(&self) -> bool {
        self.head - self.checkpointed > self.blocks() / 2
    }

    /// The number of blocks that the running transaction keeps in memory.
    pub fn running_blocks(&self) -> usize {
        self.running.len()
    }

    /// The number of blocks that stay in memory until the next checkpoint.
    pub fn pending_blocks(&self) -> usize {
        self.pending.len()
    }

    /// Closes the running transaction and reserves its journal space. `block` returns the contents of a
    /// modified block.
    pub fn begin_commit(&mut self, geometry: &Geometry, mut block: impl FnMut(u64) -> Block) -> Batch {
        let needed = self.blocks_needed(geometry);
        assert!(
            needed <= self.free_blocks(),
            "a transaction of {needed} blocks was admitted with only {} free",
            self.free_blocks()
        );
        let of = |wanted: BufferState, running: &FxHashMap<u64, BufferState>| {
            let mut all: Vec<u64> =
                running.iter().filter(|(_, state)| **state == wanted).map(|(addr, _)| *addr).collect();
            all.sort_unstable();
            all
        };
        let metadata: Vec<_> =
            of(BufferState::Metadata, &self.running).into_iter().map(|addr| (addr, block(addr))).collect();
        let data: Vec<_> =
            of(BufferState::Data, &self.running).into_iter().map(|addr| (addr, block(addr))).collect();
        let mut revokes: Vec<u64> = self.revokes.drain().collect();
        revokes.sort_unstable();
        for addr in &revokes {
            // The block may be reallocated once this commit is durable, so a checkpoint must not write it.
            self.pending.remove(addr);
            // A second revoke would also cancel a new copy in its own transaction.
            self.logged_at.remove(addr);
        }
        // The flush lock keeps a checkpoint from starting before this commit is durable.
        for (addr, block) in metadata.iter().chain(&data) {
            self.logged_at.insert(*addr, self.head);
            self.pending.insert(*addr, Arc::clone(block));
        }
        let batch = Batch {
            generation: self.generation,
            metadata,
            data,
            revokes,
            first: self.head,
            sequence: self.sequence + 1,
            tail: self.checkpointed,
        };
        self.running.clear();
        self.running_data = 0;
        self.head += needed;
        self.sequence += 1;
        self.generation += 1;
        batch
    }

    /// Advances the tail once the header of `batch` is durable. `is_clean` is set for an unmount header.
    pub fn end_commit(&mut self, batch: &Batch, is_clean: bool) {
        self.is_closed = is_clean;
        if self.tail != batch.tail {
            self.tail = batch.tail;
            self.logged_at.retain(|_, position| *position >= batch.tail);
        }
    }

    /// Returns the blocks that await a checkpoint, sorted by address, and the position to pass to
    /// `end_checkpoint`.
    pub fn begin_checkpoint(&self) -> (Vec<(u64, Block)>, u64) {
        let mut blocks: Vec<_> =
            self.pending.iter().map(|(addr, block)| (*addr, Arc::clone(block))).collect();
        blocks.sort_unstable_by_key(|(addr, _)| *addr);
        (blocks, self.head)
    }

    /// Records that the blocks from `begin_checkpoint` were written. No commit may happen between the two
    /// calls.
    pub fn end_checkpoint(&mut self, end: u64) {
        self.pending.clear();
        self.checkpointed = end;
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
    /// The addresses and contents of the transaction's metadata blocks.
    pub fn metadata(&self) -> &[(u64, Block)] {
        &self.metadata
    }

    /// Returns the descriptors, blocks and revokes, one journal block each, and the position of the first. The log
    /// header must follow them.
    pub fn blocks(&self, geometry: &Geometry) -> (Vec<Cow<'_, [u8]>>, u64) {
        let mut out: Vec<Cow<'_, [u8]>> = Vec::new();
        let size = geometry.block.bytes();
        for chunk in self.metadata.chunks(geometry.descriptor_pointers) {
            let addresses = chunk.iter().map(|(addr, _)| *addr);
            out.push(descriptor(size, DescriptorKind::Metadata, chunk.len(), addresses).into());
            out.extend(chunk.iter().map(|(_, block)| Cow::Borrowed(&**block)));
        }
        for chunk in self.data.chunks(geometry.descriptor_pointers / 2) {
            let words = chunk.iter().map(|(addr, block)| [*addr, u64::from(is_escaped(block))]);
            out.push(descriptor(size, DescriptorKind::JournaledData, chunk.len(), words.flatten()).into());
            for (_, block) in chunk {
                let mut logged: Cow<'_, [u8]> = Cow::Borrowed(block);
                if is_escaped(block) {
                    logged.to_mut()[..4].fill(0);
                }
                out.push(logged);
            }
        }
        let mut revokes: Vec<u8> = Vec::new();
        self.push_revokes(&mut revokes, geometry);
        out.extend(revokes.chunks(size).map(|block| block.to_vec().into()));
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

    /// Serializes the log header that commits the transaction after its `blocks` blocks, and returns it with
    /// its journal position.
    pub fn header(&self, log: &HeaderFields<'_>, geometry: &Geometry, blocks: u64) -> (Vec<u8>, u64) {
        let position = self.first + blocks;
        let in_ring = |position: u64| (position % u64::from(log.journal.blocks)) as u32;
        let at = in_ring(position);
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
        (header.into_block(geometry.block.bytes()), position)
    }
}

/// The fields of a log header that do not come from the transaction itself.
pub(crate) struct HeaderFields<'a> {
    pub journal: &'a Journal,
    pub flags: u32,
    pub time: gfs2_format::dinode::Timestamp,
    pub statfs_addr: u64,
    pub quota_addr: u64,
    pub statfs: StatfsChange,
}

/// Returns whether a data block starts with the GFS2 magic number. It must be escaped, or recovery could
/// mistake it for metadata.
fn is_escaped(block: &[u8]) -> bool {
    block.starts_with(&MAGIC.to_be_bytes())
}

fn descriptor(
    block_bytes: usize,
    kind: DescriptorKind,
    blocks: usize,
    words: impl Iterator<Item = u64>,
) -> Vec<u8> {
    let mut out: Vec<u8> = Vec::with_capacity(block_bytes);
    out.extend_from_slice(LogDescriptor::new(kind, blocks as u32 + 1, blocks as u32).as_bytes());
    words.for_each(|word| out.extend_from_slice(&word.to_be_bytes()));
    out.resize(block_bytes, 0);
    out
}
