//! Copies all bricks of a volume or snapshot as they are at one moment.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use gluster_api::{Brick, Geometry, Refusal, Volume, outcome};
use gluster_engine::pool::{Change, Making, NewBrick, SnapshotChange, UnusedBricks, check_volfile_names};
use gluster_format::snapshot::{BrickReply, BrickStep, cut};
use threads::Instant;
use uuid::Uuid;

use super::participant::{BrickPlan, CopyStep, Participant, SnapshotReply, SnapshotRequest};
use super::restoring;
use crate::glusterd::brick_directories;
use crate::glusterd::local_server::LocalServer;
use crate::glusterd::peer_monitor::PeerMonitor;
use crate::glusterd::peers::{PeerReply, PeerRequest};
use crate::glusterd::proposer::{Checks, Proposer};
use crate::glusterd::servers::{Phase, Servers};

/// How long writers wait if the coordinator is lost. lvcreate(8) can take seconds on a busy disk.
const HOLD_WITH_REFLINKS: Duration = Duration::from_secs(5);
const HOLD_ON_LVM: Duration = Duration::from_secs(25);

/// How long a request may take to reach all bricks of a set.
const SETTLE_TIME: Duration = Duration::from_millis(10);

/// The bricks get this many rounds to agree, however busy the servers are, unless that would outlast the hold.
const SETTLE_ROUNDS: usize = 30;
const SETTLE_MAX: Duration = Duration::from_secs(2);

const PROGRESS_POLL: Duration = Duration::from_millis(100);

pub struct Copying {
    pub(super) local: Arc<LocalServer>,
    pub(super) servers: Arc<Servers>,
    pub(super) proposer: Arc<Proposer>,
    pub(super) peer_monitor: Arc<PeerMonitor>,
    pub(super) participant: Arc<Participant>,
}

/// One copy in the making.
struct Job<'a> {
    servers: &'a Servers,
    source: &'a Volume,
    stand_ins: &'a BTreeMap<usize, Brick>,
    id: Uuid,
}

/// Whether a copy is right although the bricks that have changes in `passing` still differ from their sets.
///
/// A heal writes to some bricks only, and never comes to rest. Changelogs cover the difference between replicas, and
/// between fragments if enough of them agree.
fn tolerates(geometry: Geometry, passing: &[Vec<u64>]) -> bool {
    let Some(needed) = geometry.data_bricks() else { return true };
    passing.chunks(geometry.set_size()).all(|set| set.iter().filter(|keys| keys.is_empty()).count() >= needed)
}

impl Job<'_> {
    /// The bricks that are copied, with their positions.
    fn copied(&self) -> impl Iterator<Item = (usize, &Brick)> {
        self.source.bricks.iter().enumerate().filter(|(at, _)| !self.stand_ins.contains_key(at))
    }

    /// Asks the server of every brick. An error names the server.
    fn ask(&self, request: impl Fn(Uuid) -> SnapshotRequest) -> Result<Vec<(Uuid, SnapshotReply)>, Refusal> {
        let servers: BTreeSet<Uuid> = self.copied().map(|(_, brick)| brick.server).collect();
        let replies =
            self.servers.request_all(servers.into_iter(), |server| PeerRequest::Snapshot(request(server)));
        let host =
            |server: Uuid| self.source.bricks.iter().find(|it| it.server == server).map_or("", |it| &it.host);
        let check = |(server, reply)| match reply {
            Ok(PeerReply::Snapshot(reply)) => Ok((server, reply)),
            Ok(PeerReply::Refused(refusal)) => Refusal::new(format!("{}: {refusal}", host(server))),
            _ => Refusal::new(format!("{} does not answer", host(server))),
        };
        replies.into_iter().map(check).collect()
    }

    /// Executes a step on all bricks at once, and returns their replies in the volume's order.
    fn step(&self, step: impl Fn(usize) -> CopyStep) -> Result<Vec<BrickReply>, Refusal> {
        let bricks = &self.source.bricks;
        let positions =
            |server: Uuid| self.copied().filter(move |(_, it)| it.server == server).map(|(at, _)| at);
        let request = |server| SnapshotRequest::Step {
            source: self.source.id,
            id: self.id,
            steps: positions(server).map(|at| (at, step(at))).collect(),
        };
        let mut all = vec![BrickReply::Failed("its server has not replied".into()); bricks.len()];
        self.stand_ins.keys().for_each(|at| all[*at] = BrickReply::Done);
        for (server, reply) in self.ask(request)? {
            let SnapshotReply::Steps(replies) = reply else { continue };
            positions(server).zip(replies).for_each(|(at, reply)| all[at] = reply);
        }
        match bricks.iter().zip(&all).find(|(_, reply)| matches!(reply, BrickReply::Failed(_))) {
            Some((brick, BrickReply::Failed(why))) => Refusal::new(format!("Brick {brick}: {why}")),
            _ => Ok(all),
        }
    }

    fn on_bricks(&self, step: BrickStep) -> Result<(), Refusal> {
        self.step(|_| CopyStep::OnBrick(step.clone())).map(drop)
    }

    /// The copies' places. LVM comes first, because GlusterFS can use such a snapshot too.
    fn plan(&self, when_down: &str) -> Result<Vec<Brick>, Refusal> {
        let replies = self.ask(|_| SnapshotRequest::Plan { source: self.source.id, id: self.id });
        let plans = replies.map_err(|why| Refusal(format!("{when_down}\n{why}")))?.into_iter();
        let mut plans: Vec<BrickPlan> = plans
            .flat_map(|(_, reply)| if let SnapshotReply::Plans(own) = reply { own } else { Vec::new() })
            .collect();
        plans.retain(|plan| !self.stand_ins.contains_key(&plan.position));
        plans.sort_by_key(|plan| plan.position);
        if plans.len() != self.copied().count() || plans.iter().any(|plan| !plan.is_running) {
            return Refusal::new(when_down);
        }
        if let Some(on_lvm) = plans.iter().map(|plan| plan.on_lvm.clone()).collect() {
            return Ok(on_lvm);
        }
        let explain = |(plan, brick): (BrickPlan, &Brick)| {
            plan.with_reflinks.map_err(|why| {
                Refusal(format!(
                    "Snapshot is supported only for thin provisioned LV, or for file systems with reflinks. Not all bricks \
                     of {} are thinly provisioned LV, and brick {brick} cannot be copied: {why}",
                    self.source.name
                ))
            })
        };
        plans.into_iter().zip(self.copied().map(|(_, brick)| brick)).map(explain).collect()
    }

    /// Lets each brick execute the waiting changes that others of its set have executed.
    fn even_out(&self) -> Result<(), Refusal> {
        let deadline = Instant::now() + SETTLE_MAX;
        let pass = |passing: &[Vec<u64>]| {
            self.step(|at| CopyStep::OnBrick(BrickStep::Pass { keys: passing[at].clone() }))
        };
        let none = vec![Vec::new(); self.source.bricks.len()];
        let mut passing = none.clone();
        for round in 0..SETTLE_ROUNDS {
            if round > 0 {
                pass(&passing)?;
            }
            threads::sleep(SETTLE_TIME);
            let keys = |reply| if let BrickReply::Waiting(keys) = reply { keys } else { Vec::new() };
            let waiting: Vec<Vec<u64>> = pass(&none)?.into_iter().map(keys).collect();
            passing = waiting.chunks(self.source.geometry.set_size()).flat_map(cut::straddling).collect();
            if passing.iter().all(Vec::is_empty) {
                return Ok(());
            }
            if Instant::now() > deadline {
                break;
            }
        }
        let behind = self.source.bricks.iter().zip(&passing).filter(|(_, keys)| !keys.is_empty());
        let behind = restoring::list(behind.map(|(brick, _)| brick));
        if !tolerates(self.source.geometry, &passing) {
            return Refusal::new(format!(
                "Changes were still in flight to too many bricks for their fragments to fit together: {behind}. Please try again"
            ));
        }
        tracing::warn!(
            "a snapshot of volume {} is taken while these bricks are behind their sets: {behind}",
            self.source.name
        );
        Ok(())
    }

    /// Fixes the contents of all copies while no brick changes.
    fn cut(&self, limit: Duration) -> Result<(), Refusal> {
        let outcome = self.on_bricks(BrickStep::Hold { limit }).and_then(|()| {
            if self.source.is_redundant() {
                self.even_out()?;
            }
            self.step(|_| CopyStep::Cut)
        });
        outcome.map(drop).and(self.on_bricks(BrickStep::Release))
    }

    fn complete(&self, renamed_ids: &[(String, String)]) -> Result<(), Refusal> {
        while self
            .step(|_| CopyStep::Complete { renamed_ids: renamed_ids.to_vec() })?
            .contains(&BrickReply::Copying)
        {
            threads::sleep(PROGRESS_POLL);
        }
        Ok(())
    }
}

/// What a copy is made of, and what becomes of it.
pub struct Order<'a> {
    pub source: &'a Volume,
    /// The volume id of the copies.
    pub id: Uuid,
    /// The name of the clone. A snapshot keeps the ids of the source's bricks.
    pub clone: Option<&'a str>,
    /// The empty bricks that take the places of those that cannot be copied, by their positions.
    pub stand_ins: &'a BTreeMap<usize, Brick>,
    /// The refusal if a brick is not running.
    pub when_down: &'a str,
}

impl Copying {
    /// Makes the copies, and commits the change that `finish` builds from the bricks.
    pub fn run(
        &self,
        order: &Order<'_>,
        finish: impl FnOnce(Vec<Brick>) -> SnapshotChange,
    ) -> Result<(), Refusal> {
        let source = order.source;
        let id = order.id;
        let job = Job { servers: &self.servers, source, stand_ins: order.stand_ins, id };
        self.proposer
            .check_readable_by_all(&self.local.pool(), &Change::Snapshot(SnapshotChange::Abandon { id }))?;
        let mut bricks = job.plan(order.when_down)?;
        order.stand_ins.iter().for_each(|(at, brick)| bricks.insert(*at, brick.clone()));
        order.clone.map_or(Ok(()), |name| check_volfile_names(name, &bricks))?;
        let mut renamed_ids = Vec::new();
        for (name, (number, brick)) in order.clone.into_iter().cycle().zip(bricks.iter_mut().enumerate()) {
            let new = format!("{name}-client-{number}");
            renamed_ids.push((std::mem::replace(&mut brick.id, new.clone()), new));
        }
        let _coordination = self.participant.coordinate(id);
        let making = Some(Making { source: source.id, coordinator: self.local.id });
        let begin = SnapshotChange::Begin(UnusedBricks { id, making, bricks: bricks.clone() });
        self.proposer.commit(Change::Snapshot(begin)).map_err(outcome::of_preparation)?;
        let limit = if bricks.iter().any(Brick::is_reflink_copy) { HOLD_WITH_REFLINKS } else { HOLD_ON_LVM };
        let outcome = (|| {
            job.ask(|_| SnapshotRequest::Prepare { source: source.id, id })?;
            self.with_paused_mounts(&source.name, limit, || job.cut(limit))?;
            if self
                .local
                .pool()
                .volume(&source.name)
                .is_ok_and(|now| now.bricks != source.bricks || now.task != source.task)
            {
                return Refusal::new("The volume's bricks have changed meanwhile. Please try again");
            }
            job.complete(&renamed_ids)?;
            // The copy can take longer than a prepared directory lasts, so these come last.
            let empty: Vec<NewBrick> = order.stand_ins.values().map(NewBrick::from).collect();
            let checks = Checks::begin(None);
            brick_directories::with_prepared(&self.servers, &empty, id, true, Phase::PreValidation, || {
                self.proposer.commit_checked(Change::Snapshot(finish(bricks)), checks)
            })
        })();
        if outcome.is_err() {
            // If these requests fail too, each server finds the copy without a coordinator, and removes it.
            let _ = job.on_bricks(BrickStep::Cancel);
            let _ = self.proposer.commit(Change::Snapshot(SnapshotChange::Abandon { id }));
        }
        outcome
    }

    /// Has Lockstep's mounts send what they have buffered, so that the copy has every closed file and needs no heal.
    fn with_paused_mounts<T>(&self, volume: &str, limit: Duration, cut: impl FnOnce() -> T) -> T {
        let pool = self.local.pool();
        let is_reachable = |id: &Uuid| *id == self.local.id || self.peer_monitor.down_bricks(*id).is_some();
        let servers: Vec<Uuid> = pool.peers.iter().map(|peer| peer.id).filter(is_reachable).collect();
        let pause = |limit: Option<Duration>| {
            let request = SnapshotRequest::PauseMounts { volume: volume.to_owned(), limit };
            self.servers.request_all(servers.iter().copied(), |_| PeerRequest::Snapshot(request.clone()));
        };
        pause(Some(limit));
        let outcome = cut();
        pause(None);
        outcome
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fragments_may_differ_only_within_the_redundancy() {
        let dispersed = Geometry::Dispersed { disperse_count: 3, redundancy_count: 1 };
        let one_in_each_set = [vec![1], vec![], vec![], vec![], vec![2, 3], vec![]];
        let two_in_a_set = [vec![], vec![], vec![], vec![2], vec![2], vec![]];
        assert!(tolerates(dispersed, &one_in_each_set));
        assert!(!tolerates(dispersed, &two_in_a_set));
        assert!(tolerates(Geometry::replicated(3), &two_in_a_set));
    }
}
