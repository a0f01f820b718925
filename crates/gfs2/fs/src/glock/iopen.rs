//! Takes the iopen glock of an unlinked inode exclusively, so that it can be deleted.

use std::sync::MutexGuard;

use rustix::io::Errno;

use super::holder::GlockHolders;
use super::name::{LockMode, LockName};
use super::table::acquire::Exclusive;
use super::table::demote::Demotion;
use crate::error::Error;
use crate::file_system::FileSystem;
use crate::transaction::state::Core;

impl FileSystem {
    /// Tries to take the iopen glock of an unlinked inode exclusively, which proves that no node has it open.
    /// If that returns `None`, retry after `lock_granted` is called for the glock.
    pub(crate) fn try_lock_iopen_exclusive(&self, ino: u64) -> Result<Option<GlockHolders<'_>>, Error> {
        let mut holders: GlockHolders<'_> = GlockHolders::empty(self);
        let Some(locks) = self.cluster.lock_module() else { return Ok(Some(holders)) };
        let name: LockName = LockName::iopen(ino);
        let mut core: MutexGuard<'_, Core> = self.core()?;
        let Some(glocks) = core.glocks.as_mut() else { return Ok(None) };
        let previous: Option<LockMode> = match glocks.try_hold_iopen(name) {
            Exclusive::Busy => return Ok(None),
            Exclusive::Held => {
                holders.add(name);
                return Ok(Some(holders));
            }
            Exclusive::Request(previous) => previous,
        };
        drop(core);
        let requested: Result<(), Errno> = previous
            .map_or(Ok(true), |_| locks.set_mode(name, None, true))
            .and_then(|_| locks.lock_async(name));
        requested.map(|()| None).map_err(|errno| self.lock_module_failed(errno))
    }

    /// Records that the lock manager has granted an exclusive request made by `LockModule::lock_async`.
    pub fn lock_granted(&self, name: LockName) {
        if let Some(glocks) = self.core_unchecked().glocks.as_mut() {
            glocks.finish_async(name);
        }
        self.cluster.notify();
    }

    /// Gives up the exclusive iopen glock of an inode that has been freed, so that any node can reuse its
    /// address.
    pub(crate) fn release_iopen(&self, ino: u64) -> Result<(), Error> {
        let Some(locks) = self.cluster.lock_module() else { return Ok(()) };
        let name: LockName = LockName::iopen(ino);
        let demotion: Option<Demotion> =
            self.core()?.glocks.as_mut().and_then(|glocks| glocks.begin_release_iopen(name));
        let Some(Demotion { target, .. }) = demotion else { return Ok(()) };
        locks.set_mode(name, target, true).map_err(|errno| self.lock_module_failed(errno))?;
        self.finish_change(name, target)?;
        self.cluster.notify();
        Ok(())
    }
}
