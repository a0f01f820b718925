//! Acquires glocks, and tracks the holders that keep them from being demoted.

use std::cell::RefCell;
use std::sync::{MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use rustc_hash::FxHashMap;
use rustix::io::Errno;

use super::{LockKind, LockMode, LockModule, LockName, PageCacheState, RequiredGlocks};
use crate::commit::WITHDRAW_POLL_INTERVAL;
use crate::error::Error;
use crate::file_system::FileSystem;
use crate::io_lock::IoMode;
use crate::transaction::Core;

/// The delay before retrying the lookup of an inode that another node is deleting.
const IOPEN_RETRY_DELAY: Duration = Duration::from_millis(1);

thread_local! {
    /// The glocks that this thread holds, with counts, so that it never waits for itself.
    static HELD_BY_THREAD: RefCell<FxHashMap<LockName, u32>> = RefCell::default();
}

/// Returns whether the current thread already has a holder on the glock.
pub(super) fn is_held_by_thread(name: LockName) -> bool {
    HELD_BY_THREAD.with_borrow(|held| held.contains_key(&name))
}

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
        let mut core = self.fs.core.lock().unwrap_or_else(PoisonError::into_inner);
        let mut has_waiters = false;
        for name in self.names.drain(..) {
            HELD_BY_THREAD.with_borrow_mut(|counts| {
                let count = counts.get_mut(&name).expect("the holder is registered for this thread");
                *count -= 1;
                if *count == 0 {
                    counts.remove(&name);
                }
            });
            has_waiters |= core.glocks.as_mut().is_some_and(|glocks| glocks.release_holders(name, 1));
        }
        drop(core);
        if has_waiters {
            self.fs.glocks_changed.notify_all();
        }
    }
}

impl<'a> GlockHolders<'a> {
    pub(super) fn empty(fs: &'a FileSystem) -> Self {
        Self { fs, names: Vec::new() }
    }

    /// Takes ownership of a holder that the caller has already counted in the glock.
    pub(super) fn add(&mut self, name: LockName) {
        HELD_BY_THREAD.with_borrow_mut(|held| *held.entry(name).or_default() += 1);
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
        let mut core = self.fs.core.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(glock) = core.glocks.as_mut().and_then(|glocks| glocks.glocks.get_mut(&self.name)) {
            glock.is_changing = false;
        }
        drop(core);
        self.fs.glocks_changed.notify_all();
    }
}

impl FileSystem {
    /// Acquires a glock exclusively and excludes all other local threads from it, even though it is cached.
    /// Only for journal recovery, during which other threads must not read the blocks that it protects.
    pub(crate) fn acquire_for_recovery(&self, name: LockName) -> Result<RecoveryHolder<'_>, Error> {
        let holder = || Ok(RecoveryHolder { fs: self, name });
        let Some(locks) = &self.lock_module else { return holder() };
        let mut core = self.core()?;
        loop {
            self.check_not_withdrawn()?;
            // The file system is being unmounted.
            let Some(glocks) = core.glocks.as_mut() else { return holder() };
            let glock = glocks.glocks.entry(name).or_default();
            if glock.is_changing || glock.is_demote_pending || glock.holders > 0 {
                core = self.wait_for_glock_change(core);
                continue;
            }
            glock.is_changing = true;
            if glock.mode == Some(LockMode::Exclusive) {
                return holder();
            }
            let before = glock.mode;
            drop(core);
            let granted = self.promote(&**locks, name, LockMode::Exclusive, before);
            let granted = granted.map_err(|errno| self.lock_module_failed(errno))?;
            core = self.core()?;
            let Some(glocks) = core.glocks.as_mut() else { return holder() };
            let glock = glocks.glocks.get_mut(&name).expect("only this thread changes the glock");
            (glock.mode, glock.granted_at, glock.checked_at) = (granted, Some(Instant::now()), None);
            if granted == Some(LockMode::Exclusive) {
                return holder();
            }
            glock.is_changing = false;
        }
    }

    /// Acquires the required glocks in lock order and holds them until the result is dropped. Does nothing
    /// unless the mount is shared.
    pub(crate) fn acquire_glocks(&self, required: &RequiredGlocks) -> Result<GlockHolders<'_>, Error> {
        let mut holders = GlockHolders::empty(self);
        if self.lock_module.is_some() {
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
    pub(crate) fn acquire_inode_glock(&self, ino: u64, mode: IoMode) -> Result<GlockHolders<'_>, Error> {
        self.acquire_glocks(&RequiredGlocks::from([(LockName::inode(ino), mode.into())]))
    }

    /// Acquires one glock and adds a holder to it. Returns false for the iopen glock of an inode that another
    /// node is deleting; the retried operation then finds that the name is gone.
    fn acquire(&self, name: LockName, mode: LockMode) -> Result<bool, Error> {
        let locks = self.lock_module.as_ref().expect("the mount is shared");
        let is_own = is_held_by_thread(name);
        let mut core = self.core()?;
        loop {
            self.check_not_withdrawn()?;
            let Some(glocks) = core.glocks.as_mut() else { return Ok(true) };
            let glock = glocks.glocks.entry(name).or_default();
            if name.kind == LockKind::Iopen && (glock.is_async_pending || glock.is_demote_pending) {
                drop(core);
                std::thread::sleep(IOPEN_RETRY_DELAY);
                return Ok(false);
            }
            let is_free = !glock.is_changing && (is_own || !glock.is_demote_pending);
            if is_free && glock.mode >= Some(mode) {
                glock.holders += 1;
                return Ok(true);
            }
            // Holders of the weaker mode must finish before the glock is promoted.
            let others = glock.holders - u64::from(is_own).min(glock.holders);
            if !is_free || others > 0 {
                core = self.wait_for_glock_change(core);
                continue;
            }
            if !locks.is_recovered() {
                // Wait without marking the glock as changing, because recovery may need it.
                drop(core);
                locks.wait_for_recovery();
                core = self.core()?;
                continue;
            }
            glock.is_changing = true;
            let before = glock.mode;
            drop(core);
            let changed = if name.kind == LockKind::Iopen {
                locks
                    .set_mode(name, Some(mode), false)
                    .map(|is_done| if is_done { Some(mode) } else { before })
            } else {
                self.promote(&**locks, name, mode, before)
            };
            let granted = changed.map_err(|errno| self.lock_module_failed(errno))?;
            core = self.core()?;
            let glocks = core.glocks.as_mut().expect("the glock table exists until unmount");
            let (now, is_wanted) =
                (Instant::now(), name.kind == LockKind::Inode && glocks.demote_requests.contains_key(&name));
            let glock = glocks.glocks.get_mut(&name).expect("only this thread changes the glock");
            (glock.mode, glock.is_changing) = (granted, false);
            (glock.granted_at, glock.checked_at) = (Some(now), is_wanted.then_some(now));
            if granted >= Some(mode) {
                glock.holders += 1;
            } else if granted.is_none() {
                glocks.glocks.remove(&name);
            }
            if glocks.has_waiters() {
                self.glocks_changed.notify_all();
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
    pub(super) fn wait_for_glock_change<'a>(
        &'a self,
        mut core: MutexGuard<'a, Core>,
    ) -> MutexGuard<'a, Core> {
        let count = |core: &mut Core, by: i32| {
            let waiting = core.glocks.as_mut().map(|glocks| &mut glocks.waiters);
            waiting.into_iter().for_each(|waiting| *waiting = waiting.saturating_add_signed(by));
        };
        count(&mut core, 1);
        let mut core = self.wait_for_glock_event(core, WITHDRAW_POLL_INTERVAL);
        count(&mut core, -1);
        core
    }

    /// Blocks until a glock may have changed, or for `timeout`. The timeout is needed because a withdraw
    /// wakes no waiters.
    pub(super) fn wait_for_glock_event<'a>(
        &'a self,
        core: MutexGuard<'a, Core>,
        timeout: Duration,
    ) -> MutexGuard<'a, Core> {
        self.glocks_changed.wait_timeout(core, timeout).unwrap_or_else(PoisonError::into_inner).0
    }

    /// Asks the lock manager for a stronger mode, and returns the mode held afterwards. That is `before` if
    /// pages must be invalidated first, and `None` if a node failed meanwhile.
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
        let mut core = self.core.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(glocks) = core.glocks.as_mut() else { return false };
        let has_pages =
            glocks.glocks.get(&name).is_some_and(|glock| glock.page_cache != PageCacheState::Empty);
        if has_pages {
            glocks.demote_requests.insert(name, mode);
        }
        has_pages
    }
}
