//! What needs healing, what a heal has achieved, and the counters of a crawl, for replica sets and disperse sets.

use gluster_format::Gfid;
use parking_lot::Mutex;

use crate::{Errno, Result};

/// The result of an attempt to heal one inode, unless it failed.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum HealOutcome {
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

/// A crawl of one brick that has begun.
#[derive(Debug)]
pub struct BegunCrawl {
    pub brick: usize,
    pub is_full: bool,
    /// What a thin arbiter had counted against the other brick at the start. A complete crawl clears that.
    pub(crate) thin_arbiter_counts: Option<[[i32; 3]; 2]>,
}

/// An inode that one of a brick's indices lists.
#[derive(Clone, Copy, Debug)]
pub struct IndexEntry<'a> {
    pub brick: usize,
    /// The virtual xattr that returns the gfid of the index.
    pub index_key: &'static str,
    pub index: Gfid,
    pub name: &'a [u8],
    pub gfid: Gfid,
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

/// The state that `heal info` shows for an inode.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum HealStatus {
    /// The inode needs healing, and no heal is known to be running.
    Pending,
    /// No brick can be the heal source.
    SplitBrain,
    /// A healer holds the inode's self-heal lock.
    PossiblyHealing,
    /// The inode has lost all its names, and is kept for an administrator.
    Nameless,
}

/// One line of `heal info`: an inode that needs healing.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct HealEntry {
    pub gfid: Gfid,
    /// The path from the volume's root, or `<gfid:…>` if the brick cannot resolve it.
    pub path: Vec<u8>,
    pub status: HealStatus,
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
