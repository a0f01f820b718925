//! The pool's configuration as this server has applied it, and how far the reconciler has followed.

use std::sync::Arc;
use std::time::Duration;

use gluster_engine::pool::Pool;
use threads::mpsc::Sender;
use threads::{Condvar, Mutex, MutexGuard};

use super::consensus::Committed;

/// How long a `gluster` command waits for bricks to start or stop, or for this server's files and processes
/// to match a new configuration.
pub const SETTLE_TIMEOUT: Duration = Duration::from_secs(20);

/// How many configurations Raft has delivered since startup, and how many of them this server's files and
/// processes have been updated to match.
#[derive(Debug, Default)]
struct Progress {
    published: u64,
    reconciled: u64,
}

/// Passes each version of the pool's configuration from the Raft thread to its readers, and to the
/// reconciler: the thread that updates this server's files and processes to match.
///
/// A version is visible and counted before the reconciler receives it, so `reconciled` never exceeds
/// `published`.
pub struct Configuration {
    current: Mutex<Arc<Pool>>,
    reconciler: Sender<Committed>,
    progress: Mutex<Progress>,
    progressed: Condvar,
}

impl Configuration {
    /// Starts with an empty pool configuration. Each later version is sent through `reconciler` to the thread
    /// that updates this server's files and processes to match.
    pub fn new(reconciler: Sender<Committed>) -> Self {
        Self { current: Mutex::default(), reconciler, progress: Mutex::default(), progressed: Condvar::new() }
    }

    /// A snapshot of the pool's configuration, as far as this server has applied the Raft log.
    pub fn current(&self) -> Arc<Pool> {
        Arc::clone(&self.current.lock())
    }

    /// Makes a configuration the current one, and queues it for the thread that updates this server's files
    /// and processes to match.
    pub fn publish(&self, committed: Committed) {
        *self.current.lock() = Arc::clone(&committed.pool);
        self.progress().published += 1;
        let _ = self.reconciler.send(committed);
    }

    /// How many configurations the reconciler has followed.
    pub fn reconciled(&self) -> u64 {
        self.progress().reconciled
    }

    /// Waits until the reconciler has followed more than `seen` configurations.
    pub fn wait_for_more_than(&self, seen: u64) {
        drop(self.progressed.wait_while(self.progress(), |now| now.reconciled <= seen));
    }

    pub fn record_reconciled(&self) {
        self.progress().reconciled += 1;
        self.progressed.notify_all();
    }

    /// Waits until this server's files and processes have been updated for every configuration published so
    /// far, or until [`SETTLE_TIMEOUT`].
    pub fn wait_until_reconciled(&self) {
        let progress = self.progress();
        let published = progress.published;
        self.progressed.wait_timeout_while(progress, SETTLE_TIMEOUT, |now| now.reconciled < published);
    }

    fn progress(&self) -> MutexGuard<'_, Progress> {
        self.progress.lock()
    }
}
