//! Mutexes for an unbounded set of keys, in constant memory.

use std::hash::{BuildHasher, Hash, RandomState};

use parking_lot::{Mutex, MutexGuard};

/// A fixed set of mutexes, selected by hash, that serializes read-modify-write sequences on an inode or a
/// name. Unrelated keys can share a mutex.
#[derive(Debug)]
pub struct StripedLocks {
    locks: [Mutex<()>; 64],
    hasher: RandomState,
}

impl Default for StripedLocks {
    fn default() -> Self {
        Self { locks: [const { Mutex::new(()) }; 64], hasher: RandomState::new() }
    }
}

impl StripedLocks {
    pub fn lock(&self, key: &impl Hash) -> MutexGuard<'_, ()> {
        self.lock_stripe(self.stripe(key))
    }

    /// Locks the mutexes that `keys` hash to. They are always locked in ascending order, which prevents
    /// deadlock.
    pub fn lock_all(&self, keys: impl Iterator<Item = impl Hash>) -> Vec<MutexGuard<'_, ()>> {
        let mut stripes: Vec<usize> = keys.map(|key| self.stripe(&key)).collect();
        stripes.sort_unstable();
        stripes.dedup();
        stripes.into_iter().map(|stripe| self.lock_stripe(stripe)).collect()
    }

    fn stripe(&self, key: &impl Hash) -> usize {
        self.hasher.hash_one(key) as usize % self.locks.len()
    }

    fn lock_stripe(&self, stripe: usize) -> MutexGuard<'_, ()> {
        self.locks[stripe].lock()
    }
}
