//! Synchronizes the threads that write this node's journal.

use std::collections::BTreeMap;
use std::io;
use std::sync::OnceLock;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Duration;

use block::Device;
use gfs2_format::BlockSize;
use threads::{Condvar, Mutex, MutexGuard};

use super::disk::Journal;

/// Exclusive access to the journal, for one commit or checkpoint at a time.
pub(crate) struct FlushGuard<'a>(MutexGuard<'a, u64>);

impl FlushGuard<'_> {
    /// Returns whether the transaction with this number has been committed.
    pub fn is_durable(&self, generation: u64) -> bool {
        *self.0 >= generation
    }

    /// Records that the transaction with this number has been committed.
    pub fn mark_durable(&mut self, generation: u64) {
        *self.0 = generation;
    }
}

/// Writes to this node's journal, and orders those writes against each other and against file data.
///
/// Invariants: only the holder of the `FlushGuard` commits or checkpoints, and a transaction is logged only
/// after its file data has been written, as in `data=ordered` mode.
#[derive(Debug, Default)]
pub(crate) struct JournalWriter {
    /// The location of this node's journal on the device. Unset on a spectator mount.
    journal: OnceLock<Journal>,
    /// The lock that allows only one journal commit or checkpoint at a time. It holds the number of the last
    /// durable transaction.
    durable: Mutex<u64>,
    /// For each transaction, the number of operations whose data writes are in flight.
    data_writes: Mutex<BTreeMap<u64, usize>>,
    data_written: Condvar,
    /// Number of device flushes started so far.
    flushes: AtomicU64,
    /// The holder of the flush lock is emptying the journal.
    is_checkpointing: AtomicBool,
    /// A background thread flushes the journal. Otherwise operations do that themselves.
    has_thread: AtomicBool,
    /// Wakes the thread that flushes the journal in the background. Used with the mutex that guards the file
    /// system's in-memory state.
    due: Condvar,
}

impl JournalWriter {
    /// Assigns this node's journal, once per mount. Until then the writer refuses to write.
    pub fn assign(&self, journal: Journal) {
        assert!(self.journal.set(journal).is_ok(), "a mount has one journal");
    }

    /// This node's journal, or an error on a spectator mount.
    pub fn journal(&self) -> io::Result<&Journal> {
        self.journal.get().ok_or_else(|| io::ErrorKind::ReadOnlyFilesystem.into())
    }

    /// Takes the flush lock. It must be taken before the mutex of the in-core state.
    pub fn lock(&self) -> FlushGuard<'_> {
        FlushGuard(self.durable.lock())
    }

    /// Runs `checkpoint`, which must begin with a commit.
    pub fn checkpointing<T>(&self, checkpoint: impl FnOnce() -> T) -> T {
        self.is_checkpointing.store(true, Relaxed);
        let outcome = checkpoint();
        self.is_checkpointing.store(false, Relaxed);
        outcome
    }

    pub fn is_checkpointing(&self) -> bool {
        self.is_checkpointing.load(Relaxed)
    }

    /// Registers an operation's data writes, which delay the commit of transaction `generation`.
    pub fn begin_data_writes(&self, generation: u64) {
        *self.data_writes().entry(generation).or_default() += 1;
    }

    /// Records that an operation's file data writes have ended, successfully or not, so that they no longer
    /// delay the commit of transaction `generation`.
    pub fn end_data_writes(&self, generation: u64) {
        let mut writes = self.data_writes();
        if let Some(count) = writes.get_mut(&generation) {
            *count -= 1;
            if *count == 0 {
                writes.remove(&generation);
                self.data_written.notify_all();
            }
        }
    }

    /// Blocks until no data write of transaction `generation`, or of an earlier one, is in flight.
    pub fn wait_for_data_writes(&self, generation: u64) {
        let is_in_flight = |writes: &mut BTreeMap<u64, usize>| writes.range(..=generation).next().is_some();
        drop(self.data_written.wait_while(self.data_writes(), is_in_flight));
    }

    fn data_writes(&self) -> MutexGuard<'_, BTreeMap<u64, usize>> {
        self.data_writes.lock()
    }

    /// Writes whole blocks at a journal position, wrapping around the ring.
    pub fn write(&self, device: &dyn Device, size: BlockSize, position: u64, bytes: &[u8]) -> io::Result<()> {
        let mut rest = bytes;
        let blocks = (bytes.len() >> size.shift()) as u64;
        for (offset, len) in self.journal()?.byte_ranges(position, blocks) {
            let (here, more) = rest.split_at(len);
            device.write_at(here, offset)?;
            rest = more;
        }
        Ok(())
    }

    /// Flushes the device's write cache. The flush is counted before it starts.
    pub fn flush(&self, device: &dyn Device) -> io::Result<()> {
        self.flushes.fetch_add(1, Relaxed);
        device.flush()
    }

    /// The number of device cache flushes started so far. If the count has risen since a write completed, a
    /// flush that covers that write has started.
    pub fn flush_count(&self) -> u64 {
        self.flushes.load(Relaxed)
    }

    /// Declares that a background thread flushes the journal from now on.
    pub fn register_thread(&self) {
        self.has_thread.store(true, Relaxed);
    }

    /// Wakes the thread that flushes the journal in the background. Returns false if there is none, in which
    /// case the caller must flush the journal.
    pub fn wake_thread(&self) -> bool {
        let has_thread = self.has_thread.load(Relaxed);
        if has_thread {
            self.due.notify_one();
        }
        has_thread
    }

    /// Wakes the thread that flushes the journal in the background after the log was stopped, so that the
    /// thread exits.
    pub fn notify_stopped(&self) {
        self.due.notify_all();
    }

    /// Blocks the thread that flushes the journal in the background while `is_idle` returns true, for at most
    /// `timeout`.
    pub fn wait_while<'a, T>(
        &self,
        core: MutexGuard<'a, T>,
        timeout: Duration,
        is_idle: impl FnMut(&mut T) -> bool,
    ) -> MutexGuard<'a, T> {
        self.due.wait_timeout_while(core, timeout, is_idle).0
    }
}
