//! [`CachedReads`]: the files whose page cache an uncached write may have left stale.
//!
//! The kernel drops a write's pages before it sends the request, but before Linux 6.19 not again afterwards. A READ in between
//! caches the old data, and the mtime need not change again if writes overlap.

use fuse::abi::{READ_LOCKOWNER, WRITE_LOCKOWNER};
use parking_lot::Mutex;
use rustc_hash::FxHashSet;

/// The FUSE node IDs for which a READ into the page cache has begun since their last uncached write ended.
#[derive(Debug, Default)]
pub(super) struct CachedReads(Mutex<FxHashSet<u64>>);

impl CachedReads {
    pub fn read_begins(&self, node: u64, read_flags: u32) {
        if read_flags & READ_LOCKOWNER == 0 {
            self.0.lock().insert(node);
        }
    }

    /// Returns whether the node's pages must be dropped before they are read again.
    pub fn write_ends(&self, node: u64, write_flags: u32) -> bool {
        write_flags & WRITE_LOCKOWNER != 0 && self.0.lock().remove(&node)
    }

    pub fn forget(&self, node: u64) {
        self.0.lock().remove(&node);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_uncached_write_after_a_cached_read_drops_pages() {
        let reads = CachedReads::default();
        reads.read_begins(1, READ_LOCKOWNER);
        assert!(!reads.write_ends(1, WRITE_LOCKOWNER));
        reads.read_begins(1, 0);
        assert!(!reads.write_ends(1, 0) && !reads.write_ends(2, WRITE_LOCKOWNER));
        assert!(reads.write_ends(1, WRITE_LOCKOWNER));
        assert!(!reads.write_ends(1, WRITE_LOCKOWNER));
    }
}
