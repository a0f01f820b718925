//! This node's view of the numbers of free blocks and of dinodes.

use gfs2_format::BlockSize;
use gfs2_format::quota::StatfsChange;
use zerocopy::big_endian::I64;

/// The size and usage of the file system, as reported by statfs(2).
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Statistics {
    pub block_bytes: u32,
    /// The number of blocks that all resource groups together can allocate, whether free or in use.
    pub blocks: u64,
    /// The number of unallocated blocks in the whole file system.
    pub free: u64,
    pub inodes: u64,
}

/// The statfs counters: the shared values as last read, and this node's changes since.
///
/// Invariant: each change is counted once, either in `local` or in the shared file. A commit logs `local`
/// together with the allocations that it counts.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Statfs {
    master: StatfsChange,
    local: StatfsChange,
    /// This node's unsynced statfs changes, as last written to its `statfs_change` file.
    recorded: StatfsChange,
}

impl Statfs {
    /// Starts from the contents of the shared `statfs` file and of this node's `statfs_change` file.
    pub fn new(master: StatfsChange, local: StatfsChange) -> Self {
        Self { master, local, recorded: local }
    }

    /// Adds to this node's changes of the numbers of free blocks and of dinodes.
    pub fn adjust(&mut self, free: i64, dinodes: i64) {
        self.local.free = I64::new(self.local.free.get() + free);
        self.local.dinodes = I64::new(self.local.dinodes.get() + dinodes);
    }

    /// This node's statfs changes that are not in the shared `statfs` file yet, for storing in a redo record.
    pub fn local(&self) -> StatfsChange {
        self.local
    }

    /// Restores this node's unsynced statfs changes after a daemon restart, from the previous daemon's last
    /// redo record.
    pub fn restore(&mut self, local: StatfsChange) {
        self.local = local;
    }

    /// Returns whether all of this node's changes to the statfs counters have been added to the shared
    /// `statfs` file.
    pub fn is_synced(&self) -> bool {
        self.local == StatfsChange::default()
    }

    /// Returns the value that a commit must write to `statfs_change`, unless that file is up to date.
    pub fn take_unrecorded(&mut self) -> Option<StatfsChange> {
        (std::mem::replace(&mut self.recorded, self.local) != self.local).then_some(self.local)
    }

    /// The contents of `statfs_change` as of the latest commit, for its log header.
    pub fn recorded(&self) -> StatfsChange {
        self.recorded
    }

    /// Adds this node's statfs changes to `shared`, the contents of the shared `statfs` file, and returns the
    /// sum to write back. `blocks` is the number of allocatable blocks in all resource groups.
    pub fn merge(&mut self, shared: &StatfsChange, blocks: i64) -> StatfsChange {
        let mut total = add_counters(shared, &self.local);
        // Like `adjust_fs_space`. The node that added resource groups may have failed before counting them.
        let new = blocks - total.total.get();
        if new > 0 {
            total = add_counters(
                &total,
                &StatfsChange { total: new.into(), free: new.into(), dinodes: I64::ZERO },
            );
        }
        self.master = total;
        self.local = StatfsChange::default();
        total
    }

    /// The usage to report: the shared values plus this node's changes, clamped to a valid range.
    pub fn statistics(&self, block: BlockSize) -> Statistics {
        let sum = |one: I64, other: I64| (one.get() + other.get()).max(0) as u64;
        let blocks = sum(self.master.total, self.local.total);
        Statistics {
            block_bytes: block.bytes() as u32,
            blocks,
            free: sum(self.master.free, self.local.free).min(blocks),
            inodes: sum(self.master.dinodes, self.local.dinodes),
        }
    }
}

/// Adds two sets of counters field by field, wrapping on overflow.
pub(crate) fn add_counters(one: &StatfsChange, other: &StatfsChange) -> StatfsChange {
    let add = |one: I64, other: I64| I64::new(one.get().wrapping_add(other.get()));
    StatfsChange {
        total: add(one.total, other.total),
        free: add(one.free, other.free),
        dinodes: add(one.dinodes, other.dinodes),
    }
}
