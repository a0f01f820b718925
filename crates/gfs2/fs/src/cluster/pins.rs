//! Acquires glocks, and tracks the holders that keep them from being demoted.

use std::cell::RefCell;
use std::sync::{MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use rustc_hash::FxHashMap;
use rustix::io::Errno;

use super::{Kept, LockKind, LockMode, LockName, Locks, Needs};
use crate::commit::LOOK_UP;
use crate::file_system::FileSystem;
use crate::glock::Mode;
use crate::stop::Error;
use crate::transaction::Core;

/// The delay before retrying the lookup of an inode that another node is deleting.
const LOOK_AGAIN: Duration = Duration::from_millis(1);

thread_local! {
    /// The glocks that this thread holds, with counts, so that it never waits for itself.
    static HELD_BY_THREAD: RefCell<FxHashMap<LockName, u32>> = RefCell::default();
}

/// Returns whether the current thread already has a holder on the glock.
pub(super) fn is_mine(name: LockName) -> bool {
    HELD_BY_THREAD.with_borrow(|mine| mine.contains_key(&name))
}

/// Keeps a set of glocks from being demoted until dropped (`struct gfs2_holder`). Must be dropped on the
/// thread that acquired it.
pub(crate) struct Pins<'a> {
    fs: &'a FileSystem,
    names: Vec<LockName>,
}

impl Drop for Pins<'_> {
    fn drop(&mut self) {
        if self.names.is_empty() {
            return;
        }
        let mut core = self.fs.core.lock().unwrap_or_else(PoisonError::into_inner);
        let mut is_awaited = false;
        for name in self.names.drain(..) {
            HELD_BY_THREAD.with_borrow_mut(|mine| {
                let count = mine.get_mut(&name).expect("the holder is registered for this thread");
                *count -= 1;
                if *count == 0 {
                    mine.remove(&name);
                }
            });
            is_awaited |= core.held.as_mut().is_some_and(|held| held.unpin(name, 1));
        }
        drop(core);
        if is_awaited {
            self.fs.locks_changed.notify_all();
        }
    }
}

impl<'a> Pins<'a> {
    pub(super) fn none(fs: &'a FileSystem) -> Self {
        Self { fs, names: Vec::new() }
    }

    /// Takes ownership of a holder that the caller has already counted in the glock.
    pub(super) fn add(&mut self, name: LockName) {
        HELD_BY_THREAD.with_borrow_mut(|mine| *mine.entry(name).or_default() += 1);
        self.names.push(name);
    }
}

/// Reserves an exclusive glock for the recovery thread, excluding all other local threads until dropped.
pub(crate) struct Seized<'a> {
    fs: &'a FileSystem,
    name: LockName,
}

impl Drop for Seized<'_> {
    fn drop(&mut self) {
        let mut core = self.fs.core.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(holding) = core.held.as_mut().and_then(|held| held.all.get_mut(&self.name)) {
            holding.is_changing = false;
        }
        drop(core);
        self.fs.locks_changed.notify_all();
    }
}

impl FileSystem {
    /// Acquires a glock exclusively and excludes all other local threads from it, even though it is cached.
    /// Only for journal recovery, during which other threads must not read the blocks that it protects.
    pub(crate) fn seize(&self, name: LockName) -> Result<Seized<'_>, Error> {
        let seized = || Ok(Seized { fs: self, name });
        let Some(locks) = &self.locks else { return seized() };
        let mut core = self.core()?;
        loop {
            self.check_alive()?;
            // The file system is being unmounted.
            let Some(held) = core.held.as_mut() else { return seized() };
            let holding = held.all.entry(name).or_default();
            if holding.is_changing || holding.is_wanted || holding.pins > 0 {
                core = self.await_locks(core);
                continue;
            }
            holding.is_changing = true;
            if holding.mode == Some(LockMode::Exclusive) {
                return seized();
            }
            let before = holding.mode;
            drop(core);
            let has = self.raise(&**locks, name, LockMode::Exclusive, before);
            let has = has.map_err(|errno| self.without_locks(errno))?;
            core = self.core()?;
            let Some(held) = core.held.as_mut() else { return seized() };
            let holding = held.all.get_mut(&name).expect("only this thread changes the glock");
            (holding.mode, holding.since, holding.looked) = (has, Some(Instant::now()), None);
            if has == Some(LockMode::Exclusive) {
                return seized();
            }
            holding.is_changing = false;
        }
    }

    /// Acquires the required glocks in lock order and holds them until the result is dropped. Does nothing
    /// unless the mount is shared.
    pub(crate) fn pin(&self, needs: &Needs) -> Result<Pins<'_>, Error> {
        let mut pins = Pins::none(self);
        if self.locks.is_some() {
            self.uncover();
            for (name, mode) in needs {
                if self.acquire(*name, *mode)? {
                    pins.add(*name);
                }
            }
        }
        Ok(pins)
    }

    /// Acquires the glock of inode `ino` and holds it until the result is dropped.
    pub(crate) fn pin_inode(&self, ino: u64, mode: Mode) -> Result<Pins<'_>, Error> {
        self.pin(&Needs::from([(LockName::inode(ino), mode.into())]))
    }

    /// Acquires one glock and adds a holder to it. Returns false for the iopen glock of an inode that another
    /// node is deleting; the retried operation then finds that the name is gone.
    fn acquire(&self, name: LockName, mode: LockMode) -> Result<bool, Error> {
        let locks = self.locks.as_ref().expect("the mount is shared");
        let is_mine = is_mine(name);
        let mut core = self.core()?;
        loop {
            self.check_alive()?;
            let Some(held) = core.held.as_mut() else { return Ok(true) };
            let holding = held.all.entry(name).or_default();
            if name.kind == LockKind::Open && (holding.is_ordered || holding.is_wanted) {
                drop(core);
                std::thread::sleep(LOOK_AGAIN);
                return Ok(false);
            }
            let is_free = !holding.is_changing && (is_mine || !holding.is_wanted);
            if is_free && holding.mode >= Some(mode) {
                holding.pins += 1;
                return Ok(true);
            }
            // Holders of the weaker mode must finish before the glock is promoted.
            let others = holding.pins - u64::from(is_mine).min(holding.pins);
            if !is_free || others > 0 {
                core = self.await_locks(core);
                continue;
            }
            if !locks.is_in_order() {
                // Wait without marking the glock as changing, because recovery may need it.
                drop(core);
                locks.await_order();
                core = self.core()?;
                continue;
            }
            holding.is_changing = true;
            let before = holding.mode;
            drop(core);
            let changed = if name.kind == LockKind::Open {
                locks.set(name, Some(mode), false).map(|is_done| if is_done { Some(mode) } else { before })
            } else {
                self.raise(&**locks, name, mode, before)
            };
            let has = changed.map_err(|errno| self.without_locks(errno))?;
            core = self.core()?;
            let held = core.held.as_mut().expect("the glock table exists until unmount");
            let (now, is_wanted) =
                (Instant::now(), name.kind == LockKind::Inode && held.wanted.contains_key(&name));
            let holding = held.all.get_mut(&name).expect("only this thread changes the glock");
            (holding.mode, holding.is_changing) = (has, false);
            (holding.since, holding.looked) = (Some(now), is_wanted.then_some(now));
            if has >= Some(mode) {
                holding.pins += 1;
            } else if has.is_none() {
                held.all.remove(&name);
            }
            if held.is_awaited() {
                self.locks_changed.notify_all();
            }
            if has >= Some(mode) {
                return Ok(true);
            }
            if name.kind == LockKind::Open {
                return Ok(false);
            }
            if has.is_some() {
                core = self.await_locks(core);
            }
        }
    }

    /// Registers the thread as a waiter and blocks until a glock may have changed.
    pub(super) fn await_locks<'a>(&'a self, mut core: MutexGuard<'a, Core>) -> MutexGuard<'a, Core> {
        let count = |core: &mut Core, by: i32| {
            let waiting = core.held.as_mut().map(|held| &mut held.waiting);
            waiting.into_iter().for_each(|waiting| *waiting = waiting.saturating_add_signed(by));
        };
        count(&mut core, 1);
        let mut core = self.await_news(core, LOOK_UP);
        count(&mut core, -1);
        core
    }

    /// Blocks until a glock may have changed, or for `timeout`. The timeout is needed because a withdraw
    /// wakes no waiters.
    pub(super) fn await_news<'a>(
        &'a self,
        core: MutexGuard<'a, Core>,
        patience: Duration,
    ) -> MutexGuard<'a, Core> {
        self.locks_changed.wait_timeout(core, patience).unwrap_or_else(PoisonError::into_inner).0
    }

    /// Asks the lock manager for a stronger mode, and returns the mode held afterwards. That is `before` if
    /// pages must be invalidated first, and `None` if a node failed meanwhile.
    fn raise(
        &self,
        locks: &dyn Locks,
        name: LockName,
        mode: LockMode,
        before: Option<LockMode>,
    ) -> Result<Option<LockMode>, Errno> {
        if before.is_some() {
            // Only try the conversion: two nodes that both wait to convert from shared to exclusive would
            // deadlock.
            if locks.set(name, Some(mode), false)? {
                return Ok(Some(mode));
            }
            if self.gives_way_first(name, mode) {
                return Ok(before);
            }
            self.forget(name);
            locks.set(name, None, true)?;
        }
        Ok(locks.set(name, Some(mode), true)?.then_some(mode))
    }

    /// If the kernel has pages under the glock, queues its release for the demote worker and returns true. A
    /// thread that serves a request must not invalidate pages, because the kernel may be waiting for that
    /// request.
    fn gives_way_first(&self, name: LockName, mode: LockMode) -> bool {
        let mut core = self.core.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(held) = core.held.as_mut() else { return false };
        let is_kept = held.all.get(&name).is_some_and(|holding| holding.kept != Kept::Nothing);
        if is_kept {
            held.wanted.insert(name, mode);
        }
        is_kept
    }
}
