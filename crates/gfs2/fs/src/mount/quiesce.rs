//! Stops changes and leaves a clean journal: for a freeze, a switch to read-only, and unmount.

use gfs2_format::log::{FLUSH_FREEZE, FLUSH_SHUTDOWN};
use rustix::io::Errno;

use crate::error::Error;
use crate::file_system::FileSystem;
use crate::transaction::gate::Closure;

/// How often `quiesce` tries to bring the local statfs changes to zero while other threads keep writing. A
/// remainder is harmless.
const STATFS_SYNC_TRIES: u32 = 8;

impl FileSystem {
    /// Returns whether the file system is frozen, by this node or by another.
    pub fn is_frozen(&self) -> bool {
        self.core().is_ok_and(|core| core.gate.is_frozen())
    }

    /// Freezes the file system on all nodes: the journals become clean, and writers block until `thaw`.
    ///
    /// # Errors
    /// EBUSY if it is frozen already; EROFS if it is read-only; or if it has withdrawn.
    pub fn freeze(&self) -> Result<(), Error> {
        self.freeze_others()?;
        if let Err(why) = self.quiesce(Closure::Freeze) {
            self.thaw_others()?;
            return Err(why);
        }
        Ok(self.core()?.record_frozen(true)?)
    }

    /// Syncs quotas and statfs, stops accepting changes for the given reason (frozen or read-only), and marks
    /// the journal clean.
    pub(crate) fn quiesce(&self, closure: Closure) -> Result<(), Error> {
        for tries_left in (0..STATFS_SYNC_TRIES).rev() {
            let mut core = self.core()?;
            if core.log().is_none() {
                return Err(Error::Refused(Errno::ROFS));
            }
            core.gate.check_open().map_err(Error::Refused)?;
            if core.statfs.is_synced() || tries_left == 0 {
                core.gate.close(closure);
                break;
            }
            drop(core);
            self.sync_quotas()?;
            self.sync_statfs()?;
        }
        self.close_journal(match closure {
            Closure::Freeze => FLUSH_FREEZE,
            Closure::ReadOnly => FLUSH_SHUTDOWN,
        })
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
            return self.quiesce(Closure::ReadOnly);
        }
        if core.log().is_none() {
            return Err(Error::Refused(Errno::ROFS));
        }
        core.gate.lift(Closure::ReadOnly);
        Ok(())
    }

    /// Ends a freeze and wakes the blocked writers.
    ///
    /// # Errors
    /// EINVAL if the file system is not frozen, or was frozen by another node; or if it has withdrawn.
    pub fn thaw(&self) -> Result<(), Error> {
        self.thaw_others()?;
        let mut core = self.core()?;
        let was_frozen = core.gate.lift(Closure::Freeze);
        core.record_frozen(false)?;
        drop(core);
        self.notify_thawed();
        if was_frozen { Ok(()) } else { Err(Error::Refused(Errno::INVAL)) }
    }

    /// Unmounts cleanly: syncs quotas and statfs, marks the journal clean and releases all glocks.
    ///
    /// # Errors
    /// If the file system has withdrawn.
    pub fn close(&self) -> Result<(), Error> {
        let mut core = self.core()?;
        if core.log().is_none() {
            return Ok(());
        }
        core.gate.lift(Closure::Freeze);
        let is_read_only = core.gate.is_read_only();
        drop(core);
        self.notify_thawed();
        if !is_read_only {
            self.sync_quotas()?;
            self.sync_statfs()?;
            self.close_journal(FLUSH_SHUTDOWN)?;
        }
        self.core()?.stop_log();
        self.journal_writer.notify_stopped();
        self.release_all_glocks()
    }
}
