//! `volume replace-brick` and `volume reset-brick`.

use std::cell::Cell;

use gluster_api::{Brick, BrickSpec, ProcessRole, Refusal, Volume, VolumeState, outcome};
use gluster_engine::pool::{Change, Pool};

use super::BrickChanges;
use crate::glusterd::admission::Purpose;
use crate::glusterd::peers::PeerRequest;
use crate::glusterd::proposer::Checks;
use crate::glusterd::replicas::{DataLoss, Invocation, Return};
use crate::glusterd::servers::Phase;
use crate::glusterd::snapshots::SnapshotsOnDisk;
use crate::glusterd::{brick_directories, resolve};

/// Finds a brick in a volume, which must be started.
fn brick<'a>(pool: &'a Pool, name: &str, spec: &BrickSpec) -> Result<&'a Brick, Refusal> {
    let volume = pool.volume(name)?;
    if volume.state != VolumeState::Started {
        return Refusal::new(format!("volume: {name} is not started"));
    }
    let found = volume.bricks.iter().find(|brick| BrickSpec::from(*brick) == *spec);
    found.ok_or_else(|| Refusal(format!("brick: {spec} does not exist in volume: {name}")))
}

fn join(first: Option<String>, second: Option<String>) -> Option<String> {
    first.into_iter().chain(second).reduce(|first, second| format!("{first}\n{second}"))
}

impl BrickChanges {
    pub fn replace(
        &self,
        pool: &Pool,
        name: String,
        old: &BrickSpec,
        new: BrickSpec,
        invocation: Invocation,
    ) -> Result<Option<String>, Refusal> {
        let leaving = brick(pool, &name, old)?;
        if *old == new {
            return Refusal::new(format!(
                "Brick: {new} not available. Brick may be containing or be contained by an existing brick."
            ));
        }
        let snapshots = SnapshotsOnDisk::of(&self.servers, pool, pool.volume(&name)?, leaving);
        Ok(join(self.swap_brick(pool, name, old, new, true, invocation)?, snapshots.warning(leaving)))
    }

    /// Returns a remark if the new brick is not running.
    fn swap_brick(
        &self,
        pool: &Pool,
        name: String,
        old: &BrickSpec,
        new: BrickSpec,
        force: bool,
        invocation: Invocation,
    ) -> Result<Option<String>, Refusal> {
        let volume = pool.volume(&name)?;
        let leaving = [brick(pool, &name, old)?];
        let is_reset = *old == new;
        let bricks = resolve::bricks(pool, self.local.id, &[new])?;
        let change = Change::ReplaceBrick {
            volume: name.clone(),
            old: old.to_string(),
            new: bricks[0].clone(),
            keeps_logical_volume: is_reset && leaving[0].logical_volume.is_some(),
        };
        pool.clone().apply(&change)?;
        self.proposer.require_protocol(change.protocol())?;
        if !is_reset {
            self.safety.check_new_bricks(&name, volume.id, &bricks, Purpose::Joining)?;
        }
        // A reset brick becomes a heal sink, so it also loses any data that only it has.
        self.safety.check_copies(volume, &leaving, invocation)?;
        self.safety.check_replacement(volume, leaving[0], false, invocation.loss)?;
        let bypasses = self.safety.find_bypasses(volume, Some(leaving[0]), invocation.loss);
        self.proposer.check_majority(pool)?;
        let checks = Checks::begin(Some(volume));
        brick_directories::with_prepared(
            &self.servers,
            &bricks,
            volume.id,
            force,
            Phase::PreValidation,
            || {
                self.with_stopped_bricks(
                    volume,
                    &leaving,
                    || {
                        self.safety.recheck_copies(volume, &leaving, invocation.loss)?;
                        self.safety.check_replacement(volume, leaving[0], false, invocation.loss)
                    },
                    || {
                        self.commit_filling(change, bypasses, checks)
                            .map(|()| self.queries.wait_for_new(&name, &bricks))
                    },
                )
            },
        )
    }

    /// Puts a brick whose files no other has back into service. Nothing can be healed onto it, so the configuration stays.
    fn resume_only_copy(
        &self,
        pool: &Pool,
        name: &str,
        spec: BrickSpec,
        is_reinstated: bool,
        force: bool,
        loss: DataLoss,
    ) -> Result<Option<String>, Refusal> {
        let volume = pool.volume(name)?;
        let only_copy = brick(pool, name, &spec)?;
        if is_reinstated && loss == DataLoss::Refused {
            return Refusal::new(format!(
                "Another directory has served as {only_copy} since this one did, and the volume would lack what was written to \
                 that one. Nothing was changed. Mount the right disk. If that is lost, repeat the command with --accept-data-loss"
            ));
        }
        // GlusterFS's procedure for a new disk has `force`. It names the brick, and leaves the former disk as it is.
        let loss = if force { DataLoss::Accepted } else { loss };
        let warning = self.safety.check_has_files(volume, only_copy, loss)?;
        let request = match is_reinstated {
            true => PeerRequest::ReinstateBrick { volume: name.to_owned(), path: spec.path.clone() },
            false => PeerRequest::ResumeBrick { volume: name.to_owned(), path: spec.path.clone() },
        };
        let bricks = resolve::bricks(pool, self.local.id, &[spec])?;
        self.proposer.check_majority(pool)?;
        brick_directories::with_prepared(
            &self.servers,
            &bricks,
            volume.id,
            force,
            Phase::PreValidation,
            || {
                // The first check passes a disk that is not mounted, and it may have been mounted since.
                self.safety.check_has_files(volume, only_copy, loss)?;
                self.servers.order(bricks[0].server, &bricks[0].host, request, Phase::PreValidation)
            },
        )?;
        if is_reinstated {
            self.disown_replicas(volume, only_copy)?;
        }
        let outdated = || {
            format!(
                "Warning: another directory has served as {only_copy} since this one did. The volume lacks what was \
                 written to that one, until you copy it into a mount"
            )
        };
        Ok(warning.or_else(|| is_reinstated.then(outdated)))
    }

    /// The former disks of the other replicas do not blame a reinstated one for what it lacks. If one of them returned,
    /// both would pass for current.
    fn disown_replicas(&self, volume: &Volume, reinstated: &Brick) -> Result<(), Refusal> {
        let set = volume.sets().filter(|set| set.contains(reinstated)).flatten();
        for other in set.filter(|other| *other != reinstated) {
            let request = PeerRequest::DisownBrick { volume: volume.name.clone(), path: other.path.clone() };
            self.servers.require(other.server, &other.host, request, Phase::PreValidation).map_err(
                |why| {
                    let danger =
                        Refusal(format!("{why}. Never mount the former disk of {other} in its place"));
                    outcome::partial(format!("{reinstated} serves again"), &danger)
                },
            )?;
        }
        Ok(())
    }

    /// `reset-brick … start`: stops the brick's process so that its disk can be replaced. Returns a warning if its files
    /// could not be counted, or if the disk has snapshots.
    pub fn start_reset(
        &self,
        pool: &Pool,
        name: &str,
        spec: &BrickSpec,
        invocation: Invocation,
    ) -> Result<Option<String>, Refusal> {
        // The commit would be refused, and GlusterFS would start the brick unchecked.
        pool.require_changeable()?;
        let volume = pool.volume(name)?;
        let leaving = brick(pool, name, spec)?;
        let snapshots = SnapshotsOnDisk::of(&self.servers, pool, volume, leaving);
        if invocation.loss == DataLoss::Refused {
            snapshots.check_dispensable(leaving)?;
        }
        self.stop_for_reset(pool, name, spec, invocation)?;
        Ok(join(self.safety.take_inventory(volume, leaving, invocation), snapshots.warning(leaving)))
    }

    fn stop_for_reset(
        &self,
        pool: &Pool,
        name: &str,
        spec: &BrickSpec,
        invocation: Invocation,
    ) -> Result<(), Refusal> {
        let volume = pool.volume(name)?;
        let leaving = [brick(pool, name, spec)?];
        let request = PeerRequest::StopBrick { volume: name.to_owned(), path: spec.path.clone() };
        let stop = || self.servers.order(leaving[0].server, &spec.host, request, Phase::PreValidation);
        // Without replicas the brick does not become a heal sink, so it keeps its files.
        if !volume.is_redundant() {
            return stop();
        }
        self.safety.check_copies(volume, &leaving, invocation)?;
        // The commit must not be refused when the disk is gone.
        self.safety.check_replacement(volume, leaving[0], true, invocation.loss)?;
        // The check passes a brick whose server is dead. If that server has returned, its brick needs another look.
        let is_rechecked = Cell::new(false);
        let recheck = || {
            is_rechecked.set(true);
            self.safety.recheck_copies(volume, &leaving, invocation.loss)
        };
        self.with_stopped_bricks(volume, &leaving, recheck, || {
            if is_rechecked.get() {
                stop()
            } else {
                Refusal::new(format!("Host {} not connected", spec.host))
            }
        })
    }

    /// `reset-brick … commit`: puts the directory back into service. Without `force`, refuses one that still
    /// has the volume id, because its files may be stale.
    pub fn commit_reset(
        &self,
        pool: &Pool,
        name: String,
        old: &BrickSpec,
        new: BrickSpec,
        force: bool,
        invocation: Invocation,
    ) -> Result<Option<String>, Refusal> {
        let returning = brick(pool, &name, old)?;
        if *old != new {
            return Refusal::new(
                "When destination brick is new, please use gluster volume replace-brick <volname> <src-brick> <dst-brick> commit \
                 force",
            );
        }
        let is_running = self
            .queries
            .status(pool, &name, false)?
            .iter()
            .any(|status| status.pid.is_some() && status.role == ProcessRole::Brick(old.clone()));
        if is_running {
            return Refusal::new(
                "Source brick must be stopped. Please use gluster volume reset-brick <volname> <dst-brick> start.",
            );
        }
        let is_marked = |refusal: &Refusal| refusal.0.contains("is already part of a volume");
        let volume = pool.volume(&name)?;
        let way_back = self.safety.check_return(volume, returning)?;
        self.safety.check_inventory(volume, returning, invocation)?;
        let outcome = match way_back {
            Return::Sink => self.swap_brick(pool, name, old, new, force, invocation),
            Return::OnlyCopy => self.resume_only_copy(pool, &name, new, false, force, invocation.loss),
            Return::Reinstated => self.resume_only_copy(pool, &name, new, true, force, invocation.loss),
        };
        outcome.map_err(|refusal| {
            if !is_marked(&refusal) {
                return refusal;
            }
            Refusal(
                "Brick not available.It may be containing or be contained by an existing brick.Use 'force' option to override this."
                    .into(),
            )
        })
    }
}
