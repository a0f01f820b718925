//! Starts this server's bricks. An empty brick is delayed until its replicas have marked it for healing.

use std::path::Path;
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::Duration;

use gluster_api::{Brick, Implementation, Volume, VolumeState};
use gluster_engine::pool::Change;
use uuid::Uuid;

use crate::glusterd::consensus::Committed;
use crate::glusterd::server::Glusterd;
use crate::glusterd::{brick_path, replicas};

/// The interval between attempts to mark an empty brick for healing.
const RETRY: Duration = Duration::from_secs(3);

/// Starts this server's bricks. It remembers the empty ones, each with its volume's id, whose start must wait
/// until their replicas have marked them for healing.
#[derive(Debug, Default)]
pub struct BrickStarter(Vec<(Uuid, Brick)>);

/// Whether the brick's replica set starts for the first time, in which case all its bricks are expected to be
/// empty.
fn is_first_start(old: Option<&Volume>, volume: &Volume, brick: &Brick) -> bool {
    let mut set = volume.sets().filter(|set| set.contains(brick)).flatten();
    old.is_some_and(|old| {
        old.state == VolumeState::Created || set.all(|new| old.bricks.iter().all(|known| known.id != new.id))
    })
}

fn start(glusterd: &Glusterd, volume: &Volume, brick: &Brick) {
    if let Err(error) = glusterd.start_brick(volume, brick, Implementation::Lockstep, None) {
        tracing::error!("brick {brick} cannot be started: {error}");
    }
}

impl BrickStarter {
    /// Starts this server's bricks of a volume that are not running. `old` is the volume before `changes`.
    pub fn start_bricks(
        &mut self,
        glusterd: &Glusterd,
        old: Option<&Volume>,
        volume: &Volume,
        changes: &[Change],
    ) {
        // Without `old`, the changes are being replayed after a restart.
        let force =
            old.is_some() && changes.contains(&Change::Start { volume: volume.name.clone(), force: true });
        let mut bricks: Vec<&Brick> = glusterd
            .local_bricks(volume)
            .filter(|brick| glusterd.processes.brick(&volume.name, brick).is_none())
            .collect();
        // Start empty bricks last, because marking them needs the others.
        bricks.sort_by_cached_key(|brick| replicas::is_blank(Path::new(&brick.path)));
        self.0.retain(|(id, _)| *id != volume.id);
        for brick in bricks {
            if let Err(error) = brick_path::require_mark(&brick.path, volume.id, force) {
                tracing::error!("brick {brick} cannot be started: {error}");
            } else if !is_first_start(old, volume, brick)
                && let Err(error) = glusterd.mark_if_empty(volume, brick)
            {
                tracing::warn!("brick {brick} is empty, and waits for a replica: {error:#}");
                self.0.push((volume.id, brick.clone()));
            } else {
                start(glusterd, volume, brick);
            }
        }
    }

    /// Waits for the pool's next configuration. Meanwhile, retries starting the empty bricks that their
    /// replicas have not yet marked for healing. Returns `None` when the channel is closed.
    pub fn next_configuration(
        &mut self,
        glusterd: &Glusterd,
        committed: &Receiver<Committed>,
    ) -> Option<Committed> {
        while !self.0.is_empty() {
            match committed.recv_timeout(RETRY) {
                Err(RecvTimeoutError::Timeout) => self.retry(glusterd),
                received => return received.ok(),
            }
        }
        committed.recv().ok()
    }

    fn retry(&mut self, glusterd: &Glusterd) {
        let pool = glusterd.pool();
        self.0.retain(|(id, brick)| {
            let is_wanted = |volume: &&Volume| {
                volume.id == *id
                    && volume.state == VolumeState::Started
                    && volume.bricks.contains(brick)
                    && brick_path::is_marked(&brick.path, *id)
                    && glusterd.processes.brick(&volume.name, brick).is_none()
            };
            let Some(volume) = pool.volumes.iter().find(is_wanted) else { return false };
            glusterd.mark_if_empty(volume, brick).map(|()| start(glusterd, volume, brick)).is_err()
        });
    }
}
