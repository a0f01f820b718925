//! Synchronizes the threads that write this node's journal.

mod commit;

use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, OnceLock};

use threads::{Condvar, Mutex, MutexGuard};

use super::disk::Journal;
use crate::rgrp::discard::OnlineDiscard;
use crate::state::MountState;

/// Exclusive access to the journal, for one commit or checkpoint at a time.
struct FlushGuard<'a>(MutexGuard<'a, u64>);

impl FlushGuard<'_> {
    /// Returns whether the transaction with this number has been committed.
    fn is_durable(&self, generation: u64) -> bool {
        *self.0 >= generation
    }

    /// Records that the transaction with this number has been committed.
    fn mark_durable(&mut self, generation: u64) {
        debug_assert!(generation > *self.0, "transaction {generation} was committed after {}", *self.0);
        *self.0 = generation;
    }
}

/// Writes to this node's journal, and orders those writes against each other and against file data.
///
/// Invariants: only the holder of the `FlushGuard` commits or checkpoints, and a transaction is logged only
/// after its file data has been written, as in `data=ordered` mode.
pub struct JournalWriter {
    state: Arc<MountState>,
    online_discard: OnlineDiscard,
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
    pub(crate) fn new(state: Arc<MountState>) -> Self {
        Self {
            state,
            online_discard: OnlineDiscard::default(),
            journal: OnceLock::new(),
            durable: Mutex::default(),
            data_writes: Mutex::default(),
            data_written: Condvar::new(),
            flushes: AtomicU64::default(),
            is_checkpointing: AtomicBool::default(),
            has_thread: AtomicBool::default(),
            due: Condvar::new(),
        }
    }

    /// Assigns this node's journal, once per mount. Until then the writer refuses to write.
    pub(crate) fn assign(&self, journal: Journal) {
        assert!(self.journal.set(journal).is_ok(), "a mount has one journal");
    }

    /// This node's journal, or an error on a spectator mount.
    pub(crate) fn journal(&self) -> io::Result<&Journal> {
        self.journal.get().ok_or_else(|| io::ErrorKind::ReadOnlyFilesystem.into())
    }

    /// Takes the flush lock. It must be taken before the mutex of the in-core state.
    fn lock(&self) -> FlushGuard<'_> {
        FlushGuard(self.durable.lock())
    }

    /// Runs `checkpoint`, which must begin with a commit.
    fn checkpointing<T>(&self, checkpoint: impl FnOnce() -> T) -> T {
        self.is_checkpointing.store(true, Relaxed);
        let outcome = checkpoint();
        self.is_checkpointing.store(false, Relaxed);
        outcome
    }

    /// Whether an operation that has just completed may miss every commit until the whole journal is written in place.
    pub fn is_checkpointing(&self) -> bool {
        self.is_checkpointing.load(Relaxed)
    }

    /// Registers an operation's data writes, which delay the commit of transaction `generation`.
    pub(crate) fn begin_data_writes(&self, generation: u64) {
        *self.data_writes.lock().entry(generation).or_default() += 1;
    }

    /// Records that an operation's file data writes have ended, successfully or not, so that they no longer
    /// delay the commit of transaction `generation`.
    pub(crate) fn end_data_writes(&self, generation: u64) {
        let mut writes = self.data_writes.lock();
        if let Some(count) = writes.get_mut(&generation) {
            *count -= 1;
            if *count == 0 {
                writes.remove(&generation);
                self.data_written.notify_all();
            }
        }
    }

    /// Blocks until no data write of transaction `generation`, or of an earlier one, is in flight.
    fn wait_for_data_writes(&self, generation: u64) {
        let is_in_flight = |writes: &mut BTreeMap<u64, usize>| writes.range(..=generation).next().is_some();
        drop(self.data_written.wait_while(self.data_writes.lock(), is_in_flight));
    }

    /// Writes whole blocks at a journal position, wrapping around the ring.
    fn write(&self, position: u64, bytes: &[u8]) -> io::Result<()> {
        let mut rest = bytes;
        let blocks = (bytes.len() >> self.state.geometry.block.shift()) as u64;
        for (offset, len) in self.journal()?.byte_ranges(position, blocks) {
            let (here, more) = rest.split_at(len);
            self.state.device.write_at(here, offset)?;
            rest = more;
        }
        Ok(())
    }

    /// Flushes the device's write cache. The flush is counted before it starts.
    fn flush_device(&self) -> io::Result<()> {
        self.flushes.fetch_add(1, Relaxed);
        self.state.device.flush()
    }

    /// The number of device cache flushes started so far. If the count has risen since a write completed, a
    /// flush that covers that write has started.
    fn flush_count(&self) -> u64 {
        self.flushes.load(Relaxed)
    }

    /// Wakes the thread that flushes the journal in the background. Returns false if there is none, in which
    /// case the caller must flush the journal.
    pub(crate) fn wake_thread(&self) -> bool {
        let has_thread = self.has_thread.load(Relaxed);
        if has_thread {
            self.due.notify_one();
        }
        has_thread
    }

    /// Wakes the thread that flushes the journal in the background after the log was stopped, so that the
    /// thread exits.
    pub(crate) fn notify_stopped(&self) {
        self.due.notify_all();
    }
}
