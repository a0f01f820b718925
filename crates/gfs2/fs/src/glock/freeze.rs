//! Cluster-wide freeze. Every node holds the freeze glock shared while it may write, and the freezing node
//! takes it exclusively. A node freezes itself before it releases the glock, and thaws when it has reacquired
//! it.

use std::sync::PoisonError;

use gfs2_format::log::FLUSH_FREEZE;
use rustix::io::Errno;

use super::{LockMode, LockName};
use crate::error::Error;
use crate::file_system::FileSystem;

impl FileSystem {
    /// Takes the freeze glock exclusively, which freezes all other nodes until `thaw_others`.
    ///
    /// # Errors
    /// EBUSY if the file system is frozen already.
    pub(crate) fn freeze_others(&self) -> Result<(), Error> {
        let Some(locks) = &self.lock_module else { return Ok(()) };
        let mut core = self.core()?;
        let glock = core.glocks.as_mut().and_then(|glocks| glocks.glocks.get_mut(&LockName::FREEZE));
        let glock = glock.filter(|glock| !glock.is_changing && glock.holders == 0);
        let glock = glock.ok_or(Error::Refused(Errno::BUSY))?;
        glock.holders = 1;
        if glock.mode == Some(LockMode::Exclusive) {
            // No other node has requested the glock since the previous freeze.
            return Ok(());
        }
        glock.is_changing = true;
        drop(core);
        // Release first: two nodes that both convert from shared to exclusive would deadlock.
        let exclusive = locks
            .set_mode(LockName::FREEZE, None, true)
            .and_then(|_| locks.set_mode(LockName::FREEZE, Some(LockMode::Exclusive), true));
        exclusive.map_err(|errno| self.lock_module_failed(errno))?;
        self.finish_demote(LockName::FREEZE, Some(LockMode::Exclusive))
    }

    /// Allows the freeze glock to be demoted, so that the other nodes can reacquire it and thaw.
    ///
    /// # Errors
    /// EINVAL if this node did not freeze the file system.
    pub(crate) fn thaw_others(&self) -> Result<(), Error> {
        if self.lock_module.is_none() {
            return Ok(());
        }
        let mut core = self.core()?;
        let glock = core.glocks.as_mut().and_then(|glocks| glocks.glocks.get_mut(&LockName::FREEZE));
        let glock = glock.filter(|glock| !glock.is_changing && glock.holders > 0);
        glock.ok_or(Error::Refused(Errno::INVAL))?.holders = 0;
        drop(core);
        self.glocks_changed.notify_all();
        Ok(())
    }

    /// Freezes this node at another node's request, and blocks until that node thaws the file system.
    pub(super) fn follow_remote_freeze(&self) {
        let Some(locks) = &self.lock_module else { return };
        // A refusal is harmless: it means that the mount is read-only or frozen already.
        if let Err(Error::Withdrawn(_) | Error::Disk(_)) =
            self.quiesce(FLUSH_FREEZE, |core| &mut core.is_frozen)
        {
            return;
        }
        let reacquired = locks
            .set_mode(LockName::FREEZE, None, true)
            .and_then(|_| locks.set_mode(LockName::FREEZE, Some(LockMode::Shared), true));
        if let Err(errno) = reacquired {
            let is_closed = self.core.lock().unwrap_or_else(PoisonError::into_inner).glocks.is_none();
            if !is_closed {
                self.lock_module_failed(errno);
            }
            return;
        }
        if let Ok(mut core) = self.core() {
            core.is_frozen = false;
            drop(core);
            self.thawed.notify_all();
            // An error means a withdraw, which is logged where it happens.
            let _ = self.finish_demote(LockName::FREEZE, Some(LockMode::Shared));
            self.glocks_changed.notify_all();
        }
    }
}
