//! The checks of `volume set` for the trash directory.

use std::collections::BTreeMap;
use std::path::Path;

use gluster_api::{Refusal, Volume, VolumeState};
use gluster_conf::options;
use gluster_engine::pool::Pool;
use uuid::Uuid;

use super::commands::Phase;
use super::peers::PeerRequest;
use super::server::Glusterd;

const TRASH: &str = "features.trash";

impl Glusterd {
    /// Checks one option of `volume set`. Each brick renames its trash directory when it learns the new name, so
    /// all of them must be running and have that name free.
    pub(super) fn check_trash_option(
        &self,
        pool: &Pool,
        volume: &Volume,
        key: &str,
        value: &str,
    ) -> Result<(), Refusal> {
        if key == TRASH && options::boolean(value) == Some(true) && self.consensus().is_member() {
            return self.require_current_release(pool, "trash can be enabled");
        }
        if key != "features.trash-dir" {
            return Ok(());
        }
        if !options::is_on(&volume.options, TRASH) {
            return Refusal::new(format!(
                "Trash translator is not enabled. Use volume set {} trash on",
                volume.name
            ));
        }
        if value.contains('/') {
            return Refusal::new("Path is not allowed as option");
        }
        let check = || PeerRequest::CheckTrashName { volume: volume.name.clone(), name: value.to_owned() };
        self.require(self.id, "localhost", check(), Phase::Staging)?;
        let servers: BTreeMap<Uuid, &str> =
            volume.bricks.iter().map(|brick| (brick.server, &*brick.host)).collect();
        servers.into_iter().try_for_each(|(server, host)| self.require(server, host, check(), Phase::Staging))
    }

    pub(super) fn check_local_trash_name(&self, volume: &Volume, name: &str) -> Result<(), Refusal> {
        for brick in self.local_bricks(volume) {
            if Path::new(&brick.path).join(name).symlink_metadata().is_ok() {
                return Refusal::new(format!("Path {name} exists"));
            }
            if volume.state == VolumeState::Started && self.processes.brick(&volume.name, brick).is_none() {
                return Refusal::new("One or more bricks are down");
            }
        }
        Ok(())
    }
}
