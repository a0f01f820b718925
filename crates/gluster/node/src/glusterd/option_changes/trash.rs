//! The checks of `volume set` for the trash directory.

use std::collections::BTreeMap;

use gluster_api::{Refusal, Volume};
use gluster_conf::options;
use uuid::Uuid;

use super::OptionChanges;
use crate::glusterd::peers::PeerRequest;
use crate::glusterd::servers::Phase;

const TRASH: &str = "features.trash";

impl OptionChanges {
    /// Checks one option of `volume set`. Each brick renames its trash directory when it learns the new name, so
    /// all of them must be running and have that name free.
    pub(super) fn check_trash_option(&self, volume: &Volume, key: &str, value: &str) -> Result<(), Refusal> {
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
        self.servers.require(self.local.id, "localhost", check(), Phase::Staging)?;
        let servers: BTreeMap<Uuid, &str> =
            volume.bricks.iter().map(|brick| (brick.server, &*brick.host)).collect();
        servers
            .into_iter()
            .try_for_each(|(server, host)| self.servers.require(server, host, check(), Phase::Staging))
    }
}
