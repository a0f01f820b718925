//! Node-local reader-writer locks for file data I/O. Metadata needs none, because operations change it one at
//! a time in memory. File data is read and written on disk while other operations run.

use std::sync::{Condvar, Mutex, PoisonError};

use rustc_hash::FxHashMap;

use crate::cluster::Pins;
use crate::file_system::FileSystem;
use crate::stop::Error;

/// The mode of an inode's I/O lock: shared for reading data, exclusive for changing it.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Mode {
    Shared,
    Exclusive,
}

#[derive(Clone, Copy, Debug, Default)]
struct State {
    /// Number of shared holders, or `EXCLUSIVE`.
    holders: u32,
    /// Number of threads waiting for exclusive access. New readers wait behind them.
    waiting: u32,
}

const ALONE: u32 = u32::MAX;

/// The I/O locks of all inodes. Only locks that are held or awaited have an entry.
#[derive(Debug, Default)]
pub(crate) struct Glocks {
    states: Mutex<FxHashMap<u64, State>>,
    released: Condvar,
}

/// Releases an inode's I/O lock when dropped.
#[derive(Debug)]
pub(crate) struct Holder<'a> {
    glocks: &'a Glocks,
    ino: u64,
}

impl Glocks {
    /// Blocks until the I/O lock of inode `ino` is available in `mode`, and takes it.
    pub fn hold(&self, ino: u64, mode: Mode) -> Holder<'_> {
        let mut states = self.states.lock().unwrap_or_else(PoisonError::into_inner);
        if mode == Mode::Exclusive {
            states.entry(ino).or_default().waiting += 1;
        }
        loop {
            let state = states.entry(ino).or_default();
            match mode {
                Mode::Shared if state.holders != ALONE && state.waiting == 0 => {
                    state.holders += 1;
                    break;
                }
                Mode::Exclusive if state.holders == 0 => {
                    (state.holders, state.waiting) = (ALONE, state.waiting - 1);
                    break;
                }
                _ => states = self.released.wait(states).unwrap_or_else(PoisonError::into_inner),
            }
        }
        Holder { glocks: self, ino }
    }
}

impl FileSystem {
    /// Locks an inode's data against other nodes (glock) and other threads (I/O lock) until the guards are
    /// dropped.
    pub(crate) fn hold(&self, ino: u64, mode: Mode) -> Result<(Holder<'_>, Pins<'_>), Error> {
        // Take the glock first: while it is awaited, other local threads may need the I/O lock to make
        // progress.
        let pins = self.pin_inode(ino, mode)?;
        Ok((self.glocks.hold(ino, mode), pins))
    }

    /// Locks an inode's data exclusively. On a shared mount, first waits for a freeze to end, so that readers
    /// are not blocked meanwhile.
    pub(crate) fn hold_to_change(&self, ino: u64) -> Result<(Holder<'_>, Pins<'_>), Error> {
        if self.is_shared() {
            let thawed = self.thawed.wait_while(self.core()?, |core| core.is_frozen);
            drop(thawed.unwrap_or_else(PoisonError::into_inner));
        }
        self.hold(ino, Mode::Exclusive)
    }
}

impl Drop for Holder<'_> {
    fn drop(&mut self) {
        let mut states = self.glocks.states.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(state) = states.get_mut(&self.ino) else { return };
        state.holders = if state.holders == ALONE { 0 } else { state.holders - 1 };
        if state.holders == 0 {
            if state.waiting == 0 {
                states.remove(&self.ino);
            }
            drop(states);
            self.glocks.released.notify_all();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU32, Ordering};

    use super::{Glocks, Mode};

    #[test]
    fn whoever_is_alone_is_alone() {
        let (glocks, inside) = (Glocks::default(), AtomicU32::new(0));
        std::thread::scope(|scope| {
            for thread in 0..4 {
                let (glocks, inside) = (&glocks, &inside);
                scope.spawn(move || {
                    for step in 0..500 {
                        let is_alone = (thread + step) % 3 == 0;
                        let _held = glocks.hold(7, if is_alone { Mode::Exclusive } else { Mode::Shared });
                        let before = inside.fetch_add(if is_alone { 100 } else { 1 }, Ordering::SeqCst);
                        assert!(if is_alone { before == 0 } else { before < 100 });
                        inside.fetch_sub(if is_alone { 100 } else { 1 }, Ordering::SeqCst);
                    }
                });
            }
        });
        assert!(glocks.states.lock().unwrap().is_empty());
    }
}
