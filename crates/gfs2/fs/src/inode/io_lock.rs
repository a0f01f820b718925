//! Node-local locks on block ranges of files. Metadata needs none, because operations change it one at
//! a time in memory. File data is read and written on disk while other operations run.

use std::ops::Range;

use threads::{Condvar, Mutex};

use crate::glock::name::LockMode;

pub(crate) const WHOLE_FILE: Range<u64> = 0..u64::MAX;

#[derive(Clone, Debug)]
struct Request {
    ticket: u64,
    ino: u64,
    blocks: Range<u64>,
    mode: LockMode,
}

impl Request {
    fn waits_for(&self, other: &Self) -> bool {
        other.ticket < self.ticket
            && other.ino == self.ino
            && other.mode.max(self.mode) == LockMode::Exclusive
            && other.blocks.start < self.blocks.end
            && self.blocks.start < other.blocks.end
    }
}

/// The locks that are held or awaited. There are about as many as busy threads.
#[derive(Debug, Default)]
struct Queue {
    requests: Vec<Request>,
    last_ticket: u64,
}

/// The I/O locks of all inodes. Conflicting requests are granted in the order of their arrival.
#[derive(Debug, Default)]
pub(crate) struct InodeIoLocks {
    queue: Mutex<Queue>,
    released: Condvar,
}

/// Releases an I/O lock when dropped.
#[derive(Debug)]
pub(crate) struct IoGuard<'a> {
    locks: &'a InodeIoLocks,
    ticket: u64,
}

impl InodeIoLocks {
    /// Blocks until the logical `blocks` of inode `ino` are available in `mode`, and locks them.
    pub fn lock(&self, ino: u64, blocks: Range<u64>, mode: LockMode) -> IoGuard<'_> {
        let mut queue = self.queue.lock();
        queue.last_ticket += 1;
        let request = Request { ticket: queue.last_ticket, ino, blocks, mode };
        queue.requests.push(request.clone());
        drop(
            self.released
                .wait_while(queue, |queue| queue.requests.iter().any(|other| request.waits_for(other))),
        );
        IoGuard { locks: self, ticket: request.ticket }
    }
}

impl Drop for IoGuard<'_> {
    fn drop(&mut self) {
        let mut queue = self.locks.queue.lock();
        let own = queue.requests.extract_if(.., |request| request.ticket == self.ticket).next();
        let has_waiters = own.is_some_and(|own| queue.requests.iter().any(|other| other.waits_for(&own)));
        drop(queue);
        if has_waiters {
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
        let locks = InodeIoLocks::default();
        let inside = AtomicU32::new(0);
        std::thread::scope(|scope| {
            for thread in 0..4 {
                let locks = &locks;
                let inside = &inside;
                scope.spawn(move || {
                    for step in 0..500 {
                        let is_exclusive = (thread + step) % 3 == 0;
                        let _guard = locks.lock(
                            7,
                            thread..4 + step,
                            if is_exclusive { LockMode::Exclusive } else { LockMode::Shared },
                        );
                        let before = inside.fetch_add(if is_exclusive { 100 } else { 1 }, Ordering::SeqCst);
                        assert!(if is_exclusive { before == 0 } else { before < 100 });
                        inside.fetch_sub(if is_exclusive { 100 } else { 1 }, Ordering::SeqCst);
                    }
                });
            }
        });
        assert!(locks.queue.lock().requests.is_empty());
    }
}
