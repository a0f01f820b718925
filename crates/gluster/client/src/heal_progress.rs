//! What a heal has achieved, and the counters of a crawl, for replica sets and disperse sets.

use parking_lot::Mutex;

use crate::{Errno, Result};

/// The result of an attempt to heal one inode, unless it failed.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum HealOutcome {
    Done {
        copied_bytes: u64,
    },
    /// Another client or healer is working on the inode.
    InUse,
    /// Some bricks lack the inode, so its name must be healed first.
    NameMissing,
    /// The connected bricks agree.
    NotNeeded,
}

impl HealOutcome {
    /// A successful heal that copied no file data.
    pub const DONE: Self = Self::Done { copied_bytes: 0 };
}

/// The counters of one self-heal crawl.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct CrawlStats {
    /// The number of inodes healed.
    pub healed: u64,
    /// The number of inodes or directory entries found in split-brain.
    pub split: u64,
    /// The number of heals that failed for a reason other than split-brain.
    pub failed: u64,
    /// The number of inodes that are kept without a name. Only an index crawl counts them.
    pub nameless: u64,
    /// Bytes of file data written to sinks.
    pub copied_bytes: u64,
}

/// The counters of a set's running or most recent crawl. Only one crawl may run on a set at a time.
#[derive(Default)]
pub(crate) struct CrawlProgress(Mutex<CrawlStats>);

impl CrawlProgress {
    pub fn get(&self) -> CrawlStats {
        *self.0.lock()
    }

    pub fn reset(&self) {
        *self.0.lock() = CrawlStats::default();
    }

    pub fn count(&self, outcome: Result<HealOutcome>) {
        let stats = &mut self.0.lock();
        match outcome {
            Ok(HealOutcome::Done { copied_bytes }) => {
                stats.healed += 1;
                stats.copied_bytes += copied_bytes;
            }
            Ok(_) | Err(Errno::NOENT | Errno::STALE) => {}
            Err(_) => stats.failed += 1,
        }
    }

    pub fn set_nameless(&self, count: u64) {
        self.0.lock().nameless = count;
    }

    pub fn count_split_brain(&self) {
        self.0.lock().split += 1;
    }
}
