//! The files of a single-node mount that have been read into the kernel's page cache.
//!
//! Linux 6.18 drops the pages of an asynchronous direct write only before it sends the request. A reader can cache the
//! old data again, so the daemon must drop them afterwards.

use parking_lot::Mutex;
use rustc_hash::FxHashSet;

#[derive(Debug, Default)]
pub struct CachedReads(Mutex<FxHashSet<u64>>);

impl CachedReads {
    /// Call this before the data is read.
    pub fn add(&self, ino: u64) {
        self.0.lock().insert(ino);
    }

    pub fn contains(&self, ino: u64) -> bool {
        self.0.lock().contains(&ino)
    }

    /// Records that the kernel has evicted the inode, and its pages with it.
    pub fn forgotten(&self, ino: u64) {
        self.0.lock().remove(&ino);
    }
}
