//! The crawls of one brick, on a replica set and on a disperse set alike. The index crawl heals what the brick lists, and
//! the full crawl visits every file.

use std::time::Duration;

use gluster_format::{Gfid, ROOT};
use gluster_sets::errno::optional;
use gluster_sets::heal_progress::{HealOutcome, IndexEntry};
use gluster_sets::subvolume::SubvolumeHealer;
use gluster_sets::{CrawlStats, Result, Transport};

use super::indices;

/// The most inodes that a crawl tries again because another healer had them, how often, and after what pause.
const BUSY_MAX: usize = 64;
const BUSY_ROUNDS: usize = 40;
const BUSY_PAUSE: Duration = Duration::from_millis(25);

/// Fails with ENOTCONN if the brick disconnects, or too few bricks are connected.
pub async fn run(
    healer: SubvolumeHealer<'_>,
    transport: &dyn Transport,
    brick: usize,
    is_full: bool,
) -> Result<CrawlStats> {
    let Some(crawl) = healer.begin_crawl(brick, is_full).await? else { return Ok(CrawlStats::default()) };
    if is_full {
        heal_tree(healer, brick).await?;
    } else {
        let busy = heal_indices(healer, brick).await?;
        retry(healer, transport, brick, busy).await;
    }
    healer.end_crawl(crawl).await?;
    Ok(healer.crawl_progress())
}

/// Heals the files that the brick has found damaged, and those in its indices. Returns the inodes to try again.
async fn heal_indices(healer: SubvolumeHealer<'_>, brick: usize) -> Result<Vec<Gfid>> {
    for gfid in healer.brick(brick).damaged_files().await {
        // A failure shows in the counters.
        let _ = healer.heal_listed(brick, gfid).await;
    }
    let mut busy = Vec::new();
    let heal = async |entry: IndexEntry<'_>| healer.heal_indexed(entry).await.then_some(entry.gfid);
    let heal_batch = async |entries: Vec<IndexEntry<'_>>| {
        busy.extend(healer.run_heals(entries.into_iter().map(&heal).collect()).await.into_iter().flatten());
        busy.truncate(BUSY_MAX);
    };
    indices::for_each_batch(healer, brick, healer.indices(), heal_batch).await?;
    Ok(busy)
}

/// Tries for a while to get the inodes that other healers had.
async fn retry(healer: SubvolumeHealer<'_>, transport: &dyn Transport, brick: usize, mut busy: Vec<Gfid>) {
    for _ in 0..BUSY_ROUNDS {
        if busy.is_empty() || transport.sleep(BUSY_PAUSE).await.is_err() {
            return;
        }
        for gfid in std::mem::take(&mut busy) {
            if healer.heal_listed(brick, gfid).await == Ok(HealOutcome::InUse) {
                busy.push(gfid);
            }
        }
    }
}

/// Heals each directory before it lists that directory on the brick.
async fn heal_tree(healer: SubvolumeHealer<'_>, brick: usize) -> Result<()> {
    healer.heal_root().await;
    let mut directories = vec![ROOT];
    while let Some(directory) = directories.pop() {
        let Some(mut reader) = optional(healer.brick(brick).open_directory(directory).await)? else {
            continue;
        };
        while let Some(names) = reader.next_names().await? {
            let heals = names.into_iter().map(|name| healer.heal_entry(brick, directory, name));
            directories.extend(healer.run_heals(heals.collect()).await.into_iter().flatten());
        }
    }
    Ok(())
}
