//! The buffer cache for metadata and journaled data blocks.

use std::collections::VecDeque;
use std::sync::Arc;

use rustc_hash::{FxHashMap, FxHashSet};

use crate::glock::name::LockName;
use crate::invariants::checks_all;

/// The contents of a block. It is copied on write, so a reference is an immutable snapshot.
pub(crate) type Block = Arc<[u8]>;

/// The role of a cached block in the running transaction.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum BufferState {
    /// The running transaction has not modified the block.
    Clean,
    /// The block is modified and will be logged as metadata.
    Metadata,
    /// The block is modified and will be logged as journaled file data.
    Data,
}

/// One cached block and its transaction and lock state.
#[derive(Clone, Debug)]
pub(super) struct Buffer {
    pub(super) data: Block,
    pub(super) state: BufferState,
    /// For a modified bitmap block, its last committed contents. Blocks freed since then must not be
    /// reallocated, because after a crash they would still belong to their previous inode. During a commit, the
    /// blocks that it allocates are marked too.
    pub(super) committed: Option<Block>,
    /// The ID of the latest attempt at a file system operation that saved this buffer in its undo log, from
    /// which the buffer is restored if that attempt is rolled back.
    pub(super) saved_by: u64,
    /// The glock that protects the block, or `None` until a transaction first uses the block.
    pub(super) glock: Option<LockName>,
    recently_used: bool,
}

impl Buffer {
    pub fn new(data: Block, state: BufferState, saved_by: u64) -> Self {
        Self { data, state, committed: None, saved_by, glock: None, recently_used: true }
    }
}

/// Cached blocks by address, with clock (second chance) eviction.
///
/// Invariants: modified, pinned and uncommitted bitmap blocks are never evicted, and a disk read never
/// overwrites a block that changed while the read was in flight.
#[derive(Debug)]
pub(super) struct BufferCache {
    buffers: FxHashMap<u64, Buffer>,
    /// The addresses of all buffers, next eviction candidate first. May also contain addresses that are no
    /// longer cached.
    eviction_order: VecDeque<u64>,
    blocks_max: usize,
    /// The ID of the latest read in flight for each block address.
    reads: FxHashMap<u64, u64>,
    reads_begun: u64,
    /// Addresses of blocks that are never evicted.
    pinned: Vec<u64>,
    /// On a shared mount, the cached blocks of each glock. The key `None` holds blocks whose glock is not
    /// known yet.
    by_glock: Option<FxHashMap<Option<LockName>, FxHashSet<u64>>>,
}

impl BufferCache {
    pub fn new(blocks_max: usize) -> Self {
        Self {
            buffers: FxHashMap::default(),
            eviction_order: VecDeque::new(),
            blocks_max,
            reads: FxHashMap::default(),
            reads_begun: 0,
            pinned: Vec::new(),
            by_glock: None,
        }
    }

    /// Exempts the block at `addr` from eviction.
    pub fn pin(&mut self, addr: u64) {
        self.pinned.push(addr);
    }

    pub fn get(&mut self, addr: u64) -> Option<&mut Buffer> {
        let buffer = self.buffers.get_mut(&addr)?;
        buffer.recently_used = true;
        Some(buffer)
    }

    /// Returns a buffer without marking it as recently used.
    pub fn peek(&mut self, addr: u64) -> Option<&mut Buffer> {
        self.buffers.get_mut(&addr)
    }

    pub fn contains(&self, addr: u64) -> bool {
        self.buffers.contains_key(&addr)
    }

    /// Inserts a buffer and returns the one that it replaces.
    pub fn put(&mut self, addr: u64, buffer: Buffer) -> Option<Buffer> {
        // A read in flight would now return stale data.
        self.reads.remove(&addr);
        let owner = buffer.glock;
        let before = self.buffers.insert(addr, buffer);
        self.update_glock_index(addr, before.as_ref().map(|buffer| buffer.glock), Some(owner));
        if before.is_none() {
            self.eviction_order.push_back(addr);
            // Drop the stale addresses that removed blocks have left in the queue.
            if self.eviction_order.len() > 2 * self.buffers.len() + 1024 {
                self.eviction_order = self.buffers.keys().copied().collect();
            }
        }
        self.check_indexed(addr);
        before
    }

    pub fn remove(&mut self, addr: u64) -> Option<Buffer> {
        self.reads.remove(&addr);
        let before = self.buffers.remove(&addr)?;
        self.update_glock_index(addr, Some(before.glock), None);
        Some(before)
    }

    /// Moves the block at `addr` from glock `before` to glock `after` in the cache's index of blocks by
    /// glock. `None` means that the block is not cached, and `Some(None)` that its glock is not known yet.
    fn update_glock_index(
        &mut self,
        addr: u64,
        before: Option<Option<LockName>>,
        after: Option<Option<LockName>>,
    ) {
        let Some(covered) = self.by_glock.as_mut().filter(|_| before != after) else { return };
        if let Some(before) = before
            && let Some(blocks) = covered.get_mut(&before)
        {
            blocks.remove(&addr);
            if blocks.is_empty() {
                covered.remove(&before);
            }
        }
        if let Some(after) = after {
            covered.entry(after).or_default().insert(addr);
        }
    }

    /// Records that `lock` protects the cached block at `addr`, unless its glock is known already.
    pub fn assign_glock(&mut self, addr: u64, lock: LockName) {
        if let Some(buffer) = self.buffers.get_mut(&addr).filter(|buffer| buffer.glock.is_none()) {
            buffer.glock = Some(lock);
            self.update_glock_index(addr, Some(None), Some(Some(lock)));
            self.check_indexed(addr);
        }
    }

    /// Drops the blocks protected by `lock` and those whose glock is unknown, and cancels all reads in
    /// flight.
    ///
    /// # Panics
    /// If one of those blocks is modified.
    pub fn invalidate_glock(&mut self, lock: LockName) {
        self.reads.clear();
        let Some(covered) = &mut self.by_glock else { return };
        for addr in [Some(lock), None].iter().filter_map(|owner| covered.remove(owner)).flatten() {
            let buffer = self.buffers.remove(&addr);
            assert!(
                buffer.is_none_or(|slot| slot.state == BufferState::Clean),
                "block {addr} is dirty while its glock is being released"
            );
        }
    }

    /// Empties the cache, which must be clean, and starts tracking the glock of each block.
    pub fn enable_glock_tracking(&mut self) {
        self.reads.clear();
        self.buffers.clear();
        self.by_glock = Some(FxHashMap::default());
    }

    /// Registers a disk read of `addr` and returns the ID to pass to `end_read`.
    pub fn begin_read(&mut self, addr: u64) -> u64 {
        self.reads_begun += 1;
        self.reads.insert(addr, self.reads_begun);
        self.reads_begun
    }

    /// Caches the result of a read, unless the block was changed or invalidated after `begin_read`.
    pub fn end_read(&mut self, addr: u64, number: u64, data: Block) {
        if self.reads.get(&addr) == Some(&number) {
            self.reads.remove(&addr);
            if !self.buffers.contains_key(&addr) {
                self.put(addr, Buffer::new(data, BufferState::Clean, 0));
            }
        }
    }

    /// Evicts clean blocks that were not used recently until the cache is within its limit. Keeps blocks for
    /// which `is_needed` is true.
    pub fn shrink(&mut self, is_needed: impl Fn(u64) -> bool) {
        // Each buffer is visited at most twice; the first visit clears `recently_used`.
        let mut scans_left = self.eviction_order.len() * 2;
        while self.buffers.len() > self.blocks_max && scans_left > 0 {
            scans_left -= 1;
            let Some(addr) = self.eviction_order.pop_front() else { break };
            let Some(buffer) = self.buffers.get_mut(&addr) else { continue };
            let is_busy = buffer.state != BufferState::Clean
                || buffer.committed.is_some()
                || self.pinned.contains(&addr);
            if buffer.recently_used || is_busy || is_needed(addr) {
                buffer.recently_used = false;
                self.eviction_order.push_back(addr);
            } else {
                let owner = buffer.glock;
                self.buffers.remove(&addr);
                self.update_glock_index(addr, Some(owner), None);
            }
        }
    }

    pub fn len(&self) -> usize {
        self.buffers.len()
    }

    pub fn buffers(&self) -> impl Iterator<Item = (u64, &Buffer)> {
        self.buffers.iter().map(|(addr, buffer)| (*addr, buffer))
    }

    /// A block that is not cached is clean.
    pub fn state(&self, addr: u64) -> BufferState {
        self.buffers.get(&addr).map_or(BufferState::Clean, |buffer| buffer.state)
    }

    /// Checks that the release of a block's glock would drop the block.
    fn check_indexed(&self, addr: u64) {
        if cfg!(debug_assertions)
            && let (Some(by_glock), Some(buffer)) = (&self.by_glock, self.buffers.get(&addr))
        {
            let is_indexed = by_glock.get(&buffer.glock).is_some_and(|blocks| blocks.contains(&addr));
            assert!(is_indexed, "block {addr} is not listed under {:?}", buffer.glock);
        }
    }

    pub fn check_invariants(&self) {
        if let Some(by_glock) = self.by_glock.as_ref()
            && checks_all(self.buffers.len())
        {
            self.buffers.keys().for_each(|addr| self.check_indexed(*addr));
            let indexed = by_glock.values().map(FxHashSet::len).sum::<usize>();
            assert_eq!(indexed, self.buffers.len(), "a glock lists a block that is not cached");
        }
    }
}
