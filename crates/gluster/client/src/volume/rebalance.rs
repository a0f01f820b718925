//! Rebalance and `remove-brick`: new layouts for all directories, then every file to the subvolume that its name hashes to.
//! docs/gluster-rebalance.md has the protocol.
//!
//! *Invariant:* a source loses its contents only after every brick of the destination has an equal copy on stable storage.
//! *Invariant:* all state is on the bricks: running the same plan again continues an interrupted rebalance.

mod copy;
mod crawl;
mod file;
mod fix_layout;
mod migrate;
mod record;
mod recover;
mod special;
mod switch;

use std::sync::atomic::{AtomicBool, AtomicU64};

pub(super) use record::RECORD;

/// One process's part in a rebalance.
#[derive(Clone, Debug)]
pub struct RebalancePlan {
    /// The volume's new commit hash: the same for all processes of a rebalance, different from earlier ones, and at least 8.
    pub commit_hash: u32,
    /// False for `fix-layout`.
    pub moves_data: bool,
    /// `start force`: also move files to a subvolume that is fuller than their present one.
    pub is_forced: bool,
    /// The subvolumes whose files this process moves. Each subvolume belongs to one process.
    pub subvolumes: Vec<usize>,
    /// Files that are moved at the same time.
    pub parallelism: usize,
}

/// The counters of a running rebalance, and the switch that stops it.
#[derive(Debug, Default)]
pub struct RebalanceProgress {
    /// Files moved.
    pub files: AtomicU64,
    /// Their size.
    pub bytes: AtomicU64,
    /// Files examined.
    pub scanned: AtomicU64,
    /// Files and directories that could not be handled.
    pub failures: AtomicU64,
    /// Files left in place on purpose.
    pub skipped: AtomicU64,
    /// The work that the layout pass has found, in bytes, with an allowance per file; 0 until that pass has ended.
    pub work_total: AtomicU64,
    /// How much of it is done.
    pub work_done: AtomicU64,
    /// Set it to end the rebalance: files being copied stay on their source.
    pub stop: AtomicBool,
}

/// What became of one file.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Outcome {
    Moved {
        bytes: u64,
    },
    /// It is where it belongs, or is gone.
    Settled,
    /// Left in place, for this reason.
    Skipped(&'static str),
}
