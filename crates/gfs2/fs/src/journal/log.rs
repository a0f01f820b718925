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

mod batch;
mod invariants;

use std::sync::Arc;

use gfs2_format::Geometry;
use gfs2_format::log::{LogHeader, UNMOUNT};
use rustc_hash::{FxHashMap, FxHashSet};

use self::batch::revoke_blocks;
pub(crate) use self::batch::{Batch, HeaderFields};
use super::disk::Journal;
use crate::glock::name::LockName;
use crate::transaction::cache::{Block, BufferState};

/// Journal blocks kept free for headers that only move the tail, and for the node's `statfs_change` block.
const SPARE_BLOCKS: u64 = 16;

/// What a partial checkpoint costs beyond its blocks: a revoke, a log header and two flushes.
const PARTIAL_CHECKPOINT_REQUESTS: usize = 4;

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
    /// For each logged block, the journal position of the transaction with its newest copy, and its glock.
    logged_at: FxHashMap<u64, (u64, Option<LockName>)>,
    /// The number of partial checkpoints since the last complete one.
    partial_checkpoints: usize,
    /// The number of the running transaction, starting at 1 on mount.
    generation: u64,
}

impl Log {
    /// Resumes a replayed journal whose newest log header is `last`.
    pub fn new(journal: Journal, last: &LogHeader) -> Self {
        let head = u64::from(last.block.get()) + 1;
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
            partial_checkpoints: 0,
            generation: 1,
        }
    }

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

    pub fn state(&self, addr: u64) -> BufferState {
        self.running.get(&addr).copied().unwrap_or(BufferState::Clean)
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
        self.logged_at.get(&addr).is_some_and(|(position, _)| *position >= self.tail)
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

    /// Closes the running transaction and reserves its journal space. `block` returns the contents and the
    /// glock of a modified block.
    pub fn begin_commit(
        &mut self,
        geometry: &Geometry,
        ordered_data: Vec<(u64, Block)>,
        mut block: impl FnMut(u64) -> (Block, Option<LockName>),
    ) -> Batch {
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
        let mut revokes: Vec<u64> = self.revokes.drain().collect();
        revokes.sort_unstable();
        for addr in &revokes {
            // The block may be reallocated once this commit is durable, so a checkpoint must not write it.
            self.pending.remove(addr);
            // A second revoke would also cancel a new copy in its own transaction.
            self.logged_at.remove(addr);
        }
        // The flush lock keeps a checkpoint from starting before this commit is durable.
        let mut log = |addr: u64| {
            let (block, glock) = block(addr);
            self.logged_at.insert(addr, (self.head, glock));
            self.pending.insert(addr, Arc::clone(&block));
            (addr, block)
        };
        let [metadata, data]: [Vec<(u64, Block)>; 2] = [BufferState::Metadata, BufferState::Data]
            .map(|state| of(state, &self.running).into_iter().map(&mut log).collect());
        let batch = Batch {
            generation: self.generation,
            ordered_data,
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
        self.check_invariants();
        batch
    }

    /// Advances the tail once the header of `batch` is durable. `is_clean` is set for an unmount header.
    pub fn end_commit(&mut self, batch: &Batch, is_clean: bool) {
        self.is_closed = is_clean;
        if self.tail != batch.tail {
            self.tail = batch.tail;
            self.logged_at.retain(|_, (position, _)| *position >= batch.tail);
        }
        self.check_invariants();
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
        self.partial_checkpoints = 0;
        self.check_invariants();
    }

    /// Returns the logged blocks of `glocks`, sorted by address, or `None` if a complete checkpoint is the better choice.
    /// That is so once the partial ones have cost as much, because it makes further demotions free.
    pub fn begin_partial_checkpoint(&self, glocks: &FxHashSet<LockName>) -> Option<Vec<(u64, Block)>> {
        let covered =
            self.logged_at.iter().filter(|(_, (_, glock))| glock.is_none_or(|name| glocks.contains(&name)));
        let mut blocks: Vec<(u64, Block)> =
            covered.map(|(addr, _)| Some((*addr, self.pending(*addr)?))).collect::<Option<_>>()?;
        blocks.sort_unstable_by_key(|(addr, _)| *addr);
        let others = self.pending.len() - blocks.len();
        (blocks.is_empty() || others > 1 + self.partial_checkpoints * PARTIAL_CHECKPOINT_REQUESTS)
            .then_some(blocks)
    }

    /// Revokes the blocks from `begin_partial_checkpoint`, once they are written. Returns false, without any change, if
    /// the revokes do not fit, or would cancel a change in the running transaction.
    pub fn end_partial_checkpoint(&mut self, blocks: &[(u64, Block)], geometry: &Geometry) -> bool {
        let needed = self.blocks_needed(geometry) + revoke_blocks(blocks.len(), geometry) + SPARE_BLOCKS;
        if needed > self.free_blocks() || blocks.iter().any(|(addr, _)| self.running.contains_key(addr)) {
            return false;
        }
        self.revokes.extend(blocks.iter().map(|(addr, _)| *addr));
        self.partial_checkpoints += 1;
        self.check_fits(geometry);
        true
    }
}
