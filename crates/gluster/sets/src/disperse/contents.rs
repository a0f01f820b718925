//! What a transaction knows about a file's contents.

use std::ops::Range;

use super::fragment::DATA;
use super::health::Health;
use super::journal::Journal;
use crate::claims::overlap;

/// The state of a file under this client's lock, which no other client can change.
#[derive(Default)]
pub struct Contents {
    /// The size that the good bricks have stored.
    pub size: u64,
    pub journal: Journal,
    /// The bricks have the journal xattr.
    pub is_journal_stored: bool,
    /// The stripes of an interrupted write that only an unreachable brick can settle.
    pub undecided: Vec<Range<u64>>,
    /// Data was overwritten or cut off since the last flush.
    pub needs_flush: bool,
    /// The last stripe may have bytes after the end of the file that are not zeros.
    pub has_loose_tail: bool,
    /// A fragment may go on after the last stripe.
    pub has_long_fragment: bool,
    /// The number and data of a partial last stripe, which the next append would have to read.
    pub tail: Option<(u64, Vec<u8>)>,
}

impl Contents {
    /// `fragment_bytes` is the length that belongs to the file's size.
    pub fn new(found: &Health, fragment_bytes: u64) -> Self {
        let mut sources = found.fragments(found.sources(DATA));
        let mut journal = found.journal().cloned().unwrap_or_default();
        journal.remove_torn(&found.beyond_end());
        Self {
            size: found.size(),
            journal,
            is_journal_stored: found.journal().is_some(),
            has_loose_tail: found.is_file() && found.is_dirty(DATA),
            has_long_fragment: found.is_file() && sources.any(|(_, it)| it.attributes.size > fragment_bytes),
            ..Self::default()
        }
    }

    pub fn is_readable(&self, stripes: &Range<u64>) -> bool {
        !self.journal.is_torn(stripes) && !self.undecided.iter().any(|undecided| overlap(undecided, stripes))
    }

    /// Whether nothing is left for a healer to do.
    pub fn is_sound(&self) -> bool {
        self.journal.torn().is_empty() && !self.has_loose_tail && !self.has_long_fragment
    }
}
