//! Adds the quota limits on this server's bricks to the pool's list of them.
//!
//! Bricks enforce every limit that a directory has, and `volume quota … list` shows only the listed directories. The
//! list lacks some if it comes from a backup, or from a server that had missed a command. A brick therefore records
//! which list had all of its limits, and is searched when the pool has another. Its files are then counted again too,
//! because quota may have been disabled meanwhile.

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use gluster_api::quota::{LimitKind, QuotaRecord};
use gluster_api::{Brick, Volume, VolumeState};
use gluster_engine::pool::{Change, Pool, QuotaChange};
use gluster_format::brick::{GFID, INTERNAL_DIR};
use gluster_format::quota::versioned;
use os::atomic_file::{self, Durability};
use rustix::io::Errno;
use serde::{Deserialize, Serialize};
use uuid::Uuid;
use walkdir::{DirEntry, WalkDir};
use xxhash_rust::xxh64::xxh64;

use super::brick_path;
use super::consensus::Consensus;
use super::local_server::LocalServer;
use super::pool_secret::PoolSecret;
use super::proposer::Proposer;
use super::quota_processes::QuotaProcesses;
use super::workers::Wake;

const RETRY: Duration = Duration::from_secs(30);

const RECORD_BYTES_MAX: u64 = 4096;

/// The identity of a list of limits, and its version.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
struct ListState {
    /// A hash that each adoption changes.
    adoption: u64,
    /// The Raft term of the latest `--force-new-pool`.
    refounding: Option<u64>,
    volume_id: Uuid,
    xattr_version: u32,
    conf_version: u32,
    is_enabled: bool,
}

impl ListState {
    /// Whether this list has developed from `earlier` by commands, each of which lists a limit before it sets it.
    fn continues(self, earlier: Self) -> bool {
        self.conf_version >= earlier.conf_version
            && earlier == Self { conf_version: earlier.conf_version, ..self }
    }

    fn path_in(brick: &Brick) -> PathBuf {
        Path::new(&brick.path).join(INTERNAL_DIR).join("lockstep-quota-list")
    }

    fn read(brick: &Brick) -> Option<Self> {
        let file = File::open(Self::path_in(brick)).ok()?;
        serde_json::from_reader(io::BufReader::new(file.take(RECORD_BYTES_MAX))).ok()
    }

    fn write(self, brick: &Brick) -> io::Result<()> {
        atomic_file::replace(&Self::path_in(brick), &serde_json::to_vec(&self)?, 0o600, Durability::Synced)
    }
}

pub struct QuotaSearch {
    pub(super) local: Arc<LocalServer>,
    pub(super) consensus: Arc<Consensus>,
    pub(super) secret: Arc<PoolSecret>,
    pub(super) proposer: Arc<Proposer>,
    pub(super) quota: Arc<QuotaProcesses>,
}

impl QuotaSearch {
    /// Searches each brick that may have unlisted limits.
    pub fn complete_lists(&self) -> Wake {
        let pool = self.local.pool();
        if !self.consensus.is_member() || pool.is_handed_back {
            return Wake::OnChange;
        }
        let mut wake = Wake::OnChange;
        for volume in pool.volumes.iter().filter(|volume| volume.state == VolumeState::Started) {
            let Some(record) = &volume.quota else { continue };
            for brick in self.local.bricks(volume) {
                if let Err(error) = self.complete_list(&pool, volume, record, brick) {
                    tracing::info!("cannot list the quota limits of {brick} yet: {error:#}");
                    wake = Wake::After(RETRY);
                }
            }
        }
        wake
    }

    fn complete_list(
        &self,
        pool: &Pool,
        volume: &Volume,
        record: &QuotaRecord,
        brick: &Brick,
    ) -> anyhow::Result<()> {
        let current = ListState {
            adoption: xxh64(&self.secret.current().token(), 0),
            refounding: pool.refounding.map(|refounding| refounding.term),
            volume_id: volume.id,
            xattr_version: record.xattr_version,
            conf_version: record.conf_version,
            is_enabled: volume.has_quota(),
        };
        let recorded = ListState::read(brick);
        if recorded == Some(current) || !brick_path::is_marked(&brick.path, volume.id) {
            return Ok(());
        }
        if current.is_enabled && !recorded.is_some_and(|recorded| current.continues(recorded)) {
            // A higher version has just been enabled, and has its own crawl.
            if recorded.is_some_and(|recorded| recorded.xattr_version >= current.xattr_version) {
                self.quota.schedule_count(volume, brick)?;
            }
            for (gfid, kind) in find_limits(Path::new(&brick.path), record.xattr_version)? {
                if !record.limits.contains(&(gfid, kind)) && volume.require_quota(kind).is_ok() {
                    let change = QuotaChange::AddLimit(gfid, kind);
                    self.proposer.commit(Change::Quota { volume: volume.name.clone(), change })?;
                }
            }
        }
        Ok(current.write(brick)?)
    }
}

/// The gfids of the directories that have a limit of this `quota-version`, in the brick at `root`.
fn find_limits(root: &Path, version: u32) -> io::Result<Vec<(Uuid, LimitKind)>> {
    let is_searched = |entry: &DirEntry| {
        entry.depth() == 0
            || entry.file_type().is_dir() && (entry.depth() > 1 || entry.file_name() != INTERNAL_DIR)
    };
    let mut limits = Vec::new();
    for entry in WalkDir::new(root).into_iter().filter_entry(is_searched) {
        let directory = match entry {
            Ok(entry) => entry.into_path(),
            Err(error) if error.io_error().is_some_and(|error| error.kind() == io::ErrorKind::NotFound) => {
                continue;
            }
            Err(error) => return Err(error.into()),
        };
        for kind in [LimitKind::Usage, LimitKind::Objects] {
            let mut gfid = [0; 16];
            let found = rustix::fs::getxattr(&directory, versioned(kind.xattr(), version), &mut [0_u8; 0])
                .and_then(|_| rustix::fs::getxattr(&directory, GFID, &mut gfid));
            match found {
                Ok(_) => limits.push((Uuid::from_bytes(gfid), kind)),
                Err(Errno::NODATA | Errno::NOENT) => {}
                Err(errno) => return Err(errno.into()),
            }
        }
    }
    Ok(limits)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_later_version_of_the_same_list_needs_no_search() {
        let earlier = ListState {
            adoption: 1,
            refounding: None,
            volume_id: Uuid::nil(),
            xattr_version: 1,
            conf_version: 5,
            is_enabled: true,
        };
        let later = ListState { conf_version: 6, ..earlier };
        assert!(later.continues(earlier));
        for other in [
            ListState { conf_version: 4, ..earlier },
            ListState { adoption: 2, ..later },
            ListState { refounding: Some(9), ..later },
            ListState { volume_id: Uuid::max(), ..later },
            ListState { xattr_version: 2, ..later },
            ListState { is_enabled: false, ..later },
        ] {
            assert!(!other.continues(earlier), "{other:?}");
        }
    }
}
