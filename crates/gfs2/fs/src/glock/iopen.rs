//! Takes the iopen glock of an unlinked inode exclusively, so that it can be deleted.

use std::time::Duration;

use threads::Instant;

use super::name::{LockMode, LockName};
use super::table::acquire::Exclusive;
use crate::error::Error;
use crate::glock::manager::GlockManager;
use crate::lock_dlm::EMPTY_LVB;

/// The node that keeps an iopen glock from being taken exclusively.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum IopenBusy {
    /// An operation of this node holds the glock, or its mode is changing. No other node has been notified.
    Local,
    /// Another node holds the glock, and has been sent a blocking callback.
    Remote,
}

impl GlockManager {
    /// Tries to take the iopen glock of an unlinked inode exclusively, which proves that no node has it open.
    /// After a success, call `release_iopen`.
    ///
    /// The request is never queued, because it would block the users of a later inode at that address. A node
    /// that is in its way gets a blocking callback, and tries the deletion itself once it has released the glock.
    pub(crate) fn try_lock_iopen_exclusive(&self, ino: u64) -> Result<Result<(), IopenBusy>, Error> {
        let Some(dlm) = self.state.dlm() else { return Ok(Ok(())) };
        let name = LockName::iopen(ino);
        let before = match self.with_table(|glocks| glocks.try_hold_iopen(name))? {
            Exclusive::Busy => return Ok(Err(IopenBusy::Local)),
            Exclusive::Held => return Ok(Ok(())),
            Exclusive::Request(before) => before,
        };
        let is_granted =
            dlm.try_lock(name, LockMode::Exclusive).map_err(|errno| self.state.lock_module_failed(errno))?;
        if !is_granted && before.is_some() {
            // Leave the way clear for the node that closes the file last.
            dlm.unlock(name).map_err(|errno| self.state.lock_module_failed(errno))?;
        }
        let granted = is_granted.then_some(LockMode::Exclusive);
        self.with_table(|glocks| {
            glocks.finish_promote(name, LockMode::Exclusive, granted, Instant::now(), Duration::ZERO)
        })?;
        self.notify();
        Ok(if is_granted { Ok(()) } else { Err(IopenBusy::Remote) })
    }

    /// Gives up the exclusive iopen glock after a deletion, so that any node can reuse the address.
    pub(crate) fn release_iopen(&self, ino: u64) -> Result<(), Error> {
        let Some(dlm) = self.state.dlm() else { return Ok(()) };
        let name = LockName::iopen(ino);
        let target = self.with_table(|glocks| glocks.begin_release_iopen(name))?;
        dlm.demote(&[(name, target, EMPTY_LVB)]).map_err(|errno| self.state.lock_module_failed(errno))?;
        self.with_table(|glocks| glocks.finish_change(name, target))?;
        self.notify();
        Ok(())
    }
}
