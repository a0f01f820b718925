//! [`OwnWrites`]: keeps a file's pages cached across this mount's own writes.
//!
//! After each write the kernel asks for the attributes before it reads, and drops all of the file's pages if the mtime has
//! changed. While the file has been leased without a gap, the pages are still right. The answer then has the previous mtime,
//! and is not cached, so that stat(2) does not see it.

use fuse::abi::{Attr, READ_LOCKOWNER, WRITE_CACHE, WRITE_LOCKOWNER, WriteIn};
use fuse::{Operation, Request};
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

/// The requests for a file since its last write(2). The kernel unlocks a page before it sends the page's WRITE, so another
/// thread can have it dropped, and filled with the old data.
#[derive(Debug, Default)]
struct Users {
    thread: Option<u32>,
    are_several: bool,
    have_filled_pages: bool,
}

#[derive(Debug, Default)]
struct File {
    checked: Option<Checked>,
    size: u64,
    /// How many more reads may be given the old mtime.
    reads: u64,
    users: Users,
}

/// The open files that have been written through the page cache, by FUSE node ID.
#[derive(Debug, Default)]
pub(super) struct OwnWrites(Mutex<FxHashMap<u64, File>>);

impl OwnWrites {
    pub fn request_begins(&self, request: &Request<'_>) {
        let fills_pages =
            matches!(request.operation, Operation::Read(read) if read.read_flags & READ_LOCKOWNER == 0);
        self.note_user(request.node, request.pid, fills_pages);
    }

    fn note_user(&self, node: u64, thread: u32, fills_pages: bool) {
        if let Some(File { users, .. }) = self.0.lock().get_mut(&node) {
            // The kernel reports 0 for every thread of another PID namespace.
            users.are_several |= thread == 0 || *users.thread.get_or_insert(thread) != thread;
            users.have_filled_pages |= fills_pages;
        }
    }

    pub fn write_ends(&self, node: u64, write: &WriteIn) {
        if write.write_flags & WRITE_LOCKOWNER != 0 {
            return self.forget(node);
        }
        let files = &mut self.0.lock();
        let file = files.entry(node).or_default();
        file.size = file.size.max(write.offset.saturating_add(write.size.into()));
        file.reads = READS_MIN + file.size / BYTES_PER_READ;
        // A page cannot be dropped during its writeback.
        if write.write_flags & WRITE_CACHE == 0 {
            let users = std::mem::take(&mut file.users);
            file.checked.take_if(|_| users.are_several && users.have_filled_pages);
        }
    }

    /// Records the true attributes that a read has been given.
    pub fn note_checked(&self, node: u64, attr: &Attr, since: LogicalTime) {
        if let Some(file) = self.0.lock().get_mut(&node) {
            file.checked = Some(Checked { mtime: (attr.mtime, attr.mtimensec), since });
            file.size = attr.size;
            file.reads = 0;
        }
    }

    /// Records that another request has been given the true mtime. The kernel's must not go back after that.
    pub fn note_revealed(&self, node: u64) {
        self.0.lock().entry(node).and_modify(|file| file.checked = None);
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

    fn checked_file() -> OwnWrites {
        let writes = OwnWrites::default();
        writes.write_ends(1, &WriteIn::default());
        assert_eq!(writes.begin_read(1), None);
        writes.note_checked(1, &Attr { mtime: 7, size: 64 << 10, ..Attr::default() }, LogicalTime::now());
        assert_eq!(writes.begin_read(1), None);
        writes
    }

    fn reads_after_a_write(writes: &OwnWrites) -> usize {
        writes.write_ends(1, &WriteIn::default());
        std::iter::from_fn(|| writes.begin_read(1)).filter(|checked| checked.mtime == (7, 0)).count()
    }

    #[test]
    fn the_mtime_is_withheld_until_it_is_revealed_or_a_write_bypasses_the_cache() {
        let [revealed, bypassed] = [checked_file(), checked_file()];
        assert_eq!([&revealed, &bypassed].map(reads_after_a_write), [6, 6]);
        revealed.note_revealed(1);
        bypassed.write_ends(1, &WriteIn { write_flags: WRITE_LOCKOWNER, ..WriteIn::default() });
        assert_eq!([&revealed, &bypassed].map(reads_after_a_write), [0, 0]);
    }

    #[test]
    fn a_write_that_another_threads_read_may_have_overtaken_drops_the_pages() {
        for (reader, fills_pages, writer, reads) in
            [(5, true, 5, 6), (4, false, 5, 6), (4, true, 5, 0), (0, true, 0, 0)]
        {
            let writes = checked_file();
            writes.note_user(1, reader, fills_pages);
            writes.note_user(1, writer, false);
            assert_eq!(reads_after_a_write(&writes), reads, "{reader} and {writer}");
        }
    }
}
