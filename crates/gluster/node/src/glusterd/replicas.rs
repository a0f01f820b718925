//! Prevents commands from removing the only up-to-date copy of a file, unless `--accept-data-loss` is given.

mod fragments;
mod inspection;
mod safety;

use std::io;
use std::path::Path;
use std::time::{Duration, Instant};

use gluster_api::{Brick, ProcessRole, Refusal, Volume, VolumeState};
use gluster_engine::pool::{Change, NewBrick, Pool};
use uuid::Uuid;

use super::brick_path;
use super::peers::{PeerReply, PeerRequest};
use super::server::Glusterd;
pub use fragments::Fragment;
use inspection::PendingHeals;
pub use inspection::{Inspection, blames, changelog_key, is_blank, unlinked_files, unlinked_path};
pub use safety::Replica;
use safety::{Hazard, Presence, check_growth, check_removal};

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

fn refusal(volume: &Volume, what: &str, danger: &Hazard) -> Refusal {
    Refusal(format!(
        "{what}: {}. Nothing was changed. Bring all bricks up ('gluster volume start {name} force'), wait until 'gluster \
         volume heal {name} info' lists nothing, and try again. If the data is lost for good, repeat the command with \
         --accept-data-loss",
        danger.reason,
        name = volume.name,
    ))
}

impl Glusterd {
    /// Reads the heal state of a brick of this server, or of a directory that is to become one.
    pub(super) fn inspect_local(
        &self,
        volume: &str,
        volume_id: Uuid,
        brick: &Brick,
        set: &[String],
    ) -> PeerReply {
        match Inspection::read(Path::new(&brick.path), &brick.id, set) {
            Ok(found) => PeerReply::Inspection(Inspection {
                is_running: self.processes.brick(volume, brick).is_some(),
                is_marked: brick_path::is_marked(&brick.path, volume_id),
                ..found
            }),
            Err(error) => PeerReply::Refused(Refusal(format!("{brick}: {error}"))),
        }
    }

    fn request_inspection(&self, volume: &Volume, brick: &Brick, set: &[Brick]) -> io::Result<PeerReply> {
        let request = PeerRequest::InspectBrick {
            volume: volume.name.clone(),
            volume_id: volume.id,
            brick: brick.clone(),
            // Only replicas blame each other.
            set: set.iter().filter(|_| !volume.is_dispersed()).map(|brick| brick.id.clone()).collect(),
        };
        self.request(brick.server, request)
    }

    /// Estimates a brick's heal state when its server runs an earlier release, which reports only the size of
    /// the heal index. The brick is assumed to blame every other brick of its replica set for that many
    /// files.
    fn estimate(&self, volume: &Volume, brick: &Brick, set: &[Brick]) -> Option<Inspection> {
        let request = PeerRequest::Status { volume: volume.name.clone(), in_depth: true };
        let Ok(PeerReply::Status(processes)) = self.request(brick.server, request) else { return None };
        let process =
            processes.into_iter().find(|process| process.role == ProcessRole::Brick(brick.into()))?;
        let pending =
            PendingHeals { count: process.pending_heals.unwrap_or_default() as u64, examples: Vec::new() };
        let blamed = set.iter().filter(|other| *other != brick && pending.count > 0);
        Some(Inspection {
            is_running: process.pid.is_some(),
            is_marked: process.pending_heals.is_some(),
            has_entries: process.pending_heals.is_some(),
            is_unfilled: false,
            pending: blamed.map(|other| (other.id.clone(), pending.clone())).collect(),
        })
    }

    fn presence(&self, volume: &Volume, brick: &Brick, set: &[Brick]) -> Presence {
        use io::ErrorKind::{ConnectionRefused, ConnectionReset, InvalidData, UnexpectedEof, WouldBlock};
        match self.request_inspection(volume, brick, set).map_err(|error| error.kind()) {
            Ok(PeerReply::Inspection(found)) => Presence::Inspected(found),
            // An earlier release closes the connection on an unknown request.
            Err(UnexpectedEof | ConnectionReset) => {
                self.estimate(volume, brick, set).map_or(Presence::Unmanaged, Presence::Inspected)
            }
            Err(ConnectionRefused | InvalidData | WouldBlock) => Presence::Unmanaged,
            _ => Presence::Lost,
        }
    }

    /// Reads the heal state of all bricks of a replica set from their servers, in parallel.
    pub(super) fn inspect<'a>(&self, volume: &Volume, set: &'a [Brick]) -> Vec<Replica<'a>> {
        std::thread::scope(|scope| {
            let threads: Vec<_> =
                set.iter().map(|brick| scope.spawn(move || self.presence(volume, brick, set))).collect();
            let replicas = set.iter().zip(threads).enumerate().map(|(index, (brick, thread))| Replica {
                brick,
                is_arbiter: volume.is_arbiter(index),
                presence: thread.join().unwrap_or(Presence::Unmanaged),
            });
            replicas.collect()
        })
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
                    let _ = self.heal(&self.pool(), &volume.name, false);
                    std::thread::sleep(HEAL_POLL);
                }
                outcome => return outcome,
            }
        }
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
                    let set = self.inspect(volume, set);
                    match volume.geometry.data_bricks() {
                        Some(needed) => self.check_fragments(volume, &set, leaving, needed),
                        None => check_removal(&set, leaving, is_started),
                    }
                })
                .map_err(|danger| refusal(volume, &what, &danger))?;
            }
        }
        Ok(())
    }

    /// Refuses unless each set keeps a current copy, or enough current fragments, without the `leaving` bricks.
    pub(super) fn check_copies(
        &self,
        volume: &Volume,
        leaving: &[&Brick],
        loss: DataLoss,
    ) -> Result<(), Refusal> {
        if loss == DataLoss::Accepted {
            Ok(())
        } else {
            self.check_copies_within(HEAL_TIMEOUT, volume, leaving)
        }
    }

    /// Refuses if files of a dispersed volume would lack fragments while `brick` restarts.
    pub(super) fn check_dispensable(
        &self,
        volume: &Volume,
        set: &[Brick],
        brick: &Brick,
    ) -> Result<(), Refusal> {
        let Some(needed) = volume.geometry.data_bricks() else { return Ok(()) };
        self.check_fragments(volume, &self.inspect(volume, set), &[brick], needed).map_err(|hazard| {
            Refusal(format!("{brick} is needed: {}. Wait for self-heal, or use 'force'", hazard.reason))
        })
    }

    /// Repeats [`Self::check_copies`] after [`Self::with_stopped_bricks`] has stopped the bricks. Does not
    /// wait, because nothing can be healed from them now.
    pub(super) fn recheck_copies(
        &self,
        volume: &Volume,
        leaving: &[&Brick],
        loss: DataLoss,
    ) -> Result<(), Refusal> {
        if loss == DataLoss::Accepted {
            Ok(())
        } else {
            self.check_copies_within(Duration::ZERO, volume, leaving)
        }
    }

    /// Refuses to raise the replica count while an existing brick is stale, because self-heal could fill the
    /// new bricks from it. `--accept-data-loss` skips the check.
    pub(super) fn check_sources(&self, volume: &Volume, loss: DataLoss) -> Result<(), Refusal> {
        let is_started = volume.state == VolumeState::Started;
        for set in volume.sets().filter(|_| loss == DataLoss::Refused) {
            self.await_heal(volume, HEAL_TIMEOUT, || check_growth(&self.inspect(volume, set), is_started))
                .map_err(|danger| {
                    refusal(volume, "New replicas need current bricks to be filled from", &danger)
                })?;
        }
        Ok(())
    }

    /// Refuses new replicas that hold files. Self-heal would delete the files, or trust their old changelogs.
    pub(super) fn check_unused(
        &self,
        volume: &Volume,
        bricks: &[NewBrick],
        loss: DataLoss,
    ) -> Result<(), Refusal> {
        for new in bricks.iter().filter(|_| loss == DataLoss::Refused) {
            let brick = Brick {
                server: new.server,
                host: new.host.clone(),
                path: new.path.clone(),
                id: String::new(),
            };
            if matches!(self.request_inspection(volume, &brick, &[]), Ok(PeerReply::Inspection(found)) if found.has_entries)
            {
                return Refusal::new(format!(
                    "{new} is not empty: as a new replica it would lose its files, or pass old ones off as current. Nothing was \
                     changed. Move the directory aside, or name an empty one"
                ));
            }
        }
        Ok(())
    }

    /// Checks that the pool has Raft quorum by committing a change that has no effect. A command can then
    /// fail early, instead of stopping bricks for a change that cannot be committed.
    pub(super) fn check_majority(&self, pool: &Pool) -> Result<(), Refusal> {
        // Giving a peer a name that it already has changes nothing. If no peer has a name, this server is
        // alone.
        let named = pool.peers.iter().find(|peer| !peer.names.is_empty());
        named.map_or(Ok(()), |peer| {
            self.consensus().propose(Change::NamePeer { peer: peer.id, name: peer.name().to_owned() })
        })
    }

    /// Stops the `leaving` bricks, which a command is removing from the volume, and then calls `recheck` and
    /// `commit`. No write can thus reach those bricks between the safety check and the configuration change.
    /// Restarts the bricks if either call fails. The volume's mounts are paused throughout.
    pub(super) fn with_stopped_bricks(
        &self,
        volume: &Volume,
        leaving: &[&Brick],
        recheck: impl FnOnce() -> Result<(), Refusal>,
        commit: impl FnOnce() -> Result<(), Refusal>,
    ) -> Result<(), Refusal> {
        self.with_paused_mounts(&volume.name, || self.stop_and_commit(volume, leaving, recheck, commit))
    }

    fn stop_and_commit(
        &self,
        volume: &Volume,
        leaving: &[&Brick],
        recheck: impl FnOnce() -> Result<(), Refusal>,
        commit: impl FnOnce() -> Result<(), Refusal>,
    ) -> Result<(), Refusal> {
        let mut stopped: Vec<&Brick> = Vec::new();
        for brick in leaving {
            let request = PeerRequest::FenceBrick { volume: volume.name.clone(), path: brick.path.clone() };
            if matches!(self.request(brick.server, request), Ok(PeerReply::Done)) {
                stopped.push(brick);
            }
        }
        let checked = if stopped.is_empty() { Ok(()) } else { recheck() };
        checked.and_then(|()| commit()).map_err(|Refusal(mut reason)| {
            for brick in stopped {
                let request =
                    PeerRequest::ResumeBrick { volume: volume.name.clone(), path: brick.path.clone() };
                if !matches!(self.request(brick.server, request), Ok(PeerReply::Done)) {
                    reason += &format!(". {brick} was stopped for the check, and has not started again");
                }
            }
            Refusal(reason)
        })
    }

    /// Stops the local brick `path` of the started volume `name` if `is_fenced` is set, and restarts it
    /// otherwise. This keeps writes away from a brick that is about to be removed.
    pub(super) fn set_fence(&self, name: &str, path: &str, is_fenced: bool) -> Result<(), Refusal> {
        let pool = self.pool();
        let volume = pool.volume(name)?;
        let brick = self
            .local_bricks(volume)
            .find(|brick| brick.path == path && volume.state == VolumeState::Started);
        let brick =
            brick.ok_or_else(|| Refusal(format!("{path} is not a brick of the started volume {name}")))?;
        match (is_fenced, self.processes.brick(name, brick)) {
            (true, Some(_)) => {
                self.processes.stop_brick(name, brick);
                Ok(())
            }
            (true, None) => Refusal::new(format!("{brick} is not running")),
            (false, Some(_)) => Ok(()),
            (false, None) => self
                .start_brick(volume, brick, gluster_api::Implementation::Lockstep, None)
                .map_err(|error| Refusal(format!("{brick}: {error}"))),
        }
    }
}
