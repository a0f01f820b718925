//! The client's copy of the volume's commit hash.

use std::sync::atomic::AtomicU32;
use std::sync::atomic::Ordering::Relaxed;

use gluster_sets::operation::LookupResult;

use crate::Result;

/// The volume's DHT commit hash as last read from the root directory. New directory layouts carry it. Every
/// rebalance replaces it before changing a layout; before the first rebalance it is 0.
#[derive(Debug, Default)]
pub(super) struct CommitHash(AtomicU32);

impl CommitHash {
    pub fn current(&self) -> u32 {
        self.0.load(Relaxed)
    }

    /// Takes the first commit hash among the subvolumes' lookups of the root.
    pub fn update_from_root(&self, root: &[Result<LookupResult>]) {
        self.0.store(root.iter().flatten().find_map(|found| found.commit).unwrap_or(0), Relaxed);
    }
}
