//! Executes the `snapshot` commands.

use std::collections::BTreeMap;
use std::sync::Arc;

use gluster_api::rebalance::{TaskStatus, aggregate};
use gluster_api::snapshot::{
    ACTIVATE_ON_CREATE, NAME_BYTES_MAX, Snapshot, SnapshotBrickStatus, SnapshotCommand, is_enabled,
};
use gluster_api::{Refusal, Response, Volume, VolumeState, outcome};
use gluster_conf::findings::Component;
use gluster_engine::pool::{BrickCondition, Change, Layout, Pool, SnapshotChange};
use gluster_engine::store;

use super::copying::{Copying, Order};
use super::participant::Participant;
use super::{restoring, surveying};
use crate::glusterd::local_server::LocalServer;
use crate::glusterd::peer_monitor::PeerMonitor;
use crate::glusterd::proposer::Proposer;
use crate::glusterd::queries::Queries;
use crate::glusterd::servers::Servers;
use crate::glusterd::{holding, random};

const DESCRIPTION_BYTES_MAX: usize = 1024;

const CLONE_WHEN_DOWN: &str = "One or more bricks are not running. Please run snapshot status command to see brick status.\nPlease \
                               start the stopped brick and then issue snapshot clone command ";

fn check_name(what: &str, name: &str, allowed: &str) -> Result<(), Refusal> {
    if name.len() > NAME_BYTES_MAX {
        return Refusal::new(format!("{what} cannot exceed {NAME_BYTES_MAX} characters"));
    }
    if name.is_empty()
        || !name.chars().all(|letter| letter.is_ascii_alphanumeric() || allowed.contains(letter))
    {
        return Refusal::new(format!("{what} can contain only alphanumeric, \"-\" and \"_\" characters"));
    }
    Ok(())
}

fn check_description(description: &str) -> Result<(), Refusal> {
    if description.is_empty() {
        return Refusal::new("Snapshot cannot be created with empty description");
    }
    if description.len() > DESCRIPTION_BYTES_MAX || description.contains(char::is_control) {
        return Refusal::new(format!(
            "The description must be one line of at most {DESCRIPTION_BYTES_MAX} bytes"
        ));
    }
    Ok(())
}

/// Names the bricks that the deletion of an undo point does not remove.
fn describe_leftovers(snapshot: &Snapshot) -> Option<String> {
    let left = restoring::list(snapshot.volume.bricks.iter().filter(|brick| !brick.is_copy()));
    if !snapshot.is_undo_point() || left.is_empty() {
        return None;
    }
    Some(format!(
        "These directories are in no volume or snapshot now. They keep the files from before the restore: {left}"
    ))
}

pub struct SnapshotAdmin {
    local: Arc<LocalServer>,
    servers: Arc<Servers>,
    proposer: Arc<Proposer>,
    queries: Arc<Queries>,
    copying: Copying,
}

impl SnapshotAdmin {
    pub fn new(
        local: Arc<LocalServer>,
        servers: Arc<Servers>,
        proposer: Arc<Proposer>,
        queries: Arc<Queries>,
        peer_monitor: Arc<PeerMonitor>,
        participant: Arc<Participant>,
    ) -> Self {
        let copying = Copying {
            local: local.clone(),
            servers: servers.clone(),
            proposer: proposer.clone(),
            peer_monitor,
            participant,
        };
        Self { local, servers, proposer, queries, copying }
    }

    pub fn execute(&self, command: SnapshotCommand) -> Result<Response, Refusal> {
        let pool = self.local.pool();
        let propose = |change: SnapshotChange| self.proposer.propose(&pool, Change::Snapshot(change));
        match command {
            SnapshotCommand::List => {
                let visible = |it: &Snapshot| Snapshot { volume: it.volume.without_secrets(), ..it.clone() };
                return Ok(Response::Snapshots(
                    pool.snapshots.iter().map(visible).collect(),
                    pool.schedules.clone(),
                ));
            }
            SnapshotCommand::Status { name } => return self.status(&name).map(Response::SnapshotStatus),
            SnapshotCommand::Create { name, volume, adds_time, description } => {
                let name = self.create(&pool, &name, &volume, adds_time, description)?;
                return Ok(Response::Done { remark: Some(name) });
            }
            SnapshotCommand::Clone { clone, name } => {
                return Ok(Response::Done { remark: self.make_clone(&pool, &clone, &name)? });
            }
            SnapshotCommand::Restore { name, force } => {
                let account = restoring::restore(&self.servers, &self.proposer, &pool, &name, force)?;
                return Ok(Response::Done { remark: Some(account) });
            }
            SnapshotCommand::Delete { name } => {
                let remark = describe_leftovers(pool.snapshot(&name)?);
                propose(SnapshotChange::Delete { name })?;
                return Ok(Response::Done { remark });
            }
            SnapshotCommand::Activate { name, force } => {
                propose(SnapshotChange::Activate { name: name.clone(), force })?;
                return Ok(Response::Done { remark: self.check_running(&name)? });
            }
            SnapshotCommand::Deactivate { name } => {
                propose(SnapshotChange::Deactivate { name: name.clone() })?;
                self.status(&name)?;
            }
            SnapshotCommand::Configure(setting) => propose(SnapshotChange::Configure(setting))?,
            SnapshotCommand::Schedule(schedule) => propose(SnapshotChange::Schedule(schedule))?,
            SnapshotCommand::Unschedule { volume } => propose(SnapshotChange::Unschedule { volume })?,
        }
        Ok(Response::Done { remark: None })
    }

    /// All bricks in order, once their servers have acted on the snapshot's latest change.
    pub(super) fn status(&self, name: &str) -> Result<Vec<SnapshotBrickStatus>, Refusal> {
        let pool = self.local.pool();
        Ok(surveying::glance(&self.servers, &pool, pool.snapshot(name)?))
    }

    /// Returns a remark on the bricks that the snapshot is served without, because their servers do not answer.
    fn check_running(&self, name: &str) -> Result<Option<String>, Refusal> {
        let silences = [BrickCondition::Unknown.fault(), BrickCondition::Detached.fault()];
        let mut down = self.status(name)?;
        down.retain(|status| status.pid.is_none());
        let describe = |status: &SnapshotBrickStatus| {
            let why = status.fault.as_deref().unwrap_or("see the glusterd log on its server");
            format!("\nBrick {}: {why}.", status.brick)
        };
        let reasons: String = down.iter().map(describe).collect();
        let missing = format!("these bricks are not running:{reasons}");
        if down.iter().any(|status| !silences.contains(&status.fault)) {
            return Err(outcome::partial(format!("snapshot {name} is activated"), &Refusal(missing)));
        }
        Ok((!down.is_empty()).then(|| format!("Snapshot {name} is activated, but {missing}")))
    }

    fn check_origin(&self, origin: &Volume) -> Result<(), Refusal> {
        let name = &origin.name;
        if origin.state != VolumeState::Started {
            return Refusal::new(format!("volume {name} is not started"));
        }
        if origin.thin_arbiter.is_some() {
            return Refusal::new("Lockstep takes no snapshots of a volume with a thin arbiter");
        }
        let is_rebalancing =
            self.queries.task_report(name).is_ok_and(|it| aggregate(&it).status == TaskStatus::InProgress);
        if is_rebalancing || origin.bricks.iter().any(|brick| origin.is_decommissioned(brick)) {
            return Refusal::new(format!("rebalance process is running for the volume {name}"));
        }
        holding::check_volume(origin, Component::Clients)
    }

    /// Returns the snapshot's full name.
    pub(super) fn create(
        &self,
        pool: &Pool,
        name: &str,
        volume: &str,
        adds_time: bool,
        description: Option<String>,
    ) -> Result<String, Refusal> {
        let now = super::now();
        check_name("snapname", name, "-_")?;
        let name = if adds_time {
            format!("{name}{}", now.strftime("_GMT-%Y.%m.%d-%H.%M.%S"))
        } else {
            name.to_owned()
        };
        check_name("snapname with its timestamp", &name, "-_.")?;
        description.as_deref().map_or(Ok(()), check_description)?;
        let origin = pool.check_new_snapshot(&name, volume)?;
        self.check_origin(origin)?;
        let when_down = "One or more bricks are not running. Please run volume status command to see brick status.\nAll bricks \
                         have to be online to take a snapshot.Please start the stopped brick and then issue snapshot create command.";
        let is_activated = is_enabled(&pool.options, ACTIVATE_ON_CREATE);
        let id = random::uuid();
        let order = Order { source: origin, id, clone: None, stand_ins: &BTreeMap::new(), when_down };
        self.copying.run(&order, |bricks| {
            let mut volume = store::snapshot_volume(origin, id, bricks, pool.release());
            volume.state = if is_activated { VolumeState::Started } else { VolumeState::Stopped };
            let name = name.clone();
            let id = random::uuid();
            let origin = origin.name.clone();
            SnapshotChange::Create(Box::new(Snapshot {
                name,
                id,
                description,
                created_s: now.as_second(),
                origin,
                volume,
                former_volume_id: None,
            }))
        })?;
        if is_activated {
            self.status(&name)?;
        }
        Ok(name)
    }

    /// Finds out which bricks of a snapshot can be copied, and what stands in for the others.
    fn plan_clone(&self, pool: &Pool, snapshot: &Snapshot) -> Result<Layout, Refusal> {
        // Servers of protocol 0 cannot examine their bricks, and a deleted volume has no place for stand-ins. All bricks
        // then have to run.
        let (1.., Ok(origin)) = (pool.protocol(), pool.volume(&snapshot.origin)) else {
            return Ok(Layout::of(&snapshot.volume));
        };
        let layout = surveying::survey(&self.servers, pool, snapshot, origin).survey.layout_for_clone();
        layout.map_err(|why| Refusal(format!("{CLONE_WHEN_DOWN}\n{why}")))
    }

    /// Returns a remark on the clone's bricks that start empty.
    fn make_clone(&self, pool: &Pool, clone: &str, name: &str) -> Result<Option<String>, Refusal> {
        check_name("clonename", clone, "-_")?;
        pool.check_new_clone(clone)?;
        let snapshot = pool.snapshot(name).map_err(|_| Refusal(format!("Failed to find :{name} snap")))?;
        if snapshot.volume.state != VolumeState::Started {
            return Refusal::new(format!("Snapshot {name} is not activated"));
        }
        let layout = self.plan_clone(pool, snapshot)?;
        let stand_ins = layout.empty.iter().map(|at| (*at, layout.bricks[*at].clone())).collect();
        let id = random::uuid();
        let order = Order {
            source: &snapshot.volume,
            id,
            clone: Some(clone),
            stand_ins: &stand_ins,
            when_down: CLONE_WHEN_DOWN,
        };
        let finish = |bricks| {
            let mut copy = pool.with_current_access(snapshot);
            copy.volume.bricks = bricks;
            SnapshotChange::Clone(Box::new(Volume {
                name: clone.to_owned(),
                id,
                user: random::uuid().to_string(),
                password: random::uuid().to_string(),
                // The first start of a volume in the state `Created` marks no empty brick for healing.
                state: if layout.empty.is_empty() { VolumeState::Created } else { VolumeState::Stopped },
                version: 1,
                ..store::writable_copy(&copy)
            }))
        };
        pool.check_bricks(&surveying::empty_bricks(&layout))?;
        self.copying.run(&order, finish)?;
        Ok(Some(restoring::describe_empty_bricks(&layout).join("\n")).filter(|remark| !remark.is_empty()))
    }
}
