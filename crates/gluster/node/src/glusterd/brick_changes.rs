//! `volume add-brick` and `remove-brick`, and the steps that all changes of bricks share.

mod mount_pause;
mod replacing;
mod switching;

use std::sync::Arc;

use gluster_api::rebalance::{RemovalStep, TaskStatus, aggregate};
use gluster_api::{Brick, BrickSpec, Refusal, Response, Volume, outcome};
use gluster_engine::pool::{Bypass, Change, Pool};

use super::admission::Purpose;
use super::local_server::LocalServer;
use super::peer_monitor::PeerMonitor;
use super::peers::{PeerReply, PeerRequest};
use super::proposer::{Checks, Proposer};
use super::queries::Queries;
use super::replicas::{DataLoss, Invocation, ReplicaSafety};
use super::servers::{Phase, Servers};
use super::{brick_directories, random, resolve};

/// The arguments of `volume add-brick`.
pub struct Expansion {
    pub bricks: Vec<BrickSpec>,
    pub replicas: Option<u32>,
    pub has_arbiter: bool,
    pub force: bool,
}

/// Changes which bricks a volume has, or restarts one, without losing the only current copy of a file.
pub struct BrickChanges {
    local: Arc<LocalServer>,
    peer_monitor: Arc<PeerMonitor>,
    servers: Arc<Servers>,
    proposer: Arc<Proposer>,
    queries: Arc<Queries>,
    safety: ReplicaSafety,
}

impl BrickChanges {
    pub fn new(
        local: Arc<LocalServer>,
        peer_monitor: Arc<PeerMonitor>,
        servers: Arc<Servers>,
        proposer: Arc<Proposer>,
        queries: Arc<Queries>,
        safety: ReplicaSafety,
    ) -> Self {
        Self { local, peer_monitor, servers, proposer, queries, safety }
    }

    /// `volume add-brick`. Returns a remark if a new brick is not running.
    pub fn add(
        &self,
        pool: &Pool,
        volume: String,
        expansion: Expansion,
        loss: DataLoss,
    ) -> Result<Option<String>, Refusal> {
        let Expansion { bricks, replicas, has_arbiter, force } = expansion;
        let before = pool.volume(&volume)?;
        let bricks = resolve::bricks(pool, self.local.id, &bricks)?;
        let name = volume.clone();
        let change = Change::AddBricks { volume, replicas, has_arbiter, bricks: bricks.clone(), force };
        pool.clone().apply(&change)?;
        self.safety.check_new_bricks(&name, before.id, &bricks, Purpose::Joining)?;
        let mut bypasses = Vec::new();
        if replicas.is_some_and(|replicas| replicas > before.geometry.replicas()) {
            self.safety.check_sources(before, loss)?;
            bypasses = self.safety.find_bypasses(before, None, loss);
        }
        self.proposer.check_readable_by_all(pool, &change)?;
        let is_first_replica = !before.is_redundant() && replicas.is_some_and(|replicas| replicas > 1);
        self.proposer.check_majority(pool)?;
        let checks = Checks::begin(Some(before));
        let remark = brick_directories::with_prepared(
            &self.servers,
            &bricks,
            before.id,
            force,
            Phase::PreValidation,
            || {
                self.with_paused_mounts(&name, || {
                    self.commit_filling(change, bypasses, checks)
                        .map(|()| self.queries.wait_for_new(&name, &bricks))
                })
            },
        )?;
        if is_first_replica {
            // As in upstream, which considers these threads harmful on a replicated volume.
            self.proposer.set_afterwards(&name, "performance.client-io-threads", "off")?;
        }
        Ok(remark)
    }

    /// Commits a change that brings in new bricks. The bypasses come first, so that none of those is filled before the
    /// pool knows of them. Servers of protocol 0 cannot record them.
    fn commit_filling(&self, change: Change, bypasses: Vec<Bypass>, checks: Checks) -> Result<(), Refusal> {
        if !bypasses.is_empty() && self.local.pool().protocol() > 0 {
            self.proposer.commit_checked(Change::RecordBypasses(bypasses), checks.clone())?;
        }
        self.proposer.commit_checked(change, checks)
    }

    pub fn remove(
        &self,
        pool: &Pool,
        name: &str,
        bricks: &[BrickSpec],
        replicas: Option<u32>,
        step: RemovalStep,
        invocation: Invocation,
    ) -> Result<Response, Refusal> {
        let volume = pool.volume(name)?;
        let id = random::uuid();
        // A server can have several names, and the volume lists its brick under one of them.
        let canonical = |spec: &BrickSpec| {
            let server = resolve::peer_id(pool, self.local.id, &spec.host).ok();
            let brick =
                volume.bricks.iter().find(|brick| Some(brick.server) == server && brick.path == spec.path);
            brick.map_or_else(|| spec.to_string(), ToString::to_string)
        };
        let bricks: Vec<String> = bricks.iter().map(canonical).collect();
        let leaving: Vec<&Brick> =
            volume.bricks.iter().filter(|brick| bricks.contains(&brick.to_string())).collect();
        let change = Change::RemoveBricks { volume: name.to_owned(), bricks, replicas, step, id };
        pool.clone().apply(&change)?;
        let mut nodes = self.queries.task_report(name)?;
        let is_running = aggregate(&nodes).status == TaskStatus::InProgress;
        let ended = Response::Done { remark: volume.task.as_ref().map(|task| task.id.to_string()) };
        let answer = match step {
            RemovalStep::Status => return Ok(Response::Task(nodes)),
            RemovalStep::Stop => {
                nodes.iter_mut().for_each(|node| node.state.stop());
                Response::Task(nodes)
            }
            RemovalStep::Start if is_running => {
                return Refusal::new("Rebalance is in progress. Please retry after completion");
            }
            RemovalStep::Start => {
                let advice =
                    "Start it with `volume start … force`, or replace it, so that its files can be migrated";
                self.queries.check_online(volume, advice)?;
                Response::Done { remark: Some(id.to_string()) }
            }
            RemovalStep::Commit if is_running => {
                return Refusal::new(
                    "migration is in progress. Repeat the commit when `remove-brick … status` says completed",
                );
            }
            RemovalStep::Commit => {
                self.check_all_drained(volume)?;
                self.proposer.check_majority(pool)?;
                let checks = Checks::begin(Some(volume));
                // Look again even if no brick has confirmed its stop: the mounts were not paused before.
                let commit = || {
                    self.check_all_drained(volume)?;
                    self.proposer.commit_checked(change, checks)
                };
                return self.with_stopped_bricks(volume, &leaving, || Ok(()), commit).map(|()| ended);
            }
            // `force` is the only way to lower the replica count, so here it does not accept data loss.
            RemovalStep::Force if replicas.is_some_and(|replicas| replicas < volume.geometry.replicas()) => {
                self.safety.check_copies(volume, &leaving, invocation)?;
                self.proposer.check_majority(pool)?;
                let checks = Checks::begin(Some(volume));
                let recheck = || self.safety.recheck_copies(volume, &leaving, invocation.loss);
                return self
                    .with_stopped_bricks(volume, &leaving, recheck, || {
                        self.proposer.commit_checked(change, checks)
                    })
                    .map(|()| ended);
            }
            // For whole subvolumes, `force` replaces `start` and means that their files are abandoned.
            RemovalStep::Force => {
                self.proposer.check_readable_by_all(pool, &change)?;
                self.proposer.check_majority(pool)?;
                let checks = Checks::begin(Some(volume));
                return self
                    .with_paused_mounts(name, || self.proposer.commit_checked(change, checks))
                    .map(|()| ended);
            }
        };
        self.proposer.propose(pool, change).map(|()| answer)
    }

    /// Checks on disk that the decommissioned bricks are empty, without trusting the rebalance counters.
    fn check_all_drained(&self, volume: &Volume) -> Result<(), Refusal> {
        volume.bricks.iter().filter(|brick| volume.is_decommissioned(brick)).try_for_each(|brick| {
            let request = PeerRequest::CheckDrained { volume: volume.name.clone(), path: brick.path.clone() };
            self.servers.require(brick.server, &brick.host, request, Phase::Staging)
        })
    }

    /// Stops the `leaving` bricks, which a command is removing from the volume, and then calls `recheck` and
    /// `commit`. No write can thus reach those bricks between the safety check and the configuration change.
    /// Skips `recheck` if none of their servers answers.
    /// Restarts the bricks if either call is refused. The volume's mounts are paused throughout.
    fn with_stopped_bricks<T>(
        &self,
        volume: &Volume,
        leaving: &[&Brick],
        recheck: impl FnOnce() -> Result<(), Refusal>,
        commit: impl FnOnce() -> Result<T, Refusal>,
    ) -> Result<T, Refusal> {
        self.with_paused_mounts(&volume.name, || self.stop_and_commit(volume, leaving, recheck, commit))
    }

    fn stop_and_commit<T>(
        &self,
        volume: &Volume,
        leaving: &[&Brick],
        recheck: impl FnOnce() -> Result<(), Refusal>,
        commit: impl FnOnce() -> Result<T, Refusal>,
    ) -> Result<T, Refusal> {
        let mut stopped: Vec<&Brick> = Vec::new();
        let mut is_any_reached = false;
        for brick in leaving {
            let request = PeerRequest::FenceBrick { volume: volume.name.clone(), path: brick.path.clone() };
            let reply = self.servers.request(brick.server, request);
            is_any_reached |= reply.is_ok();
            if matches!(reply, Ok(PeerReply::Done)) {
                stopped.push(brick);
            }
        }
        // A server that answers now may have counted as dead in the first check, even if its brick is not running.
        let checked = if is_any_reached { recheck() } else { Ok(()) };
        let refusal = match checked.and_then(|()| commit()) {
            Ok(done) => return Ok(done),
            Err(refusal) => refusal,
        };
        // A brick that may still leave must get no more writes.
        let may_resume = !outcome::is_unknown(&refusal);
        let mut reason = refusal.0;
        for brick in stopped {
            let request = PeerRequest::ResumeBrick { volume: volume.name.clone(), path: brick.path.clone() };
            if !may_resume || !matches!(self.servers.request(brick.server, request), Ok(PeerReply::Done)) {
                reason = format!(
                    "{}. {brick} was stopped for the check. If it stays in the volume, its server starts it again \
                     after about two minutes, once it reaches a majority",
                    reason.trim_end_matches('.')
                );
            }
        }
        Refusal::new(reason)
    }
}
