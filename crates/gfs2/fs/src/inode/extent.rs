//! The result of mapping file blocks to disk.

/// A run of a file's blocks that is contiguous on disk, or is a hole.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Extent {
    /// The first block's number within the file.
    pub logical: u64,
    /// The first block's disk address, or `None` for a hole.
    pub physical: Option<u64>,
    pub blocks: u64,
}
