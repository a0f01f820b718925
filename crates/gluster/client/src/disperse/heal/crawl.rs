//! The self-heal daemon's crawls of a disperse set's brick, and the list for `heal info`.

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
use crate::errno::optional;
use crate::heal_progress::{CrawlStats, HealOutcome};
use crate::healer_client::{PENDING_INDEX, servers};
use crate::inode::{DIRECTORY, is_link, kind};
use crate::{Errno, HealEntry, HealStatus, Result};

const CONCURRENT_LOOKUPS: usize = 16;

/// The most inodes that a crawl tries again because another healer had them, how often, and after what pause.
const BUSY_MAX: usize = 64;
const BUSY_ROUNDS: usize = 40;
const BUSY_PAUSE: Duration = Duration::from_millis(25);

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

    /// Heals what a brick's index lists, or everything if `is_full`.
    pub async fn crawl(self: &Arc<Self>, brick: usize, is_full: bool) -> Result<CrawlStats> {
        self.progress.reset();
        self.connection().ok_or(Errno::NOTCONN)?;
        if is_full { self.full_crawl(brick).await } else { self.index_crawl(brick).await }?;
        Ok(self.crawl_progress())
    }

    async fn index_crawl(self: &Arc<Self>, brick: usize) -> Result<()> {
        // No index leads to a brick that was emptied by hand. A failure shows in the counters.
        let _ = self.heal_and_count(ROOT, false).await;
        let healer = &self.brick(brick);
        for gfid in healer.damaged_files().await {
            let _ = self.heal_and_count(gfid, false).await;
        }
        let Some(mut reader) = healer.open_index(PENDING_INDEX).await? else { return Ok(()) };
        let index = reader.gfid();
        let busy: Mutex<Vec<Gfid>> = Mutex::default();
        let heal = async |name: Vec<u8>| {
            let Ok(gfid) = Uuid::try_parse_ascii(&name).map(Uuid::into_bytes) else { return };
            match self.heal_and_count(gfid, false).await {
                Ok(HealOutcome::InUse) if busy.lock().len() < BUSY_MAX => busy.lock().push(gfid),
                Err(_) if self.health(gfid).await.absent().contains(brick) => {
                    healer.remove_internal_entry(index, &name, false).await;
                }
                _ => {}
            }
        };
        while let Some(names) = reader.next_names().await? {
            stream::iter(names).for_each_concurrent(self.options.concurrent_heals, &heal).await;
        }
        let busy: Vec<Gfid> = std::mem::take(&mut busy.lock());
        self.retry_busy(busy).await;
        self.progress.set_nameless(healer.parked_inodes(lost_and_found::GFID).await?.len() as u64);
        Ok(())
    }

    /// Tries for a while to get the inodes that other healers had. Upstream's mounts start to heal a file again and
    /// again while they write to it, and never finish.
    async fn retry_busy(self: &Arc<Self>, mut busy: Vec<Gfid>) {
        for _ in 0..BUSY_ROUNDS {
            if busy.is_empty() || self.transport.sleep(BUSY_PAUSE).await.is_err() {
                return;
            }
            for gfid in std::mem::take(&mut busy) {
                let outcome = self.heal_and_count(gfid, false).await;
                busy.extend((outcome == Ok(HealOutcome::InUse)).then_some(gfid));
            }
        }
    }

    async fn full_crawl(self: &Arc<Self>, brick: usize) -> Result<()> {
        let mut directories = vec![ROOT];
        while let Some(directory) = directories.pop() {
            // A failure shows in the counters.
            let _ = self.heal_and_count(directory, true).await;
            let Some(mut reader) = optional(self.brick(brick).open_directory(directory).await)? else {
                continue;
            };
            while let Some(mut entries) = reader.next_entries().await? {
                entries.retain(|(name, attributes)| attributes.gfid != Gfid::default() && !is_parked(name));
                let subdirectories =
                    entries.extract_if(.., |(_, attributes)| kind(attributes.mode) == DIRECTORY);
                directories.extend(subdirectories.map(|(_, attributes)| attributes.gfid));
                let heals =
                    stream::iter(entries).map(|(_, attributes)| self.heal_and_count(attributes.gfid, true));
                heals.buffer_unordered(self.options.concurrent_heals).count().await;
            }
        }
        Ok(())
    }

    /// Reports each inode that a brick keeps without a name, and each in its index that needs healing.
    pub async fn heal_info(self: &Arc<Self>, brick: usize, mut report: impl FnMut(HealEntry)) -> Result<()> {
        let healer = &self.brick(brick);
        for (name, gfid) in healer.parked_inodes(lost_and_found::GFID).await? {
            let path = [b"/", lost_and_found::NAME.as_bytes(), b"/", &name].concat();
            report(HealEntry { gfid, path, status: HealStatus::Nameless });
        }
        let entry = async |gfid: Gfid| {
            let inode = self.health(gfid).await;
            if !inode.present().contains(brick) || !self.needs_healing(gfid, &inode).await {
                return None;
            }
            Some(HealEntry { gfid, path: healer.path(gfid).await, status: HealStatus::Pending })
        };
        let Some(mut reader) = healer.open_index(PENDING_INDEX).await? else { return Ok(()) };
        while let Some(names) = reader.next_names().await? {
            let gfids =
                names.iter().filter_map(|name| Uuid::try_parse_ascii(name).ok()).map(Uuid::into_bytes);
            let mut entries = stream::iter(gfids.map(&entry)).buffered(CONCURRENT_LOOKUPS);
            while let Some(entry) = entries.next().await {
                entry.into_iter().for_each(&mut report);
            }
        }
        Ok(())
    }
}
