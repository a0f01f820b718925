//! What every job of `glusterd` knows about the server on which it runs.

use std::sync::Arc;

use gluster_api::{Brick, Refusal, Volume};
use gluster_engine::pool::Pool;
use uuid::Uuid;

use super::configuration::Configuration;
use super::host::Host;
use super::settings::Settings;
use super::succession::{Succession, Successor};
use super::workers::Workers;

/// This server's identity and settings, and the pool's configuration as it has applied it.
pub struct LocalServer {
    /// `MYUUID`.
    pub id: Uuid,
    pub settings: Settings,
    pub host: Arc<dyn Host>,
    pub configuration: Configuration,
    pub succession: Succession,
    pub workers: Workers,
}

impl LocalServer {
    /// A snapshot of the latest configuration that this server has applied.
    pub fn pool(&self) -> Arc<Pool> {
        self.configuration.current()
    }

    /// The pool that has replaced this server's, if any.
    pub fn successor(&self) -> Option<Arc<Successor>> {
        self.succession.successor_of(&self.pool())
    }

    /// The bricks of `volume` that are on this server.
    pub fn bricks<'a>(&self, volume: &'a Volume) -> impl Iterator<Item = &'a Brick> + use<'a> {
        let own = self.id;
        volume.bricks.iter().filter(move |brick| brick.server == own)
    }

    /// Finds this server's brick with the directory `path`.
    pub fn brick<'a>(&self, volume: &'a Volume, path: &str) -> Result<&'a Brick, Refusal> {
        let found = self.bricks(volume).find(|brick| brick.path == path);
        found.ok_or_else(|| Refusal(format!("{path} is not a brick of volume {}", volume.name)))
    }
}
