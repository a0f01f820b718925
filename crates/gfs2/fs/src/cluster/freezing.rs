//! Freezing it on all nodes. All share a lock as long as they may write; whoever freezes it has that for himself alone. Who gives it away has frozen it
//! on his node before, and goes on when he gets it back.

use std::sync::PoisonError;

use gfs2_format::log::FLUSH_FREEZE;
use rustix::io::Errno;

use super::{LockMode, LockName};
use crate::file_system::FileSystem;
use crate::stop::Error;

impl FileSystem {
    /// Has all other nodes freeze it, until `thaw_others`.
    ///
    /// # Errors
    /// EBUSY where somebody has done so already.
    pub(crate) fn freeze_others(&self) -> Result<(), Error> {
        let Some(locks) = &self.locks else { return Ok(()) };
        let mut core = self.core()?;
        let holding = core.held.as_mut().and_then(|held| held.all.get_mut(&LockName::FREEZE));
        let holding = holding.filter(|holding| !holding.is_changing && holding.pins == 0);
        let holding = holding.ok_or(Error::Refused(Errno::BUSY))?;
        holding.pins = 1;
        if holding.mode == Some(LockMode::Exclusive) {
            // Nobody has asked for it since the last time.
            return Ok(());
        }
        holding.is_changing = true;
        drop(core);
        // Two who both keep what they share, and want it alone, would wait for ever.
        let alone = locks
            .set(LockName::FREEZE, None, true)
            .and_then(|_| locks.set(LockName::FREEZE, Some(LockMode::Exclusive), true));
        alone.map_err(|errno| self.without_locks(errno))?;
        self.given(LockName::FREEZE, Some(LockMode::Exclusive))
    }

    /// The others go on as soon as they ask.
    ///
    /// # Errors
    /// EINVAL where this node has not frozen them.
    pub(crate) fn thaw_others(&self) -> Result<(), Error> {
        if self.locks.is_none() {
            return Ok(());
        }
        let mut core = self.core()?;
        let holding = core.held.as_mut().and_then(|held| held.all.get_mut(&LockName::FREEZE));
        let holding = holding.filter(|holding| !holding.is_changing && holding.pins > 0);
        holding.ok_or(Error::Refused(Errno::INVAL))?.pins = 0;
        drop(core);
        self.locks_changed.notify_all();
        Ok(())
    }

    /// Another node freezes it: nothing changes here until that is over.
    pub(super) fn freeze_with_others(&self) {
        let Some(locks) = &self.locks else { return };
        // Refused where nothing can change anyway.
        if let Err(Error::Withdrawn(_) | Error::Disk(_)) =
            self.stop_changes(FLUSH_FREEZE, |core| &mut core.is_frozen)
        {
            return;
        }
        let back = locks
            .set(LockName::FREEZE, None, true)
            .and_then(|_| locks.set(LockName::FREEZE, Some(LockMode::Shared), true));
        if let Err(errno) = back {
            let is_closed = self.core.lock().unwrap_or_else(PoisonError::into_inner).held.is_none();
            if !is_closed {
                self.without_locks(errno);
            }
            return;
        }
        if let Ok(mut core) = self.core() {
            core.is_frozen = false;
            drop(core);
            self.thawed.notify_all();
            // Withdrawn, it says so elsewhere.
            let _ = self.given(LockName::FREEZE, Some(LockMode::Shared));
            self.locks_changed.notify_all();
        }
    }
}
