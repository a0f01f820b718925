//! Acquires glocks, and tracks the holders that keep them from being demoted.

use std::time::Duration;

use rustix::io::Errno;
use threads::{Instant, MutexGuard};

use super::held::HeldGlocks;
use super::manager::{GlockManager, glock_table};
use super::name::{LockKind, LockMode, LockName, RequiredGlocks};
use super::table::acquire::{Acquire, Exclusive};
use crate::error::Error;
use crate::lock_dlm::LockDlm;
use crate::state::WITHDRAW_POLL_INTERVAL;
use crate::transaction::state::Core;

/// Beside kernel nodes, how long an operation at first waits for a glock while it holds others.
const FIRST_HOLD_AND_WAIT: Duration = Duration::from_millis(50);

/// For this many back-offs, the timeout stays below the time for which the kernel's rename(2) waits for a glock
/// before it fails with ESTALE (`gfs2_glock_async_wait`).
const SHORT_BACK_OFFS: u32 = 10;
const SHORT_HOLD_AND_WAIT_MAX: Duration = Duration::from_millis(300);

/// The delay before retrying the lookup of an inode that another node is deleting.
const IOPEN_RETRY_DELAY: Duration = Duration::from_millis(1);

const EXPIRY_WAIT_MAX: Duration = Duration::from_millis(100);

/// Keeps a set of glocks from being demoted until dropped (`struct gfs2_holder`).
pub(crate) struct GlockHolders<'a> {
    manager: &'a GlockManager,
    held: &'a HeldGlocks,
    names: Vec<LockName>,
}

impl Drop for GlockHolders<'_> {
    fn drop(&mut self) {
        if self.names.is_empty() {
            return;
        }
        let mut core = self.manager.state.core_unchecked();
        let mut has_waiters = false;
        for name in self.names.drain(..) {
            self.held.remove(name);
            has_waiters |= core.glocks.as_mut().is_some_and(|glocks| glocks.release_holders(name, 1));
        }
        drop(core);
        if has_waiters {
            self.manager.notify();
        }
    }
}

impl<'a> GlockHolders<'a> {
    fn empty(manager: &'a GlockManager, held: &'a HeldGlocks) -> Self {
        Self { manager, held, names: Vec::new() }
    }

    /// Takes ownership of a holder that the caller has already counted in the glock.
    fn add(&mut self, name: LockName) {
        self.held.add(name);
        self.names.push(name);
    }
}

/// The glocks that an operation has acquired so far, while it waits for more.
///
/// The kernel's GFS2 locks a directory before its entries, whatever their addresses, so a kernel node may hold
/// the next glock and wait for one of these. They are therefore dropped after a timeout, and acquired again
/// later. The timeout grows, so that an operation also completes if all handovers are slow. It
/// stays short while the operation itself is out of lock order, or two such nodes would swap glocks forever.
struct Acquisition<'a> {
    holders: GlockHolders<'a>,
    /// `None` if all nodes acquire glocks in the same order.
    timeout: Option<Duration>,
    back_offs: u32,
    /// When the wait for the current glock began.
    since: Instant,
    /// The current glock precedes one that the operation holds.
    is_out_of_order: bool,
    /// The thread recovers journals, and may use glocks that are blocked for all others (`LM_FLAG_NOEXP`).
    ignores_block: bool,
}

impl<'a> Acquisition<'a> {
    fn new(holders: GlockHolders<'a>, dlm: &LockDlm) -> Self {
        let timeout = dlm.has_kernel_peers().then_some(FIRST_HOLD_AND_WAIT);
        Self {
            holders,
            timeout,
            back_offs: 0,
            since: Instant::now(),
            is_out_of_order: false,
            ignores_block: false,
        }
    }

    /// How much longer the thread may wait before it must call `back_off`.
    fn time_left(&self) -> Option<Duration> {
        let timeout = self.timeout.filter(|_| !self.holders.names.is_empty())?;
        let timeout = if self.is_out_of_order { FIRST_HOLD_AND_WAIT } else { timeout };
        Some(timeout.saturating_sub(self.since.elapsed()))
    }

    fn back_off(&mut self) {
        if self.time_left().is_some() {
            self.holders = GlockHolders::empty(self.holders.manager, self.holders.held);
            if !self.is_out_of_order {
                self.back_offs += 1;
                let limit =
                    if self.back_offs < SHORT_BACK_OFFS { SHORT_HOLD_AND_WAIT_MAX } else { Duration::MAX };
                self.timeout = self.timeout.map(|timeout| timeout.saturating_mul(2).min(limit));
            }
        }
    }
}

/// Reserves an exclusive glock for the recovery thread, excluding all other local threads until dropped.
pub(crate) struct RecoveryHolder<'a> {
    manager: &'a GlockManager,
    name: LockName,
}

impl Drop for RecoveryHolder<'_> {
    fn drop(&mut self) {
        let mut core = self.manager.state.core_unchecked();
        if let Some(glocks) = core.glocks.as_mut() {
            glocks.end_reservation(self.name);
        }
        drop(core);
        self.manager.notify();
    }
}

impl GlockManager {
    /// Acquires a glock exclusively and excludes all other local threads from it, even though it is cached.
    /// Only for journal recovery, during which other threads must not read the blocks that it protects.
    ///
    /// Without kernel peers the caller holds the mount lock, and replays all journals afterwards, so it gets the
    /// glock although glocks are blocked.
    pub(crate) fn acquire_for_recovery(
        &self,
        dlm: &LockDlm,
        name: LockName,
    ) -> Result<RecoveryHolder<'_>, Error> {
        let failed = |errno: Errno| self.state.lock_module_failed(errno);
        loop {
            if dlm.has_kernel_peers() {
                dlm.wait_for_recovery().map_err(failed)?;
            }
            let mut core = self.state.core()?;
            let before = match glock_table(&mut core).try_reserve(name) {
                Exclusive::Held => return Ok(RecoveryHolder { manager: self, name }),
                Exclusive::Busy => {
                    self.wait_for_glock_change(core, None);
                    continue;
                }
                Exclusive::Request(before) => before,
            };
            drop(core);
            let held = HeldGlocks::default();
            let holders = GlockHolders::empty(self, &held);
            let mut acquisition =
                Acquisition { ignores_block: !dlm.has_kernel_peers(), ..Acquisition::new(holders, dlm) };
            let granted =
                self.promote(dlm, name, LockMode::Exclusive, before, &mut acquisition).map_err(failed)?;
            if self.with_table(|glocks| glocks.finish_reserve(name, granted))? {
                return Ok(RecoveryHolder { manager: self, name });
            }
            self.notify();
        }
    }

    /// Acquires the required glocks in lock order and holds them until the result is dropped. Does nothing
    /// unless the mount is shared.
    pub(super) fn acquire_in_order<'a>(
        &'a self,
        required: &RequiredGlocks,
        held: &'a HeldGlocks,
    ) -> Result<GlockHolders<'a>, Error> {
        let holders = GlockHolders::empty(self, held);
        let Some(dlm) = self.state.dlm() else { return Ok(holders) };
        if required.keys().any(|name| name.kind == LockKind::Iopen) {
            self.yield_to_expiry()?;
        }
        let mut acquisition = Acquisition::new(holders, dlm);
        // The glock that was granted after the latest back-off. It is kept while the others are acquired again.
        let mut kept: Option<LockName> = None;
        'again: loop {
            for (name, mode) in required {
                if kept == Some(*name) {
                    continue;
                }
                let count = acquisition.holders.names.len();
                acquisition.since = Instant::now();
                acquisition.is_out_of_order = kept > Some(*name);
                let is_held = self.acquire(dlm, *name, *mode, &mut acquisition)?;
                let has_backed_off = acquisition.holders.names.len() < count;
                if is_held {
                    acquisition.holders.add(*name);
                }
                if has_backed_off {
                    kept = Some(*name);
                    continue 'again;
                }
            }
            return Ok(acquisition.holders);
        }
    }

    /// Waits for one round of releases if idle glocks accumulate. The wait is limited, because the demote worker may
    /// itself be waiting for the kernel, and the kernel for this request.
    fn yield_to_expiry(&self) -> Result<(), Error> {
        let mut core = self.state.core()?;
        let Some(backlog) = glock_table(&mut core).expiry_backlog() else { return Ok(()) };
        self.notify();
        let since = Instant::now();
        while glock_table(&mut core).expiry_backlog() == Some(backlog) && since.elapsed() < EXPIRY_WAIT_MAX {
            core = self.wait(core, EXPIRY_WAIT_MAX.saturating_sub(since.elapsed()));
        }
        Ok(())
    }

    /// Acquires one glock and adds a holder to it. Returns false for the iopen glock of an inode that another
    /// node is deleting; the retried operation then finds that the name is gone.
    fn acquire(
        &self,
        dlm: &LockDlm,
        name: LockName,
        mode: LockMode,
        acquisition: &mut Acquisition<'_>,
    ) -> Result<bool, Error> {
        let failed = |errno: Errno| self.state.lock_module_failed(errno);
        let is_own = acquisition.holders.held.contains(name);
        loop {
            if acquisition.time_left() == Some(Duration::ZERO) {
                acquisition.back_off();
            }
            let mut core = self.state.core()?;
            match glock_table(&mut core).try_hold(name, mode, is_own) {
                Acquire::Held => return Ok(true),
                Acquire::Wait if !dlm.has_left() => {
                    self.wait_for_glock_change(core, acquisition.time_left());
                    continue;
                }
                Acquire::Wait => return Err(failed(Errno::SHUTDOWN)),
                Acquire::Promote => {}
            }
            if !dlm.is_recovered() {
                // Wait without marking the glock as changing, because recovery may need it.
                drop(core);
                acquisition.back_off();
                dlm.wait_for_recovery().map_err(failed)?;
                continue;
            }
            let before = glock_table(&mut core).begin_promote(name);
            drop(core);
            let granted = if name.kind == LockKind::Iopen {
                dlm.try_lock(name, mode).map(|is_granted| if is_granted { Some(mode) } else { before })
            } else {
                self.promote(dlm, name, mode, before, acquisition)
            }
            .map_err(failed)?;
            core = self.state.core()?;
            let glocks = glock_table(&mut core);
            // Only kernel nodes keep a glock for long.
            let waited = if dlm.has_kernel_peers() { acquisition.since.elapsed() } else { Duration::ZERO };
            glocks.finish_promote(name, mode, granted, Instant::now(), waited);
            if glocks.has_waiters() {
                self.notify();
            }
            if granted >= Some(mode) {
                return Ok(true);
            }
            if name.kind == LockKind::Iopen {
                drop(core);
                threads::sleep(IOPEN_RETRY_DELAY);
                return Ok(false);
            }
            if granted.is_some() {
                self.wait_for_glock_change(core, acquisition.time_left());
            }
        }
    }

    /// Registers the thread as a waiter and blocks until a glock may have changed, or for `timeout`.
    fn wait_for_glock_change(&self, mut core: MutexGuard<'_, Core>, timeout: Option<Duration>) {
        glock_table(&mut core).add_waiter();
        core = self.wait(core, timeout.unwrap_or(Duration::MAX).min(WITHDRAW_POLL_INTERVAL));
        glock_table(&mut core).remove_waiter();
    }

    /// Asks the lock manager to raise the glock from the mode `before` to `mode`, and returns the mode held
    /// afterwards. Returns `before` if the kernel's cached pages must be invalidated first, and `None` if a
    /// node failed meanwhile.
    fn promote(
        &self,
        dlm: &LockDlm,
        name: LockName,
        mode: LockMode,
        before: Option<LockMode>,
        acquisition: &mut Acquisition<'_>,
    ) -> Result<Option<LockMode>, Errno> {
        if before.is_some() {
            // Only try the conversion: two nodes that both wait to convert from shared to exclusive would
            // deadlock. It is safe during recovery, because no failed node held the glock exclusively.
            if dlm.try_lock(name, mode)? {
                return Ok(Some(mode));
            }
            if self.defer_to_demote_worker(name, mode) {
                return Ok(before);
            }
            self.invalidate_glock(name);
            dlm.unlock(name)?;
        }
        let pending = dlm.enqueue(name, mode)?;
        if acquisition.time_left().is_some_and(|timeout| !pending.completes_within(timeout)) {
            acquisition.back_off();
        }
        pending.wait()?;
        if acquisition.ignores_block || dlm.is_recovered() {
            return Ok(Some(mode));
        }
        // A failed node may have held the glock, and recovery may need it.
        dlm.unlock(name).map(|()| None)
    }

    /// If the kernel has pages under the glock, queues its release for the demote worker and returns true. A
    /// thread that serves a request must not invalidate pages, because the kernel may be waiting for that
    /// request.
    fn defer_to_demote_worker(&self, name: LockName, mode: LockMode) -> bool {
        glock_table(&mut self.state.core_unchecked()).request_demote_if_paged(name, mode)
    }
}
