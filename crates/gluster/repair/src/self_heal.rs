//! The self-heal of a volume, for the self-heal daemon and `glfsheal`.

mod crawl;
mod indices;
mod info;

use std::time::Duration;

use futures_util::future::join_all;
use gluster_client::Volume;
use gluster_sets::subvolume::SubvolumeHealer;
use gluster_sets::{CrawlStats, HealEntry, Result};
use uuid::Uuid;

#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct BrickPosition {
    pub subvolume: usize,
    /// The brick's index within the subvolume.
    pub replica: usize,
}

#[derive(Clone, Copy)]
pub struct SelfHeal<'v> {
    volume: &'v Volume,
}

impl<'v> SelfHeal<'v> {
    pub const fn of(volume: &'v Volume) -> Self {
        Self { volume }
    }

    fn healer(self, brick: BrickPosition) -> SubvolumeHealer<'v> {
        self.volume.subvolumes()[brick.subvolume].healer()
    }

    /// The connected bricks on `server`, or on all servers if it is `None`.
    pub async fn bricks_of(self, server: Option<Uuid>) -> Vec<BrickPosition> {
        let servers = join_all(self.volume.subvolumes().iter().map(|it| it.healer().servers())).await;
        let bricks = servers.into_iter().enumerate().flat_map(|(subvolume, servers)| {
            let own = servers.into_iter().filter(move |(_, other)| server.is_none() || *other == server);
            own.map(move |(replica, _)| BrickPosition { subvolume, replica })
        });
        bricks.collect()
    }

    /// Runs an index crawl of a brick, or a full crawl if `is_full`. Only one crawl may run per subvolume.
    /// Fails with ENOTCONN if the brick disconnects or too few bricks are connected.
    pub async fn heal_brick(self, brick: BrickPosition, is_full: bool) -> Result<CrawlStats> {
        let healer = self.healer(brick);
        let stats = crawl::run(healer, &**self.volume.transport(), brick.replica, is_full).await?;
        for gfid in healer.take_torn_link_files() {
            // The crawl has counted a failure, and the next one finds the link file again.
            let _ = Box::pin(self.volume.discard_abandoned_copy(brick.subvolume, gfid)).await;
            // Crawls would keep the healer's own eager locks busy, and with them their dirty marks.
            for subvolume in self.volume.subvolumes() {
                subvolume.end_transaction(gfid).await;
            }
        }
        Ok(stats)
    }

    /// The counters of the crawl that is running in a brick's subvolume.
    pub fn heal_progress(self, brick: BrickPosition) -> CrawlStats {
        self.healer(brick).crawl_progress()
    }

    /// Whether enough bricks of a brick's subvolume are connected to heal.
    pub fn can_heal(self, brick: BrickPosition) -> bool {
        self.healer(brick).can_heal()
    }

    /// The longest pause between two index crawls (`cluster.heal-timeout`).
    pub fn heal_timeout(self) -> Duration {
        self.volume.subvolumes()[0].healer().heal_timeout()
    }

    /// The UUID of a brick's server, if the brick is connected and reports it.
    pub async fn server_of(self, brick: BrickPosition) -> Option<Uuid> {
        let servers = self.healer(brick).servers().await;
        servers.into_iter().find(|(member, _)| *member == brick.replica)?.1
    }

    /// Reports each inode in a brick's indices that needs healing.
    /// Fails with ENOTCONN if the brick disconnects.
    pub async fn heal_info(self, brick: BrickPosition, report: impl FnMut(HealEntry)) -> Result<()> {
        info::report(self.healer(brick), brick.replica, report).await
    }

    /// Makes the other replicas blame a new or replaced brick for everything, so that self-heal fills it.
    /// Fails with ENOTCONN if no other replica is connected.
    pub async fn mark_brick_empty(self, brick: BrickPosition) -> Result<()> {
        self.healer(brick).mark_empty(brick.replica).await
    }
}
