//! Tells overwrites of file data from all other changes.
//!
//! An overwrite replaces bytes that a file already has on the device, and changes no metadata but its times.
//! fdatasync(2) therefore needs no commit for it, and its loss cannot damage the file system or expose stale data.

use rustc_hash::FxHashMap;
use zerocopy::{FromBytes, FromZeros, Immutable, IntoBytes};

/// A disk that has failed the writes of more files than this is given up.
const FAILED_FILES_MAX: usize = 500;

/// The failures as the next daemon inherits them. Earlier releases leave zeroes here.
#[derive(FromBytes, Immutable, IntoBytes)]
#[repr(C)]
pub(crate) struct WriteFailures {
    count: u64,
    /// Inode numbers, followed by zeroes.
    files: [u64; FAILED_FILES_MAX],
}

/// Invariant: `uncommitted` lists only inodes whose dinode awaits a commit, so the journal bounds it.
#[derive(Debug, Default)]
pub(crate) struct Overwrites {
    /// The newest transaction that has another change.
    other_changes_in: u64,
    /// Each overwritten file, with the transaction of its newest overwrite.
    uncommitted: FxHashMap<u64, u64>,
    /// The number of failed writes and flushes.
    failures: u64,
    /// The files that may have lost an overwrite, each with the number of its last failure.
    failed: FxHashMap<u64, u64>,
}

impl Overwrites {
    /// Records a change in the transaction `generation`, and the file if it is an overwrite.
    pub(super) fn record(&mut self, overwritten: Option<u64>, generation: u64) {
        match overwritten {
            Some(ino) => drop(self.uncommitted.insert(ino, generation)),
            None => self.other_changes_in = generation,
        }
    }

    pub(super) fn end_commit(&mut self, generation: u64) {
        self.uncommitted.retain(|_, changed_in| *changed_in > generation);
    }

    /// The newest transaction that has more than overwrites.
    pub fn other_changes_in(&self) -> u64 {
        self.other_changes_in
    }

    /// Records that a file's write has failed, or with `None` a flush. Returns false if too many files are affected.
    pub(super) fn record_failure(&mut self, ino: Option<u64>) -> bool {
        self.failures += 1;
        match ino {
            Some(ino) => drop(self.failed.insert(ino, self.failures)),
            None => self.failed.extend(self.uncommitted.keys().map(|ino| (*ino, self.failures))),
        }
        self.failed.len() <= FAILED_FILES_MAX
    }

    /// The number of the last failure that concerns a file, or any file.
    pub fn last_failure(&self, ino: Option<u64>) -> Option<u64> {
        match ino {
            Some(ino) => self.failed.get(&ino).copied(),
            None => (self.failures > 0).then_some(self.failures),
        }
    }

    /// Forgets a deleted file, whose inode number will be reused. Returns whether it had failed.
    pub(super) fn forget(&mut self, ino: u64) -> bool {
        self.failed.remove(&ino).is_some()
    }

    pub(super) fn failures(&self) -> WriteFailures {
        let mut failures = WriteFailures { count: self.failures, ..WriteFailures::new_zeroed() };
        failures.files.iter_mut().zip(self.failed.keys()).for_each(|(slot, ino)| *slot = *ino);
        failures
    }

    pub(super) fn inherit(&mut self, WriteFailures { count, files }: &WriteFailures) {
        self.failures = *count;
        self.failed = files.iter().filter(|ino| **ino != 0).map(|ino| (*ino, *count)).collect();
    }
}
