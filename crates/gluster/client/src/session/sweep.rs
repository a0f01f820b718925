//! Recognizes another client that works through a directory tree, as `rm -r` does, so that the leases ahead of it
//! can be returned in bulk. Otherwise it would wait for one recall per inode.

use std::time::Duration;

use gluster_format::Gfid;
use lru::LruCache;
use rustc_hash::FxBuildHasher;

/// A sweep ends when no expected recall has arrived for this long.
const PAUSE_MAX: Duration = Duration::from_millis(500);

/// Replacing a few files must not empty the cache of their directory.
const HITS_MIN: u32 = 4;

/// One recall returns at most two to the power of this many leases.
const BATCH_SHIFT_MAX: u32 = 9;

const EXPECTED_MAX: usize = 64 << 10;

#[derive(Debug)]
pub(super) struct Sweep {
    /// The entries of the directories whose leases have just ended.
    expected: LruCache<Gfid, (), FxBuildHasher>,
    /// The number of recalls that were expected.
    hits: u32,
    progressed_at: Duration,
}

impl Default for Sweep {
    fn default() -> Self {
        let expected = LruCache::unbounded_with_hasher(FxBuildHasher);
        Self { expected, hits: 0, progressed_at: Duration::ZERO }
    }
}

impl Sweep {
    /// Returns how many other leases to return with this one. The number doubles with each expected recall.
    pub fn note_recall(&mut self, now: Duration, gfid: &Gfid) -> usize {
        if now > self.progressed_at + PAUSE_MAX {
            *self = Self { progressed_at: now, ..Self::default() };
        }
        if self.expected.pop(gfid).is_none() {
            return 0;
        }
        (self.hits, self.progressed_at) = (self.hits.saturating_add(1), now);
        if self.hits < HITS_MIN { 0 } else { 1 << self.hits.min(BATCH_SHIFT_MAX) }
    }

    pub fn expect(&mut self, entries: impl DoubleEndedIterator<Item = Gfid>) {
        for gfid in entries.rev().take(EXPECTED_MAX - self.expected.len()) {
            self.expected.put(gfid, ());
        }
    }

    /// The next lease to return, in depth-first order.
    pub fn pop(&mut self) -> Option<Gfid> {
        self.expected.pop_mru().map(|(gfid, ())| gfid)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_run_of_expected_recalls_returns_other_leases() {
        let mut sweep = Sweep::default();
        sweep.expect((1..20).map(|byte| [byte; 16]));
        let batches = [1, 1, 99, 2, 3, 4, 98, 5].map(|byte| sweep.note_recall(Duration::ZERO, &[byte; 16]));
        assert_eq!(batches, [0, 0, 0, 0, 0, 16, 0, 32]);
        assert_eq!(sweep.pop(), Some([6; 16]));
        assert_eq!(sweep.note_recall(2 * PAUSE_MAX, &[7; 16]), 0);
        assert_eq!(sweep.pop(), None);
    }
}
