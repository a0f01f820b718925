//! Keeps a listing free of doubles and gaps while files move.
//!
//! Subvolumes are listed one after the other. A file that moves to a later one is met twice; one that moves to an earlier one, not at all.
//! A rebalance moves a file once, so a second pass meets everything that the first has missed.
//!
//! A rename that replaces a file can also take its name to an earlier subvolume. Then only its link file is met.

use std::collections::BTreeSet;

use crate::layout::Layout;

/// Names that are remembered just in case a rebalance begins during the listing.
const IDLE_NAMES_MAX: usize = 16 << 10;

#[derive(Debug, Default)]
pub(super) struct ListedOnce {
    names: BTreeSet<Box<[u8]>>,
    /// Names of link files whose contents have not been met.
    unresolved: BTreeSet<Box<[u8]>>,
    /// Not all names are remembered, so a second pass would repeat some.
    has_overflowed: bool,
    first_layout: Option<Layout>,
    is_disturbed: bool,
    is_second_pass: bool,
}

impl ListedOnce {
    /// Takes note of the directory's present layout.
    pub fn observe(&mut self, layout: &Layout) {
        self.is_disturbed |=
            layout.is_migrating() || self.first_layout.get_or_insert_with(|| layout.clone()) != layout;
    }

    /// Whether the next name will be remembered.
    pub fn has_room(&self) -> bool {
        !self.has_overflowed && (self.is_disturbed || self.names.len() < IDLE_NAMES_MAX)
    }

    /// Whether the name has not been listed yet.
    pub fn admit(&mut self, name: &[u8]) -> bool {
        self.unresolved.remove(name);
        self.has_overflowed = !self.has_room();
        if self.has_overflowed { !self.names.contains(name) } else { self.names.insert(name.into()) }
    }

    /// Takes note of a link file.
    pub fn expect(&mut self, name: &[u8]) {
        if !self.has_overflowed && self.unresolved.len() < IDLE_NAMES_MAX && !self.names.contains(name) {
            self.unresolved.insert(name.into());
        }
    }

    /// At the very end: a name that was expected and has not been listed.
    pub fn next_unresolved(&mut self) -> Option<Box<[u8]>> {
        self.unresolved.pop_first()
    }

    /// After the last subvolume: whether to begin again with the first.
    pub fn repeats(&mut self) -> bool {
        self.is_disturbed && !self.has_overflowed && !std::mem::replace(&mut self.is_second_pass, true)
    }
}
