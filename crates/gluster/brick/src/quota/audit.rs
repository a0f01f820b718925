//! Checks the ledger's invariant under debug assertions.
//!
//! The audit follows what the ledger writes and reads nothing back, so a debug build makes the same system calls as a
//! release build, and damage on the disk cannot cause a panic.

use std::cell::Cell;

use gluster_format::Gfid;
use gluster_format::quota::Usage;

#[derive(Clone, Copy, Debug)]
struct Account {
    directory: Gfid,
    /// The size in the directory's xattr, if it can be trusted.
    stored: Option<Usage>,
    /// The size that the entries' contributions add up to. Unknown after one was found damaged.
    due: Option<Usage>,
}

/// The figures of the directory that the ledger is changing.
#[derive(Debug, Default)]
pub struct Audit(Cell<Option<Account>>);

impl Audit {
    /// A directory of this size has been marked dirty.
    pub fn note_dirty(&self, directory: Gfid, size: Usage) {
        self.0.set(Some(Account { directory, stored: Some(size), due: Some(size) }));
    }

    /// The contributions to a directory have been added up.
    pub fn note_count(&self, directory: Gfid, sum: Usage) {
        self.0.set(Some(Account { directory, stored: None, due: Some(sum) }));
    }

    pub fn note_contribution(&self, directory: Gfid, old: Option<&[u8]>, new: Option<&[u8]>) {
        if cfg!(debug_assertions) {
            let account = self.of(directory).expect("a contribution changes only in a dirty directory");
            let decode = |value: Option<&[u8]>| value.map_or(Ok(Usage::default()), Usage::decode).ok();
            let due = account.due.and_then(|due| Some(due - decode(old)? + decode(new)?));
            self.0.set(Some(Account { due, ..account }));
        }
    }

    pub fn note_size(&self, directory: Gfid, size: Usage) {
        self.0.set(self.of(directory).map(|account| Account { stored: Some(size), ..account }));
    }

    /// Checks a directory whose dirty mark is about to be cleared.
    pub fn check_clean(&self, directory: Gfid) {
        debug_assert!(
            self.of(directory).is_some_and(|account| account.due.is_some() && account.stored == account.due),
            "a clean directory's size is not the sum of its contributions: {:?}",
            self.0.get()
        );
        self.0.set(None);
    }

    fn of(&self, directory: Gfid) -> Option<Account> {
        self.0.get().filter(|account| account.directory == directory)
    }
}
