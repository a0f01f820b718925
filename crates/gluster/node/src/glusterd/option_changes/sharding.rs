//! Keeps sharding on while a volume has sharded files.

use std::sync::Arc;

use gluster_api::{Refusal, Volume, VolumeState};
use gluster_conf::options::{self, SHARD};

use super::OptionChanges;
use crate::glusterd::admission::ShardedFiles;
use crate::glusterd::parallel;
use crate::glusterd::peers::{PeerReply, PeerRequest};

impl OptionChanges {
    /// Checks a change of options that turns `volume` into `changed`.
    pub(super) fn check_sharding(&self, volume: &Volume, changed: &Volume) -> Result<(), Refusal> {
        if !options::is_on(&volume.options, SHARD) || options::is_on(&changed.options, SHARD) {
            return Ok(());
        }
        let servers = Arc::clone(&self.servers);
        let found = parallel::map(volume.bricks.clone(), move |brick| {
            match servers.request(brick.server, PeerRequest::ReadPast { path: brick.path }) {
                Ok(PeerReply::Past(past)) => Some(past.sharded_files),
                _ => None,
            }
        });
        for (brick, found) in volume.bricks.iter().zip(found) {
            let objection = match found {
                Some(ShardedFiles::Some) => "has sharded files",
                Some(ShardedFiles::Unknown) => "may have sharded files, and has too many files to tell",
                None if volume.state != VolumeState::Created => "may have sharded files, and cannot be read",
                Some(ShardedFiles::None) | None => continue,
            };
            return Refusal::new(format!(
                "{brick} {objection}. Without {SHARD}, those would lose their size and all but their first block. \
                 Nothing was changed. Reset other options by name, or copy the files to another volume"
            ));
        }
        Ok(())
    }
}
