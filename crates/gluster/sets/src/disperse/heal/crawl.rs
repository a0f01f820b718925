//! The steps of a crawl on a disperse set. [`crate::subvolume::SubvolumeHealer`] documents each.

use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use gluster_format::{Gfid, ROOT};
use parking_lot::Mutex;
use uuid::Uuid;

use crate::disperse::DisperseSet;
use crate::disperse::fragment::Fragment;
use crate::disperse::lost_and_found;
use crate::disperse::sink_entries::is_parked;
use crate::heal_progress::{BegunCrawl, CrawlStats, HealOutcome, IndexEntry};
use crate::healer_client::{PENDING_INDEX, servers};
use crate::inode::{DIRECTORY, is_link, kind};
use crate::{Errno, HealEntry, HealStatus, Result};

const TORN_LINK_FILES_MAX: usize = 1024;

/// The link files that crawls could not heal. Only DHT can tell whether their data is needed.
#[derive(Default)]
pub struct TornLinkFiles(Mutex<Vec<Gfid>>);

fn is_torn_link_file(fragment: &Fragment) -> bool {
    is_link(&fragment.attributes) && fragment.journal.as_ref().is_some_and(|it| !it.torn().is_empty())
}

impl DisperseSet {
    pub async fn servers(&self) -> Vec<(usize, Option<Uuid>)> {
        servers(self.snapshot().still_connected(), |brick| self.brick(brick)).await
    }

    pub fn crawl_progress(&self) -> CrawlStats {
        self.progress.get()
    }

    pub fn take_torn_link_files(&self) -> Vec<Gfid> {
        std::mem::take(&mut self.torn_link_files.0.lock())
    }

    pub fn heal_timeout(&self) -> Duration {
        self.options.heal_timeout
    }

    async fn heal_and_count(self: &Arc<Self>, gfid: Gfid, is_thorough: bool) -> Result<HealOutcome> {
        let outcome = Box::pin(self.heal_inode(gfid, is_thorough)).await;
        if outcome == Err(Errno::IO) && !self.health(gfid).await.select(is_torn_link_file).is_empty() {
            let torn: &mut Vec<Gfid> = &mut self.torn_link_files.0.lock();
            torn.extend((torn.len() < TORN_LINK_FILES_MAX).then_some(gfid));
        }
        self.progress.count(outcome);
        outcome
    }

    pub const fn indices(&self) -> &'static [&'static str] {
        &[PENDING_INDEX]
    }

    pub const fn indices_for_info(&self) -> &'static [&'static str] {
        self.indices()
    }

    pub async fn run_heals<F: Future>(&self, heals: Vec<F>) -> Vec<F::Output> {
        stream::iter(heals).buffer_unordered(self.options.concurrent_heals).collect().await
    }

    pub async fn begin_crawl(self: &Arc<Self>, brick: usize, is_full: bool) -> Result<Option<BegunCrawl>> {
        self.progress.reset();
        self.require_connection()?;
        if !is_full {
            // No index leads to a brick that was emptied by hand. A failure shows in the counters.
            let _ = self.heal_and_count(ROOT, false).await;
        }
        Ok(Some(BegunCrawl { brick, is_full, thin_arbiter_counts: None }))
    }

    pub async fn end_crawl(&self, BegunCrawl { brick, is_full, .. }: BegunCrawl) -> Result<()> {
        if !is_full {
            self.progress
                .set_nameless(self.brick(brick).parked_inodes(lost_and_found::GFID).await?.len() as u64);
        }
        Ok(())
    }

    pub async fn heal_listed(self: &Arc<Self>, _: usize, gfid: Gfid) -> Result<HealOutcome> {
        self.heal_and_count(gfid, false).await
    }

    /// Asks for another attempt if another healer has the inode. Upstream's mounts start to heal a file again and again
    /// while they write to it, and never finish.
    pub async fn heal_indexed(
        self: &Arc<Self>,
        IndexEntry { brick, index, name, gfid, .. }: IndexEntry<'_>,
    ) -> bool {
        let outcome = self.heal_and_count(gfid, false).await;
        if outcome.is_err() && self.health(gfid).await.absent().contains(brick) {
            self.brick(brick).remove_internal_entry(index, name, false).await;
        }
        outcome == Ok(HealOutcome::InUse)
    }

    pub async fn heal_root(self: &Arc<Self>) {
        // A failure shows in the counters.
        let _ = self.heal_and_count(ROOT, true).await;
    }

    /// The heal of the directory has settled its names already.
    pub async fn heal_entry(self: &Arc<Self>, brick: usize, directory: Gfid, name: Vec<u8>) -> Option<Gfid> {
        if is_parked(&name) {
            return None;
        }
        let found = match self.brick(brick).lookup(directory, &name).await {
            Ok(found) => found,
            // The name is gone, has no gfid yet, or is one of the brick's own directories.
            Err(Errno::NOENT | Errno::STALE | Errno::NODATA | Errno::PERM) => return None,
            Err(errno) => {
                self.progress.count(Err(errno));
                return None;
            }
        };
        if found.gfid == Gfid::default() {
            return None;
        }
        // A failure shows in the counters.
        let _ = self.heal_and_count(found.gfid, true).await;
        (kind(found.mode) == DIRECTORY).then_some(found.gfid)
    }

    pub async fn describe_indexed(
        self: &Arc<Self>,
        IndexEntry { brick, gfid, .. }: IndexEntry<'_>,
    ) -> Option<HealEntry> {
        let inode = self.health(gfid).await;
        if !inode.present().contains(brick) || !self.needs_healing(gfid, &inode).await {
            return None;
        }
        Some(HealEntry { gfid, path: self.brick(brick).path(gfid).await, status: HealStatus::Pending })
    }

    pub async fn report_nameless(&self, brick: usize, mut report: impl FnMut(HealEntry)) -> Result<()> {
        for (name, gfid) in self.brick(brick).parked_inodes(lost_and_found::GFID).await? {
            let path = [b"/", lost_and_found::NAME.as_bytes(), b"/", &name].concat();
            report(HealEntry { gfid, path, status: HealStatus::Nameless });
        }
        Ok(())
    }
}
