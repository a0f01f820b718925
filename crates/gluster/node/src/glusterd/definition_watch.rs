//! Compares the definitions of a pool that is not adopted with this server's bricks in the background, so that
//! `lockstep status` never waits for a disk.

use std::collections::HashMap;
use std::sync::Arc;

use gluster_api::{Refusal, Volume};
use threads::Mutex;
use uuid::Uuid;

use super::consensus::Consensus;
use super::local_server::LocalServer;
use super::takeover;
use super::workers::Wake;

pub struct DefinitionWatch {
    local: Arc<LocalServer>,
    consensus: Arc<Consensus>,
    /// Why a definition is outdated, by the id of its volume.
    outdated: Mutex<HashMap<Uuid, Refusal>>,
}

impl DefinitionWatch {
    pub fn new(local: Arc<LocalServer>, consensus: Arc<Consensus>) -> Self {
        Self { local, consensus, outdated: Mutex::default() }
    }

    /// Looks at each brick once. The pool's log is never outdated, unlike a store that may come from a backup.
    pub fn examine(&self) -> Wake {
        let mut found = HashMap::new();
        if !self.consensus.is_member() {
            for volume in &self.local.pool().volumes {
                let mut bricks = self.local.bricks(volume);
                if let Some(refusal) =
                    bricks.find_map(|brick| takeover::check_definition(volume, brick).err())
                {
                    found.insert(volume.id, refusal);
                }
            }
        }
        if *self.outdated.lock() != found {
            *self.outdated.lock() = found;
            observe::refresh();
        }
        Wake::OnChange
    }

    /// Why the definition of `volume` is outdated, with the remedy.
    pub fn why_outdated(&self, volume: &Volume) -> Option<Refusal> {
        self.outdated.lock().get(&volume.id).cloned()
    }
}
