//! Executes the `snapshot` commands.

use std::collections::BTreeSet;
use std::sync::Arc;

use gluster_api::rebalance::{TaskStatus, aggregate};
use gluster_api::snapshot::{ACTIVATE_ON_CREATE, Snapshot, SnapshotBrickStatus, SnapshotCommand, is_enabled};
use gluster_api::{Refusal, Response, Volume, VolumeState};
use gluster_conf::findings::Component;
use gluster_engine::pool::{Change, Pool, SnapshotChange};
use gluster_engine::store;
use jiff::Timestamp;
use uuid::Uuid;

use super::copying::{Copying, Order};
use super::participant::{Participant, SnapshotReply, SnapshotRequest};
use crate::glusterd::holding;
use crate::glusterd::local_server::LocalServer;
use crate::glusterd::peer_monitor::PeerMonitor;
use crate::glusterd::peers::{PeerReply, PeerRequest};
use crate::glusterd::proposer::Proposer;
use crate::glusterd::queries::Queries;
use crate::glusterd::servers::Servers;

/// Names become those of directories.
const NAME_BYTES_MAX: usize = 254;
const DESCRIPTION_BYTES_MAX: usize = 1024;

fn check_name(what: &str, name: &str, allowed: &str) -> Result<(), Refusal> {
    if name.len() > NAME_BYTES_MAX {
        return Refusal::new(format!("{what} cannot exceed 255 characters"));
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
            SnapshotCommand::Clone { clone, name } => self.make_clone(&pool, &clone, &name)?,
            SnapshotCommand::Restore { name } => propose(SnapshotChange::Restore { name })?,
            SnapshotCommand::Delete { name } => propose(SnapshotChange::Delete { name })?,
            SnapshotCommand::Activate { name, force } => {
                propose(SnapshotChange::Activate { name: name.clone(), force })?;
                self.check_running(&name)?;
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

    /// The bricks of the servers that answer, in order, once these have acted on the snapshot's latest change.
    fn status(&self, name: &str) -> Result<Vec<SnapshotBrickStatus>, Refusal> {
        let pool = self.local.pool();
        let volume = &pool.snapshot(name)?.volume;
        let servers: BTreeSet<Uuid> = volume.bricks.iter().map(|brick| brick.server).collect();
        let request = SnapshotRequest::Status { name: name.to_owned(), version: volume.version };
        let replies =
            self.servers.request_all(servers.into_iter(), |_| PeerRequest::Snapshot(request.clone()));
        let mut all = Vec::new();
        for (_, reply) in replies {
            if let Ok(PeerReply::Snapshot(SnapshotReply::Status(bricks))) = reply {
                all.extend(bricks);
            }
        }
        all.sort_by_key(|status| volume.bricks.iter().position(|brick| brick.to_string() == status.brick));
        Ok(all)
    }

    fn check_running(&self, name: &str) -> Result<(), Refusal> {
        let down: Vec<String> =
            self.status(name)?.into_iter().filter(|it| it.pid.is_none()).map(|it| it.brick).collect();
        if down.is_empty() {
            return Ok(());
        }
        Refusal::new(format!(
            "Snapshot {name} is activated, but these bricks are not running: {}. See the glusterd log on their servers",
            down.join(", ")
        ))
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
        let now = Timestamp::now();
        check_name("snapname", name, "-_")?;
        let name = if adds_time {
            format!("{name}{}", now.strftime("_GMT-%Y.%m.%d-%H.%M.%S"))
        } else {
            name.to_owned()
        };
        check_name("snapname", &name, "-_.")?;
        description.as_deref().map_or(Ok(()), check_description)?;
        let origin = pool.check_new_snapshot(&name, volume)?;
        self.check_origin(origin)?;
        let when_down = "One or more bricks are not running. Please run volume status command to see brick status.\nAll bricks \
                         have to be online to take a snapshot.Please start the stopped brick and then issue snapshot create command.";
        let is_activated = is_enabled(&pool.options, ACTIVATE_ON_CREATE);
        self.copying.run(&Order { source: origin, clone: None, when_down }, |id, bricks| {
            let mut volume = store::snapshot_volume(origin, id, bricks, pool.release());
            volume.state = if is_activated { VolumeState::Started } else { VolumeState::Stopped };
            let (name, id, origin) = (name.clone(), Uuid::new_v4(), origin.name.clone());
            SnapshotChange::Create(Box::new(Snapshot {
                name,
                id,
                description,
                created_s: now.as_second(),
                origin,
                volume,
            }))
        })?;
        if is_activated {
            self.status(&name)?;
        }
        Ok(name)
    }

    fn make_clone(&self, pool: &Pool, clone: &str, name: &str) -> Result<(), Refusal> {
        check_name("clonename", clone, "-_")?;
        pool.check_new_clone(clone)?;
        let snapshot = pool.snapshot(name).map_err(|_| Refusal(format!("Failed to find :{name} snap")))?;
        if snapshot.volume.state != VolumeState::Started {
            return Refusal::new(format!("Snapshot {name} is not activated"));
        }
        let when_down = "One or more bricks are not running. Please run snapshot status command to see brick status.\nPlease \
                         start the stopped brick and then issue snapshot clone command ";
        self.copying.run(&Order { source: &snapshot.volume, clone: Some(clone), when_down }, |id, bricks| {
            let [user, password] = [(); 2].map(|()| Uuid::new_v4().to_string());
            let mut volume = store::writable_copy(&Snapshot {
                volume: Volume { bricks, ..snapshot.volume.clone() },
                ..snapshot.clone()
            });
            (volume.name, volume.state, volume.version) = (clone.to_owned(), VolumeState::Created, 1);
            SnapshotChange::Clone(Box::new(Volume { id, user, password, ..volume }))
        })
    }
}
