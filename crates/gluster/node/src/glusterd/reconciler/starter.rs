//! Starts this server's bricks. An empty brick is delayed until its replicas have marked it for healing.

use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::Duration;

use gluster_api::{Brick, Implementation, Volume, VolumeState};
use gluster_engine::pool::Change;
use uuid::Uuid;

use crate::glusterd::brick_supervisor::BrickSupervisor;
use crate::glusterd::consensus::Committed;
use crate::glusterd::local_server::LocalServer;
use crate::glusterd::new_bricks::HealMarker;
use crate::glusterd::processes::Processes;
use crate::glusterd::{brick_path, replicas};

/// The interval between attempts to mark an empty brick for healing.
const RETRY: Duration = Duration::from_secs(3);

/// Whether the brick's replica set starts for the first time, in which case all its bricks are expected to be
/// empty.
fn is_first_start(old: Option<&Volume>, volume: &Volume, brick: &Brick) -> bool {
    let mut set = volume.sets().filter(|set| set.contains(brick)).flatten();
    old.is_some_and(|old| {
        old.state == VolumeState::Created || set.all(|new| old.bricks.iter().all(|known| known.id != new.id))
    })
}

pub struct BrickStarter {
    local: Arc<LocalServer>,
    processes: Arc<Processes>,
    marker: Arc<HealMarker>,
    bricks: Arc<BrickSupervisor>,
    /// The empty bricks, each with its volume's id, that their replicas have yet to mark for healing.
    waiting: Vec<(Uuid, Brick)>,
}

impl BrickStarter {
    pub fn new(
        local: Arc<LocalServer>,
        processes: Arc<Processes>,
        marker: Arc<HealMarker>,
        bricks: Arc<BrickSupervisor>,
    ) -> Self {
        Self { local, processes, marker, bricks, waiting: Vec::default() }
    }

    /// Starts this server's bricks of a volume that are not running. `old` is the volume before `changes`.
    pub fn start_bricks(&mut self, old: Option<&Volume>, volume: &Volume, changes: &[Change]) {
        // Without `old`, the changes are being replayed after a restart.
        let force =
            old.is_some() && changes.contains(&Change::Start { volume: volume.name.clone(), force: true });
        let mut bricks: Vec<&Brick> = self
            .local
            .bricks(volume)
            .filter(|brick| self.processes.brick(&volume.name, brick).is_none())
            .collect();
        // Start empty bricks last, because marking them needs the others.
        bricks.sort_by_cached_key(|brick| replicas::is_blank(Path::new(&brick.path)));
        self.waiting.retain(|(id, _)| *id != volume.id);
        for brick in bricks {
            if let Err(error) = brick_path::require_mark(&brick.path, volume.id, force) {
                tracing::error!("brick {brick} cannot be started: {error}");
            } else if !is_first_start(old, volume, brick)
                && let Err(error) = self.marker.mark_if_empty(volume, brick)
            {
                tracing::warn!("brick {brick} is empty, and waits for a replica: {error:#}");
                self.waiting.push((volume.id, brick.clone()));
            } else {
                self.start_or_log(volume, brick);
            }
        }
    }

    /// Waits for the pool's next configuration. Meanwhile, retries starting the empty bricks that their
    /// replicas have not yet marked for healing. Returns `None` when the channel is closed.
    pub fn next_configuration(&mut self, committed: &Receiver<Committed>) -> Option<Committed> {
        while !self.waiting.is_empty() {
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
        waiting.retain(|(id, brick)| {
            let is_wanted = |volume: &&Volume| {
                volume.id == *id
                    && volume.state == VolumeState::Started
                    && volume.bricks.contains(brick)
                    && brick_path::is_marked(&brick.path, *id)
                    && self.processes.brick(&volume.name, brick).is_none()
            };
            let Some(volume) = pool.volumes.iter().find(is_wanted) else { return false };
            self.marker.mark_if_empty(volume, brick).map(|()| self.start_or_log(volume, brick)).is_err()
        });
        self.waiting = waiting;
    }

    fn start_or_log(&self, volume: &Volume, brick: &Brick) {
        if let Err(error) = self.bricks.start(volume, brick, Implementation::Lockstep, None) {
            tracing::error!("brick {brick} cannot be started: {error}");
        }
    }
}
