//! `volume create`, `start`, `stop` and `delete`.

use std::sync::Arc;

use gluster_api::{Brick, BrickSpec, Geometry, ProcessRole, Refusal, VolumeState, outcome};
use gluster_conf::options::SHARD;
use gluster_engine::pool::{Change, NewBrick, NewVolume, Pool};

use super::admission::Purpose;
use super::local_server::LocalServer;
use super::peers::PeerRequest;
use super::proposer::{Checks, Proposer};
use super::queries::Queries;
use super::replicas::{DataLoss, Inheritance, Invocation, ReplicaSafety};
use super::servers::{Phase, Servers};
use super::{brick_directories, random, resolve};

/// The arguments of `volume create`.
pub struct Creation {
    pub name: String,
    pub geometry: Geometry,
    pub bricks: Vec<BrickSpec>,
    pub thin_arbiter: Option<BrickSpec>,
    pub force: bool,
}

/// Executes the commands that change a volume's state.
pub struct VolumeAdmin {
    local: Arc<LocalServer>,
    servers: Arc<Servers>,
    proposer: Arc<Proposer>,
    queries: Arc<Queries>,
    safety: ReplicaSafety,
}

impl VolumeAdmin {
    pub fn new(
        local: Arc<LocalServer>,
        servers: Arc<Servers>,
        proposer: Arc<Proposer>,
        queries: Arc<Queries>,
        safety: ReplicaSafety,
    ) -> Self {
        Self { local, servers, proposer, queries, safety }
    }

    /// `volume create`: marks the bricks' directories and commits the new volume.
    pub fn create(&self, pool: &Pool, creation: Creation, loss: DataLoss) -> Result<(), Refusal> {
        let Creation { name, geometry, bricks, thin_arbiter, force } = creation;
        if pool.volume(&name).is_ok() {
            return Refusal::new(format!("Volume {name} already exists"));
        }
        let bricks = resolve::bricks(pool, self.local.id, &bricks)?;
        let id = random::uuid();
        let new = NewVolume {
            name: name.clone(),
            id,
            geometry,
            bricks: bricks.clone(),
            user: random::uuid().to_string(),
            password: random::uuid().to_string(),
            force,
            thin_arbiter,
            brick_numbers: None,
            former_quota_version: None,
        };
        self.proposer.check_readable_by_all(pool, &Change::Create(Box::new(new.clone())))?;
        self.proposer.check_majority(pool)?;
        let found = self.safety.check_new_bricks(&name, id, &bricks, Purpose::Founding)?;
        // Preparing replaces the directories' volume ids, so they are judged first. Its refusals take precedence,
        // because they have GlusterFS's wording.
        let inheritance = self.safety.check_founding(&new, found, loss);
        let checks = Checks::begin(None);
        let commit = || {
            let Inheritance { brick_numbers, former_quota_version, has_sharded_files } = inheritance?;
            let change = Change::Create(Box::new(NewVolume { brick_numbers, former_quota_version, ..new }));
            self.proposer.commit_checked(change, checks).map(|()| has_sharded_files)
        };
        let has_sharded_files =
            brick_directories::with_prepared(&self.servers, &bricks, id, force, Phase::Staging, commit)?;
        if has_sharded_files {
            self.proposer.set_afterwards(&name, SHARD, "on")?;
        }
        if !self.local.settings.prefers_ipv6 {
            return Ok(());
        }
        // GlusterFS's clients resolve the bricks' names only in the family that the volfile has.
        self.proposer.set_afterwards(&name, "transport.address-family", "inet6")
    }

    /// `volume start`: succeeds once the bricks of all reachable servers are listening.
    pub fn start(
        &self,
        pool: &Pool,
        name: String,
        force: bool,
        invocation: Invocation,
    ) -> Result<(), Refusal> {
        let change = Change::Start { volume: name.clone(), force };
        pool.clone().apply(&change)?;
        let volume = pool.volume(&name)?;
        let mut empty = Vec::new();
        if force {
            let processes = self.queries.processes_of(volume, false);
            let is_down = |brick: &Brick| {
                processes.iter().any(|it| it.pid.is_none() && it.role == ProcessRole::Brick(brick.into()))
            };
            for brick in volume.bricks.iter().filter(|brick| is_down(brick)) {
                self.safety.check_inventory(volume, brick, invocation)?;
            }
            self.safety.check_fragments_stay(volume, is_down, invocation.loss)?;
            empty.extend(
                self.safety
                    .find_empty_starts(volume, is_down, invocation.loss)?
                    .into_iter()
                    .map(NewBrick::from),
            );
        } else {
            for (server, host) in volume.bricks.iter().map(|brick| (brick.server, &brick.host)) {
                let request = PeerRequest::CheckBricks { volume: name.clone() };
                self.servers.require(server, host, request, Phase::PreValidation)?;
            }
            for brick in &volume.bricks {
                self.safety.check_inventory(volume, brick, invocation)?;
            }
        }
        self.safety.check_not_swapped(volume)?;
        brick_directories::with_prepared(
            &self.servers,
            &empty,
            volume.id,
            true,
            Phase::PreValidation,
            || self.proposer.commit(change),
        )?;
        let down = self.queries.wait_for(&name, |process| process.pid.is_some());
        if down.is_empty() {
            return Ok(());
        }
        let mut lines = vec![format!(
            "The volume is started, but these bricks are not running: {}. See the glusterd log on their servers",
            down.join(", ")
        )];
        let stopped: Vec<Brick> =
            volume.bricks.iter().filter(|brick| down.contains(&brick.to_string())).cloned().collect();
        lines.extend(self.safety.explain_waiting(volume, &stopped).into_iter().map(|reason| reason.0));
        lines.extend(self.safety.explain_stopped(volume, stopped).into_iter().map(|objection| objection.0));
        Refusal::new(lines.join("\n"))
    }

    /// `volume stop`: returns once the bricks of all reachable servers have exited.
    pub fn stop(&self, pool: &Pool, name: String, force: bool) -> Result<(), Refusal> {
        self.proposer.propose(pool, Change::Stop { volume: name.clone(), force })?;
        let running = self.queries.wait_for(&name, |process| process.pid.is_none()).join(", ");
        let is_stopped =
            self.local.pool().volume(&name).is_ok_and(|volume| volume.state == VolumeState::Stopped);
        if running.is_empty() || !is_stopped {
            return Ok(());
        }
        let failure = Refusal(format!(
            "these bricks are still running: {running}. See the glusterd log on their servers"
        ));
        Err(outcome::partial("the volume is stopped", &failure))
    }

    pub fn delete(&self, pool: &Pool, volume: String, loss: DataLoss) -> Result<(), Refusal> {
        pool.volume(&volume)?;
        // An unreachable server would keep serving its bricks, with no command left to stop them.
        if loss == DataLoss::Refused && self.servers.peer_status().iter().any(|peer| !peer.is_connected) {
            return Refusal::new("Some of the peers are down");
        }
        self.proposer.propose(pool, Change::Delete { volume })
    }
}
