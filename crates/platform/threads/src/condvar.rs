//! The condition variable.

use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::{LockResult, PoisonError};
use std::time::Duration;

use crate::clock::Instant;
use crate::mutex::{Mutex, MutexGuard, map_result};
use crate::simulation::state::{self, Wait};
use crate::simulation::task;

/// A condition variable like [`std::sync::Condvar`]. Each wait fails if a thread panicked while it held the
/// mutex.
#[derive(Debug, Default)]
pub struct Condvar {
    inner: std::sync::Condvar,
    /// Spares a notification its system call if no thread waits. A waiter counts itself while it holds the mutex.
    waiters: AtomicUsize,
}

/// Whether a wait on a [`Condvar`] ended with its timeout.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct WaitTimeoutResult(bool);

impl WaitTimeoutResult {
    pub fn timed_out(&self) -> bool {
        self.0
    }
}

type TimedResult<'a, T> = LockResult<(MutexGuard<'a, T>, WaitTimeoutResult)>;

impl Condvar {
    pub const fn new() -> Self {
        Self { inner: std::sync::Condvar::new(), waiters: AtomicUsize::new(0) }
    }

    fn counted<R>(&self, wait: impl FnOnce() -> R) -> R {
        self.waiters.fetch_add(1, SeqCst);
        let result: R = wait();
        self.waiters.fetch_sub(1, SeqCst);
        result
    }

    /// Releases the mutex until the next notification.
    #[track_caller]
    pub fn wait<'a, T>(&self, guard: MutexGuard<'a, T>) -> LockResult<MutexGuard<'a, T>> {
        if state::is_simulated() {
            return map_result(self.wait_simulated(guard, None), |(guard, _)| guard);
        }
        let MutexGuard { inner, unlock } = guard;
        map_result(self.counted(|| self.inner.wait(inner)), |inner| MutexGuard { inner, unlock })
    }

    /// Waits for notifications while `condition` holds.
    #[track_caller]
    pub fn wait_while<'a, T>(
        &self,
        mut guard: MutexGuard<'a, T>,
        mut condition: impl FnMut(&mut T) -> bool,
    ) -> LockResult<MutexGuard<'a, T>> {
        while condition(&mut guard) {
            guard = self.wait(guard)?;
        }
        Ok(guard)
    }

    /// Releases the mutex until the next notification, or for `timeout`.
    #[track_caller]
    pub fn wait_timeout<'a, T>(&self, guard: MutexGuard<'a, T>, timeout: Duration) -> TimedResult<'a, T> {
        if state::is_simulated() {
            return self.wait_simulated(guard, Some(timeout));
        }
        let MutexGuard { inner, unlock } = guard;
        map_result(self.counted(|| self.inner.wait_timeout(inner, timeout)), |(inner, result)| {
            (MutexGuard { inner, unlock }, WaitTimeoutResult(result.timed_out()))
        })
    }

    /// Waits for notifications while `condition` holds, for at most `timeout`.
    #[track_caller]
    pub fn wait_timeout_while<'a, T>(
        &self,
        mut guard: MutexGuard<'a, T>,
        timeout: Duration,
        mut condition: impl FnMut(&mut T) -> bool,
    ) -> TimedResult<'a, T> {
        let start: Instant = Instant::now();
        while condition(&mut guard) {
            let left: Duration = timeout.saturating_sub(start.elapsed());
            if left.is_zero() {
                return Ok((guard, WaitTimeoutResult(true)));
            }
            guard = self.wait_timeout(guard, left)?.0;
        }
        Ok((guard, WaitTimeoutResult(false)))
    }

    #[cold]
    #[track_caller]
    fn wait_simulated<'a, T>(
        &self,
        guard: MutexGuard<'a, T>,
        timeout: Option<Duration>,
    ) -> TimedResult<'a, T> {
        let mutex: &'a Mutex<T> = guard.unlock.0;
        drop(guard);
        let result: WaitTimeoutResult = WaitTimeoutResult(!task::block(self.as_wait(), timeout));
        match mutex.lock() {
            Ok(guard) => Ok((guard, result)),
            Err(poisoned) => Err(PoisonError::new((poisoned.into_inner(), result))),
        }
    }

    pub fn notify_one(&self) {
        if state::is_simulated() {
            state::with(|state| state.wake_one(self.as_wait()));
        } else if self.waiters.load(SeqCst) > 0 {
            self.inner.notify_one();
        }
    }

    pub fn notify_all(&self) {
        if state::is_simulated() {
            state::with(|state| state.wake_all(self.as_wait()));
        } else if self.waiters.load(SeqCst) > 0 {
            self.inner.notify_all();
        }
    }

    fn as_wait(&self) -> Wait {
        Wait::Condition(std::ptr::from_ref(self).addr())
    }
}
