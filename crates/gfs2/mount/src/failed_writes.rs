//! Recognises the truncation with which the kernel cleans up after a failed asynchronous write.
//!
//! The kernel truncates the file to the size that it has cached. On a shared mount that would remove what other nodes
//! have appended. Nothing in the request tells it from a real truncation, which io_uring runs in the same threads as writes.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// The kernel sends the truncation before the write returns, but only if that was asynchronous and would have grown the file.
const DELAY_MAX: Duration = Duration::from_secs(5);
const FAILURES_MAX: usize = 256;

/// An inode, and the thread that has written to it.
type Writer = (u64, u32);

/// The writes that have failed, and when.
#[derive(Default)]
pub struct FailedWrites(Mutex<VecDeque<(Writer, Instant)>>);

impl FailedWrites {
    pub fn add(&self, writer: Writer) {
        let mut all = self.0.lock();
        all.retain(|(other, _)| *other != writer);
        all.truncate(FAILURES_MAX - 1);
        all.push_front((writer, Instant::now()));
    }

    /// Forgets the writer's failure, and returns whether it had a recent one.
    pub fn take(&self, writer: Writer) -> bool {
        let mut all = self.0.lock();
        let index = all.iter().position(|(other, _)| *other == writer);
        index.and_then(|index| all.remove(index)).is_some_and(|(_, at)| at.elapsed() < DELAY_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_failures_of_a_file_count_once_and_take_bounded_memory() {
        let failed = FailedWrites::default();
        [7, 7].into_iter().for_each(|ino| failed.add((ino, 1)));
        assert_eq!([(8, 1), (7, 2), (7, 1), (7, 1)].map(|it| failed.take(it)), [false, false, true, false]);
        (0..1000).for_each(|ino| failed.add((ino, 1)));
        assert_eq!(failed.0.lock().len(), FAILURES_MAX);
    }
}
