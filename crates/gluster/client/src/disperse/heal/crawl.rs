//! The self-heal daemon's crawls of a disperse set's brick, and the list for `heal info`.

use std::time::Duration;

use futures_util::{StreamExt, stream};
use gluster_format::{Gfid, ROOT};
use parking_lot::Mutex;
use uuid::Uuid;

use super::Outcome;
use crate::disperse::Crawler;
use crate::disperse::fragment::Fragment;
use crate::disperse::sink_entries::is_parked;
use crate::healer_client::PENDING_INDEX;
use crate::inode::{DIRECTORY, is_link, kind};
use crate::{CrawlStats, Errno, HealEntry, HealStatus};

/// The number of inodes that `heal info` looks up concurrently.
const CONCURRENT_LOOKUPS: usize = 16;

/// The most inodes that a crawl tries again because another healer had them, how often, and after what pause.
const BUSY_MAX: usize = 64;
const BUSY_ROUNDS: usize = 40;
const BUSY_PAUSE: Duration = Duration::from_millis(25);

/// The most link files with torn stripes that one crawl records.
const TORN_LINK_FILES_MAX: usize = 1024;

/// The results of the running or most recent crawl. Only one crawl may run on a set at a time.
#[derive(Default)]
pub struct Progress {
    stats: Mutex<CrawlStats>,
    torn_link_files: Mutex<Vec<Gfid>>,
}

fn is_torn_link_file(fragment: &Fragment) -> bool {
    is_link(&fragment.attributes) && fragment.journal.as_ref().is_some_and(|it| !it.torn().is_empty())
}

impl Crawler<'_> {
    /// The connected bricks, each with its server's UUID if the brick reports one.
    pub async fn servers(self) -> Vec<(usize, Option<Uuid>)> {
        let ask = async |brick: usize| (brick, self.set.brick(brick).server().await);
        futures_util::future::join_all(self.set.snapshot().still_connected().iter().map(&ask)).await
    }

    pub fn crawl_progress(self) -> CrawlStats {
        *self.set.progress.stats.lock()
    }

    /// Returns and forgets the link files that crawls could not heal. Only DHT can tell whether their data is needed.
    pub fn take_torn_link_files(self) -> Vec<Gfid> {
        std::mem::take(&mut self.set.progress.torn_link_files.lock())
    }

    pub fn heal_timeout(self) -> Duration {
        self.set.options.heal_timeout()
    }

    async fn heal_and_count(self, gfid: Gfid, is_thorough: bool) -> Result<Outcome, Errno> {
        let outcome = Box::pin(self.set.healer().heal(gfid, is_thorough)).await;
        if outcome == Err(Errno::IO) && !self.set.health(gfid).await.select(is_torn_link_file).is_empty() {
            let torn: &mut Vec<Gfid> = &mut self.set.progress.torn_link_files.lock();
            torn.extend((torn.len() < TORN_LINK_FILES_MAX).then_some(gfid));
        }
        let stats = &mut self.set.progress.stats.lock();
        match outcome {
            Ok(Outcome::Healed { copied_bytes }) => {
                (stats.healed, stats.copied_bytes) = (stats.healed + 1, stats.copied_bytes + copied_bytes);
            }
            Ok(Outcome::Busy | Outcome::Skipped) | Err(Errno::NOENT | Errno::STALE) => {}
            Err(_) => stats.failed += 1,
        }
        outcome
    }

    /// Heals what a brick's index lists, or everything if `is_full`.
    pub async fn crawl(self, brick: usize, is_full: bool) -> Result<CrawlStats, Errno> {
        *self.set.progress.stats.lock() = CrawlStats::default();
        self.set.connection().ok_or(Errno::NOTCONN)?;
        if is_full {
            self.full_crawl(brick).await?;
        } else {
            self.index_crawl(brick).await?;
        }
        Ok(self.crawl_progress())
    }

    async fn index_crawl(self, brick: usize) -> Result<(), Errno> {
        // No index leads to a brick that was emptied by hand. A failure shows in the counters.
        let _ = self.heal_and_count(ROOT, false).await;
        let healer = &self.set.brick(brick);
        let index = healer.index_gfid(PENDING_INDEX).await?;
        let busy: Mutex<Vec<Gfid>> = Mutex::default();
        let heal = async |name: Vec<u8>| {
            let gfid = Uuid::try_parse_ascii(&name).ok().map(Uuid::into_bytes);
            let Some(gfid) = gfid else { return };
            match self.heal_and_count(gfid, false).await {
                Ok(Outcome::Busy) if busy.lock().len() < BUSY_MAX => busy.lock().push(gfid),
                Err(_) if self.set.health(gfid).await.absent().contains(brick) => {
                    healer.remove_internal_entry(index, &name, false).await;
                }
                _ => {}
            }
        };
        let mut reader = match healer.open_directory(index).await {
            Err(Errno::NOENT | Errno::STALE) => return Ok(()),
            reader => reader?,
        };
        while let Some(names) = reader.next_names().await? {
            stream::iter(names).for_each_concurrent(self.set.options.concurrent_heals(), &heal).await;
        }
        let busy: Vec<Gfid> = std::mem::take(&mut busy.lock());
        self.retry_busy(busy).await;
        Ok(())
    }

    /// Tries for a while to get the inodes that other healers had. Upstream's mounts start to heal a file again and
    /// again while they write to it, and never finish.
    async fn retry_busy(self, mut busy: Vec<Gfid>) {
        for _ in 0..BUSY_ROUNDS {
            if busy.is_empty() || self.set.transport.sleep(BUSY_PAUSE).await.is_err() {
                return;
            }
            for gfid in std::mem::take(&mut busy) {
                busy.extend((self.heal_and_count(gfid, false).await == Ok(Outcome::Busy)).then_some(gfid));
            }
        }
    }

    async fn full_crawl(self, brick: usize) -> Result<(), Errno> {
        let mut directories = vec![ROOT];
        while let Some(directory) = directories.pop() {
            // A failure shows in the counters.
            let _ = self.heal_and_count(directory, true).await;
            let mut reader = match self.set.brick(brick).open_directory(directory).await {
                Err(Errno::NOENT | Errno::STALE) => continue,
                reader => reader?,
            };
            while let Some(mut entries) = reader.next_entries().await? {
                entries.retain(|(name, attributes)| attributes.gfid != Gfid::default() && !is_parked(name));
                let subdirectories =
                    entries.extract_if(.., |(_, attributes)| kind(attributes.mode) == DIRECTORY);
                directories.extend(subdirectories.map(|(_, attributes)| attributes.gfid));
                let heals =
                    stream::iter(entries).map(|(_, attributes)| self.heal_and_count(attributes.gfid, true));
                heals.buffer_unordered(self.set.options.concurrent_heals()).count().await;
            }
        }
        Ok(())
    }

    /// Reports each inode in a brick's index that needs healing.
    pub async fn heal_info(self, brick: usize, mut report: impl FnMut(HealEntry)) -> Result<(), Errno> {
        let healer = &self.set.brick(brick);
        let entry = async |gfid: Gfid| {
            let inode = self.set.health(gfid).await;
            if !inode.present().contains(brick) || !self.set.healer().needs_healing(gfid, &inode).await {
                return None;
            }
            Some(HealEntry { gfid, path: healer.path(gfid).await, status: HealStatus::Pending })
        };
        let mut reader = match healer.open_directory(healer.index_gfid(PENDING_INDEX).await?).await {
            Err(Errno::NOENT | Errno::STALE) => return Ok(()),
            reader => reader?,
        };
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
