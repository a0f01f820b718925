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

use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use gfs2_format::dinode::{DINODE_BYTES, Timestamp};
use gfs2_format::log::{FLUSH_NORMAL, UNMOUNT};
use gfs2_format::quota::StatfsChange;
use rustix::io::Errno;
use zerocopy::IntoBytes;

use crate::cache::BufferState;
use crate::error::Error;
use crate::file_system::FileSystem;
use crate::log::{Batch, HeaderFields};
use crate::transaction::Core;

/// Counts the file data writes in flight for each transaction. A commit waits for them, as in `data=ordered`
/// mode.
#[derive(Debug, Default)]
pub(crate) struct OrderedWrites {
    writes: Mutex<BTreeMap<u64, usize>>,
    done: Condvar,
}

impl OrderedWrites {
    pub fn begin(&self, generation: u64) {
        *self.writes.lock().unwrap_or_else(PoisonError::into_inner).entry(generation).or_default() += 1;
    }

    pub fn end(&self, generation: u64) {
        let mut writes = self.writes.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(count) = writes.get_mut(&generation) {
            *count -= 1;
            if *count == 0 {
                writes.remove(&generation);
                self.done.notify_all();
            }
        }
    }

    fn wait_for(&self, generation: u64) {
        let writes = self.writes.lock().unwrap_or_else(PoisonError::into_inner);
        let is_in_flight = |writes: &mut BTreeMap<u64, usize>| writes.range(..=generation).next().is_some();
        drop(self.done.wait_while(writes, is_in_flight).unwrap_or_else(PoisonError::into_inner));
    }
}

/// Exclusive access to the journal. The guarded value is the generation of the last durable transaction.
pub(crate) type FlushGuard<'a> = MutexGuard<'a, u64>;

impl Core {
    /// Closes the running transaction, after adding this node's statfs changes to it. Returns `None` if the
    /// mount has no log.
    fn begin_commit(&mut self) -> Option<Batch> {
        self.log.as_ref()?;
        if self.statfs.local != self.statfs.recorded {
            let local = self.statfs.local;
            let change = |block: &mut [u8]| {
                block[DINODE_BYTES..][..size_of::<StatfsChange>()].copy_from_slice(local.as_bytes());
            };
            assert!(
                self.update_during_commit(self.system_inodes.statfs_change, change),
                "the statfs_change block is pinned in the cache"
            );
            self.statfs.recorded = local;
        }
        let (cache, log) = (&mut self.cache, self.log.as_mut()?);
        Some(log.begin_commit(&self.geometry, |addr| {
            let buffer = cache.get(addr).expect("dirty blocks are not evicted");
            buffer.state = BufferState::Clean;
            buffer.data.clone()
        }))
    }

    /// Records that `batch` is durable, which makes the blocks that it freed available for allocation.
    fn end_commit(&mut self, batch: &Batch) {
        if let Some(log) = self.log.as_mut() {
            log.end_commit(batch);
        }
        for (addr, committed) in batch.metadata() {
            let Some(buffer) = self.cache.peek(*addr) else { continue };
            if buffer.committed.take().is_some() {
                let has_changed = !std::sync::Arc::ptr_eq(&buffer.data, committed);
                buffer.committed = has_changed.then(|| committed.clone());
                self.rgrps.reset_free_run_hint(*addr);
            }
        }
    }
}

impl FileSystem {
    pub(crate) fn lock_flush(&self) -> FlushGuard<'_> {
        self.flush_lock.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Makes all completed operations durable.
    pub(crate) fn commit(&self) -> Result<(), Error> {
        let (wanted, is_writable) = {
            let core = self.core()?;
            let newest =
                |log: &crate::log::Log| if log.is_dirty() { log.generation } else { log.generation - 1 };
            (core.log.as_ref().map_or(0, newest), core.log.is_some())
        };
        if !is_writable {
            return Ok(());
        }
        let flushes = self.flushes.load(Relaxed);
        let mut guard = self.lock_flush();
        if *guard >= wanted {
            // Another thread committed the transaction. In-place data writes are durable only if a flush has
            // started since.
            return if self.flushes.load(Relaxed) > flushes { Ok(()) } else { self.flush() };
        }
        self.write_transaction(&mut guard, FLUSH_NORMAL)
    }

    fn flush(&self) -> Result<(), Error> {
        self.flush_device().map_err(|why| self.withdraw(format!("cannot flush the device: {why}")))
    }

    /// Flushes the device's write cache. The count is incremented first, so that `commit` can tell whether a
    /// flush started after its call.
    fn flush_device(&self) -> io::Result<()> {
        self.flushes.fetch_add(1, Relaxed);
        self.device.flush()
    }

    /// Commits the running transaction, or writes only a log header if it is empty.
    fn write_transaction(&self, guard: &mut FlushGuard<'_>, flags: u32) -> Result<(), Error> {
        let Some(batch) = self.core()?.begin_commit() else { return Ok(()) };
        self.ordered_writes.wait_for(batch.generation);
        self.check_not_withdrawn()?;
        self.write_batch(&batch, flags)
            .map_err(|why| self.withdraw(format!("cannot write the journal: {why}")))?;
        self.discard_freed(&batch)?;
        let mut core = self.core()?;
        core.end_commit(&batch);
        core.log.as_mut().into_iter().for_each(|log| log.is_closed = flags & UNMOUNT != 0);
        drop(core);
        **guard = batch.generation;
        Ok(())
    }

    fn write_batch(&self, batch: &Batch, flags: u32) -> io::Result<()> {
        let (bytes, position) = batch.blocks(&self.geometry);
        let size = self.geometry.block;
        let blocks = (bytes.len() >> size.shift()) as u64;
        self.write_to_journal(position, &bytes)?;
        self.flush_device()?;
        let journal = self.journal()?;
        let (header, position) = {
            let core = self.core.lock().unwrap_or_else(PoisonError::into_inner);
            let fields = HeaderFields {
                journal: &journal,
                flags,
                time: now(),
                statfs_addr: core.system_inodes.statfs_change,
                quota_addr: core.system_inodes.quota_change,
                statfs: core.statfs.recorded,
            };
            batch.header(&fields, &self.geometry, blocks)
        };
        self.write_to_journal(position, &header)?;
        self.flush_device()
    }

    fn write_to_journal(&self, position: u64, bytes: &[u8]) -> io::Result<()> {
        let mut rest = bytes;
        let blocks = (bytes.len() >> self.geometry.block.shift()) as u64;
        for (offset, len) in self.journal()?.byte_ranges(position, blocks) {
            let (here, more) = rest.split_at(len);
            self.device.write_at(here, offset)?;
            rest = more;
        }
        Ok(())
    }

    /// Writes all committed blocks to their home locations.
    fn checkpoint(&self, _guard: &FlushGuard<'_>) -> Result<(), Error> {
        let (blocks, end) = match self.core()?.log.as_ref() {
            Some(log) => log.begin_checkpoint(),
            None => return Ok(()),
        };
        let size = self.geometry.block;
        let mut rest = &blocks[..];
        while let Some((first, _)) = rest.first() {
            let run = rest
                .iter()
                .zip(*first..)
                .take(WRITE_BLOCKS_MAX)
                .take_while(|((addr, _), next)| addr == next)
                .count();
            let bytes = rest[..run].iter().map(|(_, block)| &**block).collect::<Vec<_>>().concat();
            let written = self.device.write_at(&bytes, first << size.shift());
            written.map_err(|why| self.withdraw(format!("cannot write block {first}: {why}")))?;
            rest = &rest[run..];
        }
        if let Some(log) = self.core()?.log.as_mut() {
            log.end_checkpoint(end);
        }
        Ok(())
    }

    /// Empties the journal, then writes one metadata block directly to its home location and flushes. The
    /// caller must have exclusive access to the block.
    ///
    /// # Errors
    /// EBUSY if the file system is frozen or read-only.
    pub(crate) fn write_in_place(&self, addr: u64, block: &[u8]) -> Result<(), Error> {
        let mut guard = self.lock_flush();
        // After this, no replay can restore the block's old contents.
        self.flush_and_checkpoint_locked(&mut guard)?;
        if !self.core()?.is_writable() {
            return Err(Error::Refused(Errno::BUSY));
        }
        let written = self.device.write_at(block, addr << self.geometry.block.shift());
        written.map_err(|why| self.withdraw(format!("cannot write block {addr}: {why}")))?;
        self.flush()?;
        self.core()?.cache.remove(addr);
        Ok(())
    }

    /// Commits the running transaction and checkpoints all committed blocks, leaving nothing in the journal
    /// to replay.
    pub(crate) fn flush_and_checkpoint(&self) -> Result<(), Error> {
        self.flush_and_checkpoint_locked(&mut self.lock_flush())
    }

    fn flush_and_checkpoint_locked(&self, guard: &mut FlushGuard<'_>) -> Result<(), Error> {
        if self.core()?.log.as_ref().is_some_and(|log| log.is_closed && !log.is_dirty()) {
            // The journal is closed, as during a freeze, and the disk must not change.
            return Ok(());
        }
        if self.core()?.log.as_ref().is_some_and(crate::log::Log::is_dirty) {
            self.write_transaction(guard, FLUSH_NORMAL)?;
        }
        self.checkpoint(guard)?;
        self.write_transaction(guard, FLUSH_NORMAL)
    }

    /// Commits and checkpoints in the background whenever the journal fills up, so that operations need not
    /// wait. Needs a dedicated thread, and returns when the file system is closed.
    ///
    /// # Errors
    /// If the file system has withdrawn.
    pub fn run_log_writer(&self) -> Result<(), Error> {
        self.has_log_writer.store(true, Relaxed);
        loop {
            let core = self.core()?;
            let is_idle = |core: &mut Core| core.log.is_some() && (core.is_frozen || !core.is_due());
            // A withdraw wakes no waiters, so poll for it.
            let waited = self.flush_due.wait_timeout_while(core, WITHDRAW_POLL_INTERVAL, is_idle);
            let (core, _) = waited.unwrap_or_else(PoisonError::into_inner);
            if core.log.is_none() {
                return Ok(());
            }
            drop(core);
            self.flush_if_due(false)?;
        }
    }

    /// Commits if the running transaction is large, or is non-empty and `is_due` is set. Checkpoints if the
    /// journal is half full.
    pub(crate) fn flush_if_due(&self, is_due: bool) -> Result<(), Error> {
        let core = self.core()?;
        let (wants_commit, wants_checkpoint) = match core.log.as_ref() {
            // The disk must not change while the file system is frozen.
            Some(_) if core.is_frozen => return Ok(()),
            Some(log) => (is_due && log.is_dirty() || core.wants_commit(), log.wants_checkpoint()),
            None => return Ok(()),
        };
        drop(core);
        if wants_commit {
            self.write_transaction(&mut self.lock_flush(), FLUSH_NORMAL)?;
        }
        if wants_checkpoint { self.flush_and_checkpoint() } else { Ok(()) }
    }

    /// Empties the journal and marks it clean with an unmount header that also carries the flags `why`.
    pub(crate) fn close_journal(&self, why: u32) -> Result<(), Error> {
        let mut guard = self.lock_flush();
        self.flush_and_checkpoint_locked(&mut guard)?;
        if self.core()?.log.as_ref().is_some_and(|log| log.is_closed) {
            return Ok(());
        }
        self.write_transaction(&mut guard, UNMOUNT | why)
    }
}

/// How often blocked threads check whether the file system has withdrawn.
pub(crate) const WITHDRAW_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Maximum number of contiguous blocks in one checkpoint write.
const WRITE_BLOCKS_MAX: usize = 256;

/// The current wall-clock time.
pub(crate) fn now() -> Timestamp {
    let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
    Timestamp { s: since.as_secs() as i64, ns: since.subsec_nanos() }
}
