//! Keeps a directory listing free of duplicates and omissions while files migrate.
//!
//! Subvolumes are listed in turn. A file that moves to a later one appears twice, and one that moves to an
//! earlier one is missed. A rebalance moves each file once, so a second pass finds everything that the first
//! missed.
//!
//! A rename that replaces a file can also move its name to an earlier subvolume. The listing then sees only
//! its link file.

use std::collections::BTreeSet;

use crate::layout::Layout;

/// The number of names that a directory listing remembers for duplicate detection while no rebalance is known
/// to run, in case one starts during the listing.
const IDLE_NAMES_MAX: usize = 16 << 10;

/// Tracks the names that one directory listing has returned, so that files that migrate meanwhile are neither
/// repeated nor missed. It also decides whether the subvolumes must be listed a second time.
#[derive(Debug, Default)]
pub(super) struct ListingDedup {
    names: BTreeSet<Box<[u8]>>,
    /// The names that this directory listing has seen as DHT link files, but not yet as data files on any
    /// subvolume.
    unresolved: BTreeSet<Box<[u8]>>,
    /// The listing had too many names to remember, so listing the subvolumes a second time would return
    /// duplicates.
    has_overflowed: bool,
    first_layout: Option<Layout>,
    is_disturbed: bool,
    is_second_pass: bool,
}

impl ListingDedup {
    /// Records the directory's current layout during a listing. If the layout has changed or files are
    /// migrating, the subvolumes must be listed a second time.
    pub fn observe(&mut self, layout: &Layout) {
        self.is_disturbed |=
            layout.is_migrating() || self.first_layout.get_or_insert_with(|| layout.clone()) != layout;
    }

    /// Whether the directory listing can remember another name for duplicate detection.
    pub fn has_room(&self) -> bool {
        !self.has_overflowed && (self.is_disturbed || self.names.len() < IDLE_NAMES_MAX)
    }

    /// Records that the directory listing has met `name`. Returns false if it is a duplicate that must not be
    /// returned again.
    pub fn admit(&mut self, name: &[u8]) -> bool {
        self.unresolved.remove(name);
        self.has_overflowed = !self.has_room();
        if self.has_overflowed { !self.names.contains(name) } else { self.names.insert(name.into()) }
    }

    /// Records that the directory listing met a DHT link file called `name`. Its data file should appear on
    /// another subvolume.
    pub fn note_link_file(&mut self, name: &[u8]) {
        if !self.has_overflowed && self.unresolved.len() < IDLE_NAMES_MAX && !self.names.contains(name) {
            self.unresolved.insert(name.into());
        }
    }

    /// Removes and returns a name that a finished directory listing has seen only as a link file, never as a
    /// data file.
    pub fn next_unresolved(&mut self) -> Option<Box<[u8]>> {
        self.unresolved.pop_first()
    }

    /// Called when a directory listing has read the last subvolume. Returns whether to list all subvolumes
    /// again because files may have migrated meanwhile. Returns true at most once.
    pub fn start_second_pass(&mut self) -> bool {
        self.is_disturbed && !self.has_overflowed && !std::mem::replace(&mut self.is_second_pass, true)
    }
}
