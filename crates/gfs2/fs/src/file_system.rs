//! The mounted file system: its parts, the mutex around its in-core state, and withdrawing.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use block::Device;
use gfs2_format::Geometry;
use rustix::io::Errno;
use threads::{Condvar, Mutex, MutexGuard};

use crate::background::Pools;
use crate::error::Error;
use crate::glock::cluster::Cluster;
use crate::inode::io_lock::InodeIoLocks;
use crate::journal::shared_recovery::ReplayedJournals;
use crate::journal::writer::JournalWriter;
use crate::lock_dlm::LockDlm;
use crate::mount::withdraw::Departure;
use crate::rgrp::discard::OnlineDiscard;
use crate::transaction::gate::WriteGate;
use crate::transaction::state::Core;
use crate::unlinked::UnlinkedInodes;

/// How often blocked threads check whether the file system has withdrawn.
pub(crate) const WITHDRAW_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// A mounted GFS2 file system, shared by all threads of the mount daemon.
///
/// Its methods correspond to system calls; the caller checks permissions. The caller also supplies the
/// background threads: `run_log_writer`, periodic calls of `tick`, and `run_delete_worker`.
///
/// Invariants: each attempt at an operation runs under one mutex, and either completes or changes nothing.
/// After corruption or a failed write, the file system withdraws: it never writes again, and every operation
/// fails.
pub struct FileSystem {
    pub(crate) device: Arc<dyn Device>,
    pub(crate) geometry: Geometry,
    pub(crate) journal_writer: JournalWriter,
    pub(crate) cluster: Cluster,
    pub(crate) io_locks: InodeIoLocks,
    pub(crate) online_discard: OnlineDiscard,
    pub(crate) replayed: ReplayedJournals,
    pub(crate) unlinked: UnlinkedInodes,
    pub(crate) departure: Departure,
    pub(crate) pools: Pools,
    core: Mutex<Core>,
    /// Used with the `core` mutex.
    gate_changed: Condvar,
    /// The reason why the file system first withdrew. Once it is set, locking the in-core state with `core`
    /// fails.
    withdrawn: OnceLock<String>,
}

impl FileSystem {
    /// Creates a file system that can only read: it has no journal, no glocks and an empty cache.
    pub(crate) fn new(device: Arc<dyn Device>, geometry: Geometry, memory_bytes: u64) -> Self {
        let blocks_max = (memory_bytes >> geometry.block.shift()).max(1024) as usize;
        Self {
            device,
            core: Mutex::new(Core::new(geometry.clone(), blocks_max)),
            geometry,
            journal_writer: JournalWriter::default(),
            cluster: Cluster::default(),
            io_locks: InodeIoLocks::default(),
            online_discard: OnlineDiscard::default(),
            replayed: ReplayedJournals::default(),
            unlinked: UnlinkedInodes::default(),
            departure: Departure::default(),
            pools: Pools::default(),
            gate_changed: Condvar::new(),
            withdrawn: OnceLock::new(),
        }
    }

    /// Locks the in-core state. Fails after a withdraw.
    pub(crate) fn core(&self) -> Result<MutexGuard<'_, Core>, Error> {
        self.check_not_withdrawn()?;
        Ok(self.core.lock())
    }

    /// Locks the in-core state even after a withdraw, for bookkeeping that must not fail.
    pub(crate) fn core_unchecked(&self) -> MutexGuard<'_, Core> {
        self.core.lock()
    }

    /// Blocks until `is_ready` holds for the write gate.
    pub(crate) fn wait_for_gate(&self, is_ready: impl Fn(&WriteGate) -> bool) -> Result<(), Error> {
        let mut core = self.core()?;
        while !is_ready(&core.gate) {
            core = self.gate_changed.wait_timeout(core, WITHDRAW_POLL_INTERVAL).0;
            self.check_not_withdrawn()?;
        }
        Ok(())
    }

    /// Wakes the threads in `wait_for_gate`.
    pub(crate) fn notify_gate_changed(&self) {
        self.gate_changed.notify_all();
    }

    /// Returns whether this is a cluster mount, which other nodes may use at the same time.
    pub fn is_shared(&self) -> bool {
        self.cluster.dlm().is_some()
    }

    /// The reason for the withdraw, if corruption or an I/O or lock failure has stopped the file system.
    pub fn withdrawn(&self) -> Option<&str> {
        self.withdrawn.get().map(String::as_str)
    }

    pub(crate) fn check_not_withdrawn(&self) -> Result<(), Error> {
        self.withdrawn.get().map_or(Ok(()), |why| Err(Error::Withdrawn(why.clone())))
    }

    /// Stops the file system permanently and returns the error to report. The disk stays as of the last
    /// commit, and the next mount replays the journal.
    #[cold]
    pub(crate) fn withdraw(&self, why: String) -> Error {
        if self.cluster.dlm().is_some_and(LockDlm::has_left) {
            // An unmount has cut off a background thread.
            return Error::Withdrawn(self.withdrawn.get().cloned().unwrap_or(why));
        }
        if self.withdrawn.set(why.clone()).is_ok() {
            tracing::error!(why, "GFS2 withdraws; unmount it and run fsck.gfs2");
        }
        Error::Withdrawn(self.withdrawn.get().cloned().unwrap_or(why))
    }

    /// Withdraws the file system because the lock manager failed, which invalidates all glocks.
    pub(crate) fn lock_module_failed(&self, errno: Errno) -> Error {
        self.withdraw(if errno == Errno::SHUTDOWN {
            "this node was evicted from the cluster and has lost its locks".to_owned()
        } else {
            format!("the cluster's lock manager failed: {errno}")
        })
    }
}

impl std::fmt::Debug for FileSystem {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("FileSystem").field("withdrawn", &self.withdrawn).finish_non_exhaustive()
    }
}
