//! Rebalance and `remove-brick`: fixes the layouts of all directories, then migrates each file to its hashed subvolume.
//! docs/dev/gluster-rebalance.md describes the protocol, and [`gluster_client::rebalance`] has the steps on one inode.
//!
//! *Invariant:* all state is on the bricks, so running the same plan again resumes an interrupted rebalance.

mod crawl;
mod listing;

use std::sync::atomic::{AtomicBool, AtomicU64};

#[derive(Clone, Debug)]
pub struct RebalancePlan {
    /// The volume's new commit hash: the same for all processes of a rebalance, different from earlier ones, and at least 8.
    pub commit_hash: u32,
    /// Migrate files as well as fixing layouts. False for `fix-layout`.
    pub moves_data: bool,
    /// `start force`: also move files to a subvolume that is fuller than their present one.
    pub is_forced: bool,
    /// The subvolumes whose files this process migrates. Each belongs to exactly one process.
    pub subvolumes: Vec<usize>,
    pub parallelism: usize,
}

/// The counters of a running rebalance, and the flag that stops it.
#[derive(Debug, Default)]
pub struct RebalanceProgress {
    pub files: AtomicU64,
    /// The total size of the migrated files.
    pub bytes: AtomicU64,
    pub scanned: AtomicU64,
    /// Files and directories.
    pub failures: AtomicU64,
    /// Files that were deliberately left in place.
    pub skipped: AtomicU64,
    /// The estimated size of the whole rebalance, in bytes plus a fixed cost per file. It is counted while
    /// the directory layouts are fixed, and is 0 until that has finished.
    pub work_total: AtomicU64,
    /// The rebalance work completed so far, in bytes plus a fixed cost per file.
    pub work_done: AtomicU64,
    /// Set this to stop the rebalance. Files that are being copied stay on their source.
    pub stop: AtomicBool,
}
