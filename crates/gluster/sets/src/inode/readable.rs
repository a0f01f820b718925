//! Which bricks have a good copy of an inode.

use crate::brick_set::BrickSet;
use crate::session::LogicalTime;

/// The bricks that hold a good copy of an inode, and may serve reads.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Readable {
    /// The bricks with good file data or, for a directory, good entries.
    pub data: BrickSet,
    pub metadata: BrickSet,
    pub epoch: ReadableEpoch,
}

/// Identifies the state of brick connections and blame under which a set of readable bricks was determined.
/// Take it before sending the lookup, so that a concurrent reconnect or blame invalidates the result.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct ReadableEpoch {
    pub generation: u64,
    pub time: LogicalTime,
}

impl Readable {
    pub const fn new(data: BrickSet, metadata: BrickSet, epoch: ReadableEpoch) -> Self {
        Self { data, metadata, epoch }
    }

    /// Whether the inode is in data or metadata split-brain. Conflicting entries do not count, because a
    /// directory's entries are merged.
    pub const fn is_split_brain(&self) -> bool {
        self.metadata.is_empty()
    }
}
