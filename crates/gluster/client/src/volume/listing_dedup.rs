//! Keeps a directory listing free of duplicates and omissions while files migrate.
//!
//! Subvolumes are listed in turn. A file that moves to a later one appears twice, and one that moves to an
//! earlier one is missed. A rebalance moves each file once, so a second pass finds everything that the first
//! missed.
//!
//! A rename that replaces a file can also move its name to an earlier subvolume. The listing then sees only
//! its link file.

use std::collections::BTreeSet;

use gluster_sets::layout::Layout;

/// How many names are remembered while no rebalance is known to run, in case one starts.
const IDLE_NAMES_MAX: usize = 16 << 10;

/// The names that one listing has returned.
#[derive(Debug, Default)]
pub(super) struct ListingDedup {
    names: BTreeSet<Box<[u8]>>,
    /// The names seen as link files, but not yet as data files.
    unresolved: BTreeSet<Box<[u8]>>,
    /// There were too many names to remember, so a second pass would return duplicates.
    has_overflowed: bool,
    first_layout: Option<Layout>,
    is_disturbed: bool,
    is_second_pass: bool,
}

impl ListingDedup {
    /// A changed or migrating layout calls for a second pass.
    pub fn observe(&mut self, layout: &Layout) {
        self.is_disturbed |=
            layout.is_migrating() || self.first_layout.get_or_insert_with(|| layout.clone()) != layout;
    }

    pub fn has_room(&self) -> bool {
        !self.has_overflowed && (self.is_disturbed || self.names.len() < IDLE_NAMES_MAX)
    }

    /// Returns false if `name` is a duplicate.
    pub fn admit(&mut self, name: &[u8]) -> bool {
        self.unresolved.remove(name);
        self.has_overflowed = !self.has_room();
        if self.has_overflowed { !self.names.contains(name) } else { self.names.insert(name.into()) }
    }

    /// Its data file should appear on another subvolume.
    pub fn note_link_file(&mut self, name: &[u8]) {
        if !self.has_overflowed && self.unresolved.len() < IDLE_NAMES_MAX && !self.names.contains(name) {
            self.unresolved.insert(name.into());
        }
    }

    /// Takes a name that a finished listing has seen only as a link file.
    pub fn next_unresolved(&mut self) -> Option<Box<[u8]>> {
        self.unresolved.pop_first()
    }

    /// Whether to list all subvolumes again. Returns true at most once.
    pub fn start_second_pass(&mut self) -> bool {
        self.is_disturbed && !self.has_overflowed && !std::mem::replace(&mut self.is_second_pass, true)
    }
}
