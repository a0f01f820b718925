//! Stops changes and leaves a clean journal: for a freeze, a switch to read-only, and unmount.

use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;

use gfs2_format::log::{FLUSH_FREEZE, FLUSH_SHUTDOWN};
use rustix::io::Errno;
use threads::{Condvar, Mutex, thread_local};

use crate::error::Error;
use crate::file_system::FileSystem;
use crate::transaction::gate::Closure;

/// How often `quiesce` tries to bring the local statfs changes to zero while other threads keep writing. A
/// remainder is harmless.
const STATFS_SYNC_TRIES: u32 = 8;

const FREEZE_SYNC_TIMEOUT: Duration = Duration::from_secs(5);

thread_local! {
    /// Whether the current thread has a `Writer` that the write gate counts.
    static IS_WRITER: Cell<bool> = const { Cell::new(false) };
}

/// Delays a freeze of a shared mount until dropped (`sb_start_write`).
pub(crate) struct Writer<'a>(Option<&'a FileSystem>);

impl Drop for Writer<'_> {
    fn drop(&mut self) {
        let Some(fs) = self.0 else { return };
        IS_WRITER.set(false);
        if fs.core_unchecked().gate.remove_writer() {
            fs.notify_gate_changed();
        }
    }
}

impl FileSystem {
    /// Begins an operation of several transactions. Returns `None` if a shared mount is frozen or freezing.
    pub(crate) fn try_begin_write(&self) -> Result<Option<Writer<'_>>, Error> {
        if !self.is_shared() || IS_WRITER.get() {
            return Ok(Some(Writer(None)));
        }
        let is_admitted = self.core()?.gate.try_add_writer();
        IS_WRITER.set(is_admitted);
        Ok(is_admitted.then(|| Writer(Some(self))))
    }

    /// Returns whether the file system is frozen, by this node or by another.
    pub fn is_frozen(&self) -> bool {
        self.core().is_ok_and(|core| core.gate.is_frozen())
    }

    /// Freezes the file system on all nodes: the journals become clean, and writers block until `thaw`.
    ///
    /// # Errors
    /// EBUSY if it is frozen already; EROFS if it is read-only; or if it has withdrawn.
    pub fn freeze(&self) -> Result<(), Error> {
        match self.cluster.dlm() {
            Some(dlm) => self.freeze_cluster(dlm)?,
            None => self.quiesce(Closure::Freeze)?,
        }
        Ok(self.core()?.record_frozen(true)?)
    }

    /// Syncs quotas and statfs, stops accepting changes for the given reason (frozen or read-only), and marks
    /// the journal clean.
    pub(crate) fn quiesce(&self, closure: Closure) -> Result<(), Error> {
        let mut core = self.core()?;
        if core.log().is_none() {
            return Err(Error::Refused(Errno::ROFS));
        }
        core.gate.check_open().map_err(Error::Refused)?;
        if closure == Closure::Freeze && self.cluster.has_kernel_peers() {
            core = self.pause_mappings(core);
        }
        core.gate.begin_drain();
        drop(core);
        let closed = self.sync_and_close_gate(closure);
        self.core()?.gate.end_drain();
        self.notify_gate_changed();
        closed?;
        self.close_journal(match closure {
            Closure::Freeze => FLUSH_FREEZE,
            Closure::ReadOnly => FLUSH_SHUTDOWN,
        })
    }

    fn sync_and_close_gate(&self, closure: Closure) -> Result<(), Error> {
        self.wait_for_gate(|gate| !gate.has_writers())?;
        for tries_left in (0..STATFS_SYNC_TRIES).rev() {
            let is_late = !self.sync_counters(closure)?;
            let mut core = self.core()?;
            core.gate.check_open().map_err(Error::Refused)?;
            if core.statfs.is_synced() || is_late || tries_left == 0 {
                core.gate.close(closure);
                break;
            }
        }
        Ok(())
    }

    /// Syncs quotas and statfs. Returns false if a freeze cannot wait for that any longer: a frozen kernel node may
    /// hold their glocks until the thaw, in its quota daemon.
    fn sync_counters(&self, closure: Closure) -> Result<bool, Error> {
        let sync = |fs: &Self| fs.sync_quotas().and_then(|()| fs.sync_statfs());
        let may_block = closure == Closure::Freeze && self.cluster.has_kernel_peers();
        let Some(fs) = self.cluster.file_system().filter(|_| may_block) else {
            return sync(self).map(|()| true);
        };
        let is_done: Arc<(Mutex<bool>, Condvar)> = Arc::default();
        let for_thread = Arc::clone(&is_done);
        fs.queue_work(move |fs| {
            // The periodic sync repeats one that fails.
            let _ = sync(fs);
            *for_thread.0.lock() = true;
            for_thread.1.notify_all();
            Ok(())
        });
        let guard = is_done.0.lock();
        let waited = is_done.1.wait_timeout_while(guard, FREEZE_SYNC_TIMEOUT, |is_done| !*is_done);
        Ok(*waited.0)
    }

    /// Switches between read-only and read-write. Switching to read-only leaves a clean journal.
    ///
    /// # Errors
    /// EBUSY if the file system is frozen; EROFS on a spectator mount; or if it has withdrawn.
    pub fn set_read_only(&self, is_read_only: bool) -> Result<(), Error> {
        let mut core = self.core()?;
        if core.gate.is_read_only() == is_read_only {
            return Ok(());
        }
        if is_read_only {
            drop(core);
            // The caller has dropped the deletions that it could not complete.
            return self.quiesce(Closure::ReadOnly).inspect_err(|_| self.rescan_for_unlinked());
        }
        if core.log().is_none() {
            return Err(Error::Refused(Errno::ROFS));
        }
        core.gate.lift(Closure::ReadOnly);
        drop(core);
        // This node may have been the last to close an unlinked file, and could not delete it.
        self.rescan_for_unlinked();
        Ok(())
    }

    /// Ends a freeze and wakes the blocked writers.
    ///
    /// # Errors
    /// EINVAL if the file system is not frozen, or was frozen by another node; or if it has withdrawn.
    pub fn thaw(&self) -> Result<(), Error> {
        let mut core = self.core()?;
        // In one step, or another node's freeze could begin in between and find this node frozen already.
        self.release_freeze_glock(&mut core)?;
        let was_frozen = core.gate.lift(Closure::Freeze);
        core.record_frozen(false)?;
        self.resume_mappings(&mut core);
        drop(core);
        self.notify_gate_changed();
        if was_frozen { Ok(()) } else { Err(Error::Refused(Errno::INVAL)) }
    }

    /// Unmounts cleanly: syncs quotas and statfs, marks the journal clean and leaves the lockspace.
    ///
    /// # Errors
    /// If the file system has withdrawn.
    pub fn close(&self) -> Result<(), Error> {
        let closed = self.stop_writing();
        match self.cluster.dlm() {
            Some(dlm) if closed.is_ok() => dlm.leave(true),
            Some(dlm) => self.leave_for_recovery(dlm),
            None => {}
        }
        closed
    }

    fn stop_writing(&self) -> Result<(), Error> {
        if self.core()?.log().is_none() {
            return Ok(());
        }
        self.merge_replayed_journals()?;
        match self.quiesce(Closure::ReadOnly) {
            // Another thread has closed the gate, but may not have closed the journal yet.
            Err(Error::Refused(Errno::ROFS | Errno::BUSY)) => self.close_journal(FLUSH_SHUTDOWN)?,
            quiesced => quiesced?,
        }
        let mut core = self.core()?;
        core.stop_log();
        // Blocked writers now fail with EROFS.
        core.gate.lift(Closure::Freeze);
        drop(core);
        self.notify_gate_changed();
        self.journal_writer.notify_stopped();
        Ok(())
    }
}
