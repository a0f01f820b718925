//! Divides the mount's `memory` option among the users of metadata blocks.

/// Limits in blocks.
///
/// The journal keeps a block in memory until its checkpoint, and in two versions if it changes again. A large journal
/// is therefore emptied before it is full.
#[derive(Clone, Copy, Debug)]
pub(super) struct Budget {
    blocks: usize,
}

impl Budget {
    pub(super) fn new(blocks: usize) -> Self {
        Self { blocks }
    }

    /// The size to which the cache is trimmed. The rest is for new blocks and second versions.
    pub(super) fn cached_max(self) -> usize {
        // One operation's blocks must fit, or their reads would evict each other.
        (self.blocks / 4 * 3).max(self.blocks.min(1024))
    }

    /// The size of the running transaction from which it is committed in the background.
    pub(super) fn commit_above(self) -> usize {
        self.blocks / 8
    }

    /// The number of committed blocks from which they are checkpointed in the background.
    pub(super) fn checkpoint_above(self) -> usize {
        self.blocks / 4
    }

    /// The size of the running transaction from which operations wait for its commit.
    pub(super) fn wait_above(self) -> usize {
        self.blocks / 4
    }
}
