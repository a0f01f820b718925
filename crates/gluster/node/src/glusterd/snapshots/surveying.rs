//! Asks the servers what is left of a snapshot, and where its volume has room for empty bricks.

use std::collections::{BTreeMap, BTreeSet};

use gluster_api::snapshot::{Snapshot, SnapshotBrickStatus};
use gluster_api::{Brick, Volume};
use gluster_engine::pool::{BrickCondition, Layout, NewBrick, Pool, Survey};
use uuid::Uuid;

use super::participant::{Cursor, SnapshotReply, SnapshotRequest};
use crate::glusterd::peers::{PeerReply, PeerRequest};
use crate::glusterd::random;
use crate::glusterd::servers::Servers;

/// The servers' reports. They need protocol 1.
pub struct Reports<'a> {
    pub survey: Survey<'a>,
    /// The hosts of the volume's bricks that have not answered.
    pub silent_hosts: BTreeSet<&'a str>,
}

pub fn survey<'a>(servers: &Servers, pool: &Pool, snapshot: &'a Snapshot, volume: &'a Volume) -> Reports<'a> {
    let mut places = vec![None; volume.bricks.len()];
    let mut silent_hosts = BTreeSet::new();
    let request =
        SnapshotRequest::FindPlaces { source: volume.id, version: volume.version, id: random::uuid() };
    let asked: BTreeSet<Uuid> = volume.bricks.iter().map(|brick| brick.server).collect();
    for (server, reply) in servers.request_all(asked.into_iter(), |_| PeerRequest::Snapshot(request.clone()))
    {
        let own = volume.bricks.iter().zip(&mut places).filter(|(brick, _)| brick.server == server);
        match reply {
            Ok(PeerReply::Snapshot(SnapshotReply::Places(found))) => {
                own.zip(found).for_each(|((_, place), found)| *place = found);
            }
            _ => silent_hosts.extend(own.map(|(brick, _)| brick.host.as_str())),
        }
    }
    let conditions = examine(servers, pool, snapshot);
    Reports { survey: Survey { snapshot, volume, conditions, places }, silent_hosts }
}

/// Has each server look at a sample of its bricks' files. Returns a status for each brick, in order.
pub fn glance(servers: &Servers, pool: &Pool, snapshot: &Snapshot) -> Vec<SnapshotBrickStatus> {
    let volume = &snapshot.volume;
    let asked: BTreeSet<Uuid> =
        volume.bricks.iter().map(|brick| brick.server).filter(|id| pool.peer(*id).is_some()).collect();
    let request = SnapshotRequest::Status { name: snapshot.name.clone(), version: volume.version };
    let replies = servers.request_all(asked.into_iter(), |_| PeerRequest::Snapshot(request.clone()));
    let mut reported = Vec::new();
    for (_, reply) in replies {
        if let Ok(PeerReply::Snapshot(SnapshotReply::Status(bricks))) = reply {
            reported.extend(bricks);
        }
    }
    let describe = |brick: &Brick| {
        let name = brick.to_string();
        let silence = if pool.peer(brick.server).is_some() {
            BrickCondition::Unknown
        } else {
            BrickCondition::Detached
        };
        let found = reported.iter().find(|status| status.brick == name).cloned();
        found.unwrap_or(SnapshotBrickStatus { brick: name, fault: silence.fault(), ..Default::default() })
    };
    volume.bricks.iter().map(describe).collect()
}

/// Has each server look at every file of its bricks, in as many requests as that takes.
fn examine(servers: &Servers, pool: &Pool, snapshot: &Snapshot) -> Vec<BrickCondition> {
    let mut conditions = Vec::new();
    let mut cursors = BTreeMap::new();
    for brick in &snapshot.volume.bricks {
        if pool.peer(brick.server).is_some() {
            cursors.insert(brick.server, Cursor::default());
            conditions.push(BrickCondition::Unknown);
        } else {
            conditions.push(BrickCondition::Detached);
        }
    }
    while !cursors.is_empty() {
        let asked = std::mem::take(&mut cursors);
        let request = |server| {
            PeerRequest::Snapshot(SnapshotRequest::Examine { id: snapshot.id, from: asked[&server] })
        };
        for (server, reply) in servers.request_all(asked.keys().copied(), request) {
            let Ok(PeerReply::Snapshot(SnapshotReply::Examined { found, next })) = reply else { continue };
            for (position, condition) in found {
                if let Some(known) = conditions.get_mut(position) {
                    *known = condition;
                }
            }
            cursors.extend(next.filter(|next| *next > asked[&server]).map(|next| (server, next)));
        }
    }
    conditions
}

/// The bricks of a layout whose directories have to be created.
pub fn empty_bricks(layout: &Layout) -> Vec<NewBrick> {
    layout.empty.iter().map(|at| NewBrick::from(&layout.bricks[*at])).collect()
}
