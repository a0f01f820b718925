//! Finds the snapshots that leave a volume together with a brick's disk. Nothing heals a snapshot.

use std::path::Path;

use gluster_api::{Brick, Refusal, Volume};
use gluster_engine::pool::{Pool, keeps_files_with};

use super::participant::{SnapshotReply, SnapshotRequest};
use super::{lvm, surveying};
use crate::glusterd::local_server::LocalServer;
use crate::glusterd::peers::{PeerReply, PeerRequest};
use crate::glusterd::servers::Servers;

/// For each snapshot of the volume, its name and the positions of its bricks that are on the file system of this server's
/// brick `path`, or in its volume group.
pub(super) fn find_local(local: &LocalServer, volume: &str, path: &str) -> Vec<(String, Vec<usize>)> {
    let group_of = |device: &str| Path::new(device).parent().map(Path::to_owned);
    let device = local.host.device_of(Path::new(path));
    let group = std::cell::LazyCell::new(|| group_of(&lvm::plan(Path::new(path), "any")?.device));
    let is_beside = |brick: &Brick| match &brick.logical_volume {
        Some(copy) => group_of(&copy.device) == *group,
        None => local.host.device_of(Path::new(&brick.path)) == device,
    };
    let mut found = Vec::new();
    for snapshot in local.pool().snapshots_of(volume) {
        let bricks = snapshot.volume.bricks.iter().enumerate();
        let beside = bricks.filter(|(_, brick)| brick.server == local.id && is_beside(brick));
        found.push((snapshot.name.clone(), beside.map(|(position, _)| position).collect()));
    }
    found
}

/// The names of the snapshots that have a whole brick on one disk.
#[derive(Default)]
pub struct SnapshotsOnDisk {
    all: Vec<String>,
    /// Those that would lack files without the disk.
    dependent: Vec<String>,
}

impl SnapshotsOnDisk {
    /// Finds none if the brick's server does not answer, or is of protocol 0.
    pub fn of(servers: &Servers, pool: &Pool, volume: &Volume, brick: &Brick) -> Self {
        let mut found = Self::default();
        if pool.protocol() == 0 || pool.snapshots_of(&volume.name).next().is_none() {
            return found;
        }
        let request = SnapshotRequest::FindBeside { volume: volume.name.clone(), path: brick.path.clone() };
        let reply = servers.request(brick.server, PeerRequest::Snapshot(request));
        let Ok(PeerReply::Snapshot(SnapshotReply::Beside(beside))) = reply else { return found };
        for (name, leaving) in beside.into_iter().filter(|(_, positions)| !positions.is_empty()) {
            let Ok(snapshot) = pool.snapshot(&name) else { continue };
            let statuses = surveying::glance(servers, pool, snapshot);
            let is_whole = |position: usize| statuses.get(position).is_some_and(|it| it.fault.is_none());
            let leaving = Vec::from_iter(leaving.into_iter().filter(|position| is_whole(*position)));
            let stays = |position: usize| is_whole(position) && !leaving.contains(&position);
            if leaving.iter().any(|position| !keeps_files_with(&snapshot.volume, *position, stays)) {
                found.dependent.push(name.clone());
            }
            if !leaving.is_empty() {
                found.all.push(name);
            }
        }
        found
    }

    /// # Errors
    /// If a snapshot needs the disk of `brick`.
    pub fn check_dispensable(&self, brick: &Brick) -> Result<(), Refusal> {
        if self.dependent.is_empty() {
            return Ok(());
        }
        Refusal::new(format!(
            "The disk of {brick} has the last copy of files in these snapshots: {}. Nothing was changed. Copy what you need \
             from them, and delete them. To go on with them, repeat the command with --accept-data-loss",
            self.dependent.join(", ")
        ))
    }

    pub fn warning(&self, brick: &Brick) -> Option<String> {
        if self.all.is_empty() {
            return None;
        }
        let mut text = format!(
            "Warning: these snapshots stay on the disk of {brick}, and get no new copy: {}",
            self.all.join(", ")
        );
        if !self.dependent.is_empty() {
            text += &format!(". No other disk has all files of {}", self.dependent.join(", "));
        }
        Some(text)
    }
}
