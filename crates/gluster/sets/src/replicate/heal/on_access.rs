//! How a mount reacts to stale copies and split-brain that a lookup finds.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use gluster_format::Gfid;
use parking_lot::Mutex;
use uuid::Uuid;

use super::{HealState, ResolveError};
use crate::brick_set::BrickSet;
use crate::errno::ensure;
use crate::inode::{DIRECTORY, Inode, Readable, kind};
use crate::operation::LookupResult;
use crate::replicate::Replicate;
use crate::{Errno, Result};

/// The minimum time between two log messages about the same split-brain.
const REPORT_INTERVAL: Duration = Duration::from_secs(60);

/// The maximum number of split-brain log messages per [`REPORT_INTERVAL`].
const REPORTS_MAX: usize = 256;

/// The split-brains that were logged within the last [`REPORT_INTERVAL`].
#[derive(Debug, Default)]
pub(super) struct ReportLimiter(Mutex<VecDeque<Report>>);

/// The time, gfid and entry name of a logged split-brain.
type Report = (Duration, Gfid, Vec<u8>);

impl ReportLimiter {
    /// Whether to log this split-brain now. If so, records it.
    fn admit(&self, gfid: Gfid, name: &[u8], now: Duration) -> bool {
        let reported = &mut self.0.lock();
        reported.retain(|(at, ..)| now.abs_diff(*at) < REPORT_INTERVAL);
        if reported.len() >= REPORTS_MAX || reported.iter().any(|known| known.1 == gfid && known.2 == name) {
            return false;
        }
        reported.push_back((now, gfid, name.to_vec()));
        true
    }
}

async fn heal_from_mount(set: Arc<Replicate>, gfid: Gfid) {
    if set.heal_inode(gfid, set.self_heal.options.from_mount).await == Err(Errno::IO) {
        // `heal info` shows a split-brain only if an index lists it.
        for member in set.up().iter() {
            set.update_index(member, gfid).await;
        }
    }
}

impl Inode {
    /// Whether a file had no good copy when it was last looked up.
    pub fn is_in_split_brain(&self) -> bool {
        self.readable(self.subvolume()).is_some_and(|known| known.is_split_brain())
    }
}

impl Replicate {
    /// Acts on the result of a LOOKUP: starts a background heal if a copy is stale, and makes a file
    /// completely unreadable if its data or metadata has no good copy (`afr_inode_get_readable`).
    pub(in crate::replicate) fn apply_heal_policy(
        &self,
        gfid: Gfid,
        mode: u32,
        there: BrickSet,
        readable: &mut Readable,
    ) {
        let is_directory = kind(mode) == DIRECTORY;
        let with_data = if is_directory { there } else { there.intersection(self.data_bricks()) };
        if readable.data != with_data || readable.metadata != there {
            self.heal_in_background(gfid);
        }
        if !is_directory && (readable.data.is_empty() || readable.metadata.is_empty()) {
            readable.data = BrickSet::NONE;
            readable.metadata = BrickSet::NONE;
        }
    }

    /// Starts or queues a heal, if the options allow a mount any kind (`afr_throttled_selfheal`).
    pub(in crate::replicate) fn heal_in_background(&self, gfid: Gfid) {
        let HealState { options, background, replica_set, .. } = &self.self_heal;
        if options.from_mount.contains(&true)
            && let Some(set) = replica_set.upgrade()
        {
            background.submit(&*self.transport, gfid, move |gfid| {
                Box::pin(heal_from_mount(Arc::clone(&set), gfid))
            });
        }
    }

    /// Makes sure that added bricks have the inode, by a lookup if the bricks have changed since the last one.
    /// A brick grants a lock on an inode that it lacks, and would then outvote the others with ESTALE.
    pub async fn introduce_inode(&self, inode: &Inode) -> Option<Readable> {
        match inode.readable(self.index).filter(|known| self.is_of_current_epoch(known)) {
            // The change that follows reports any error.
            None => Box::pin(self.readable(inode)).await.ok(),
            known => known,
        }
    }

    /// Gives new bricks the inode and, if the quorum needs them, its metadata. Refuses a split-brain.
    pub async fn prepare_metadata_change(&self, inode: &Inode) -> Result<()> {
        let readable = self.introduce_inode(inode).await;
        if readable.is_some_and(|it| !it.is_split_brain() && !self.has_quorum(it.metadata))
            && self.is_connected()
        {
            let _ = Box::pin(self.reconcile_metadata(inode.gfid)).await;
        }
        self.refuse_split_brain(inode).await
    }

    /// Fails with EIO if the inode was in split-brain at its last lookup and still is.
    pub async fn refuse_split_brain(&self, inode: &Inode) -> Result<()> {
        let was_split = inode.readable(self.index).is_some_and(|known| known.is_split_brain());
        ensure(!(was_split && Box::pin(self.readable(inode)).await?.is_split_brain()), Errno::IO)
    }

    /// Applies `favorite-child-policy` to an inode in split-brain, or else logs the split-brain. Returns
    /// whether the lookup should be repeated.
    pub(in crate::replicate) async fn handle_split_brain(&self, found: &LookupResult) -> bool {
        let gfid = found.attributes.gfid;
        if !found.readable.is_split_brain() || self.up() != self.all() {
            return false;
        }
        if self.self_heal.options.favorite_child.is_some()
            && let Ok(job) = self.start_heal_job(gfid)
        {
            match Box::pin(self.elect_source(&job, None)).await {
                Ok(()) => return true,
                // The split-brain was resolved meanwhile, or the copies are equal and a heal only has to
                // clear the changelogs.
                Err(ResolveError::NotSplit) => {
                    return Box::pin(self.heal_inode(gfid, [true, true, false])).await.is_ok();
                }
                Err(_) => {}
            }
        }
        self.report_split_brain(gfid, b"").await;
        false
    }

    /// Logs a split-brain with its path, subject to a rate limit. A non-empty `name` means a gfid or type
    /// split-brain of that entry in the directory `gfid`.
    pub(super) async fn report_split_brain(&self, gfid: Gfid, name: &[u8]) {
        if !self.self_heal.reports.admit(gfid, name, self.clock()) {
            return;
        }
        let mut path = self.brick(0).path(gfid).await;
        if !name.is_empty() && !path.ends_with(b"/") {
            path.push(b'/');
        }
        path.extend(name);
        let path = String::from_utf8_lossy(&path);
        let gfid = Uuid::from_bytes(gfid);
        let what = if name.is_empty() { "split-brain" } else { "gfid or type split-brain" };
        tracing::error!(%gfid, replica = %self.name, "{path:?} is in {what}: see `gluster volume heal VOLNAME split-brain`");
    }
}
