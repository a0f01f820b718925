//! The condition variable.

use std::time::Duration;

use crate::clock::Instant;
use crate::mutex::MutexGuard;
use crate::simulation::state::{self, Wait};
use crate::simulation::task;

/// A condition variable like [`std::sync::Condvar`], without poisoning.
#[derive(Debug, Default)]
pub struct Condvar(parking_lot::Condvar);

/// Whether a wait on a [`Condvar`] ended with its timeout.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct WaitTimeoutResult(bool);

impl WaitTimeoutResult {
    pub fn timed_out(&self) -> bool {
        self.0
    }
}

type TimedResult<'a, T> = (MutexGuard<'a, T>, WaitTimeoutResult);

impl Condvar {
    pub const fn new() -> Self {
        Self(parking_lot::Condvar::new())
    }

    /// Releases the mutex until the next notification.
    #[track_caller]
    pub fn wait<'a, T>(&self, mut guard: MutexGuard<'a, T>) -> MutexGuard<'a, T> {
        if state::is_simulated() {
            return self.wait_simulated(guard, None).0;
        }
        self.0.wait(&mut guard.inner);
        guard
    }

    /// Waits for notifications while `condition` holds.
    #[track_caller]
    pub fn wait_while<'a, T>(
        &self,
        mut guard: MutexGuard<'a, T>,
        mut condition: impl FnMut(&mut T) -> bool,
    ) -> MutexGuard<'a, T> {
        while condition(&mut guard) {
            guard = self.wait(guard);
        }
        guard
    }

    /// Releases the mutex until the next notification, or for `timeout`.
    #[track_caller]
    pub fn wait_timeout<'a, T>(&self, mut guard: MutexGuard<'a, T>, timeout: Duration) -> TimedResult<'a, T> {
        if state::is_simulated() {
            return self.wait_simulated(guard, Some(timeout));
        }
        let result = self.0.wait_for(&mut guard.inner, timeout);
        (guard, WaitTimeoutResult(result.timed_out()))
    }

    /// Waits for notifications while `condition` holds, for at most `timeout`.
    #[track_caller]
    pub fn wait_timeout_while<'a, T>(
        &self,
        mut guard: MutexGuard<'a, T>,
        timeout: Duration,
        mut condition: impl FnMut(&mut T) -> bool,
    ) -> TimedResult<'a, T> {
        let start = Instant::now();
        while condition(&mut guard) {
            let left = timeout.saturating_sub(start.elapsed());
            if left.is_zero() {
                return (guard, WaitTimeoutResult(true));
            }
            guard = self.wait_timeout(guard, left).0;
        }
        (guard, WaitTimeoutResult(false))
    }

    #[cold]
    #[track_caller]
    fn wait_simulated<'a, T>(
        &self,
        guard: MutexGuard<'a, T>,
        timeout: Option<Duration>,
    ) -> TimedResult<'a, T> {
        let mutex = guard.unlock.0;
        drop(guard);
        let result = WaitTimeoutResult(!task::block(self.as_wait(), timeout));
        (mutex.lock(), result)
    }

    pub fn notify_one(&self) {
        if state::is_simulated() {
            state::with(|state| state.wake_one(self.as_wait()));
        } else {
            self.0.notify_one();
        }
    }

    pub fn notify_all(&self) {
        if state::is_simulated() {
            state::with(|state| state.wake_all(self.as_wait()));
        } else {
            self.0.notify_all();
        }
    }

    fn as_wait(&self) -> Wait {
        Wait::Condition(std::ptr::from_ref(self).addr())
    }
}
