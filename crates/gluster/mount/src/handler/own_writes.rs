//! [`OwnWrites`]: keeps a file's pages cached across this mount's own writes.
//!
//! After each write the kernel asks for the attributes before it reads, and drops all of the file's pages if the mtime has
//! changed. While the file has been leased without a gap, the pages are still right. The answer then has the previous mtime,
//! and is not cached, so that stat(2) never sees it.

use fuse::abi::{Attr, WRITE_LOCKOWNER};
use gluster_client::LogicalTime;
use parking_lot::Mutex;
use rustc_hash::FxHashMap;

/// Each read takes a request while the mtime is withheld. That ends when those have cost about as much as reading the
/// file again would.
const READS_MIN: u64 = 4;
const BYTES_PER_READ: u64 = 32 << 10;

/// The mtime against which the kernel has last checked a file's pages.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) struct Checked {
    pub mtime: (u64, u32),
    /// When that request began.
    pub since: LogicalTime,
}

#[derive(Debug, Default)]
struct File {
    checked: Option<Checked>,
    size: u64,
    /// How many more reads may be given the old mtime.
    reads: u64,
}

/// The open files that have been written through the page cache, by FUSE node ID.
#[derive(Debug, Default)]
pub(super) struct OwnWrites(Mutex<FxHashMap<u64, File>>);

impl OwnWrites {
    pub fn write_ends(&self, node: u64, write_flags: u32, end: u64) {
        if write_flags & WRITE_LOCKOWNER != 0 {
            return self.forget(node);
        }
        let files = &mut self.0.lock();
        let file = files.entry(node).or_default();
        file.size = file.size.max(end);
        file.reads = READS_MIN + file.size / BYTES_PER_READ;
    }

    /// Records the true attributes that a read has been given.
    pub fn note_checked(&self, node: u64, attr: &Attr, since: LogicalTime) {
        if let Some(file) = self.0.lock().get_mut(&node) {
            let checked = Some(Checked { mtime: (attr.mtime, attr.mtimensec), since });
            *file = File { checked, size: attr.size, reads: 0 };
        }
    }

    /// The mtime that a read may be given, if the lease has lasted.
    pub fn begin_read(&self, node: u64) -> Option<Checked> {
        let files = &mut self.0.lock();
        let file = files.get_mut(&node)?;
        file.reads = file.reads.checked_sub(1)?;
        file.checked
    }

    pub fn forget(&self, node: u64) {
        self.0.lock().remove(&node);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_mtime_is_withheld_for_some_reads_after_a_cached_write() {
        let (writes, since) = (OwnWrites::default(), LogicalTime::now());
        let attr = Attr { mtime: 7, size: 64 << 10, ..Attr::default() };
        let reads = || std::iter::from_fn(|| writes.begin_read(1)).collect::<Vec<_>>();
        writes.write_ends(1, 0, 9);
        assert_eq!(reads(), []);
        writes.note_checked(1, &attr, since);
        assert_eq!(reads(), []);
        writes.write_ends(1, 0, 9);
        assert_eq!(reads(), [Checked { mtime: (7, 0), since }; 6]);
        writes.write_ends(1, 0, 9);
        writes.write_ends(1, WRITE_LOCKOWNER, 9);
        assert_eq!(reads(), []);
    }
}
