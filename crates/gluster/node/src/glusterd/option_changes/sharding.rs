//! Keeps sharding on while a volume has sharded files. Without it, mounts take a file's first block for the whole file.

use gluster_api::{Refusal, Volume, VolumeState};
use gluster_conf::options::{self, SHARD};

use super::OptionChanges;

impl OptionChanges {
    /// Checks a change of options that turns `volume` into `changed`.
    pub(super) fn check_sharding(&self, volume: &Volume, changed: &Volume) -> Result<(), Refusal> {
        if !options::is_on(&volume.options, SHARD) || options::is_on(&changed.options, SHARD) {
            return Ok(());
        }
        let found = self.inspector.inspect_directories(&volume.name, volume.id, volume.bricks.clone());
        for (brick, found) in volume.bricks.iter().zip(found) {
            let objection = match found {
                Some(found) if found.has_shards => "has blocks of sharded files",
                None if volume.state != VolumeState::Created => {
                    "cannot be read, and may have blocks of sharded files"
                }
                _ => continue,
            };
            return Refusal::new(format!(
                "{brick} {objection}. Without {SHARD}, those files would end after their first block. Nothing was \
                 changed. Reset other options by name, or move the large files to another volume first"
            ));
        }
        Ok(())
    }
}
