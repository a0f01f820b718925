//! The mutex. In a simulation, locking it is a point at which the scheduler may switch tasks.

use std::fmt::{self, Debug, Formatter};
use std::ops::{Deref, DerefMut};
use std::sync::{LockResult, PoisonError, TryLockError, TryLockResult};

use crate::simulation::state::{self, Wait};
use crate::simulation::task;

/// A mutex like [`std::sync::Mutex`].
#[derive(Default)]
pub struct Mutex<T>(std::sync::Mutex<T>);

/// Exclusive access to the contents of a [`Mutex`].
pub struct MutexGuard<'a, T> {
    pub(crate) inner: std::sync::MutexGuard<'a, T>,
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

/// Converts the value in a lock result, whether it is poisoned or not.
pub(crate) fn map_result<T, U>(result: LockResult<T>, convert: impl FnOnce(T) -> U) -> LockResult<U> {
    match result {
        Ok(value) => Ok(convert(value)),
        Err(poisoned) => Err(PoisonError::new(convert(poisoned.into_inner()))),
    }
}

impl<T> Mutex<T> {
    pub const fn new(value: T) -> Self {
        Self(std::sync::Mutex::new(value))
    }

    /// Blocks until the mutex is free, and locks it.
    ///
    /// # Errors
    /// If a thread panicked while it held the mutex.
    #[track_caller]
    pub fn lock(&self) -> LockResult<MutexGuard<'_, T>> {
        if state::is_simulated() {
            return self.lock_simulated();
        }
        map_result(self.0.lock(), |inner| self.guard(inner))
    }

    #[cold]
    #[track_caller]
    fn lock_simulated(&self) -> LockResult<MutexGuard<'_, T>> {
        task::maybe_preempt();
        loop {
            match self.try_lock() {
                Ok(guard) => return Ok(guard),
                Err(TryLockError::Poisoned(poisoned)) => return Err(poisoned),
                Err(TryLockError::WouldBlock) => task::block(self.wait(), None),
            };
        }
    }

    /// Locks the mutex if it is free.
    ///
    /// # Errors
    /// If it is locked, or a thread panicked while it held the mutex.
    pub fn try_lock(&self) -> TryLockResult<MutexGuard<'_, T>> {
        match self.0.try_lock() {
            Ok(inner) => Ok(self.guard(inner)),
            Err(TryLockError::WouldBlock) => Err(TryLockError::WouldBlock),
            Err(TryLockError::Poisoned(inner)) => {
                Err(PoisonError::new(self.guard(inner.into_inner())).into())
            }
        }
    }

    /// Accesses the contents without locking.
    ///
    /// # Errors
    /// If a thread panicked while it held the mutex.
    pub fn get_mut(&mut self) -> LockResult<&mut T> {
        self.0.get_mut()
    }

    /// Returns the contents.
    ///
    /// # Errors
    /// If a thread panicked while it held the mutex.
    pub fn into_inner(self) -> LockResult<T> {
        self.0.into_inner()
    }

    fn guard<'a>(&'a self, inner: std::sync::MutexGuard<'a, T>) -> MutexGuard<'a, T> {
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
