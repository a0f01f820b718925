//! Restores a snapshot by an exchange: the volume gets the snapshot's bricks, and its own become an undo point.
//!
//! *Invariant:* a restore copies and removes nothing. It therefore needs no space, and another restore undoes it.

mod layout;
mod settings;
#[cfg(test)]
mod tests;

use gluster_api::snapshot::Snapshot;
use gluster_api::{Brick, Geometry, Refusal, Volume};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::Pool;
use crate::store;
pub use layout::{BrickCondition, Layout, Survey, keeps_files_with};

/// How much of a volume's name goes into that of an undo point, which must fit into a directory entry.
const VOLUME_NAME_BYTES_MAX: usize = 200;

/// A restore, as the coordinator has planned it after asking the servers.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub struct Restoration {
    pub name: String,
    /// The snapshot's id and the volume's version that the plan is for.
    pub snapshot_id: Uuid,
    pub volume_version: u32,
    /// What the volume consists of afterwards.
    pub geometry: Geometry,
    pub bricks: Vec<Brick>,
    pub undo_name: String,
    pub undo_id: Uuid,
    pub undo_volume_id: Uuid,
    /// Seconds since the Unix epoch.
    pub time_s: i64,
}

impl Pool {
    /// The name for a volume's next undo point. It differs from that of the undo point that is being restored, so
    /// that a repeated command fails instead of undoing the undo.
    pub fn next_undo_name(&self, volume: &str) -> String {
        let stem =
            format!("before-restore-{}-", &volume[..volume.floor_char_boundary(VOLUME_NAME_BYTES_MAX)]);
        let numbers = self.snapshots.iter().filter_map(|it| it.name.strip_prefix(&stem)?.parse::<u32>().ok());
        format!("{stem}{}", u64::from(numbers.max().unwrap_or(0)) + 1)
    }

    pub(super) fn exchange(&mut self, restoration: &Restoration) -> Result<(), Refusal> {
        let (snapshot, volume) = self.check_restorable(&restoration.name)?;
        if snapshot.id != restoration.snapshot_id
            || volume.version != restoration.volume_version
            || self.snapshot(&restoration.undo_name).is_ok()
            || restoration.bricks.iter().any(|brick| self.peer(brick.server).is_none())
        {
            return Refusal::new(
                "The volume, the snapshot or the pool has changed meanwhile. Please try again",
            );
        }
        let undo_point = Snapshot {
            name: restoration.undo_name.clone(),
            id: restoration.undo_id,
            description: Some(format!("The volume before the restore of {}", snapshot.name)),
            created_s: restoration.time_s,
            origin: volume.name.clone(),
            volume: store::snapshot_volume(
                volume,
                restoration.undo_volume_id,
                volume.bricks.clone(),
                self.release(),
            ),
            former_volume_id: Some(volume.id),
        };
        let mut restored = Volume {
            name: volume.name.clone(),
            id: volume.id,
            geometry: restoration.geometry,
            bricks: restoration.bricks.clone(),
            user: volume.user.clone(),
            password: volume.password.clone(),
            state: volume.state,
            version: volume.version,
            ..store::writable_copy(snapshot)
        };
        settings::carry_over(volume, &mut restored);
        let origin = restored.name.clone();
        *self.volume_mut(&origin)? = restored;
        self.snapshots.retain(|other| other.id != restoration.snapshot_id);
        self.snapshots.push(undo_point);
        // This also increments the volume's version.
        self.recheck_after_restore(&origin, restoration.snapshot_id)
    }
}
