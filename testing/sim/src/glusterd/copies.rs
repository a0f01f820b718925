//! Checks on the disks that no command takes the last copy of a file out of its volume, unless it has said so.

use std::collections::BTreeSet;
use std::path::Path;

use gluster_api::rebalance::RemovalStep;
use gluster_api::{Brick, Request, Response, Volume};
use gluster_engine::pool::{Change, Pool};

use super::answers::Claim;
use super::machine::{Site, directories_on, locate};
use super::replicas::{files_in, files_of};

/// The reasons for which a brick may leave with the last copy of a file. They last until the pool is healthy again.
#[derive(Default)]
pub struct Copies {
    /// The bricks that a command with `--accept-data-loss` has named.
    given_up: BTreeSet<String>,
    /// The servers that have failed. If only a dead brick knows what its replicas lack, the manual allows the loss.
    failed: BTreeSet<usize>,
    /// The files of which a lost disk has taken a copy, perhaps after a command that is still open has seen it.
    destroyed: BTreeSet<String>,
    /// The bricks without replicas whose files a lost disk has taken, by volume, until a command accepts that.
    emptied: Vec<(String, Brick)>,
    /// Those of them for which a `commit force` is running. It may serve the empty disk, but must warn of that.
    forced: Vec<(String, Brick)>,
}

/// The prefix of the names of a volume's files.
pub fn prefix(volume: &Volume) -> String {
    volume.id.simple().to_string()[..8].to_owned()
}

impl Copies {
    pub fn asked(&mut self, request: &Request) {
        if let Request::CommitBrick { old, force: true, .. } = request {
            self.forced.extend(self.emptied.extract_if(.., |(_, brick)| *old == (&*brick).into()));
        }
        let Request::AcceptingLoss(request) = request else { return };
        self.emptied.retain(|(name, brick)| match &**request {
            Request::Start { volume, .. } => volume != name,
            Request::CommitBrick { old, .. } => *old != brick.into(),
            _ => true,
        });
        match &**request {
            Request::RemoveBricks { bricks, .. } => {
                self.given_up.extend(bricks.iter().map(ToString::to_string))
            }
            Request::ReplaceBrick { old, .. }
            | Request::CommitBrick { old, .. }
            | Request::ResetBrick { brick: old, .. } => {
                self.given_up.insert(old.to_string());
            }
            _ => {}
        }
    }

    /// Fails if `commit force` has put an empty disk into service without a warning.
    pub fn answered(
        &mut self,
        request: &Request,
        claim: Claim,
        response: Option<&Response>,
    ) -> Result<(), String> {
        let Request::CommitBrick { old, force: true, .. } = request else { return Ok(()) };
        let forced = Vec::from_iter(self.forced.extract_if(.., |(_, brick)| *old == (&*brick).into()));
        let has_warned = matches!(response, Some(Response::Done { remark: Some(text) }) if text.contains("no other brick has its files"));
        match claim {
            Claim::Done if !forced.is_empty() && !has_warned => {
                Err(format!("{old} has lost its files without a warning"))
            }
            Claim::NoEffect => {
                self.emptied.extend(forced);
                Ok(())
            }
            _ => Ok(()),
        }
    }

    pub fn has_failed(&mut self, at: usize) {
        self.failed.insert(at);
    }

    /// Records the files on a disk that is about to be lost.
    pub fn loses_disk(&mut self, site: &Site, disk: &Path) {
        self.destroyed.extend(directories_on(disk).iter().flat_map(|brick| files_in(brick)));
        for volume in site.pool().volumes.iter().filter(|volume| !volume.is_redundant()) {
            let is_lost = |brick: &&Brick| {
                site.directory_of(brick).starts_with(disk) && !files_of(site, [*brick]).is_empty()
            };
            self.emptied.extend(
                volume.bricks.iter().filter(is_lost).map(|brick| (volume.name.clone(), brick.clone())),
            );
        }
    }

    pub const fn destroyed(&self) -> &BTreeSet<String> {
        &self.destroyed
    }

    /// Fails if an empty disk is served in the place of a brick without replicas.
    pub fn check_emptied(&mut self, site: &Site) -> Result<(), String> {
        self.emptied.retain(|(name, _)| site.pool().volume(name).is_ok_and(|volume| !volume.is_redundant()));
        match self.emptied.iter().find(|(_, brick)| site.is_running(brick)) {
            Some((name, brick)) => Err(format!("volume {name} serves {brick} without its files")),
            None => Ok(()),
        }
    }

    /// Records that no command is open, so that every later one must notice what has been lost.
    pub fn all_commands_ended(&mut self) {
        self.destroyed.clear();
    }

    pub fn applied(&self, site: &Site, change: &Change, before: &Pool) -> Result<(), String> {
        let (name, leaving, is_replica) = match change {
            Change::ReplaceBrick { volume, old, .. } => (volume, std::slice::from_ref(old), true),
            Change::RemoveBricks { volume, bricks, step: RemovalStep::Commit, .. } => {
                (volume, &bricks[..], false)
            }
            // Without a lower replica count, `force` says that it abandons the bricks' files.
            Change::RemoveBricks {
                volume, bricks, step: RemovalStep::Force, replicas: Some(count), ..
            } if before.volume(volume).is_ok_and(|volume| *count < volume.geometry.replicas()) => {
                (volume, &bricks[..], true)
            }
            _ => return Ok(()),
        };
        let volume = before.volume(name).expect("the change was accepted");
        self.check_leaving(site, volume, leaving, is_replica)
    }

    /// Fails if the bricks `leaving` have a file that the volume's other bricks lack. Whole subvolumes have no excuse.
    pub fn check_leaving(
        &self,
        site: &Site,
        volume: &Volume,
        leaving: &[String],
        is_replica: bool,
    ) -> Result<(), String> {
        let (gone, staying): (Vec<&Brick>, Vec<&Brick>) =
            volume.bricks.iter().partition(|brick| leaving.contains(&brick.to_string()));
        let kept = files_of(site, staying);
        for brick in gone {
            let is_excused =
                self.given_up.contains(&brick.to_string()) || self.failed.contains(&locate(&brick.host));
            let is_lost = |name: &String| {
                name.starts_with(&prefix(volume)) && !kept.contains(name) && !self.destroyed.contains(name)
            };
            if let Some(name) = files_of(site, [brick]).into_iter().find(is_lost)
                && !(is_replica && is_excused)
            {
                return Err(format!("{brick} leaves volume {} with the last copy of {name}", volume.name));
            }
        }
        Ok(())
    }
}
