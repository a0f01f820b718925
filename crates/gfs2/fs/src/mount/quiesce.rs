//! Stops changes and leaves a clean journal: for a freeze, a switch to read-only, and unmount.

use std::sync::Arc;
use std::time::Duration;

use gfs2_format::log::{FLUSH_FREEZE, FLUSH_SHUTDOWN};
use rustix::io::Errno;
use threads::{Condvar, Mutex};

use crate::background::Background;
use crate::error::Error;
use crate::glock::manager::GlockManager;
use crate::glock::name::LockMode;
use crate::journal::shared_recovery::Recovery;
use crate::journal::writer::JournalWriter;
use crate::lock_dlm::LockDlm;
use crate::quota::sync::sync_all_usage;
use crate::state::MountState;
use crate::statfs::sync::sync_statfs;
use crate::transaction::gate::Closure;
use crate::transaction::run::Runner;
use crate::unlinked::UnlinkedInodes;

/// How often `quiesce` tries to bring the local statfs changes to zero while other threads keep writing. A
/// remainder is harmless.
const STATFS_SYNC_TRIES: u32 = 8;

const FREEZE_SYNC_TIMEOUT: Duration = Duration::from_secs(5);

/// Closes and opens the write gate, and leaves a clean journal while it is closed.
pub struct Quiescer<'a> {
    state: &'a MountState,
    journal: &'a JournalWriter,
    glocks: &'a GlockManager,
    recovery: &'a Recovery,
    unlinked: &'a UnlinkedInodes,
    background: &'a Background,
    runner: Runner<'a>,
}

impl<'a> Quiescer<'a> {
    pub(crate) fn new(
        state: &'a MountState,
        journal: &'a JournalWriter,
        glocks: &'a GlockManager,
        recovery: &'a Recovery,
        unlinked: &'a UnlinkedInodes,
        background: &'a Background,
        runner: Runner<'a>,
    ) -> Self {
        Self { state, journal, glocks, recovery, unlinked, background, runner }
    }

    /// Freezes the file system on all nodes: the journals become clean, and writers block until `thaw`.
    ///
    /// # Errors
    /// EBUSY if it is frozen already; EROFS if it is read-only.
    pub fn freeze(&self) -> Result<(), Error> {
        match self.state.dlm() {
            Some(dlm) => self.freeze_cluster(dlm)?,
            None => self.quiesce(Closure::Freeze)?,
        }
        Ok(self.state.core()?.record_frozen(true)?)
    }

    /// Syncs quotas and statfs, stops accepting changes for the given reason (frozen or read-only), and marks
    /// the journal clean.
    fn quiesce(&self, closure: Closure) -> Result<(), Error> {
        let mut core = self.state.core()?;
        if core.log().is_none() {
            return Err(Error::Refused(Errno::ROFS));
        }
        core.gate.check_open().map_err(Error::Refused)?;
        if closure == Closure::Freeze && self.state.has_kernel_peers() {
            core = self.glocks.pause_mappings(core);
        }
        core.gate.begin_drain();
        drop(core);
        let closed = self.sync_and_close_gate(closure);
        self.state.core()?.gate.end_drain();
        self.state.notify_gate_changed();
        closed?;
        self.journal.close_journal(match closure {
            Closure::Freeze => FLUSH_FREEZE,
            Closure::ReadOnly => FLUSH_SHUTDOWN,
        })
    }

    fn sync_and_close_gate(&self, closure: Closure) -> Result<(), Error> {
        self.state.wait_for_gate(|gate| !gate.has_writers())?;
        for tries_left in (0..STATFS_SYNC_TRIES).rev() {
            let is_late = !self.sync_counters(closure)?;
            let mut core = self.state.core()?;
            core.gate.check_open().map_err(Error::Refused)?;
            if core.statfs.is_synced() || is_late || tries_left == 0 {
                core.gate.close_drained(closure);
                break;
            }
        }
        Ok(())
    }

    /// Syncs quotas and statfs. Returns false if a freeze cannot wait for that any longer: a frozen kernel node may
    /// hold their glocks until the thaw, in its quota daemon.
    fn sync_counters(&self, closure: Closure) -> Result<bool, Error> {
        let sync = |runner: &Runner<'_>, glocks: &GlockManager| {
            sync_all_usage(runner).and_then(|()| sync_statfs(runner, glocks))
        };
        if closure != Closure::Freeze || !self.state.has_kernel_peers() {
            return sync(&self.runner, self.glocks).map(|()| true);
        }
        let is_done: Arc<(Mutex<bool>, Condvar)> = Arc::default();
        let for_thread = Arc::clone(&is_done);
        self.background.queue_work(move |fs| {
            // The periodic sync repeats one that fails.
            let _ = sync(&fs.runner(), fs.glocks());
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
    /// EBUSY if the file system is frozen; EROFS on a spectator mount.
    pub fn set_read_only(&self, is_read_only: bool) -> Result<(), Error> {
        let mut core = self.state.core()?;
        if core.gate.is_read_only() == is_read_only {
            return Ok(());
        }
        if is_read_only {
            drop(core);
            // The caller has dropped the deletions that it could not complete.
            return self.quiesce(Closure::ReadOnly).inspect_err(|_| self.unlinked.rescan());
        }
        if core.log().is_none() {
            return Err(Error::Refused(Errno::ROFS));
        }
        core.gate.lift(Closure::ReadOnly);
        drop(core);
        // This node may have been the last to close an unlinked file, and could not delete it.
        self.unlinked.rescan();
        Ok(())
    }

    /// Ends a freeze and wakes the blocked writers.
    ///
    /// # Errors
    /// EINVAL if the file system is not frozen, or was frozen by another node.
    pub fn thaw(&self) -> Result<(), Error> {
        let mut core = self.state.core()?;
        // In one step, or another node's freeze could begin in between and find this node frozen already.
        self.glocks.release_freeze_glock(&mut core)?;
        let was_frozen = core.gate.lift(Closure::Freeze);
        core.record_frozen(false)?;
        self.glocks.resume_mappings(&mut core);
        drop(core);
        self.state.notify_gate_changed();
        if was_frozen { Ok(()) } else { Err(Error::Refused(Errno::INVAL)) }
    }

    /// Syncs quotas and statfs, marks the journal clean, and refuses all further changes.
    pub(crate) fn stop_writing(&self) -> Result<(), Error> {
        if self.state.core()?.log().is_none() {
            return Ok(());
        }
        self.recovery.merge_replayed_journals()?;
        match self.quiesce(Closure::ReadOnly) {
            // Another thread has closed the gate, but may not have closed the journal yet.
            Err(Error::Refused(Errno::ROFS | Errno::BUSY)) => self.journal.close_journal(FLUSH_SHUTDOWN)?,
            quiesced => quiesced?,
        }
        let mut core = self.state.core()?;
        core.stop_log();
        // Blocked writers now fail with EROFS.
        core.gate.lift(Closure::Freeze);
        drop(core);
        self.state.notify_gate_changed();
        self.journal.notify_stopped();
        Ok(())
    }

    /// Freezes this node and then all others, until `release_freeze_glock`.
    ///
    /// # Errors
    /// EBUSY if the file system is frozen already; EROFS if it is read-only.
    fn freeze_cluster(&self, dlm: &LockDlm) -> Result<(), Error> {
        let before = self.glocks.begin_freeze()?;
        let epoch = dlm.recovered_epoch();
        if let Err(why) = self.recovery.merge_replayed_journals().and_then(|()| self.quiesce(Closure::Freeze))
        {
            self.glocks.settle_freeze_glock(&mut *self.state.core()?, before);
            return Err(why);
        }
        if before != Some(LockMode::Exclusive) {
            self.glocks.relock_freeze_glock(dlm, LockMode::Exclusive)?;
        }
        if dlm.has_kernel_peers() || epoch.is_none() || dlm.recovered_epoch() != epoch {
            // A node may have failed or withdrawn before it was frozen.
            self.recovery.wait_for_clean_journals(dlm)?;
        }
        self.glocks.finish_freeze_glock(LockMode::Exclusive)
    }

    /// Freezes this node at another node's request, and blocks until that node thaws the file system.
    pub(crate) fn follow_remote_freeze(&self) -> Result<(), Error> {
        let Some(dlm) = self.state.dlm() else { return Ok(()) };
        self.recovery.merge_replayed_journals()?;
        match self.quiesce(Closure::Freeze) {
            Err(Error::Refused(_)) => {
                // A read-only mount must not become writable during the freeze either.
                self.state.core()?.gate.close(Closure::Freeze);
                self.journal.close_journal(FLUSH_FREEZE)?;
            }
            quiesced => quiesced?,
        }
        self.glocks.relock_freeze_glock(dlm, LockMode::Shared)?;
        let mut core = self.state.core()?;
        core.gate.lift(Closure::Freeze);
        self.glocks.resume_mappings(&mut core);
        self.glocks.settle_freeze_glock(&mut core, Some(LockMode::Shared));
        drop(core);
        self.state.notify_gate_changed();
        Ok(())
    }
}
