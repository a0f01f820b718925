//! The ranges that operations on a dispersed inode [claim](crate::claims), besides those of stripes.

use std::ops::Range;

/// The range of stripes that stands for a file's contents and size, or for a directory's entries.
pub const CONTENTS: Range<u64> = 0..u64::MAX - 1;
/// The range that stands for the mode, the owner and the xattrs.
pub const ATTRIBUTES: Range<u64> = u64::MAX - 1..u64::MAX;
pub const EVERYTHING: Range<u64> = 0..u64::MAX;
