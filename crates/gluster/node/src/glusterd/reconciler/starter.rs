//! Starts this server's bricks. An empty brick is delayed until its replicas have marked it for healing,
//! and an absent one until its file system is mounted. A start that takes too long is repeated.

use std::collections::HashMap;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use gluster_api::{Brick, Implementation, Volume, VolumeState};
use gluster_engine::pool::Change;
use threads::mpsc::{Receiver, RecvTimeoutError};
use uuid::Uuid;

use super::absent_brick::AbsentBrick;
use super::starts_bricks;
use crate::glusterd::admission::{self, ServiceRecord};
use crate::glusterd::brick_supervisor::BrickSupervisor;
use crate::glusterd::consensus::Committed;
use crate::glusterd::local_server::LocalServer;
use crate::glusterd::new_bricks::HealMarker;
use crate::glusterd::processes::Processes;
use crate::glusterd::standing::Standing;
use crate::glusterd::{brick_path, expected_mounts, replicas, snapshots, takeover};
use crate::outline;

/// The interval between attempts to start a delayed brick.
const RETRY: Duration = Duration::from_secs(3);

/// Each attempt holds up other changes, and on a hung disk it leaves a process that cannot exit.
const SLOW_STARTS_MAX: u32 = 3;

/// Whether the brick's replica set starts for the first time. Its bricks are then empty, unless the volume was created
/// from directories with files.
fn is_first_start(old: Option<&Volume>, volume: &Volume, brick: &Brick) -> bool {
    let mut set = volume.sets().filter(|set| set.contains(brick)).flatten();
    old.is_some_and(|old| {
        old.state == VolumeState::Created || set.all(|new| old.bricks.iter().all(|known| known.id != new.id))
    })
}

/// Whether `changes` only replace or reset other bricks. This one may then be stopped for a change of its own disk.
fn concern_only_others(changes: &[Change], volume: &Volume, brick: &Brick) -> bool {
    let mut starting = changes.iter().filter(|change| starts_bricks(change, &volume.name)).peekable();
    starting.peek().is_some()
        && starting.all(|change| {
            matches!(change, Change::ReplaceBrick { new, .. } if (new.server, &new.path) != (brick.server, &brick.path))
        })
}

pub struct BrickStarter {
    local: Arc<LocalServer>,
    processes: Arc<Processes>,
    marker: Arc<HealMarker>,
    bricks: Arc<BrickSupervisor>,
    /// The bricks to try again, each with its volume's id: slow ones, and empty ones that their replicas have yet to mark
    /// for healing.
    waiting: Vec<(Uuid, Brick)>,
    /// The bricks whose directory lacked the volume's id.
    absent: Vec<(Uuid, Brick, AbsentBrick)>,
    /// How many starts in a row have timed out, by the path of a brick that is tried again.
    slow_starts: HashMap<String, u32>,
    /// What other servers knew when this one started.
    standings: Vec<Standing>,
}

impl BrickStarter {
    pub fn new(
        local: Arc<LocalServer>,
        processes: Arc<Processes>,
        marker: Arc<HealMarker>,
        bricks: Arc<BrickSupervisor>,
    ) -> Self {
        Self {
            local,
            processes,
            marker,
            bricks,
            waiting: Vec::default(),
            absent: Vec::default(),
            slow_starts: HashMap::default(),
            standings: Vec::default(),
        }
    }

    pub fn take_standings(&mut self, standings: Vec<Standing>) {
        self.standings = standings;
    }

    /// Why a brick must not start with the others.
    fn reason_to_stay_stopped(&self, volume: &Volume, brick: &Brick) -> Option<&'static str> {
        if self.standings.iter().any(|standing| standing.has_removed(volume, brick)) {
            Some("it has left its volume while this server was away")
        } else if ServiceRecord::new(&self.local, volume.id, brick).is_being_reset() {
            Some("it waits for 'reset-brick … commit'")
        } else {
            None
        }
    }

    /// A brick can outlast the configuration that has started it. New mounts must not reach it with an earlier one.
    fn stop_outdated_bricks(&self, volume: &Volume) {
        for brick in self.local.bricks(volume).filter(|brick| outline::has_outlived(volume, brick)) {
            self.processes.stop_brick(&volume.name, brick);
        }
    }

    /// Starts this server's bricks of a volume that are not running. `old` is the volume before `changes`. Unless
    /// `is_replicated`, the volume was read from this server's store, which may be from an old backup.
    pub fn start_bricks(
        &mut self,
        old: Option<&Volume>,
        volume: &Volume,
        changes: &[Change],
        is_replicated: bool,
    ) {
        // Without `old`, the changes are being replayed after a restart.
        let force =
            old.is_some() && changes.contains(&Change::Start { volume: volume.name.clone(), force: true });
        let is_spared = |brick: &Brick| old.is_some() && concern_only_others(changes, volume, brick);
        if changes.is_empty() {
            self.stop_outdated_bricks(volume);
        }
        let (running, mut bricks) = self
            .local
            .bricks(volume)
            .filter(|brick| !is_spared(brick))
            .partition::<Vec<_>, _>(|brick| self.processes.brick(&volume.name, brick).is_some());
        // GlusterFS or an earlier release may have started them.
        for brick in running {
            if old.is_none() && brick_path::is_marked(&brick.path, volume.id) {
                ServiceRecord::new(&self.local, volume.id, brick).take_over(volume);
            }
        }
        let asks_for = |change: &Change, brick: &Brick| match change {
            Change::Start { volume: name, .. } => *name == volume.name,
            Change::ReplaceBrick { volume: name, old, .. } => {
                *name == volume.name && *old == brick.to_string()
            }
            _ => false,
        };
        bricks.retain(|brick| {
            let is_asked_for = old.is_some() && changes.iter().any(|change| asks_for(change, brick));
            if is_asked_for
                && let Err(error) = ServiceRecord::new(&self.local, volume.id, brick).allow_start()
            {
                tracing::error!("brick {brick} cannot be started: {error}");
            }
            let reason = self.reason_to_stay_stopped(volume, brick);
            reason.inspect(|reason| tracing::info!("brick {brick} stays stopped: {reason}")).is_none()
        });
        if !is_replicated {
            bricks.retain(|brick| {
                let checked = takeover::check_definition(volume, brick);
                checked
                    .inspect_err(|refusal| tracing::error!("brick {brick} cannot be started: {refusal}"))
                    .is_ok()
            });
        }
        bricks.retain(|brick| {
            let ready = snapshots::make_ready(volume, brick);
            ready.inspect_err(|error| tracing::error!("brick {brick} cannot be started: {error:#}")).is_ok()
        });
        // Start empty bricks last, because marking them needs the others.
        bricks.sort_by_cached_key(|brick| replicas::is_blank(Path::new(&brick.path)));
        self.waiting.retain(|(id, brick)| *id != volume.id || is_spared(brick));
        self.absent.retain(|(id, brick, _)| *id != volume.id || is_spared(brick));
        for brick in bricks {
            let watch = AbsentBrick::watch(&*self.local.host, Path::new(&brick.path));
            // The command marks a new directory that nothing can fill, if it accepts the loss of the files.
            let is_new_volume = old.is_some_and(|old| old.state == VolumeState::Created);
            let may_mark = force
                && (volume.is_redundant()
                    || is_new_volume
                    || replicas::has_been_served(Path::new(&brick.path)));
            let marked = expected_mounts::require_disk(&*self.local.host, &brick.host, &brick.path)
                .and_then(|()| {
                    if is_new_volume { Ok(()) } else { admission::check_start(&self.local, volume, brick) }
                })
                .map_err(anyhow::Error::from)
                .and_then(|()| brick_path::require_mark(&brick.path, volume.id, may_mark));
            if marked.is_err() || !brick_path::is_marked(&brick.path, volume.id) {
                self.absent.push((volume.id, brick.clone(), watch));
            }
            match marked {
                Err(error) => tracing::error!("brick {brick} cannot be started: {error}"),
                Ok(()) if is_first_start(old, volume, brick) && !self.marker.lacks_files(volume, brick) => {
                    self.start_or_log(volume, brick);
                }
                Ok(()) => self.start_or_wait(volume, brick),
            }
        }
    }

    fn start_or_wait(&mut self, volume: &Volume, brick: &Brick) {
        match self.marker.mark_if_empty(volume, brick) {
            Ok(()) => self.start_or_log(volume, brick),
            Err(error) => {
                tracing::warn!("brick {brick} is empty, and waits for a replica: {error:#}");
                self.waiting.push((volume.id, brick.clone()));
            }
        }
    }

    /// Waits for the pool's next configuration. Meanwhile, retries starting the delayed bricks.
    /// Returns `None` when the channel is closed.
    pub fn next_configuration(&mut self, committed: &Receiver<Committed>) -> Option<Committed> {
        while !self.waiting.is_empty() || !self.absent.is_empty() {
            match committed.recv_timeout(RETRY) {
                Err(RecvTimeoutError::Timeout) => self.retry(),
                received => return received.ok(),
            }
        }
        committed.recv().ok()
    }

    fn retry(&mut self) {
        let pool = self.local.pool();
        let mut waiting = std::mem::take(&mut self.waiting);
        self.absent.retain_mut(|(id, brick, watch)| {
            let has_appeared = watch.has_moved(&*self.local.host) && brick_path::is_marked(&brick.path, *id);
            waiting.extend(has_appeared.then(|| (*id, brick.clone())));
            !has_appeared
                && pool.volumes.iter().any(|volume| volume.id == *id && volume.bricks.contains(brick))
        });
        waiting.retain(|(id, brick)| {
            let is_wanted = |volume: &&Volume| {
                volume.id == *id
                    && volume.state == VolumeState::Started
                    && volume.bricks.contains(brick)
                    && brick_path::is_marked(&brick.path, *id)
                    && self.processes.brick(&volume.name, brick).is_none()
                    && self.reason_to_stay_stopped(volume, brick).is_none()
            };
            let Some(volume) = pool.volumes.iter().find(is_wanted) else { return false };
            self.marker.mark_if_empty(volume, brick).map(|()| self.start_or_log(volume, brick)).is_err()
        });
        self.waiting.append(&mut waiting);
    }

    fn start_or_log(&mut self, volume: &Volume, brick: &Brick) {
        let attempt = self.slow_starts.remove(&brick.path).unwrap_or_default() + 1;
        if let Err(error) = self.bricks.start(volume, brick, Implementation::Lockstep, None) {
            tracing::error!("brick {brick} cannot be started: {error}");
            if error.kind() == io::ErrorKind::TimedOut && attempt < SLOW_STARTS_MAX {
                self.slow_starts.insert(brick.path.clone(), attempt);
                self.waiting.push((volume.id, brick.clone()));
            }
        }
    }
}
