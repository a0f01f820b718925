//! The steps that a command takes on a brick's server before it commits its change: marking a new brick's
//! directory, and stopping a brick that leaves.
//!
//! The brick's own server undoes them unless the change takes effect. Normally the command tells it to. If the
//! command's server crashes, is cut off or does not learn the outcome, the steps expire: the brick's server then has
//! the log decide on all that was submitted, and compares. A command therefore submits nothing after
//! [`COMMIT_WITHIN`].

mod directories;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use gluster_api::Refusal;
use gluster_engine::pool::Pool;
use threads::{Instant, Mutex};
use uuid::Uuid;

use super::admission::ServiceRecord;
use super::brick_supervisor::BrickSupervisor;
use super::consensus::Consensus;
use super::local_server::LocalServer;
use super::overlap;
use super::workers::Wake;
use super::{expected_mounts, snapshots};
use directories::PreparedDirectories;

/// How long after its first provisional step a command may submit its change.
pub const COMMIT_WITHIN: Duration = Duration::from_secs(120);

/// How long a provisional step lasts. The margin covers clocks that differ in speed.
const LIFETIME: Duration = Duration::from_secs(130);

const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// A brick that a command has stopped.
struct Fence {
    volume: String,
    path: String,
    expires: Instant,
}

/// Takes, confirms and undoes this server's provisional steps.
pub struct Provisional {
    local: Arc<LocalServer>,
    consensus: Arc<Consensus>,
    bricks: Arc<BrickSupervisor>,
    directories: PreparedDirectories,
    /// Not stored, because `glusterd` starts all bricks when it starts.
    fences: Mutex<Vec<Fence>>,
}

impl Provisional {
    /// Fails if the record of prepared directories cannot be read.
    pub fn new(
        local: Arc<LocalServer>,
        consensus: Arc<Consensus>,
        bricks: Arc<BrickSupervisor>,
    ) -> io::Result<Self> {
        let store = local.settings.directory.join("lockstep/prepared-bricks");
        let directories = PreparedDirectories::load(store, Instant::now() + LIFETIME)?;
        Ok(Self { local, consensus, bricks, directories, fences: Mutex::default() })
    }

    /// Makes `path` a brick directory of the volume. `host` is this server's name in messages.
    pub fn prepare(&self, path: &str, host: &str, volume_id: Uuid, force: bool) -> Result<(), Refusal> {
        if std::path::Path::new(path).starts_with(&self.local.settings.directory) {
            return Refusal::new("Brick isn't allowed to be created inside glusterd's working directory.");
        }
        expected_mounts::require_disk(&*self.local.host, host, path)?;
        let pool = self.local.pool();
        let prepared = self.directories.paths();
        let bricks =
            pool.volumes.iter().flat_map(|volume| self.local.bricks(volume)).map(|brick| &brick.path);
        if let Some(other) = overlap::find(path, bricks.chain(&prepared).map(String::as_str)) {
            return Refusal::new(format!("{host}:{path} {}", overlap::objection(other)));
        }
        let volume = pool.volumes.iter().find(|volume| volume.id == volume_id);
        if let Some(brick) = volume.and_then(|volume| self.local.brick(volume, path).ok()) {
            snapshots::provide_place(brick).map_err(|error| Refusal(format!("{error:#}")))?;
        }
        self.directories.prepare(path, host, volume_id, force, Instant::now() + LIFETIME)
    }

    /// Undoes one [`Self::prepare`].
    pub fn forget(&self, path: &str, volume_id: Uuid) {
        self.directories.forget(path, volume_id);
    }

    /// Makes the preparation of the bricks that `pool` has final.
    pub fn confirm(&self, pool: &Pool) {
        self.resolve_directories(pool, None);
    }

    fn resolve_directories(&self, pool: &Pool, decided_until: Option<Instant>) {
        let is_brick_of = |path: &str, volume_id: Uuid| {
            let volume = pool.volumes.iter().find(|volume| volume.id == volume_id);
            volume.is_some_and(|volume| self.local.brick(volume, path).is_ok())
        };
        self.directories.resolve(is_brick_of, decided_until);
    }

    /// Stops a running brick until [`Self::resume`], or until the fence expires.
    pub fn fence(&self, volume: &str, path: &str) -> Result<(), Refusal> {
        self.bricks.set_fence(volume, path, true)?;
        let fence =
            Fence { volume: volume.to_owned(), path: path.to_owned(), expires: Instant::now() + LIFETIME };
        self.fences.lock().push(fence);
        Ok(())
    }

    /// Starts a brick that a command has stopped.
    pub fn resume(&self, volume: &str, path: &str) -> Result<(), Refusal> {
        self.keep_stopped(volume, path);
        self.bricks.set_fence(volume, path, false)?;
        self.confirm(&self.local.pool());
        Ok(())
    }

    /// Like [`Self::resume`], for a directory that another one had replaced.
    pub fn reinstate(&self, name: &str, path: &str) -> Result<(), Refusal> {
        let pool = self.local.pool();
        let volume = pool.volume(name)?;
        let record = ServiceRecord::new(&self.local, volume.id, self.local.brick(volume, path)?);
        // A full disk takes no new stamp, and must serve all the same.
        record
            .flush_foreign_files()
            .and_then(|()| record.replace().or_else(|_| record.forget()))
            .map_err(|error| Refusal(error.to_string()))?;
        self.resume(name, path)
    }

    /// Prevents the expiry of a fence from starting the brick.
    pub fn keep_stopped(&self, volume: &str, path: &str) {
        self.fences.lock().retain(|fence| fence.volume != volume || fence.path != path);
    }

    /// Undoes the steps that have expired.
    pub fn supervise(&self) -> Wake {
        let now = Instant::now();
        let pool = self.local.pool();
        self.fences.lock().retain(|fence| {
            pool.volume(&fence.volume).and_then(|volume| self.local.brick(volume, &fence.path)).is_ok()
        });
        let has_expired =
            self.directories.has_expired(now) || self.fences.lock().iter().any(|fence| fence.expires < now);
        if has_expired && !pool.is_handed_back && self.consensus.settle(&pool).is_ok() {
            self.undo_expired(now);
        }
        Wake::After(CHECK_INTERVAL)
    }

    fn undo_expired(&self, now: Instant) {
        let expired: Vec<Fence> = self.fences.lock().extract_if(.., |fence| fence.expires < now).collect();
        for Fence { volume, path, .. } in expired {
            // This is refused if the brick has left the volume.
            match self.bricks.set_fence(&volume, &path, false) {
                Ok(()) => {
                    tracing::info!("brick {path} runs again: the command that stopped it has not finished")
                }
                Err(refusal) => tracing::info!("brick {path} stays stopped: {refusal}"),
            }
        }
        self.resolve_directories(&self.local.pool(), Some(now));
    }
}
