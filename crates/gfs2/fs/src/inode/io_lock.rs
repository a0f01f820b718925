//! Node-local reader-writer locks for file data I/O. Metadata needs none, because operations change it one at
//! a time in memory. File data is read and written on disk while other operations run.

use std::sync::PoisonError;

use rustc_hash::FxHashMap;
use threads::{Condvar, Mutex};

use crate::glock::name::LockMode;

#[derive(Clone, Copy, Debug, Default)]
struct LockState {
    /// Number of threads that hold the inode's I/O lock shared, or the constant `EXCLUSIVE` if one holds it
    /// exclusively.
    holders: u32,
    /// Number of threads waiting for exclusive access. New readers wait behind them.
    waiting_writers: u32,
}

const EXCLUSIVE: u32 = u32::MAX;

/// The I/O locks of all inodes. Only locks that are held or awaited have an entry.
#[derive(Debug, Default)]
pub(crate) struct InodeIoLocks {
    states: Mutex<FxHashMap<u64, LockState>>,
    released: Condvar,
}

/// Releases an inode's I/O lock when dropped.
#[derive(Debug)]
pub(crate) struct IoGuard<'a> {
    locks: &'a InodeIoLocks,
    ino: u64,
}

impl InodeIoLocks {
    /// Blocks until the I/O lock of inode `ino` is available in `mode`, and takes it.
    pub fn lock(&self, ino: u64, mode: LockMode) -> IoGuard<'_> {
        let mut states = self.states.lock().unwrap_or_else(PoisonError::into_inner);
        if mode == LockMode::Exclusive {
            states.entry(ino).or_default().waiting_writers += 1;
        }
        loop {
            let state = states.entry(ino).or_default();
            match mode {
                LockMode::Shared if state.holders != EXCLUSIVE && state.waiting_writers == 0 => {
                    state.holders += 1;
                    break;
                }
                LockMode::Exclusive if state.holders == 0 => {
                    (state.holders, state.waiting_writers) = (EXCLUSIVE, state.waiting_writers - 1);
                    break;
                }
                _ => states = self.released.wait(states).unwrap_or_else(PoisonError::into_inner),
            }
        }
        IoGuard { locks: self, ino }
    }
}

impl Drop for IoGuard<'_> {
    fn drop(&mut self) {
        let mut states = self.locks.states.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(state) = states.get_mut(&self.ino) else { return };
        state.holders = if state.holders == EXCLUSIVE { 0 } else { state.holders - 1 };
        if state.holders == 0 {
            if state.waiting_writers == 0 {
                states.remove(&self.ino);
            }
            drop(states);
            self.locks.released.notify_all();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU32, Ordering};

    use super::InodeIoLocks;
    use crate::glock::name::LockMode;

    #[test]
    fn an_exclusive_holder_excludes_all_others() {
        let (locks, inside) = (InodeIoLocks::default(), AtomicU32::new(0));
        std::thread::scope(|scope| {
            for thread in 0..4 {
                let (locks, inside) = (&locks, &inside);
                scope.spawn(move || {
                    for step in 0..500 {
                        let is_exclusive = (thread + step) % 3 == 0;
                        let _guard =
                            locks.lock(7, if is_exclusive { LockMode::Exclusive } else { LockMode::Shared });
                        let before = inside.fetch_add(if is_exclusive { 100 } else { 1 }, Ordering::SeqCst);
                        assert!(if is_exclusive { before == 0 } else { before < 100 });
                        inside.fetch_sub(if is_exclusive { 100 } else { 1 }, Ordering::SeqCst);
                    }
                });
            }
        });
        assert!(locks.states.lock().unwrap().is_empty());
    }
}
