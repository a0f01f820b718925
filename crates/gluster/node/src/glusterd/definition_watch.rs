//! Compares the volumes' definitions with this server's bricks in the background, so that `lockstep status` never waits
//! for a disk.

use std::collections::HashMap;
use std::sync::Arc;

use gluster_api::{Refusal, Volume};
use threads::Mutex;
use uuid::Uuid;

use super::consensus::Consensus;
use super::local_server::LocalServer;
use super::takeover;
use super::workers::Wake;
use crate::outline;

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

    /// Looks at each brick once.
    pub fn examine(&self) -> Wake {
        let check = if self.consensus.is_member() {
            outline::check_pools_definition
        } else {
            takeover::check_definition
        };
        let mut found = HashMap::new();
        for volume in &self.local.pool().volumes {
            for brick in self.local.bricks(volume) {
                if let Err(refusal) = check(volume, brick) {
                    found.entry(volume.id).or_insert(refusal);
                }
                if let Err(error) = outline::record_verdict(volume, brick) {
                    tracing::info!(
                        "cannot record in {brick} whether its volume's definition is outdated: {error}"
                    );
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
