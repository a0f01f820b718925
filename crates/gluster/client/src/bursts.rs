//! Recognizes a thread that changes many files in a row, as tar and `rm -r` do. For a few changes, a delegation costs
//! more calls than it saves.

use std::num::NonZeroUsize;
use std::time::Duration;

use lru::LruCache;

const THREADS_MAX: NonZeroUsize = NonZeroUsize::new(256).expect("the constant is nonzero");
const PAUSE_MAX: Duration = Duration::from_millis(250);

pub(crate) struct Bursts {
    threshold: Option<u32>,
    /// Each thread's number of changes since its last pause, and the time of the latest.
    threads: LruCache<i32, (u32, Duration)>,
}

impl Bursts {
    /// A burst begins after `threshold` changes, or never.
    pub fn new(threshold: Option<u32>) -> Self {
        Self { threshold, threads: LruCache::sparse(THREADS_MAX) }
    }

    /// Counts a change, and returns whether it is part of a burst.
    pub fn note_change(&mut self, pid: i32, now: Duration) -> bool {
        let Some(threshold) = self.threshold else { return false };
        let (count, latest) = self.threads.get_or_insert_mut(pid, || (0, now));
        *count = if now.abs_diff(*latest) > PAUSE_MAX { 1 } else { count.saturating_add(1) };
        *latest = now;
        *count > threshold
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_burst_belongs_to_one_thread_and_ends_with_a_pause() {
        let mut bursts = Bursts::new(Some(2));
        let changes = [(1, 0), (1, 200), (2, 300), (1, 400), (1, 700)];
        let found = changes.map(|(pid, ms)| bursts.note_change(pid, Duration::from_millis(ms)));
        assert_eq!(found, [false, false, false, true, false]);
    }
}
