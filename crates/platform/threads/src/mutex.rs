//! The mutex. In a simulation, locking it is a point at which the scheduler may switch tasks.

use std::fmt::{self, Debug, Formatter};
use std::ops::{Deref, DerefMut};

use crate::simulation::state::{self, Wait};
use crate::simulation::task;

/// A mutex like [`parking_lot::Mutex`]. It is never poisoned, because a panic ends the process.
#[derive(Default)]
pub struct Mutex<T>(parking_lot::Mutex<T>);

/// Exclusive access to the contents of a [`Mutex`].
pub struct MutexGuard<'a, T> {
    pub(crate) inner: parking_lot::MutexGuard<'a, T>,
    /// Declared after `inner`, so that it is dropped once the mutex is free.
    pub(crate) unlock: Unlock<'a, T>,
}

/// Wakes the simulated tasks that wait for a mutex, when dropped.
pub(crate) struct Unlock<'a, T>(pub &'a Mutex<T>);

impl<T> Drop for Unlock<'_, T> {
    fn drop(&mut self) {
        if state::is_simulated() {
            state::with(|state| state.wake_all(self.0.wait()));
        }
    }
}

impl<T> Mutex<T> {
    pub const fn new(value: T) -> Self {
        Self(parking_lot::Mutex::new(value))
    }

    #[track_caller]
    pub fn lock(&self) -> MutexGuard<'_, T> {
        if state::is_simulated() {
            return self.lock_simulated();
        }
        self.guard(self.0.lock())
    }

    #[cold]
    #[track_caller]
    fn lock_simulated(&self) -> MutexGuard<'_, T> {
        task::maybe_preempt();
        loop {
            if let Some(guard) = self.try_lock() {
                return guard;
            }
            task::block(self.wait(), None);
        }
    }

    pub fn try_lock(&self) -> Option<MutexGuard<'_, T>> {
        self.0.try_lock().map(|inner| self.guard(inner))
    }

    pub fn get_mut(&mut self) -> &mut T {
        self.0.get_mut()
    }

    pub fn into_inner(self) -> T {
        self.0.into_inner()
    }

    fn guard<'a>(&'a self, inner: parking_lot::MutexGuard<'a, T>) -> MutexGuard<'a, T> {
        MutexGuard { inner, unlock: Unlock(self) }
    }

    fn wait(&self) -> Wait {
        Wait::Mutex(std::ptr::from_ref(self).addr())
    }
}

impl<T: Debug> Debug for Mutex<T> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl<T: Debug> Debug for MutexGuard<'_, T> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        self.inner.fmt(f)
    }
}

impl<T> Deref for MutexGuard<'_, T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.inner
    }
}

impl<T> DerefMut for MutexGuard<'_, T> {
    fn deref_mut(&mut self) -> &mut T {
        &mut self.inner
    }
}
