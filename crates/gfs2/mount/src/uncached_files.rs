//! The new files of a single-node mount that are written past the kernel's page cache.
//!
//! A cached write costs a copy, and the first one to a file a request for its capabilities. Not every kernel
//! keeps other open files' pages coherent with such writes, so the daemon must, once there can be any.

use parking_lot::Mutex;
use rustc_hash::FxHashSet;

/// Set in the handle of a file that bypasses the page cache.
pub const BYPASSES_CACHE: u64 = 1 << 62;

/// The files that are open only through the descriptor that has created them. A new worker knows of none.
#[derive(Debug, Default)]
pub struct UncachedFiles(Mutex<FxHashSet<u64>>);

impl UncachedFiles {
    pub fn created(&self, ino: u64) {
        self.0.lock().insert(ino);
    }

    /// Records any further open, or a release.
    pub fn remove(&self, ino: u64) {
        self.0.lock().remove(&ino);
    }

    /// Whether a write through `handle` may have left outdated pages.
    pub fn may_be_stale(&self, ino: u64, handle: u64) -> bool {
        handle & BYPASSES_CACHE != 0 && !self.0.lock().contains(&ino)
    }
}
