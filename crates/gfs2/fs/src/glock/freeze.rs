//! Cluster-wide freeze. Every node holds the freeze glock while it may write: it freezes itself before it
//! releases the glock, and thaws when it has reacquired it. The freezing node takes the glock exclusively.

use std::time::Duration;

use rustix::io::Errno;
use threads::Instant;

use super::name::{LockMode, LockName};
use super::table::GlockTable;
use super::table::acquire::Exclusive;
use crate::error::Error;
use crate::glock::manager::GlockManager;
use crate::lock_dlm::LockDlm;
use crate::transaction::state::Core;

impl GlockManager {
    /// Takes the freeze glock shared for a mount, which waits while the file system is frozen. No freeze can
    /// begin until `release_freeze_glock`.
    pub(crate) fn hold_freeze_glock(&self, dlm: &LockDlm) -> Result<(), Error> {
        self.with_table(GlockTable::begin_freeze)?;
        self.relock_freeze_glock(dlm, LockMode::Shared)?;
        self.finish_freeze_glock(LockMode::Shared)
    }

    /// Allows the freeze glock to be demoted, so that other nodes can thaw, or freeze this one.
    ///
    /// # Errors
    /// EINVAL if the mount is shared, and this node does not hold the glock.
    pub(crate) fn release_freeze_glock(&self, core: &mut Core) -> Result<(), Error> {
        if core.glocks.as_mut().is_some_and(|glocks| !glocks.release_freeze()) {
            return Err(Error::Refused(Errno::INVAL));
        }
        self.notify();
        Ok(())
    }

    /// Releases the glock first: two nodes that both convert from shared to exclusive would deadlock.
    pub(crate) fn relock_freeze_glock(&self, dlm: &LockDlm, mode: LockMode) -> Result<(), Error> {
        let relocked = dlm.unlock(LockName::FREEZE).and_then(|()| dlm.lock(LockName::FREEZE, mode));
        relocked.map_err(|errno| self.state.lock_module_failed(errno))
    }

    pub(crate) fn finish_freeze_glock(&self, mode: LockMode) -> Result<(), Error> {
        self.with_table(|glocks| {
            glocks.finish_promote(LockName::FREEZE, mode, Some(mode), Instant::now(), Duration::ZERO)
        })
    }

    /// Marks the freeze glock as changing for a freeze by this node, and returns its mode.
    ///
    /// # Errors
    /// EBUSY if the file system is frozen already.
    pub(crate) fn begin_freeze(&self) -> Result<Option<LockMode>, Error> {
        match self.with_table(GlockTable::begin_freeze)? {
            Exclusive::Request(before) => Ok(before),
            Exclusive::Held | Exclusive::Busy => Err(Error::Refused(Errno::BUSY)),
        }
    }

    /// Ends a change of the freeze glock that leaves it in `mode`, without a holder.
    pub(crate) fn settle_freeze_glock(&self, core: &mut Core, mode: Option<LockMode>) {
        core.glocks.iter_mut().for_each(|glocks| glocks.finish_change(LockName::FREEZE, mode));
        self.notify();
    }
}
