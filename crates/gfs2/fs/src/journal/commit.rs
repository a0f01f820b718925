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

use block::Buffer;
use gfs2_format::BlockSize;
use gfs2_format::log::{FLUSH_NORMAL, UNMOUNT};
use rustc_hash::FxHashSet;
use rustix::io::Errno;

use super::log::{Batch, HeaderFields, Log};
use super::writer::FlushGuard;
use crate::clock::now;
use crate::error::Error;
use crate::file_system::{FileSystem, WITHDRAW_POLL_INTERVAL};
use crate::glock::name::LockName;
use crate::transaction::cache::Block;
use crate::transaction::state::Core;

/// Maximum number of contiguous blocks in one checkpoint write.
const WRITE_BLOCKS_MAX: usize = 256;

/// The largest write to the journal.
const LOG_WRITE_BYTES_MAX: usize = 1 << 20;

/// Copies blocks into one buffer that is aligned for direct I/O.
fn gather<'a>(blocks: impl ExactSizeIterator<Item = &'a [u8]>, size: BlockSize) -> Buffer {
    let mut bytes = Buffer::new(blocks.len() << size.shift());
    bytes.chunks_exact_mut(size.bytes()).zip(blocks).for_each(|(into, block)| into.copy_from_slice(block));
    bytes
}

impl FileSystem {
    /// Commits or checkpoints if the journal is filling up. Call it periodically; set `is_due` to commit any
    /// pending change.
    ///
    /// # Errors
    /// If the file system has withdrawn.
    pub fn tick(&self, is_due: bool) -> Result<(), Error> {
        self.flush_if_due(is_due)
    }

    /// Makes all completed operations durable.
    ///
    /// # Errors
    /// If the file system has withdrawn. The loss of an overwrite shows in `last_write_failure` instead.
    pub fn sync(&self) -> Result<(), Error> {
        self.commit()
    }

    /// Like `sync`, for fdatasync(2): the times of overwritten files need not become durable.
    ///
    /// # Errors
    /// The same.
    pub fn sync_data(&self) -> Result<(), Error> {
        self.commit_until(|core, log| log.newest_generation().min(core.overwrites.other_changes_in()))
    }

    /// The number of the last disk error that may have lost an overwrite of the file, or with `None` of any file.
    pub fn last_write_failure(&self, ino: Option<u64>) -> Option<u64> {
        self.core_unchecked().overwrites.last_failure(ino)
    }

    /// Whether an operation that has just completed may miss every commit until the whole journal is written in place.
    pub fn is_checkpointing(&self) -> bool {
        self.journal_writer.is_checkpointing()
    }

    /// Makes all completed operations durable.
    pub(crate) fn commit(&self) -> Result<(), Error> {
        self.commit_until(|_, log| log.newest_generation())
    }

    /// Makes a transaction durable, and all file data that has been written in place.
    fn commit_until(&self, generation: impl FnOnce(&Core, &Log) -> u64) -> Result<(), Error> {
        let core = self.core()?;
        let Some(wanted) = core.log().map(|log| generation(&core, log)) else { return Ok(()) };
        drop(core);
        let flushes = self.journal_writer.flush_count();
        let mut guard = self.journal_writer.lock();
        if guard.is_durable(wanted) {
            // In-place data writes are durable only if a flush has started since.
            if self.journal_writer.flush_count() > flushes {
                return self.check_not_withdrawn();
            }
            return self.journal_writer.flush(&*self.device).or_else(|why| self.survive_flush(&guard, &why));
        }
        self.write_transaction(&mut guard, FLUSH_NORMAL)
    }

    /// Like `commit`, but does not flush the device if all metadata is durable already.
    pub(crate) fn commit_changes(&self) -> Result<(), Error> {
        let Some(wanted) = self.core()?.log().map(Log::newest_generation) else { return Ok(()) };
        let mut guard = self.journal_writer.lock();
        if guard.is_durable(wanted) { Ok(()) } else { self.write_transaction(&mut guard, FLUSH_NORMAL) }
    }

    /// Withdraws after a failed flush, unless it can have lost only overwrites. The device reports an error once, and
    /// for any write, including one that began during the flush.
    fn survive_flush(&self, guard: &FlushGuard<'_>, why: &io::Error) -> Result<(), Error> {
        let mut core = self.core()?;
        if guard.is_durable(core.overwrites.other_changes_in()) && core.record_write_failure(None) {
            tracing::error!(%why, "GFS2 may have lost overwrites of file data");
            return Ok(());
        }
        drop(core);
        Err(self.withdraw(format!("cannot flush the device: {why}")))
    }

    /// Runs `write`, which writes to blocks that the file system does not use yet, and flushes them. No other flush can
    /// take their error meanwhile.
    pub(crate) fn write_unused_blocks(&self, write: impl FnOnce() -> io::Result<()>) -> Result<(), Error> {
        let _guard = self.journal_writer.lock();
        let written = write();
        self.flush()?;
        Ok(written?)
    }

    fn flush(&self) -> Result<(), Error> {
        self.journal_writer
            .flush(&*self.device)
            .map_err(|why| self.withdraw(format!("cannot flush the device: {why}")))
    }

    /// Commits the running transaction, or writes only a log header if it is empty.
    fn write_transaction(&self, guard: &mut FlushGuard<'_>, flags: u32) -> Result<(), Error> {
        let Some(batch) = self.core()?.begin_commit() else { return Ok(()) };
        self.commit_batch(guard, &batch, flags)
    }

    fn commit_batch(&self, guard: &mut FlushGuard<'_>, batch: &Batch, flags: u32) -> Result<(), Error> {
        self.journal_writer.wait_for_data_writes(batch.generation);
        self.check_not_withdrawn()?;
        self.write_blocks(&batch.ordered_data)?;
        self.write_batch(batch, flags)
            .map_err(|why| self.withdraw(format!("cannot write the journal: {why}")))?;
        self.discard_freed(batch)?;
        self.core()?.end_commit(batch, flags & UNMOUNT != 0);
        guard.mark_durable(batch.generation);
        Ok(())
    }

    fn write_batch(&self, batch: &Batch, flags: u32) -> io::Result<()> {
        let (logged, position) = batch.blocks(&self.geometry);
        let size = self.geometry.block;
        let mut blocks: u64 = 0;
        for run in logged.chunks(LOG_WRITE_BYTES_MAX >> size.shift()) {
            let bytes = gather(run.iter().map(|block| &**block), size);
            self.journal_writer.write(&*self.device, size, position + blocks, &bytes)?;
            blocks += run.len() as u64;
        }
        self.journal_writer.flush(&*self.device)?;
        let journal = self.journal_writer.journal()?;
        let (header, position) = {
            let core = self.core_unchecked();
            let fields = HeaderFields {
                journal,
                flags,
                time: now(),
                statfs_addr: core.system_inodes.statfs_change,
                quota_addr: core.system_inodes.quota_change,
                statfs: core.statfs.recorded(),
            };
            batch.header(&fields, &self.geometry, blocks)
        };
        self.journal_writer.write(&*self.device, size, position, &header)?;
        self.journal_writer.flush(&*self.device)
    }

    /// Writes all committed blocks to their home locations.
    fn checkpoint(&self, _guard: &FlushGuard<'_>) -> Result<(), Error> {
        let (blocks, end) = match self.core()?.log() {
            Some(log) => log.begin_checkpoint(),
            None => return Ok(()),
        };
        self.write_blocks(&blocks)?;
        self.core()?.end_checkpoint(end);
        Ok(())
    }

    /// Writes the blocks of `glocks` in place, and revokes their copies in the journal (`gfs2_ail_empty_gl`). The
    /// glocks must admit no holders, and have no changes after transaction number `changed_in`.
    pub(crate) fn checkpoint_glocks(
        &self,
        glocks: &FxHashSet<LockName>,
        changed_in: u64,
    ) -> Result<(), Error> {
        let mut guard = self.journal_writer.lock();
        // A change that was rolled back counts too, and the journal may have been closed since.
        if !guard.is_durable(changed_in) && self.core()?.log().is_some_and(Log::is_dirty) {
            self.write_transaction(&mut guard, FLUSH_NORMAL)?;
        }
        let blocks = self.core()?.log().and_then(|log| log.begin_partial_checkpoint(glocks));
        if let Some(blocks) = blocks {
            if blocks.is_empty() {
                return Ok(());
            }
            self.write_blocks(&blocks)?;
            let batch = self.core()?.begin_revoking_commit(&blocks);
            if let Some(batch) = batch {
                return self.commit_batch(&mut guard, &batch, FLUSH_NORMAL);
            }
        }
        self.checkpoint(&guard)?;
        self.write_transaction(&mut guard, FLUSH_NORMAL)
    }

    /// Writes blocks, which are sorted by address, to their home locations.
    fn write_blocks(&self, blocks: &[(u64, Block)]) -> Result<(), Error> {
        let size = self.geometry.block;
        let mut rest = blocks;
        while let Some((first, _)) = rest.first() {
            let run = rest
                .iter()
                .zip(*first..)
                .take(WRITE_BLOCKS_MAX)
                .take_while(|((addr, _), next)| addr == next)
                .count();
            let bytes = gather(rest[..run].iter().map(|(_, block)| &**block), size);
            let written = self.device.write_at(&bytes, first << size.shift());
            written.map_err(|why| self.withdraw(format!("cannot write block {first}: {why}")))?;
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
        let mut guard = self.journal_writer.lock();
        // After this, no replay can restore the block's old contents.
        self.flush_and_checkpoint_locked(&mut guard)?;
        if !self.core()?.is_writable() {
            return Err(Error::Refused(Errno::BUSY));
        }
        let written = self.device.write_at(block, addr << self.geometry.block.shift());
        written.map_err(|why| self.withdraw(format!("cannot write block {addr}: {why}")))?;
        self.flush()?;
        self.core()?.evict(addr);
        Ok(())
    }

    /// Commits the running transaction and checkpoints all committed blocks, leaving nothing in the journal
    /// to replay.
    pub(crate) fn flush_and_checkpoint(&self) -> Result<(), Error> {
        self.flush_and_checkpoint_locked(&mut self.journal_writer.lock())
    }

    fn flush_and_checkpoint_locked(&self, guard: &mut FlushGuard<'_>) -> Result<(), Error> {
        if self.core()?.log().is_some_and(|log| log.is_closed() && !log.is_dirty()) {
            // The journal is closed, as during a freeze, and the disk must not change.
            return Ok(());
        }
        self.journal_writer.checkpointing(|| {
            if self.core()?.log().is_some_and(Log::is_dirty) {
                self.write_transaction(guard, FLUSH_NORMAL)?;
            }
            self.checkpoint(guard)?;
            self.write_transaction(guard, FLUSH_NORMAL)
        })
    }

    /// Commits and checkpoints in the background whenever the journal fills up, so that operations need not
    /// wait. Needs a dedicated thread, and returns when the file system is closed.
    ///
    /// # Errors
    /// If the file system has withdrawn.
    pub fn run_log_writer(&self) -> Result<(), Error> {
        self.journal_writer.register_thread();
        loop {
            let core = self.core()?;
            let is_idle = |core: &mut Core| core.log().is_some() && (core.gate.is_frozen() || !core.is_due());
            // A withdraw wakes no waiters, so poll for it.
            let core = self.journal_writer.wait_while(core, WITHDRAW_POLL_INTERVAL, is_idle);
            if core.log().is_none() {
                return Ok(());
            }
            drop(core);
            self.flush_if_due(false)?;
        }
    }

    /// Commits if the running transaction is large, or is non-empty and `is_due` is set. Checkpoints if that
    /// is due.
    pub(crate) fn flush_if_due(&self, is_due: bool) -> Result<(), Error> {
        let core = self.core()?;
        let (wants_commit, wants_checkpoint) = match core.log() {
            // The disk must not change while the file system is frozen.
            Some(_) if core.gate.is_frozen() => return Ok(()),
            Some(log) => (is_due && log.is_dirty() || core.wants_commit(), core.wants_checkpoint()),
            None => return Ok(()),
        };
        drop(core);
        if wants_commit {
            let mut guard = self.journal_writer.lock();
            // A freeze may have committed the transaction and closed the journal meanwhile.
            if self.core()?.log().is_some_and(Log::is_dirty) {
                self.write_transaction(&mut guard, FLUSH_NORMAL)?;
            }
        }
        if wants_checkpoint { self.flush_and_checkpoint() } else { Ok(()) }
    }

    /// Empties the journal and marks it clean with an unmount header that also carries the flags `why`.
    pub(crate) fn close_journal(&self, why: u32) -> Result<(), Error> {
        let mut guard = self.journal_writer.lock();
        self.flush_and_checkpoint_locked(&mut guard)?;
        if self.core()?.log().is_some_and(Log::is_closed) {
            return Ok(());
        }
        self.write_transaction(&mut guard, UNMOUNT | why)
    }
}
