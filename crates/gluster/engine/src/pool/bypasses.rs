//! Replicas that were absent while `--accept-data-loss` let a new one be filled from the others.

use gluster_api::{Brick, Volume};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::Pool;

/// A new replica has been filled without this brick. The brick's changelogs do not blame the new replica for what its
/// sources had missed, so that replica would pass for as current as the brick.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Bypass {
    /// Lets the brick's server judge each bypass only once.
    pub id: Uuid,
    pub volume_id: Uuid,
    pub server: Uuid,
    pub path: String,
    /// The ids of the bricks from which the new replica may have been filled.
    pub sources: Vec<String>,
}

impl Bypass {
    pub fn is_of(&self, volume: &Volume, brick: &Brick) -> bool {
        self.volume_id == volume.id && self.server == brick.server && self.path == brick.path
    }
}

impl Pool {
    /// Adds the bypasses, and drops those of bricks that have left their volumes.
    pub(super) fn record_bypasses(&mut self, bypasses: &[Bypass]) {
        self.bypasses.extend_from_slice(bypasses);
        let volumes = &self.volumes;
        self.bypasses.retain(|bypass| {
            volumes.iter().any(|volume| volume.bricks.iter().any(|brick| bypass.is_of(volume, brick)))
        });
    }
}
