//! Removes the bricks of deleted and abandoned snapshots, and follows the schedules.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use gluster_api::snapshot::{Schedule, Snapshot};
use gluster_api::{Refusal, VolumeState};
use gluster_engine::pool::{Change, Pool, SnapshotChange, UnusedBricks};
use threads::Instant;
use uuid::Uuid;

use super::admin::SnapshotAdmin;
use super::participant::{Participant, SnapshotRequest};
use crate::glusterd::local_server::LocalServer;
use crate::glusterd::peer_monitor::PeerMonitor;
use crate::glusterd::peers::{PeerReply, PeerRequest};
use crate::glusterd::proposer::Proposer;
use crate::glusterd::servers::Servers;
use crate::glusterd::workers::Wake;

const INTERVAL: Duration = Duration::from_millis(250);
const RETRY_INTERVAL: Duration = Duration::from_secs(30);

/// The disk may be gone for ever, and the record of its bricks prevents a hand-back.
const REMOVALS_MAX: u32 = 10;

/// A copy is given up once its coordinator has not answered for this long.
const SILENCE_MAX: Duration = Duration::from_secs(20);

pub struct Housekeeping {
    pub(in crate::glusterd) local: Arc<LocalServer>,
    pub(in crate::glusterd) servers: Arc<Servers>,
    pub(in crate::glusterd) proposer: Arc<Proposer>,
    pub(in crate::glusterd) peer_monitor: Arc<PeerMonitor>,
    pub(in crate::glusterd) participant: Arc<Participant>,
    pub(in crate::glusterd) admin: Arc<SnapshotAdmin>,
}

/// What is known of the unused bricks, by the id of their snapshot.
#[derive(Default)]
pub struct Removals {
    /// When the coordinator of a copy last answered.
    heard: HashMap<Uuid, Instant>,
    /// When a removal last failed.
    failed: HashMap<Uuid, Instant>,
    attempts: HashMap<Uuid, u32>,
}

impl Housekeeping {
    fn commit(&self, change: SnapshotChange) -> Result<(), Refusal> {
        self.proposer.commit(Change::Snapshot(change))
    }

    /// Removes this server's bricks of deleted snapshots, and abandons the copies whose coordinator has given up.
    pub fn remove_unused_bricks(&self, removals: &mut Removals) -> Wake {
        let Removals { heard, failed, attempts } = removals;
        let pool = self.local.pool();
        let is_recorded = |id: &Uuid| pool.unused_bricks.iter().any(|unused| unused.id == *id);
        heard.retain(|id, _| is_recorded(id));
        attempts.retain(|id, _| is_recorded(id));
        failed.retain(|_, at| at.elapsed() < RETRY_INTERVAL);
        let is_own = |unused: &&UnusedBricks| unused.bricks.iter().any(|brick| brick.server == self.local.id);
        for unused in pool.unused_bricks.iter().filter(is_own) {
            let id = unused.id;
            if let Some(making) = &unused.making {
                if self.is_abandoned(making.coordinator, id, heard.entry(id).or_insert_with(Instant::now)) {
                    // Without a majority, the next round tries again.
                    let _ = self.commit(SnapshotChange::Abandon { id });
                }
            } else if !failed.contains_key(&id)
                && let Err(error) = self.remove(unused, attempts.entry(id).or_default())
            {
                tracing::warn!("cannot remove the bricks of a deleted snapshot: {error:#}");
                failed.insert(id, Instant::now());
            }
        }
        Wake::polling(!pool.unused_bricks.is_empty(), INTERVAL)
    }

    fn is_abandoned(&self, coordinator: Uuid, id: Uuid, heard: &mut Instant) -> bool {
        match self.servers.request(coordinator, PeerRequest::Snapshot(SnapshotRequest::IsCoordinating { id }))
        {
            Ok(PeerReply::Refused(_)) => return true,
            Ok(_) => *heard = Instant::now(),
            Err(_) => {}
        }
        heard.elapsed() > SILENCE_MAX
    }

    fn remove(&self, unused: &UnusedBricks, attempts: &mut u32) -> anyhow::Result<()> {
        // The reconciler stops the processes.
        self.local.configuration.wait_until_reconciled();
        *attempts += 1;
        match self.participant.remove(unused) {
            Err(error) if *attempts >= REMOVALS_MAX => {
                tracing::error!("remove what is left of a deleted snapshot yourself: {error:#}")
            }
            removed => removed?,
        }
        Ok(self.commit(SnapshotChange::Removed { id: unused.id, server: self.local.id })?)
    }

    /// Makes and deletes scheduled snapshots. `failed` has when each volume's schedule last failed.
    pub fn follow_schedules(&self, failed: &mut HashMap<String, Instant>) -> Wake {
        let pool = self.local.pool();
        failed.retain(|_, at| at.elapsed() < RETRY_INTERVAL);
        for schedule in &pool.schedules {
            if pool.is_handed_back || !self.is_first_server(&pool) {
                continue;
            }
            if !failed.contains_key(&schedule.volume)
                && let Err(refusal) = self.follow(schedule)
            {
                tracing::warn!(
                    "cannot follow the snapshot schedule of volume {}: {refusal}",
                    schedule.volume
                );
                failed.insert(schedule.volume.clone(), Instant::now());
            }
        }
        Wake::polling(!pool.schedules.is_empty(), INTERVAL)
    }

    /// If two servers think so for a moment, only one of them can begin the copy.
    fn is_first_server(&self, pool: &Pool) -> bool {
        let mut earlier = pool.peers.iter().take_while(|peer| peer.id != self.local.id);
        earlier.all(|peer| self.peer_monitor.down_bricks(peer.id).is_none())
    }

    fn follow(&self, schedule: &Schedule) -> Result<(), Refusal> {
        let pool = self.local.pool();
        let made: Vec<&Snapshot> =
            pool.snapshots.iter().filter(|snapshot| schedule.has_made(snapshot)).collect();
        let mut obstacle = Ok(());
        if let [oldest, .., newest] = made[..]
            && made.len() > schedule.keep as usize
        {
            obstacle = self.check_successor(newest);
            if obstacle.is_ok() {
                return self.commit(SnapshotChange::Delete { name: oldest.name.clone() });
            }
        }
        let period = |second: i64| second.div_euclid(schedule.interval_s.max(1).into());
        let is_due =
            made.iter().all(|snapshot| period(snapshot.created_s) != period(super::now().as_second()));
        if is_due && pool.volume(&schedule.volume)?.state == VolumeState::Started {
            if let Some(other) = pool.displaced_snapshot(&schedule.volume).filter(|it| !schedule.has_made(it))
            {
                return Refusal::new(format!("auto-delete would remove the snapshot {}", other.name));
            }
            self.admin.create(&pool, &schedule.snapshot_name(), &schedule.volume, true, None)?;
            return Ok(());
        }
        obstacle
    }

    /// An old snapshot goes only when its successor has been seen on the disks.
    fn check_successor(&self, newest: &Snapshot) -> Result<(), Refusal> {
        match self.admin.status(&newest.name)?.into_iter().find_map(|it| Some((it.brick, it.fault?))) {
            None => Ok(()),
            Some((brick, why)) => Refusal::new(format!(
                "the oldest snapshot stays, because the newest cannot replace it. Brick {brick}: {why}"
            )),
        }
    }
}
