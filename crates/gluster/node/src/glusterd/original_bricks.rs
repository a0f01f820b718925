//! Counts the pending heals of this server's bricks that GlusterFS runs. Lockstep's bricks report their own.
//!
//! The indices are read in the background, so that `lockstep status` never waits for a disk.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use gluster_api::{Brick, Implementation, Volume, VolumeState};
use threads::Mutex;

use super::brick_access::pending_heals;
use super::local_server::LocalServer;
use super::processes::Processes;
use super::workers::Wake;

const INTERVAL: Duration = Duration::from_secs(2);

/// The length of each brick's heal index, by the brick's path.
type Counts = HashMap<String, usize>;

pub struct OriginalBricks {
    local: Arc<LocalServer>,
    processes: Arc<Processes>,
    pending: Mutex<Counts>,
}

impl OriginalBricks {
    pub fn new(local: Arc<LocalServer>, processes: Arc<Processes>) -> Self {
        Self { local, processes, pending: Mutex::default() }
    }

    /// The number of files that wait to be healed from a local brick, or 0 if GlusterFS does not run it.
    pub fn pending_heals(&self, brick: &Brick) -> usize {
        self.pending.lock().get(&brick.path).copied().unwrap_or_default()
    }

    /// Reads each index once. `last` has the counts of the previous round.
    pub fn count(&self, last: &mut Counts) -> Wake {
        let pool = self.local.pool();
        let can_heal = |volume: &Volume| volume.state == VolumeState::Started && volume.is_redundant();
        let earlier = std::mem::take(last);
        let mut pending = Counts::new();
        for volume in pool.volumes.iter().filter(|volume| can_heal(volume)) {
            for brick in self.local.bricks(volume) {
                let process = self.processes.brick(&volume.name, brick);
                if process.is_some_and(|process| process.implementation == Implementation::GlusterFs)
                    && let Some(mut count) = pending_heals(&brick.path)
                {
                    last.insert(brick.path.clone(), count);
                    if volume.is_dispersed() {
                        // The index of a disperse brick also lists the files that are being written.
                        count = count.min(earlier.get(&brick.path).copied().unwrap_or_default());
                    }
                    pending.insert(brick.path.clone(), count);
                }
            }
        }
        if *self.pending.lock() != pending {
            *self.pending.lock() = pending;
            observe::refresh();
        }
        Wake::polling(pool.volumes.iter().any(can_heal), INTERVAL)
    }
}
