//! Starts this server's bricks, and holds an empty one back until its replicas have noted that it lacks everything.

use std::path::Path;
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::Duration;

use gluster_engine::admin::Maker;
use gluster_engine::pool::{Brick, Change, State, Volume};
use uuid::Uuid;

use crate::glusterd::consensus::News;
use crate::glusterd::server::Glusterd;
use crate::glusterd::{folders, replicas};

/// Between two attempts to introduce a brick.
const RETRY: Duration = Duration::from_secs(3);

/// The bricks that are held back, each with the id of its volume.
#[derive(Debug, Default)]
pub struct Blanks(Vec<(Uuid, Brick)>);

/// Whether a brick's replica set is served for the first time, so that all its bricks are rightly empty.
fn is_first_start(old: Option<&Volume>, volume: &Volume, brick: &Brick) -> bool {
    let mut set = replicas::sets(volume).filter(|set| set.contains(brick)).flatten();
    old.is_some_and(|old| {
        old.state == State::Created || set.all(|new| old.bricks.iter().all(|known| known.id != new.id))
    })
}

fn start(glusterd: &Glusterd, volume: &Volume, brick: &Brick) {
    if let Err(error) = glusterd.start_brick(volume, brick, Maker::Lockstep, None) {
        tracing::error!("brick {brick} cannot be started: {error}");
    }
}

impl Blanks {
    /// Starts the bricks of a volume that do not run. `old` is the volume before the changes in `because`.
    pub fn start_bricks(
        &mut self,
        glusterd: &Glusterd,
        old: Option<&Volume>,
        volume: &Volume,
        because: &[Change],
    ) {
        // Without `old`, the changes are history that is replayed after a restart.
        let force: bool =
            old.is_some() && because.contains(&Change::Start { volume: volume.name.clone(), force: true });
        let mut bricks: Vec<&Brick> = glusterd
            .own_bricks(volume)
            .filter(|brick| glusterd.processes.brick(&volume.name, brick).is_none())
            .collect();
        // An empty brick may need the others.
        bricks.sort_by_cached_key(|brick| replicas::is_blank(Path::new(&brick.path)));
        self.0.retain(|(id, _)| *id != volume.id);
        for brick in bricks {
            if let Err(error) = folders::require_mark(&brick.path, volume.id, force) {
                tracing::error!("brick {brick} cannot be started: {error}");
            } else if !is_first_start(old, volume, brick)
                && let Err(error) = glusterd.check_blank(volume, brick)
            {
                tracing::warn!("brick {brick} is empty, and waits for a replica: {error:#}");
                self.0.push((volume.id, brick.clone()));
            } else {
                start(glusterd, volume, brick);
            }
        }
    }

    /// Waits for news, and meanwhile tries the bricks again that are held back. None when no more news can come.
    pub fn retry_until(&mut self, glusterd: &Glusterd, news: &Receiver<News>) -> Option<News> {
        while !self.0.is_empty() {
            match news.recv_timeout(RETRY) {
                Err(RecvTimeoutError::Timeout) => self.retry(glusterd),
                received => return received.ok(),
            }
        }
        news.recv().ok()
    }

    fn retry(&mut self, glusterd: &Glusterd) {
        let pool = glusterd.pool();
        self.0.retain(|(id, brick)| {
            let is_wanted = |volume: &&Volume| {
                volume.id == *id
                    && volume.state == State::Started
                    && volume.bricks.contains(brick)
                    && folders::is_marked(&brick.path, *id)
                    && glusterd.processes.brick(&volume.name, brick).is_none()
            };
            let Some(volume) = pool.volumes.iter().find(is_wanted) else { return false };
            glusterd.check_blank(volume, brick).map(|()| start(glusterd, volume, brick)).is_err()
        });
    }
}
