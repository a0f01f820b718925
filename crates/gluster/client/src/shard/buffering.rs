//! The writes to a sharded file that may be buffered, although only its base file has a write delegation.
//!
//! Another client needs the base file to reach the first block, and the size lock to reach anything beyond the size.
//! It can overwrite the rest of a shard without either, but must first [read the size](ShardedFile::needs_size_first).

use std::ops::Range;

use super::ShardedFile;
use super::state::{FileState, Storage};
use crate::Inode;

/// The size of a file's blocks.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct Blocks(u64);

impl Blocks {
    /// Those of a file that is not sharded.
    pub const ONE: Self = Self(u64::MAX);

    /// Returns `None` if the file's xattrs are unknown or damaged.
    pub fn of(inode: &Inode) -> Option<Self> {
        match FileState::existing(inode)?.storage() {
            Storage::Sharded(geometry) => Some(Self(geometry.block_size)),
            Storage::Whole => Some(Self::ONE),
            Storage::Unknown | Storage::Damaged => None,
        }
    }

    /// Whether the file was last seen to end at `offset`, beyond its first block.
    pub fn ends_in_shard_at(inode: &Inode, offset: u64) -> bool {
        let storage = FileState::existing(inode).map(FileState::storage);
        matches!(storage, Some(Storage::Sharded(it)) if it.size == offset && offset >= it.block_size)
    }

    pub const fn fits_first(self, size: u64) -> bool {
        size <= self.0
    }

    /// Whether a write of `bytes` to a file of `size` bytes may be buffered.
    ///
    /// One that reaches a new shard may not. It waits for renames of the file, which would wait for the delegation.
    pub fn may_buffer(self, size: u64, bytes: &Range<u64>) -> bool {
        let adds_shard = bytes.end.max(size) / self.0 > size / self.0;
        !adds_shard && (bytes.end <= self.0 || bytes.start == size)
    }
}

impl ShardedFile<'_> {
    /// Whether an access that ends at `end` must wait for the base file's size. The size that was last seen may be from
    /// before a truncation, and then covers appends that another client still buffers.
    pub(super) fn needs_size_first(&self, end: u64) -> bool {
        end > self.hint.block_size && self.volume.may_be_delegated(self.inode)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_first_block_and_appends_within_a_shard_are_buffered() {
        for (size, bytes, expected) in [
            (0, 0..9, true),
            (0, 5..9, true),
            (0, 0..10, false),
            (25, 5..10, true),
            (25, 5..11, false),
            (25, 20..22, false),
            (25, 24..26, false),
            (25, 25..29, true),
            (25, 26..29, false),
            (25, 25..30, false),
            (30, 30..31, true),
        ] {
            assert_eq!(Blocks(10).may_buffer(size, &bytes), expected, "{bytes:?} of {size}");
            assert!(Blocks::ONE.may_buffer(size, &bytes));
        }
    }
}
