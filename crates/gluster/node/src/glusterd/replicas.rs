//! Prevents commands from removing the only up-to-date copy of a file, unless `--accept-data-loss` is given.

mod bypasses;
mod comparison;
mod directories;
mod disk_probe;
mod fragments;
mod inspection;
mod inspector;
mod inventory;
mod names;
mod reading;
mod safety;
mod vacancies;

use std::sync::Arc;
use std::time::Duration;

use gluster_api::{Brick, Refusal, Volume, VolumeState};
use threads::Instant;

use super::healing::Healing;
use super::local_server::LocalServer;
use super::peers::{PeerReply, PeerRequest};
use super::servers::Servers;
pub use directories::{Inheritance, Return};
pub use fragments::Fragment;
pub use inspection::{
    Inspection, blames, changelog_key, disk_path, has_been_served, has_entries, heal_index, is_blank,
    is_link_file, unlinked_files, unlinked_path,
};
pub use inspector::Inspector;
pub use inventory::local_inventory;
pub use names::{Finding, NamePage, Position, RelativePath};
pub use reading::{local_dirty_inodes, local_findings, local_fragments, local_names, probe_local_disk};
pub use safety::Replica;
use safety::{Hazard, Presence, check_filling, check_growth, check_removal};
pub use vacancies::{check_has_current_source, check_not_outvoted};

/// How long a command that changes a replica set waits for a heal in progress to finish.
const HEAL_TIMEOUT: Duration = Duration::from_secs(10);
const HEAL_POLL: Duration = Duration::from_millis(500);

/// Whether the administrator accepts that a command may lose data.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum DataLoss {
    /// A command that could lose data is refused.
    Refused,
    /// `--accept-data-loss` was given.
    Accepted,
}

/// One run of a command that may take long.
#[derive(Clone, Copy, Debug)]
pub struct Invocation {
    /// The process that waits for the answer, or 0 if it is unknown.
    pub pid: u32,
    pub loss: DataLoss,
}

fn refusal(volume: &Volume, what: &str, danger: &Hazard) -> Refusal {
    let enable = if volume.has_self_heal_disabled() {
        format!("run 'gluster volume heal {} enable', ", volume.name)
    } else {
        String::new()
    };
    Refusal(format!(
        "{what}: {}. Nothing was changed. Bring all bricks up ('gluster volume start {name} force'), {enable}wait until 'gluster \
         volume heal {name} info' lists nothing, and try again. A split brain does not heal until you resolve it, nor does a file that \
         was put directly on a brick until a mount has looked it up. If the data is lost for good, repeat the command with \
         --accept-data-loss",
        danger.reason,
        name = volume.name,
    ))
}

/// The checks that come before a change to a replica set or disperse set.
#[derive(Clone)]
pub struct ReplicaSafety {
    local: Arc<LocalServer>,
    inspector: Arc<Inspector>,
    servers: Arc<Servers>,
    healing: Arc<Healing>,
}

impl ReplicaSafety {
    pub fn new(
        local: Arc<LocalServer>,
        inspector: Arc<Inspector>,
        servers: Arc<Servers>,
        healing: Arc<Healing>,
    ) -> Self {
        Self { local, inspector, servers, healing }
    }

    /// Calls `check`, which tests whether a command could lose data. While it fails for a reason that
    /// self-heal can remove, triggers a heal and calls it again, for at most `timeout`.
    fn await_heal(
        &self,
        volume: &Volume,
        timeout: Duration,
        check: impl Fn() -> Result<(), Hazard>,
    ) -> Result<(), Hazard> {
        let until = Instant::now() + timeout;
        loop {
            match check() {
                Err(danger) if danger.may_heal && volume.wants_self_heal() && Instant::now() < until => {
                    // If no daemon accepts the request, the check keeps failing.
                    let _ = self.healing.heal(&self.local.pool(), &volume.name, false);
                    threads::sleep(HEAL_POLL);
                }
                outcome => return outcome,
            }
        }
    }

    /// Inspects a set, and tests the disks of the bricks that stay. Servers of protocol 0 cannot do the latter.
    fn inspect_and_probe<'a>(
        &self,
        volume: &Volume,
        set: &'a [Brick],
        leaving: &[&Brick],
    ) -> Vec<Replica<'a>> {
        let mut replicas = self.inspector.inspect(volume, set);
        if self.local.pool().protocol() == 0 {
            return replicas;
        }
        for Replica { brick, presence, .. } in replicas.iter_mut().filter(|one| !leaving.contains(&one.brick))
        {
            let Presence::Inspected(found) = presence else { continue };
            let request = PeerRequest::ProbeDisk { volume: volume.name.clone(), path: brick.path.clone() };
            found.is_unreadable = !matches!(self.servers.request(brick.server, request), Ok(PeerReply::Done));
        }
        replicas
    }

    fn check_copies_within(
        &self,
        timeout: Duration,
        volume: &Volume,
        leaving: &[&Brick],
    ) -> Result<(), Refusal> {
        let is_started = volume.state == VolumeState::Started;
        for set in volume.sets() {
            let names: Vec<String> =
                set.iter().filter(|brick| leaving.contains(brick)).map(Brick::to_string).collect();
            if !names.is_empty() {
                let held = if volume.is_dispersed() { "a needed fragment" } else { "the only current copy" };
                let what = format!("{} may hold {held} of some files", names.join(" and "));
                self.await_heal(volume, timeout, || {
                    let set = self.inspect_and_probe(volume, set, leaving);
                    match volume.geometry.data_bricks() {
                        Some(needed) => self.check_fragments(volume, &set, leaving, needed, true),
                        None => check_removal(&set, leaving, is_started),
                    }
                })
                .map_err(|danger| refusal(volume, &what, &danger))?;
            }
        }
        Ok(())
    }

    /// Refuses unless each set keeps a current copy, or enough current fragments, without the `leaving` bricks.
    pub fn check_copies(
        &self,
        volume: &Volume,
        leaving: &[&Brick],
        invocation: Invocation,
    ) -> Result<(), Refusal> {
        if invocation.loss == DataLoss::Accepted {
            return Ok(());
        }
        self.check_copies_within(HEAL_TIMEOUT, volume, leaving)?;
        let mut affected = volume.sets().filter(|set| set.iter().any(|brick| leaving.contains(&brick)));
        affected.try_for_each(|set| self.compare_files(volume, set, leaving, invocation))
    }

    /// Refuses unless an empty brick [may take the place](check_filling) of `leaving`. With `is_erased`, that must also hold
    /// once the leaving brick's disk is gone.
    pub fn check_replacement(
        &self,
        volume: &Volume,
        leaving: &Brick,
        is_erased: bool,
        loss: DataLoss,
    ) -> Result<(), Refusal> {
        let applies = volume.is_replicated() && loss == DataLoss::Refused;
        let Some(set) = volume.sets().find(|set| applies && set.contains(leaving)) else { return Ok(()) };
        let check = || {
            let mut set = self.inspector.inspect(volume, set);
            check_filling(&set, &[leaving])?;
            for erased in set.iter_mut().filter(|one| is_erased && one.brick == leaving) {
                erased.presence = Presence::Inspected(Inspection::default());
            }
            check_filling(&set, &[leaving])
        };
        let what = format!("A new {leaving} could be filled from a stale replica");
        self.await_heal(volume, HEAL_TIMEOUT, check).map_err(|danger| refusal(volume, &what, &danger))
    }

    /// Refuses if files of a dispersed volume would lack fragments while `brick` restarts.
    pub fn check_dispensable(&self, volume: &Volume, set: &[Brick], brick: &Brick) -> Result<(), Refusal> {
        let Some(needed) = volume.geometry.data_bricks() else { return Ok(()) };
        self.check_fragments(volume, &self.inspector.inspect(volume, set), &[brick], needed, true).map_err(
            |hazard| {
                Refusal(format!("{brick} is needed: {}. Wait for self-heal, or use 'force'", hazard.reason))
            },
        )
    }

    /// Checks the changelogs again after the bricks were stopped. Does not
    /// wait, because nothing can be healed from them now.
    pub fn recheck_copies(&self, volume: &Volume, leaving: &[&Brick], loss: DataLoss) -> Result<(), Refusal> {
        if loss == DataLoss::Accepted {
            Ok(())
        } else {
            self.check_copies_within(Duration::ZERO, volume, leaving)
        }
    }

    /// Refuses to raise the replica count while an existing brick is stale, because self-heal could fill the
    /// new bricks from it. `--accept-data-loss` skips the check.
    pub fn check_sources(&self, volume: &Volume, loss: DataLoss) -> Result<(), Refusal> {
        let is_started = volume.state == VolumeState::Started;
        if loss == DataLoss::Refused {
            for set in volume.sets() {
                self.await_heal(volume, HEAL_TIMEOUT, || {
                    check_growth(&self.inspector.inspect(volume, set), is_started)
                })
                .map_err(|danger| {
                    refusal(volume, "New replicas need current bricks to be filled from", &danger)
                })?;
            }
        }
        Ok(())
    }
}
