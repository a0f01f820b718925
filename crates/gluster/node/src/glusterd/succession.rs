//! Remembers that `--force-new-pool` on another server has replaced this server's pool.
//!
//! A majority of the former pool can still elect a leader, so Raft alone does not end it. A server that knows of its
//! successor accepts no changes, and runs no brick that the successor has removed. The knowledge is stored, because the
//! successor may be unreachable after a restart.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use gluster_api::{Brick, Volume};
use gluster_engine::pool::{Pool, Refounding};
use serde::{Deserialize, Serialize};
use threads::Mutex;
use uuid::Uuid;

use super::settings::Settings;
use super::standing::Share;
use super::store_files::write_atomically;

/// A pool that was founded from this server's, as one of its servers has described it.
#[derive(Debug, Deserialize, PartialEq, Serialize)]
pub struct Successor {
    /// The server that has answered.
    pub server: Uuid,
    pub refounding: Refounding,
    /// This server's bricks in the volumes of the new pool.
    pub shares: Vec<Share>,
}

impl Successor {
    pub fn has_removed(&self, volume: &Volume, brick: &Brick) -> bool {
        self.shares.iter().any(|share| share.lacks(volume, brick))
    }

    /// Says what has happened to `pool`.
    pub fn describe(&self, pool: &Pool) -> String {
        let name =
            pool.peer(self.server).map_or_else(|| self.server.to_string(), |peer| peer.name().to_owned());
        format!("{name} is in a new pool since --force-new-pool, which this server has not joined")
    }

    fn replaces(&self, pool: &Pool) -> bool {
        self.refounding.is_later_than(pool.refounding.as_ref()) && pool.peer(self.server).is_some()
    }
}

/// The latest [`Successor`] that this server has heard of.
pub struct Succession {
    file: PathBuf,
    known: Mutex<Option<Arc<Successor>>>,
}

impl Succession {
    /// # Errors
    /// If the stored successor cannot be read.
    pub fn load(settings: &Settings) -> io::Result<Self> {
        let file = settings.directory.join("lockstep/successor.json");
        let known = match std::fs::read(&file) {
            Ok(bytes) => serde_json::from_slice(&bytes).map(Some).map_err(io::Error::from),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        };
        let known = known.map_err(|error| io::Error::other(format!("{}: {error}", file.display())))?;
        Ok(Self { file, known: Mutex::new(known.map(Arc::new)) })
    }

    /// The pool that has replaced `pool`, if any.
    pub fn successor_of(&self, pool: &Pool) -> Option<Arc<Successor>> {
        self.known.lock().clone().filter(|successor| successor.replaces(pool))
    }

    /// Records `successor` if it replaces `pool`, unless a later one is known.
    pub fn record(&self, pool: &Pool, successor: Successor) {
        let mut known = self.known.lock();
        let adds_nothing = |known: &Arc<Successor>| {
            known.refounding.is_later_than(Some(&successor.refounding))
                || (&known.refounding, &known.shares) == (&successor.refounding, &successor.shares)
        };
        if !successor.replaces(pool) || known.as_ref().is_some_and(adds_nothing) {
            return;
        }
        tracing::warn!("this pool has been replaced: {}", successor.describe(pool));
        let stored = serde_json::to_vec(&successor)
            .map_err(io::Error::from)
            .and_then(|bytes| write_atomically(&self.file, &bytes, 0o600));
        self.log_failure(stored);
        *known = Some(Arc::new(successor));
    }

    /// Forgets a successor that this server has joined, or that has nothing to do with its present `pool`.
    pub fn forget_unless_replaced(&self, pool: &Pool) {
        if self.known.lock().take_if(|successor| !successor.replaces(pool)).is_some() {
            self.log_failure(std::fs::remove_file(&self.file));
        }
    }

    fn log_failure(&self, outcome: io::Result<()>) {
        if let Err(error) = outcome {
            tracing::error!("cannot write the store in {}: {error}", self.file.display());
        }
    }
}
