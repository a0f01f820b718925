//! Cluster-wide freeze. Every node holds the freeze glock shared while it may write, and the freezing node
//! takes it exclusively. A node freezes itself before it releases the glock, and thaws when it has reacquired
//! it.

use rustix::io::Errno;

use super::name::{LockMode, LockName};
use super::table::GlockTable;
use super::table::acquire::Exclusive;
use crate::error::Error;
use crate::file_system::FileSystem;
use crate::transaction::gate::Closure;

impl FileSystem {
    /// Takes the freeze glock exclusively, which freezes all other nodes until `thaw_others`.
    ///
    /// # Errors
    /// EBUSY if the file system is frozen already.
    pub(crate) fn freeze_others(&self) -> Result<(), Error> {
        let Some(locks) = self.cluster.lock_module() else { return Ok(()) };
        let step: Exclusive =
            self.core()?.glocks.as_mut().map_or(Exclusive::Busy, GlockTable::try_hold_freeze);
        match step {
            Exclusive::Busy => return Err(Error::Refused(Errno::BUSY)),
            Exclusive::Held => return Ok(()),
            Exclusive::Request(_) => {}
        }
        // Release first: two nodes that both convert from shared to exclusive would deadlock.
        let exclusive = locks
            .set_mode(LockName::FREEZE, None, true)
            .and_then(|_| locks.set_mode(LockName::FREEZE, Some(LockMode::Exclusive), true));
        exclusive.map_err(|errno| self.lock_module_failed(errno))?;
        self.finish_change(LockName::FREEZE, Some(LockMode::Exclusive))
    }

    /// Allows the freeze glock to be demoted, so that the other nodes can reacquire it and thaw.
    ///
    /// # Errors
    /// EINVAL if this node did not freeze the file system.
    pub(crate) fn thaw_others(&self) -> Result<(), Error> {
        if !self.is_shared() {
            return Ok(());
        }
        if !self.core()?.glocks.as_mut().is_some_and(GlockTable::release_freeze) {
            return Err(Error::Refused(Errno::INVAL));
        }
        self.cluster.notify();
        Ok(())
    }

    /// Freezes this node at another node's request, and blocks until that node thaws the file system.
    pub(super) fn follow_remote_freeze(&self) {
        let Some(locks) = self.cluster.lock_module() else { return };
        // A refusal is harmless: it means that the mount is read-only or frozen already.
        if let Err(Error::Withdrawn(_) | Error::Disk(_)) = self.quiesce(Closure::Freeze) {
            return;
        }
        let reacquired = locks
            .set_mode(LockName::FREEZE, None, true)
            .and_then(|_| locks.set_mode(LockName::FREEZE, Some(LockMode::Shared), true));
        if let Err(errno) = reacquired {
            let is_closed = self.core_unchecked().glocks.is_none();
            if !is_closed {
                self.lock_module_failed(errno);
            }
            return;
        }
        if let Ok(mut core) = self.core() {
            core.gate.lift(Closure::Freeze);
            drop(core);
            self.notify_thawed();
            // An error means a withdraw, which is logged where it happens.
            let _ = self.finish_change(LockName::FREEZE, Some(LockMode::Shared));
            self.cluster.notify();
        }
    }
}
