//! Keeps a brick out of service that returns with changes which a [`Bypass`] has given up.
//!
//! If it served, self-heal would overwrite its files with the new replica's older ones, or leave that replica different
//! without a trace. Its directory is therefore treated like a replaced disk, and stays as it is.

use std::io;
use std::path::Path;

use gluster_api::{Brick, Volume};
use gluster_engine::pool::Bypass;
use threads::Mutex;

use super::admission::ServiceRecord;
use super::brick_path;
use super::local_server::LocalServer;
use super::replicas::Inspection;

/// The bypasses of this server's bricks that its configuration may lack yet.
#[derive(Default)]
pub struct BypassedBricks {
    reported: Mutex<Vec<Bypass>>,
}

impl BypassedBricks {
    /// Adds what another server has reported.
    pub fn learn(&self, bypasses: &[Bypass]) {
        let mut reported = self.reported.lock();
        for bypass in bypasses {
            if !reported.contains(bypass) {
                reported.push(bypass.clone());
            }
        }
    }

    /// Disowns the brick's directory if it blames a source of a bypass that has not been judged, after a call of `stop`.
    pub fn judge(
        &self,
        local: &LocalServer,
        volume: &Volume,
        brick: &Brick,
        stop: impl Fn(),
    ) -> io::Result<()> {
        let mut known = self.reported.lock().clone();
        known.extend_from_slice(&local.pool().bypasses);
        let record = ServiceRecord::new(local, volume.id, brick);
        for bypass in known.iter().filter(|bypass| bypass.is_of(volume, brick)) {
            // The judgement waits for a disk that is not mounted.
            if record.has_judged(bypass.id) || !brick_path::is_marked(&brick.path, volume.id) {
                continue;
            }
            let found = Inspection::read(Path::new(&brick.path), &brick.id, &bypass.sources)?;
            if let Some(missed) = found.pending.values().max_by_key(|missed| missed.count) {
                tracing::warn!(
                    "brick {brick} has changes that --accept-data-loss has given up, to {}",
                    missed.describe()
                );
                stop();
                record.disown_all()?;
            }
            record.set_judged(bypass.id)?;
        }
        Ok(())
    }
}
