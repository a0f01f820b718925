//! Commits transactions to the journal and checkpoints them to their home locations.
//!
//! Crash safety depends on this order:
//!
//! 1. Write the file data of newly allocated blocks, then the transaction's blocks to the journal. Flush.
//! 2. Write the log header that commits them. Flush. Now freed blocks may be reallocated, and `fsync`
//!    returns.
//! 3. Later, write the blocks in place (checkpoint). The next header, written after another flush, frees
//!    their journal space.
//!
//! One thread at a time does these steps, under the flush lock, so that a checkpoint never overwrites a
//! reallocated block.

use std::io;
use std::sync::atomic::Ordering::Relaxed;

use block::Buffer;
use gfs2_format::BlockSize;
use gfs2_format::log::{FLUSH_NORMAL, UNMOUNT};
use rustc_hash::FxHashSet;
use rustix::io::Errno;

use super::{FlushGuard, JournalWriter};
use crate::clock::now;
use crate::error::Error;
use crate::glock::name::LockName;
use crate::journal::log::{Batch, HeaderFields, Log};
use crate::state::WITHDRAW_POLL_INTERVAL;
use crate::transaction::cache::Block;
use crate::transaction::state::Core;

/// Maximum number of contiguous blocks in one checkpoint write.
const WRITE_BLOCKS_MAX: usize = 256;

const LOG_WRITE_BYTES_MAX: usize = 1 << 20;

/// Copies blocks into one buffer that is aligned for direct I/O.
fn gather<'a>(blocks: impl ExactSizeIterator<Item = &'a [u8]>, size: BlockSize) -> Buffer {
    let mut bytes = Buffer::new(blocks.len() << size.shift());
    bytes.chunks_exact_mut(size.bytes()).zip(blocks).for_each(|(into, block)| into.copy_from_slice(block));
    bytes
}

impl JournalWriter {
    /// Makes all completed operations durable.
    ///
    /// # Errors
    /// If the file system has withdrawn. The loss of an overwrite shows in `last_write_failure` instead.
    pub fn sync(&self) -> Result<(), Error> {
        self.commit_until(|_, log| log.newest_generation())
    }

    /// Like `sync`, for fdatasync(2): the times of overwritten files need not become durable.
    pub fn sync_data(&self) -> Result<(), Error> {
        self.commit_until(|core, log| log.newest_generation().min(core.overwrites.other_changes_in()))
    }

    /// The number of the last disk error that may have lost an overwrite of the file, or with `None` of any file.
    pub fn last_write_failure(&self, ino: Option<u64>) -> Option<u64> {
        self.state.core_unchecked().overwrites.last_failure(ino)
    }

    /// Makes a transaction durable, and all file data that has been written in place.
    fn commit_until(&self, generation: impl FnOnce(&Core, &Log) -> u64) -> Result<(), Error> {
        let core = self.state.core()?;
        let Some(wanted) = core.log().map(|log| generation(&core, log)) else { return Ok(()) };
        drop(core);
        let flushes = self.flush_count();
        let mut guard = self.lock();
        if guard.is_durable(wanted) {
            // In-place data writes are durable only if a flush has started since.
            if self.flush_count() > flushes {
                return self.state.check_not_withdrawn();
            }
            return self.flush_device().or_else(|why| self.survive_flush(&guard, &why));
        }
        self.write_transaction(&mut guard, FLUSH_NORMAL)
    }

    /// Like `sync`, but does not flush the device if all metadata is durable already.
    pub(crate) fn commit_changes(&self) -> Result<(), Error> {
        let Some(wanted) = self.state.core()?.log().map(Log::newest_generation) else { return Ok(()) };
        let mut guard = self.lock();
        if guard.is_durable(wanted) { Ok(()) } else { self.write_transaction(&mut guard, FLUSH_NORMAL) }
    }

    /// Withdraws after a failed flush, unless it can have lost only overwrites. The device reports an error once, and
    /// for any write, including one that began during the flush.
    fn survive_flush(&self, guard: &FlushGuard<'_>, why: &io::Error) -> Result<(), Error> {
        let mut core = self.state.core()?;
        if guard.is_durable(core.overwrites.other_changes_in()) && core.record_write_failure(None) {
            tracing::error!(%why, "GFS2 may have lost overwrites of file data");
            return Ok(());
        }
        drop(core);
        Err(self.state.withdraw(format!("cannot flush the device: {why}")))
    }

    /// Runs `write`, which writes to blocks that the file system does not use yet, and flushes them. No other flush can
    /// take their error meanwhile.
    pub(crate) fn write_unused_blocks(&self, write: impl FnOnce() -> io::Result<()>) -> Result<(), Error> {
        let _guard = self.lock();
        let written = write();
        self.flush()?;
        Ok(written?)
    }

    fn flush(&self) -> Result<(), Error> {
        self.flush_device().map_err(|why| self.state.withdraw(format!("cannot flush the device: {why}")))
    }

    /// Commits the running transaction, or writes only a log header if it is empty.
    fn write_transaction(&self, guard: &mut FlushGuard<'_>, flags: u32) -> Result<(), Error> {
        let Some(batch) = self.state.core()?.begin_commit() else { return Ok(()) };
        self.commit_batch(guard, &batch, flags)
    }

    fn commit_batch(&self, guard: &mut FlushGuard<'_>, batch: &Batch, flags: u32) -> Result<(), Error> {
        self.wait_for_data_writes(batch.generation);
        self.state.check_not_withdrawn()?;
        self.write_blocks(&batch.ordered_data)?;
        self.write_batch(batch, flags)
            .map_err(|why| self.state.withdraw(format!("cannot write the journal: {why}")))?;
        self.discard_freed(batch)?;
        self.state.core()?.end_commit(batch, flags & UNMOUNT != 0);
        guard.mark_durable(batch.generation);
        Ok(())
    }

    fn write_batch(&self, batch: &Batch, flags: u32) -> io::Result<()> {
        let (logged, position) = batch.blocks(&self.state.geometry);
        let size = self.state.geometry.block;
        let mut blocks: u64 = 0;
        for run in logged.chunks(LOG_WRITE_BYTES_MAX >> size.shift()) {
            let bytes = gather(run.iter().map(|block| &**block), size);
            self.write(position + blocks, &bytes)?;
            blocks += run.len() as u64;
        }
        self.flush_device()?;
        let journal = self.journal()?;
        let (header, position) = {
            let core = self.state.core_unchecked();
            let fields = HeaderFields {
                journal,
                flags,
                time: now(),
                statfs_addr: core.system_inodes.statfs_change,
                quota_addr: core.system_inodes.quota_change,
                statfs: core.statfs.recorded(),
            };
            batch.header(&fields, &self.state.geometry, blocks)
        };
        self.write(position, &header)?;
        self.flush_device()
    }

    /// Writes all committed blocks to their home locations.
    fn checkpoint(&self, _guard: &FlushGuard<'_>) -> Result<(), Error> {
        let (blocks, end) = match self.state.core()?.log() {
            Some(log) => log.begin_checkpoint(),
            None => return Ok(()),
        };
        self.write_blocks(&blocks)?;
        self.state.core()?.end_checkpoint(end);
        Ok(())
    }

    /// Writes the blocks of `glocks` in place, and revokes their copies in the journal (`gfs2_ail_empty_gl`). The
    /// glocks must admit no holders, and have no changes after transaction number `changed_in`.
    pub(crate) fn checkpoint_glocks(
        &self,
        glocks: &FxHashSet<LockName>,
        changed_in: u64,
    ) -> Result<(), Error> {
        let mut guard = self.lock();
        // A change that was rolled back counts too, and the journal may have been closed since.
        if !guard.is_durable(changed_in) && self.state.core()?.log().is_some_and(Log::is_dirty) {
            self.write_transaction(&mut guard, FLUSH_NORMAL)?;
        }
        let blocks = self.state.core()?.log().and_then(|log| log.begin_partial_checkpoint(glocks));
        if let Some(blocks) = blocks {
            if blocks.is_empty() {
                return Ok(());
            }
            self.write_blocks(&blocks)?;
            let batch = self.state.core()?.begin_revoking_commit(&blocks);
            if let Some(batch) = batch {
                return self.commit_batch(&mut guard, &batch, FLUSH_NORMAL);
            }
        }
        self.checkpoint(&guard)?;
        self.write_transaction(&mut guard, FLUSH_NORMAL)
    }

    /// Writes blocks, which are sorted by address, to their home locations.
    fn write_blocks(&self, blocks: &[(u64, Block)]) -> Result<(), Error> {
        let size = self.state.geometry.block;
        let mut rest = blocks;
        while let Some((first, _)) = rest.first() {
            let run = rest
                .iter()
                .zip(*first..)
                .take(WRITE_BLOCKS_MAX)
                .take_while(|((addr, _), next)| addr == next)
                .count();
            let bytes = gather(rest[..run].iter().map(|(_, block)| &**block), size);
            let written = self.state.device.write_at(&bytes, first << size.shift());
            written.map_err(|why| self.state.withdraw(format!("cannot write block {first}: {why}")))?;
            rest = &rest[run..];
        }
        Ok(())
    }

    /// Empties the journal, then writes one metadata block directly to its home location and flushes. The
    /// caller must have exclusive access to the block.
    ///
    /// # Errors
    /// EBUSY if the file system is frozen or read-only.
    pub(crate) fn write_in_place(&self, addr: u64, block: &[u8]) -> Result<(), Error> {
        let mut guard = self.lock();
        // After this, no replay can restore the block's old contents.
        self.flush_and_checkpoint_locked(&mut guard)?;
        if !self.state.core()?.is_writable() {
            return Err(Error::Refused(Errno::BUSY));
        }
        let written = self.state.device.write_at(block, addr << self.state.geometry.block.shift());
        written.map_err(|why| self.state.withdraw(format!("cannot write block {addr}: {why}")))?;
        self.flush()?;
        self.state.core()?.evict(addr);
        Ok(())
    }

    /// Commits the running transaction and checkpoints all committed blocks, leaving nothing in the journal
    /// to replay.
    pub(crate) fn flush_and_checkpoint(&self) -> Result<(), Error> {
        self.flush_and_checkpoint_locked(&mut self.lock())
    }

    fn flush_and_checkpoint_locked(&self, guard: &mut FlushGuard<'_>) -> Result<(), Error> {
        if self.state.core()?.log().is_some_and(|log| log.is_closed() && !log.is_dirty()) {
            // The journal is closed, as during a freeze, and the disk must not change.
            return Ok(());
        }
        self.checkpointing(|| {
            if self.state.core()?.log().is_some_and(Log::is_dirty) {
                self.write_transaction(guard, FLUSH_NORMAL)?;
            }
            self.checkpoint(guard)?;
            self.write_transaction(guard, FLUSH_NORMAL)
        })
    }

    /// Commits and checkpoints in the background whenever the journal fills up, so that operations need not
    /// wait. Needs a dedicated thread, and returns when the file system is closed.
    pub fn run_log_writer(&self) -> Result<(), Error> {
        self.has_thread.store(true, Relaxed);
        loop {
            let core = self.state.core()?;
            let is_idle = |core: &mut Core| core.log().is_some() && (core.gate.is_frozen() || !core.is_due());
            // A withdraw wakes no waiters, so poll for it.
            let core = self.due.wait_timeout_while(core, WITHDRAW_POLL_INTERVAL, is_idle).0;
            if core.log().is_none() {
                return Ok(());
            }
            drop(core);
            self.flush_if_due(false)?;
        }
    }

    /// Commits if the running transaction is large, or is non-empty and `is_due` is set. Checkpoints if that
    /// is due. Call it periodically.
    pub fn flush_if_due(&self, is_due: bool) -> Result<(), Error> {
        let core = self.state.core()?;
        let (wants_commit, wants_checkpoint) = match core.log() {
            // The disk must not change while the file system is frozen.
            Some(_) if core.gate.is_frozen() => return Ok(()),
            Some(log) => (is_due && log.is_dirty() || core.wants_commit(), core.wants_checkpoint()),
            None => return Ok(()),
        };
        drop(core);
        if wants_commit {
            let mut guard = self.lock();
            // A freeze may have committed the transaction and closed the journal meanwhile.
            if self.state.core()?.log().is_some_and(Log::is_dirty) {
                self.write_transaction(&mut guard, FLUSH_NORMAL)?;
            }
        }
        if wants_checkpoint { self.flush_and_checkpoint() } else { Ok(()) }
    }

    /// Empties the journal and marks it clean with an unmount header that also carries the flags `why`.
    pub(crate) fn close_journal(&self, why: u32) -> Result<(), Error> {
        let mut guard = self.lock();
        self.flush_and_checkpoint_locked(&mut guard)?;
        if self.state.core()?.log().is_some_and(Log::is_closed) {
            return Ok(());
        }
        self.write_transaction(&mut guard, UNMOUNT | why)
    }

    /// Enables or disables discarding of blocks as they are freed.
    pub fn set_discards(&self, discards: bool) {
        self.online_discard.set_enabled(discards);
    }

    /// Discards the blocks that `batch` freed. Must run after the commit is durable and before they can be
    /// reallocated.
    fn discard_freed(&self, batch: &Batch) -> Result<(), Error> {
        if self.online_discard.is_enabled() {
            let freed = self.state.core()?.freed_by(batch);
            self.online_discard.discard(&*self.state.device, self.state.geometry.block, &freed);
        }
        Ok(())
    }
}
