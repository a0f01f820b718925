//! Tracks the shards from which the kernel's cached pages were read.
//!
//! A write to a shard changes neither the base file's lease nor, at once, its mtime. The pages of a sharded
//! file are therefore valid only as long as the leases on its shards.

use std::time::{Duration, Instant};

use gluster_client::LogicalTime;
use gluster_format::Gfid;
use rustc_hash::FxHashMap;

/// The most inodes that are tracked for one file. Beyond that its pages are dropped.
const SOURCES_MAX: usize = 4096;

struct Sources {
    /// Each inode, and when the first read from it began.
    inodes: FxHashMap<Gfid, LogicalTime>,
    checked_at: Instant,
}

/// For each FUSE node, the other inodes that its cached pages depend on. Whoever removes a node's entry has
/// to drop its pages.
#[derive(Default)]
pub struct PageSources(FxHashMap<u64, Sources>);

impl PageSources {
    /// Records that pages of `node` are read from `inodes`, starting at `since`. Returns false if they cannot
    /// be tracked.
    pub fn add(&mut self, node: u64, inodes: &[Gfid], since: LogicalTime) -> bool {
        let new = || Sources { inodes: FxHashMap::default(), checked_at: Instant::now() };
        let sources = self.0.entry(node).or_insert_with(new);
        for inode in inodes {
            sources.inodes.entry(*inode).or_insert(since);
        }
        sources.inodes.len() <= SOURCES_MAX || self.0.remove(&node).is_none()
    }

    /// Removes and returns the nodes whose pages depend on `inode`.
    pub fn take_dependents(&mut self, inode: &Gfid) -> Vec<u64> {
        self.0.extract_if(|_, sources| sources.inodes.contains_key(inode)).map(|(node, _)| node).collect()
    }

    /// Removes a node's entry and returns true, unless each of its sources `is_leased` since it was first read.
    /// That is checked only if the previous check is at least `interval` ago.
    pub fn take_if_outdated(
        &mut self,
        node: u64,
        interval: Duration,
        is_leased: impl Fn(&Gfid, LogicalTime) -> bool,
    ) -> bool {
        let due = self.0.get_mut(&node).filter(|sources| sources.checked_at.elapsed() >= interval);
        let Some(sources) = due else { return false };
        sources.checked_at = Instant::now();
        !sources.inodes.iter().all(|(inode, since)| is_leased(inode, *since))
            && self.0.remove(&node).is_some()
    }

    pub fn forget(&mut self, node: u64) {
        self.0.remove(&node);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pages_are_outdated_once_when_a_source_is_recalled_or_unleased() {
        let mut sources = PageSources::default();
        let now = LogicalTime::now();
        assert!(sources.add(1, &[[1; 16], [2; 16]], now) && sources.add(2, &[[3; 16]], now));
        assert_eq!(sources.take_dependents(&[2; 16]), [1]);
        assert!(sources.take_dependents(&[1; 16]).is_empty());
        assert!(!sources.take_if_outdated(2, Duration::ZERO, |_, _| true));
        assert!(!sources.take_if_outdated(2, Duration::MAX, |_, _| false));
        assert!(sources.take_if_outdated(2, Duration::ZERO, |_, _| false));
        assert!(!sources.take_if_outdated(2, Duration::ZERO, |_, _| false));
    }

    #[test]
    fn the_sources_of_a_file_are_bounded() {
        let mut sources = PageSources::default();
        let mut add = |number: usize| sources.add(1, &[(number as u128).to_be_bytes()], LogicalTime::now());
        assert_eq!((0..=SOURCES_MAX).position(|number| !add(number)), Some(SOURCES_MAX));
    }
}
