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

use crate::cache::State;
use crate::file_system::FileSystem;
use crate::log::{Batch, HeaderFields};
use crate::stop::Error;
use crate::transaction::Core;

/// Counts the file data writes in flight for each transaction. A commit waits for them, as in `data=ordered`
/// mode.
#[derive(Debug, Default)]
pub(crate) struct DataOnTheWay {
    writes: Mutex<BTreeMap<u64, usize>>,
    done: Condvar,
}

impl DataOnTheWay {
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
        let is_on_the_way = |writes: &mut BTreeMap<u64, usize>| writes.range(..=generation).next().is_some();
        drop(self.done.wait_while(writes, is_on_the_way).unwrap_or_else(PoisonError::into_inner));
    }
}

/// Exclusive access to the journal. The guarded value is the generation of the last durable transaction.
pub(crate) type Turn<'a> = MutexGuard<'a, u64>;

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
                self.record(self.files.statfs_change, change),
                "the statfs_change block is pinned in the cache"
            );
            self.statfs.recorded = local;
        }
        let (cache, log) = (&mut self.cache, self.log.as_mut()?);
        Some(log.begin_commit(&self.geometry, |addr| {
            let slot = cache.get(addr).expect("dirty blocks are not evicted");
            slot.state = State::Clean;
            slot.data.clone()
        }))
    }

    /// Records that `batch` is durable, which makes the blocks that it freed available for allocation.
    fn end_commit(&mut self, batch: &Batch) {
        if let Some(log) = self.log.as_mut() {
            log.end_commit(batch);
        }
        for (addr, committed) in batch.metadata() {
            let Some(slot) = self.cache.peek(*addr) else { continue };
            if slot.stable.take().is_some() {
                let has_changed = !std::sync::Arc::ptr_eq(&slot.data, committed);
                slot.stable = has_changed.then(|| committed.clone());
                self.groups.refresh(*addr);
            }
        }
    }
}

impl FileSystem {
    pub(crate) fn turn(&self) -> Turn<'_> {
        self.turn.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Makes all completed operations durable.
    pub(crate) fn commit(&self) -> Result<(), Error> {
        let (wanted, is_writable) = {
            let core = self.core()?;
            let newest =
                |log: &crate::log::Log| if log.is_changed() { log.generation } else { log.generation - 1 };
            (core.log.as_ref().map_or(0, newest), core.log.is_some())
        };
        if !is_writable {
            return Ok(());
        }
        let flushes = self.flushes.load(Relaxed);
        let mut turn = self.turn();
        if *turn >= wanted {
            // Another thread committed the transaction. In-place data writes are durable only if a flush has
            // started since.
            return if self.flushes.load(Relaxed) > flushes { Ok(()) } else { self.flush() };
        }
        self.write_transaction(&mut turn, FLUSH_NORMAL)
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
    fn write_transaction(&self, turn: &mut Turn<'_>, flags: u32) -> Result<(), Error> {
        let Some(batch) = self.core()?.begin_commit() else { return Ok(()) };
        self.data.wait_for(batch.generation);
        self.check_alive()?;
        self.write_batch(&batch, flags).map_err(|why| self.withdraw(format!("cannot write the journal: {why}")))?;
        self.discard_freed(&batch)?;
        let mut core = self.core()?;
        core.end_commit(&batch);
        core.log.as_mut().into_iter().for_each(|log| log.is_closed = flags & UNMOUNT != 0);
        drop(core);
        **turn = batch.generation;
        Ok(())
    }

    fn write_batch(&self, batch: &Batch, flags: u32) -> io::Result<()> {
        let (bytes, place) = batch.blocks(&self.geometry);
        let size = self.geometry.block;
        let blocks = (bytes.len() >> size.shift()) as u64;
        self.write_to_journal(place, &bytes)?;
        self.flush_device()?;
        let journal = self.journal()?;
        let (header, place) = {
            let core = self.core.lock().unwrap_or_else(PoisonError::into_inner);
            let fields = HeaderFields {
                journal: &journal,
                flags,
                time: now(),
                statfs_addr: core.files.statfs_change,
                quota_addr: core.files.quota_change,
                statfs: core.statfs.recorded,
            };
            batch.header(&fields, &self.geometry, blocks)
        };
        self.write_to_journal(place, &header)?;
        self.flush_device()
    }

    fn write_to_journal(&self, place: u64, bytes: &[u8]) -> io::Result<()> {
        let mut rest = bytes;
        let blocks = (bytes.len() >> self.geometry.block.shift()) as u64;
        for (offset, len) in self.journal()?.places(place, blocks) {
            let (here, more) = rest.split_at(len);
            self.device.write_at(here, offset)?;
            rest = more;
        }
        Ok(())
    }

    /// Writes all committed blocks to their home locations.
    fn checkpoint(&self, _turn: &Turn<'_>) -> Result<(), Error> {
        let (blocks, reaches) = match self.core()?.log.as_ref() {
            Some(log) => log.begin_checkpoint(),
            None => return Ok(()),
        };
        let size = self.geometry.block;
        let mut rest = &blocks[..];
        while let Some((first, _)) = rest.first() {
            let run =
                rest.iter().zip(*first..).take(RUN_MAX).take_while(|((addr, _), next)| addr == next).count();
            let bytes = rest[..run].iter().map(|(_, block)| &**block).collect::<Vec<_>>().concat();
            let written = self.device.write_at(&bytes, first << size.shift());
            written.map_err(|why| self.withdraw(format!("cannot write block {first}: {why}")))?;
            rest = &rest[run..];
        }
        if let Some(log) = self.core()?.log.as_mut() {
            log.end_checkpoint(reaches);
        }
        Ok(())
    }

    /// Empties the journal, then writes one metadata block directly to its home location and flushes. The
    /// caller must have exclusive access to the block.
    ///
    /// # Errors
    /// EBUSY if the file system is frozen or read-only.
    pub(crate) fn write_in_place(&self, addr: u64, block: &[u8]) -> Result<(), Error> {
        let mut turn = self.turn();
        // After this, no replay can restore the block's old contents.
        self.empty(&mut turn)?;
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
    pub(crate) fn empty_journal(&self) -> Result<(), Error> {
        self.empty(&mut self.turn())
    }

    fn empty(&self, turn: &mut Turn<'_>) -> Result<(), Error> {
        if self.core()?.log.as_ref().is_some_and(|log| log.is_closed && !log.is_changed()) {
            // The journal is closed, as during a freeze, and the disk must not change.
            return Ok(());
        }
        if self.core()?.log.as_ref().is_some_and(crate::log::Log::is_changed) {
            self.write_transaction(turn, FLUSH_NORMAL)?;
        }
        self.checkpoint(turn)?;
        self.write_transaction(turn, FLUSH_NORMAL)
    }

    /// Commits and checkpoints in the background whenever the journal fills up, so that operations need not
    /// wait. Needs a dedicated thread, and returns when the file system is closed.
    ///
    /// # Errors
    /// If the file system has withdrawn.
    pub fn write_when_due(&self) -> Result<(), Error> {
        self.has_writer.store(true, Relaxed);
        loop {
            let core = self.core()?;
            let is_idle = |core: &mut Core| core.log.is_some() && (core.is_frozen || !core.is_due());
            // A withdraw wakes no waiters, so poll for it.
            let waited = self.due.wait_timeout_while(core, LOOK_UP, is_idle);
            let (core, _) = waited.unwrap_or_else(PoisonError::into_inner);
            if core.log.is_none() {
                return Ok(());
            }
            drop(core);
            self.tidy(false)?;
        }
    }

    /// Commits if the running transaction is large, or is non-empty and `is_due` is set. Checkpoints if the
    /// journal is half full.
    pub(crate) fn tidy(&self, is_due: bool) -> Result<(), Error> {
        let core = self.core()?;
        let (wants_commit, wants_checkpoint) = match core.log.as_ref() {
            // The disk must not change while the file system is frozen.
            Some(_) if core.is_frozen => return Ok(()),
            Some(log) => (is_due && log.is_changed() || core.wants_commit(), log.wants_checkpoint()),
            None => return Ok(()),
        };
        drop(core);
        if wants_commit {
            self.write_transaction(&mut self.turn(), FLUSH_NORMAL)?;
        }
        if wants_checkpoint { self.empty_journal() } else { Ok(()) }
    }

    /// Empties the journal and marks it clean with an unmount header that also carries the flags `why`.
    pub(crate) fn close_journal(&self, why: u32) -> Result<(), Error> {
        let mut turn = self.turn();
        self.empty(&mut turn)?;
        if self.core()?.log.as_ref().is_some_and(|log| log.is_closed) {
            return Ok(());
        }
        self.write_transaction(&mut turn, UNMOUNT | why)
    }
}

/// How often blocked threads check whether the file system has withdrawn.
pub(crate) const LOOK_UP: Duration = Duration::from_secs(1);

/// Maximum number of contiguous blocks in one checkpoint write.
const RUN_MAX: usize = 256;

/// The current wall-clock time.
pub(crate) fn now() -> Timestamp {
    let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
    Timestamp { s: since.as_secs() as i64, ns: since.subsec_nanos() }
}
