//! The volume's interface for the self-heal daemon and `glfsheal`.

use std::time::Duration;

use futures_util::future::join_all;
use uuid::Uuid;

use super::Volume;
use super::holders_of;
use crate::{CrawlStats, HealEntry, Inode, Result};

#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct BrickPosition {
    pub subvolume: usize,
    /// The brick's index within the subvolume.
    pub replica: usize,
}

impl Volume {
    /// The connected bricks on `server`, or on all servers if it is `None`.
    pub async fn bricks_of(&self, server: Option<Uuid>) -> Vec<BrickPosition> {
        let servers = join_all(self.subvolumes.iter().map(|it| it.healer().servers())).await;
        let bricks = servers.into_iter().enumerate().flat_map(|(subvolume, servers)| {
            let own = servers.into_iter().filter(move |(_, other)| server.is_none() || *other == server);
            own.map(move |(replica, _)| BrickPosition { subvolume, replica })
        });
        bricks.collect()
    }

    /// Runs an index crawl of a brick, or a full crawl if `is_full`. Only one crawl may run per subvolume.
    /// Fails with ENOTCONN if the brick disconnects or too few bricks are connected.
    pub async fn heal_brick(&self, brick: BrickPosition, is_full: bool) -> Result<CrawlStats> {
        let at = brick.subvolume;
        let (stats, torn) = self.subvolumes[at].healer().crawl(brick.replica, is_full).await?;
        for gfid in torn {
            // The crawl has counted a failure, and the next one finds the link file again.
            let _ = Box::pin(self.discard_abandoned_copy(at, gfid)).await;
            // Crawls would keep the healer's own eager locks busy, and with them their dirty marks.
            for subvolume in &self.subvolumes {
                subvolume.end_transaction(gfid).await;
            }
        }
        Ok(stats)
    }

    /// The counters of the crawl that is running in a brick's subvolume.
    pub fn heal_progress(&self, brick: BrickPosition) -> CrawlStats {
        self.subvolumes[brick.subvolume].healer().crawl_progress()
    }

    /// Whether enough bricks of a brick's subvolume are connected to heal.
    pub fn can_heal(&self, brick: BrickPosition) -> bool {
        self.subvolumes[brick.subvolume].healer().can_heal()
    }

    /// The longest pause between two index crawls (`cluster.heal-timeout`).
    pub fn heal_timeout(&self) -> Duration {
        self.subvolumes[0].healer().heal_timeout()
    }

    /// The UUID of a brick's server, if the brick is connected and reports it.
    pub async fn server_of(&self, brick: BrickPosition) -> Option<Uuid> {
        let servers = self.subvolumes[brick.subvolume].healer().servers().await;
        servers.into_iter().find(|(member, _)| *member == brick.replica)?.1
    }

    /// Reports each inode in a brick's indices that needs healing.
    /// Fails with ENOTCONN if the brick disconnects.
    pub async fn heal_info(&self, brick: BrickPosition, report: impl FnMut(HealEntry)) -> Result<()> {
        self.subvolumes[brick.subvolume].healer().heal_info(brick.replica, report).await
    }

    /// Makes the other replicas blame a new or replaced brick for everything, so that self-heal fills it.
    /// Fails with ENOTCONN if no other replica is connected.
    pub async fn mark_brick_empty(&self, brick: BrickPosition) -> Result<()> {
        self.subvolumes[brick.subvolume].healer().mark_empty(brick.replica).await
    }

    pub(crate) fn enable_background_heals(&self) {
        self.subvolumes.iter().for_each(|it| it.healer().enable_background_heals());
    }

    /// A directory gets a line for each set.
    pub(crate) async fn heal_fragments(&self, inode: &Inode) -> Result<String> {
        let mut lines: Vec<String> = Vec::new();
        for subvolume in holders_of(&self.subvolumes, inode) {
            lines.push(subvolume.healer().heal_fragments(inode.gfid).await?);
        }
        Ok(lines.join("\n"))
    }
}
