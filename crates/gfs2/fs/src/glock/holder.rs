//! Acquires glocks, and tracks the holders that keep them from being demoted.

use std::sync::MutexGuard;
use std::time::Duration;

use rustix::io::Errno;

use super::cluster::LockModule;
use super::name::{LockKind, LockMode, LockName, RequiredGlocks};
use super::table::GlockTable;
use super::table::acquire::{Acquire, Exclusive};
use super::thread::{add_thread_holder, is_held_by_thread, remove_thread_holder};
use crate::error::Error;
use crate::file_system::{FileSystem, WITHDRAW_POLL_INTERVAL};
use crate::transaction::state::Core;

/// The delay before retrying the lookup of an inode that another node is deleting.
const IOPEN_RETRY_DELAY: Duration = Duration::from_millis(1);

/// Keeps a set of glocks from being demoted until dropped (`struct gfs2_holder`). Must be dropped on the
/// thread that acquired it.
pub(crate) struct GlockHolders<'a> {
    fs: &'a FileSystem,
    names: Vec<LockName>,
}

impl Drop for GlockHolders<'_> {
    fn drop(&mut self) {
        if self.names.is_empty() {
            return;
        }
        let mut core = self.fs.core_unchecked();
        let mut has_waiters = false;
        for name in self.names.drain(..) {
            remove_thread_holder(name);
            has_waiters |= core.glocks.as_mut().is_some_and(|glocks| glocks.release_holders(name, 1));
        }
        drop(core);
        if has_waiters {
            self.fs.cluster.notify();
        }
    }
}

impl<'a> GlockHolders<'a> {
    pub(super) fn empty(fs: &'a FileSystem) -> Self {
        Self { fs, names: Vec::new() }
    }

    /// Takes ownership of a holder that the caller has already counted in the glock.
    pub(super) fn add(&mut self, name: LockName) {
        add_thread_holder(name);
        self.names.push(name);
    }
}

/// Reserves an exclusive glock for the recovery thread, excluding all other local threads until dropped.
pub(crate) struct RecoveryHolder<'a> {
    fs: &'a FileSystem,
    name: LockName,
}

impl Drop for RecoveryHolder<'_> {
    fn drop(&mut self) {
        let mut core = self.fs.core_unchecked();
        if let Some(glocks) = core.glocks.as_mut() {
            glocks.end_reservation(self.name);
        }
        drop(core);
        self.fs.cluster.notify();
    }
}

impl FileSystem {
    /// Acquires a glock exclusively and excludes all other local threads from it, even though it is cached.
    /// Only for journal recovery, during which other threads must not read the blocks that it protects.
    pub(crate) fn acquire_for_recovery(&self, name: LockName) -> Result<RecoveryHolder<'_>, Error> {
        let holder = || Ok(RecoveryHolder { fs: self, name });
        let Some(locks) = self.cluster.lock_module() else { return holder() };
        let mut core: MutexGuard<'_, Core> = self.core()?;
        loop {
            self.check_not_withdrawn()?;
            // The file system is being unmounted.
            let Some(glocks) = core.glocks.as_mut() else { return holder() };
            let before: Option<LockMode> = match glocks.try_reserve(name) {
                Exclusive::Held => return holder(),
                Exclusive::Busy => {
                    core = self.wait_for_glock_change(core);
                    continue;
                }
                Exclusive::Request(before) => before,
            };
            drop(core);
            let granted: Option<LockMode> = self
                .promote(locks, name, LockMode::Exclusive, before)
                .map_err(|errno| self.lock_module_failed(errno))?;
            core = self.core()?;
            if core.glocks.as_mut().is_none_or(|glocks| glocks.finish_reserve(name, granted)) {
                return holder();
            }
        }
    }

    /// Acquires the required glocks in lock order and holds them until the result is dropped. Does nothing
    /// unless the mount is shared.
    pub(crate) fn acquire_glocks(&self, required: &RequiredGlocks) -> Result<GlockHolders<'_>, Error> {
        let mut holders = GlockHolders::empty(self);
        if self.is_shared() {
            self.release_reply_glocks();
            for (name, mode) in required {
                if self.acquire(*name, *mode)? {
                    holders.add(*name);
                }
            }
        }
        Ok(holders)
    }

    /// Acquires the glock of inode `ino` and holds it until the result is dropped.
    pub(crate) fn acquire_inode_glock(&self, ino: u64, mode: LockMode) -> Result<GlockHolders<'_>, Error> {
        self.acquire_glocks(&RequiredGlocks::from([(LockName::inode(ino), mode)]))
    }

    /// Acquires one glock and adds a holder to it. Returns false for the iopen glock of an inode that another
    /// node is deleting; the retried operation then finds that the name is gone.
    fn acquire(&self, name: LockName, mode: LockMode) -> Result<bool, Error> {
        let locks: &dyn LockModule = self.cluster.lock_module().expect("the mount is shared");
        let is_own: bool = is_held_by_thread(name);
        let mut core: MutexGuard<'_, Core> = self.core()?;
        loop {
            self.check_not_withdrawn()?;
            let Some(glocks) = core.glocks.as_mut() else { return Ok(true) };
            match glocks.try_hold(name, mode, is_own) {
                Acquire::Held => return Ok(true),
                Acquire::BeingDeleted => {
                    drop(core);
                    std::thread::sleep(IOPEN_RETRY_DELAY);
                    return Ok(false);
                }
                Acquire::Wait => {
                    core = self.wait_for_glock_change(core);
                    continue;
                }
                Acquire::Promote => {}
            }
            if !locks.is_recovered() {
                // Wait without marking the glock as changing, because recovery may need it.
                drop(core);
                locks.wait_for_recovery();
                core = self.core()?;
                continue;
            }
            let before: Option<LockMode> = glocks.begin_promote(name);
            drop(core);
            let changed: Result<Option<LockMode>, Errno> = if name.kind == LockKind::Iopen {
                locks
                    .set_mode(name, Some(mode), false)
                    .map(|is_done| if is_done { Some(mode) } else { before })
            } else {
                self.promote(locks, name, mode, before)
            };
            let granted: Option<LockMode> = changed.map_err(|errno| self.lock_module_failed(errno))?;
            core = self.core()?;
            let glocks: &mut GlockTable = core.glocks.as_mut().expect("the glock table exists until unmount");
            glocks.finish_promote(name, mode, granted);
            if glocks.has_waiters() {
                self.cluster.notify();
            }
            if granted >= Some(mode) {
                return Ok(true);
            }
            if name.kind == LockKind::Iopen {
                return Ok(false);
            }
            if granted.is_some() {
                core = self.wait_for_glock_change(core);
            }
        }
    }

    /// Registers the thread as a waiter and blocks until a glock may have changed.
    fn wait_for_glock_change<'a>(&'a self, mut core: MutexGuard<'a, Core>) -> MutexGuard<'a, Core> {
        core.glocks.iter_mut().for_each(GlockTable::add_waiter);
        core = self.cluster.wait(core, WITHDRAW_POLL_INTERVAL);
        core.glocks.iter_mut().for_each(GlockTable::remove_waiter);
        core
    }

    /// Asks the lock manager to raise the glock from the mode `before` to `mode`, and returns the mode held
    /// afterwards. Returns `before` if the kernel's cached pages must be invalidated first, and `None` if a
    /// node failed meanwhile.
    fn promote(
        &self,
        locks: &dyn LockModule,
        name: LockName,
        mode: LockMode,
        before: Option<LockMode>,
    ) -> Result<Option<LockMode>, Errno> {
        if before.is_some() {
            // Only try the conversion: two nodes that both wait to convert from shared to exclusive would
            // deadlock.
            if locks.set_mode(name, Some(mode), false)? {
                return Ok(Some(mode));
            }
            if self.defer_to_demote_worker(name, mode) {
                return Ok(before);
            }
            self.invalidate_glock(name);
            locks.set_mode(name, None, true)?;
        }
        Ok(locks.set_mode(name, Some(mode), true)?.then_some(mode))
    }

    /// If the kernel has pages under the glock, queues its release for the demote worker and returns true. A
    /// thread that serves a request must not invalidate pages, because the kernel may be waiting for that
    /// request.
    fn defer_to_demote_worker(&self, name: LockName, mode: LockMode) -> bool {
        self.core_unchecked().glocks.as_mut().is_some_and(|glocks| glocks.request_demote_if_paged(name, mode))
    }
}
