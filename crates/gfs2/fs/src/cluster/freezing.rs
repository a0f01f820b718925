//! Cluster-wide freeze. Every node holds the freeze glock shared while it may write, and the freezing node
//! takes it exclusively. A node freezes itself before it releases the glock, and thaws when it has reacquired
//! it.

use std::sync::PoisonError;

use gfs2_format::log::FLUSH_FREEZE;
use rustix::io::Errno;

use super::{LockMode, LockName};
use crate::file_system::FileSystem;
use crate::stop::Error;

impl FileSystem {
    /// Takes the freeze glock exclusively, which freezes all other nodes until `thaw_others`.
    ///
    /// # Errors
    /// EBUSY if the file system is frozen already.
    pub(crate) fn freeze_others(&self) -> Result<(), Error> {
        let Some(locks) = &self.locks else { return Ok(()) };
        let mut core = self.core()?;
        let holding = core.held.as_mut().and_then(|held| held.all.get_mut(&LockName::FREEZE));
        let holding = holding.filter(|holding| !holding.is_changing && holding.pins == 0);
        let holding = holding.ok_or(Error::Refused(Errno::BUSY))?;
        holding.pins = 1;
        if holding.mode == Some(LockMode::Exclusive) {
            // No other node has requested the glock since the previous freeze.
            return Ok(());
        }
        holding.is_changing = true;
        drop(core);
        // Release first: two nodes that both convert from shared to exclusive would deadlock.
        let alone = locks
            .set(LockName::FREEZE, None, true)
            .and_then(|_| locks.set(LockName::FREEZE, Some(LockMode::Exclusive), true));
        alone.map_err(|errno| self.without_locks(errno))?;
        self.given(LockName::FREEZE, Some(LockMode::Exclusive))
    }

    /// Allows the freeze glock to be demoted, so that the other nodes can reacquire it and thaw.
    ///
    /// # Errors
    /// EINVAL if this node did not freeze the file system.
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

    /// Freezes this node at another node's request, and blocks until that node thaws the file system.
    pub(super) fn freeze_with_others(&self) {
        let Some(locks) = &self.locks else { return };
        // A refusal is harmless: it means that the mount is read-only or frozen already.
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
            // An error means a withdraw, which is logged where it happens.
            let _ = self.given(LockName::FREEZE, Some(LockMode::Shared));
            self.locks_changed.notify_all();
        }
    }
}
