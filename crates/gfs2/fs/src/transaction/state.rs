//! The in-core state of a mount, and the steps of a commit that change it.

use std::io;
use std::ops::Range;
use std::sync::Arc;

use gfs2_format::Geometry;
use gfs2_format::dinode::{DINODE_BYTES, Dinode};
use gfs2_format::quota::StatfsChange;
use zerocopy::IntoBytes;

use super::budget::Budget;
use super::cache::{Block, BufferCache, BufferState};
use super::dirty_data::DirtyData;
use super::gate::{Closure, WriteGate};
use super::overwrites::Overwrites;
use crate::glock::name::{LockKind, LockMode, LockName};
use crate::glock::table::GlockTable;
use crate::journal::log::{Batch, Log};
use crate::quota::state::Quotas;
use crate::redo::RedoLog;
use crate::rgrp::discard::push_freed;
use crate::rgrp::index::ResourceGroups;
use crate::statfs::counters::Statfs;

/// The dinode addresses of the system files that this node uses.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct SystemInodes {
    /// The master directory, which contains all system files.
    pub master: u64,
    /// The dinode address of the `rindex` file. It is 0 until the last step of mounting, which loads that
    /// file.
    pub rindex: u64,
    pub statfs: u64,
    pub quota: u64,
    /// This node's file of unsynced statfs changes.
    pub statfs_change: u64,
    /// This node's file of unsynced quota changes.
    pub quota_change: u64,
}

/// The in-core state of a mounted file system, protected by one mutex.
///
/// The public fields are parts that guard their own invariants. The cache, the log and the redo log change
/// together, and only the `transaction` module can change them.
///
/// Invariant: a buffer is dirty exactly if the log's running transaction lists it, and a block stays
/// available in memory from its first change until its checkpoint.
#[derive(Debug)]
pub(crate) struct Core {
    pub geometry: Geometry,
    pub gate: WriteGate,
    pub rgrps: ResourceGroups,
    pub quotas: Quotas,
    pub statfs: Statfs,
    pub overwrites: Overwrites,
    pub system_inodes: SystemInodes,
    /// This node's glocks. `None` on a single-node mount.
    pub glocks: Option<GlockTable>,
    /// The inode number of the root directory.
    pub root: u64,
    /// A redo log is being replayed. A commit of only part of a transaction would make its other records look obsolete.
    pub is_replaying: bool,
    /// The device has no page cache, even if the mount is not shared.
    pub is_device_uncached: bool,
    budget: Budget,
    pub(super) cache: BufferCache,
    pub(super) dirty_data: DirtyData,
    /// This node's journal state. `None` on a spectator mount and after unmount.
    pub(super) log: Option<Log>,
    /// The log that lets the next daemon redo uncommitted operations, if the mount supports restarts.
    pub(super) redo: Option<RedoLog>,
    /// The number of times that a file system operation has been started, counting each retry after a
    /// rollback. It also serves as the ID of the current try, so that each block is saved for rollback only
    /// once per try.
    attempts: u64,
}

impl Core {
    pub fn new(geometry: Geometry, blocks_max: usize) -> Self {
        let budget = Budget::new(blocks_max);
        Self {
            dirty_data: DirtyData::new(geometry.block),
            geometry,
            budget,
            cache: BufferCache::new(budget.cached_max()),
            log: None,
            redo: None,
            gate: WriteGate::default(),
            rgrps: ResourceGroups::default(),
            quotas: Quotas::default(),
            statfs: Statfs::default(),
            overwrites: Overwrites::default(),
            system_inodes: SystemInodes::default(),
            glocks: None,
            root: 0,
            is_replaying: false,
            is_device_uncached: false,
            attempts: 0,
        }
    }

    /// Starts logging changes, which makes the file system writable.
    pub fn start_log(&mut self, log: Log) {
        self.log = Some(log);
    }

    /// Drops the log on unmount. Any later change fails with EROFS.
    pub fn stop_log(&mut self) {
        self.log = None;
    }

    /// This node's journal state, or `None` on a spectator mount and after unmount.
    pub fn log(&self) -> Option<&Log> {
        self.log.as_ref()
    }

    /// Starts recording operations in `redo`, the log from which a restarted mount daemon repeats uncommitted
    /// ones. If the previous daemon recorded a freeze there, the file system is frozen again.
    pub fn start_redo(&mut self, redo: RedoLog) -> io::Result<()> {
        if redo.is_frozen()? {
            self.gate.close(Closure::Freeze);
        }
        self.overwrites.inherit(&redo.write_failures()?);
        self.redo = Some(redo);
        Ok(())
    }

    /// Charges a failure to one overwritten file, or with `None` to all. Returns false if that cannot be remembered.
    pub fn record_write_failure(&mut self, ino: Option<u64>) -> bool {
        self.overwrites.record_failure(ino) && self.save_write_failures().is_ok()
    }

    pub fn forget_write_failure(&mut self, ino: u64) -> io::Result<()> {
        if self.overwrites.forget(ino) { self.save_write_failures() } else { Ok(()) }
    }

    fn save_write_failures(&self) -> io::Result<()> {
        self.redo.as_ref().map_or(Ok(()), |redo| redo.set_write_failures(&self.overwrites.failures()))
    }

    /// Records in the redo log whether the file system is frozen, so that a restarted mount daemon keeps it
    /// frozen. Does nothing if the mount has no redo log.
    pub fn record_frozen(&self, is_frozen: bool) -> io::Result<()> {
        self.redo.as_ref().map_or(Ok(()), |redo| redo.set_frozen(is_frozen))
    }

    /// Stores the addresses of this node's system files and its statfs counters during a mount. Pins the
    /// `statfs_change` block in the cache, because commits update it.
    pub fn load_system_files(&mut self, inodes: SystemInodes, statfs: Statfs) {
        self.system_inodes = inodes;
        self.statfs = statfs;
        self.cache.pin(inodes.statfs_change);
    }

    /// Switches the mount to cluster locking. Empties the block cache, because from here on a block may be
    /// cached only while its glock is held.
    pub fn enable_glocks(&mut self) {
        self.cache.enable_glock_tracking();
        self.glocks = Some(GlockTable::default());
    }

    /// Starts one try of a file system operation, which may be rolled back and retried. Resets the quota and
    /// glock bookkeeping of the previous try, and returns the ID of the new one.
    pub(super) fn begin_attempt(&mut self) -> u64 {
        self.attempts += 1;
        self.quotas.begin();
        if let Some(glocks) = &mut self.glocks {
            glocks.begin_attempt();
        }
        self.attempts
    }

    /// Returns whether the file system accepts changes now: it has a journal and is neither frozen nor
    /// read-only.
    pub fn is_writable(&self) -> bool {
        self.log.is_some() && self.gate.check_open().is_ok()
    }

    /// Returns whether the running transaction has grown large enough, in the journal, in memory or in the redo log, to be
    /// committed.
    pub fn wants_commit(&self) -> bool {
        // The redo log's size is that of the last transaction until the next one has a record.
        let fills_redo = self.redo.as_ref().is_some_and(RedoLog::is_half_full);
        self.log.as_ref().is_some_and(|log| {
            log.wants_commit(&self.geometry)
                || self.dirty_data.wants_commit()
                || fills_redo && log.is_dirty()
                || self.running_blocks() > self.budget.commit_above()
        })
    }

    /// Returns whether the committed blocks take too much of the journal or of memory.
    pub fn wants_checkpoint(&self) -> bool {
        self.log.as_ref().is_some_and(|log| {
            log.wants_checkpoint() || log.pending_blocks() > self.budget.checkpoint_above()
        })
    }

    /// Returns whether the background commits have fallen so far behind that operations must wait for them.
    pub fn is_overdue(&self) -> bool {
        self.running_blocks() > self.budget.wait_above()
    }

    fn running_blocks(&self) -> usize {
        self.log.as_ref().map_or(0, Log::running_blocks) + self.dirty_data.running_blocks()
    }

    pub fn is_due(&self) -> bool {
        !self.is_replaying && (self.wants_commit() || self.wants_checkpoint())
    }

    /// Modifies a block of one of this node's system files, such as `statfs_change`, during a journal commit
    /// rather than in a file system operation. It uses journal space that is kept in reserve for this.
    /// Returns false if the block is not cached.
    fn update_during_commit(&mut self, addr: u64, change: impl FnOnce(&mut [u8])) -> bool {
        let Some(log) = self.log.as_mut() else { return false };
        let Some(buffer) = self.cache.get(addr) else { return false };
        if buffer.state == BufferState::Clean {
            buffer.state = BufferState::Metadata;
            log.set_state(addr, BufferState::Metadata);
        }
        change(Arc::make_mut(&mut buffer.data));
        true
    }

    /// Starts a journal commit: adds this node's statfs changes to the running transaction, closes it, and
    /// returns the blocks to write. Returns `None` if the mount has no journal of its own, as on a spectator
    /// mount.
    pub fn begin_commit(&mut self) -> Option<Batch> {
        self.log.as_ref()?;
        if let Some(local) = self.statfs.take_unrecorded() {
            let change = |block: &mut [u8]| {
                block[DINODE_BYTES..][..size_of::<StatfsChange>()].copy_from_slice(local.as_bytes());
            };
            assert!(
                self.update_during_commit(self.system_inodes.statfs_change, change),
                "the statfs_change block is pinned in the cache"
            );
        }
        let cache = &mut self.cache;
        let log = self.log.as_mut()?;
        let glocks = self.glocks.as_ref();
        Some(log.begin_commit(&self.geometry, self.dirty_data.begin_commit(), |addr| {
            let buffer = cache.get(addr).expect("dirty blocks are not evicted");
            debug_assert!(
                glocks
                    .zip(buffer.glock)
                    .is_none_or(|(glocks, name)| glocks.mode(name) == Some(LockMode::Exclusive)),
                "block {addr} is committed without {:?} in exclusive mode",
                buffer.glock
            );
            buffer.state = BufferState::Clean;
            if let Some(committed) = &mut buffer.committed {
                // Until this commit is durable, a crash may leave either bitmap.
                *committed = committed.iter().zip(&*buffer.data).map(|(old, new)| old | new).collect();
            }
            (buffer.data.clone(), buffer.glock)
        }))
    }

    /// Records that the journal commit `batch` is durable, which makes the blocks that it freed available for
    /// allocation. `is_clean` is set if its log header marks the journal as clean.
    pub fn end_commit(&mut self, batch: &Batch, is_clean: bool) {
        if let Some(log) = self.log.as_mut() {
            log.end_commit(batch, is_clean);
        }
        self.dirty_data.end_commit(batch.generation);
        self.overwrites.end_commit(batch.generation);
        for (addr, committed) in batch.metadata() {
            let Some(buffer) = self.cache.peek(*addr) else { continue };
            if buffer.committed.take().is_some() {
                let has_changed = !Arc::ptr_eq(&buffer.data, committed);
                buffer.committed = has_changed.then(|| committed.clone());
                self.rgrps.reset_free_run_hint(*addr);
            }
        }
        self.shrink();
        self.check_invariants();
    }

    /// Records that the blocks from `Log::begin_checkpoint` were written in place, which lets the cache evict them.
    pub fn end_checkpoint(&mut self, end: u64) {
        if let Some(log) = self.log.as_mut() {
            log.end_checkpoint(end);
        }
        self.shrink();
        self.check_invariants();
    }

    /// Starts the commit that revokes the `blocks` of a partial checkpoint. Returns `None` if they cannot be revoked.
    pub fn begin_revoking_commit(&mut self, blocks: &[(u64, Block)]) -> Option<Batch> {
        let is_revoked = self.log.as_mut()?.end_partial_checkpoint(blocks, &self.geometry);
        if is_revoked { self.begin_commit() } else { None }
    }

    /// The block ranges that the journal commit `batch` frees. They cannot be reallocated before `end_commit`
    /// has recorded the commit as durable.
    pub fn freed_by(&mut self, batch: &Batch) -> Vec<Range<u64>> {
        let mut freed = Vec::new();
        for (addr, after) in batch.metadata() {
            let Some(before) = self.cache.peek(*addr).and_then(|buffer| buffer.committed.as_ref()) else {
                continue;
            };
            let Some((first, bytes)) = self.rgrps.bitmap(*addr, &self.geometry) else { continue };
            push_freed(&before[bytes.clone()], &after[bytes], first, &mut freed);
        }
        freed
    }

    /// Drops a clean block from the cache, so that its next use reads it from disk.
    pub fn evict(&mut self, addr: u64) {
        self.cache.remove(addr);
        self.check_block(addr);
    }

    /// Evicts cached blocks down to the limit, keeping those that await a checkpoint.
    pub(super) fn shrink(&mut self) {
        let log = self.log.as_ref();
        self.cache.shrink(|addr| log.is_some_and(|log| log.is_pending(addr)));
    }

    /// Returns a copy of the dinode at `addr` if that block is cached, without validating it.
    pub fn cached_dinode(&mut self, addr: u64) -> Option<Dinode> {
        self.cache.peek(addr).and_then(|buffer| Dinode::from_block(&buffer.data).ok().copied())
    }

    pub fn cached_block(&mut self, addr: u64) -> Option<Block> {
        self.cache.peek(addr).map(|buffer| Arc::clone(&buffer.data))
    }

    /// Drops the blocks, hints and quota records that are valid only under the glock `name`.
    pub fn invalidate_glock(&mut self, name: LockName) {
        match name.kind {
            LockKind::ResourceGroup => {
                self.rgrps.reset_free_run_hint(name.number);
                self.rgrps.reservations.remove(name.number);
                self.rgrps.creates.forget(name.number);
            }
            LockKind::Inode if name.number == self.system_inodes.rindex => self.rgrps.invalidate(),
            LockKind::Inode => self.rgrps.reservations.remove(name.number),
            LockKind::Quota => {
                self.quotas.invalidate(name.number);
                return;
            }
            _ => return,
        }
        self.cache.invalidate_glock(name);
    }
}

#[cfg(test)]
mod tests {
    use gfs2_format::BlockSize;

    use super::*;
    use crate::transaction::cache::Buffer;

    #[test]
    fn the_cache_keeps_its_limit_although_nothing_is_read() {
        let mut core = Core::new(Geometry::new(BlockSize::new(512).unwrap()), 4);
        for addr in 0..10 {
            core.cache.put(addr, Buffer::new(Arc::from([0; 512]), BufferState::Clean, 0));
        }
        core.end_checkpoint(0);
        assert_eq!((0..10).filter(|addr| core.cache.contains(*addr)).count(), 4);
    }
}
