//! What a daemon on each server does: bricks get what they have missed.

use std::time::Duration;

use futures_util::future::join_all;
use uuid::Uuid;

use super::Volume;
use crate::Errno;
use crate::replicate::{HealEntry, Sweep};

/// A brick of a volume.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct BrickPlace {
    /// The subvolume, counted from 0.
    pub subvolume: usize,
    /// Its place there.
    pub member: usize,
}

impl Volume {
    /// Bricks that are connected: of this server, or of all.
    pub async fn bricks_of(&self, server: Option<Uuid>) -> Vec<BrickPlace> {
        let servers = join_all(self.subvolumes.iter().map(|subvolume| subvolume.servers())).await;
        let bricks = servers.into_iter().enumerate().flat_map(|(subvolume, servers)| {
            let own = servers.into_iter().filter(move |(_, other)| server.is_none() || *other == server);
            own.map(move |(member, _)| BrickPlace { subvolume, member })
        });
        bricks.collect()
    }

    /// Which bricks are connected, as upstream's statedumps say it.
    pub fn statedump(&self) -> String {
        self.subvolumes.iter().map(|subvolume| subvolume.statedump() + "\n").collect()
    }

    /// Heals what a brick has written down of others; or, if it `is_full`, all that is on it. One sweep at a time may run in a subvolume.
    ///
    /// # Errors
    /// NOTCONN if the brick is lost.
    pub async fn heal(&self, brick: BrickPlace, is_full: bool) -> Result<Sweep, Errno> {
        self.subvolumes[brick.subvolume].sweep(brick.member, is_full).await
    }

    /// The counts so far of the sweep that is running in a brick's subvolume.
    pub fn heal_progress(&self, brick: BrickPlace) -> Sweep {
        self.subvolumes[brick.subvolume].sweep_progress()
    }

    /// Whether enough bricks of a brick's subvolume are connected to heal.
    pub fn can_heal(&self, brick: BrickPlace) -> bool {
        self.subvolumes[brick.subvolume].can_heal()
    }

    /// `cluster.heal-timeout`: the longest pause between two sweeps.
    pub fn heal_timeout(&self) -> Duration {
        self.subvolumes[0].heal_timeout()
    }

    /// The server that a brick is on, if the brick is connected and knows it.
    pub async fn server_of(&self, brick: BrickPlace) -> Option<Uuid> {
        let servers = self.subvolumes[brick.subvolume].servers().await;
        servers.into_iter().find(|(member, _)| *member == brick.member)?.1
    }

    /// Reports each inode in a brick's indices that needs healing.
    ///
    /// # Errors
    /// NOTCONN if the brick is lost.
    pub async fn heal_info(&self, brick: BrickPlace, report: impl FnMut(HealEntry)) -> Result<(), Errno> {
        self.subvolumes[brick.subvolume].heal_info(brick.member, report).await
    }

    /// Records on the other bricks of its subvolume that a new or replaced brick misses everything.
    ///
    /// # Errors
    /// NOTCONN if none of them is connected.
    pub async fn mark_empty(&self, brick: BrickPlace) -> Result<(), Errno> {
        self.subvolumes[brick.subvolume].mark_empty(brick.member).await
    }
}
