//! Follows another client that works through a directory tree, as `rm -r` does, so that the leases ahead of it
//! can be returned in bulk. Otherwise it would wait for one recall per inode. A client that does not announce the
//! tree, such as GlusterFS's, is recognized by its recalls.

use std::time::Duration;

use gluster_format::Gfid;
use gluster_format::lease::Recall;
use lru::LruCache;
use rustc_hash::FxBuildHasher;

/// A sweep ends when no expected recall has arrived for this long.
const PAUSE_MAX: Duration = Duration::from_millis(500);

/// Replacing a few files must not empty the cache of their directory.
const HITS_MIN: u32 = 4;

/// One recall returns at most two to the power of this many leases.
const BATCH_SHIFT_MAX: u32 = 9;

/// The kernel must drop a batch of an announced tree well within the recall's timeout. The other client then takes a while
/// to reach the next.
const TREE_BATCH: usize = 8192;
const TREE_PAUSE_MAX: Duration = Duration::from_secs(30);

const EXPECTED_MAX: usize = 64 << 10;

#[derive(Debug)]
pub(super) struct Sweep {
    /// The entries of the directories whose leases have just ended.
    expected: LruCache<Gfid, (), FxBuildHasher>,
    /// The number of recalls that were expected.
    hits: u32,
    /// The rest of an announced tree is among `expected`.
    is_announced: bool,
    progressed_at: Duration,
}

impl Default for Sweep {
    fn default() -> Self {
        let expected = LruCache::unbounded_with_hasher(FxBuildHasher);
        Self { expected, hits: 0, is_announced: false, progressed_at: Duration::ZERO }
    }
}

impl Sweep {
    /// Returns how many other leases to return with this one. Unless the tree is announced, the number doubles with
    /// each expected recall.
    pub fn note_recall(&mut self, now: Duration, recall: Recall) -> usize {
        let is_tree = matches!(recall, Recall::Tree(_));
        if is_tree || now > self.progressed_at + if self.is_announced { TREE_PAUSE_MAX } else { PAUSE_MAX } {
            *self = Self { is_announced: is_tree, progressed_at: now, ..Self::default() };
        }
        if !is_tree && self.expected.pop(&recall.gfid()).is_none() {
            return 0;
        }
        self.hits = self.hits.saturating_add(1);
        self.progressed_at = now;
        match self.hits {
            _ if self.is_announced => TREE_BATCH,
            ..HITS_MIN => 0,
            hits => 1 << hits.min(BATCH_SHIFT_MAX),
        }
    }

    pub fn expect(&mut self, entries: impl DoubleEndedIterator<Item = Gfid>) {
        for gfid in entries.rev().take(EXPECTED_MAX - self.expected.len()) {
            self.expected.put(gfid, ());
        }
    }

    /// The next lease to return, in depth-first order.
    pub fn pop(&mut self) -> Option<Gfid> {
        self.is_announced &= !self.expected.is_empty();
        self.expected.pop_mru().map(|(gfid, ())| gfid)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn inode(byte: u8) -> Recall {
        Recall::Inode([byte; 16])
    }

    #[test]
    fn only_a_run_of_expected_recalls_returns_other_leases() {
        let mut sweep = Sweep::default();
        sweep.expect((1..20).map(|byte| [byte; 16]));
        let batches = [1, 1, 99, 2, 3, 4, 98, 5].map(|byte| sweep.note_recall(Duration::ZERO, inode(byte)));
        assert_eq!(batches, [0, 0, 0, 0, 0, 16, 0, 32]);
        assert_eq!(sweep.pop(), Some([6; 16]));
        assert_eq!(sweep.note_recall(2 * PAUSE_MAX, inode(7)), 0);
        assert_eq!(sweep.pop(), None);
    }

    #[test]
    fn an_announced_tree_is_returned_in_whole_batches_until_none_of_it_is_left() {
        let mut sweep = Sweep::default();
        assert_eq!(sweep.note_recall(Duration::ZERO, Recall::Tree([1; 16])), TREE_BATCH);
        sweep.expect([[2; 16]].into_iter());
        assert_eq!([9, 2].map(|byte| sweep.note_recall(10 * PAUSE_MAX, inode(byte))), [0, TREE_BATCH]);
        assert_eq!(sweep.pop(), None);
        sweep.expect([[3; 16]].into_iter());
        assert_eq!(sweep.note_recall(10 * PAUSE_MAX, inode(3)), 0);
    }
}
