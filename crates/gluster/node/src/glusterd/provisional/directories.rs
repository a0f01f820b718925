//! Records the directories that were marked for a change that has not taken effect yet, and what they were before.

use std::io;
use std::path::PathBuf;

use gluster_api::Refusal;
use serde::{Deserialize, Serialize};
use threads::Instant;
use uuid::Uuid;

use crate::glusterd::brick_path;
use crate::glusterd::store_files::write_atomically;

#[derive(Deserialize, Serialize)]
struct Prepared {
    path: String,
    /// The directory existed before.
    existed: bool,
    /// Its volume id before.
    previous: Option<Uuid>,
    /// The volume id for which each command has prepared it, oldest first. The directory has the last.
    claims: Vec<Uuid>,
    #[serde(skip, default = "Instant::now")]
    expires: Instant,
}

impl Prepared {
    /// Gives the directory a volume id, or none, unless something else has taken its place.
    fn mark(&self, volume_id: Option<Uuid>) {
        let found = brick_path::volume_id_of(&self.path).ok();
        let is_ours = found == self.previous || found.is_some_and(|found| self.claims.contains(&found));
        if is_ours
            && found != volume_id
            && let Err(error) = brick_path::set_volume_id(&self.path, volume_id)
        {
            tracing::error!("cannot restore the volume id of {}: {error}", self.path);
        }
    }

    fn undo(&self) {
        self.mark(self.previous);
        if !self.existed {
            // This fails if anything was put there.
            let _ = std::fs::remove_dir(&self.path);
        }
    }
}

/// A directory is recorded on disk before it is changed. Its volume id counts as taken only once it is confirmed, so
/// a command can be repeated at once after any failure.
pub struct PreparedDirectories {
    file: PathBuf,
    all: Vec<Prepared>,
}

impl PreparedDirectories {
    /// Reads what an earlier run of the daemon has left, which then `expires` anew.
    pub fn load(file: PathBuf, expires: Instant) -> io::Result<Self> {
        let named = |error: io::Error| io::Error::new(error.kind(), format!("{}: {error}", file.display()));
        let mut all: Vec<Prepared> = match std::fs::read(&file) {
            Ok(bytes) => serde_json::from_slice(&bytes).map_err(|error| named(error.into()))?,
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            Err(error) => return Err(named(error)),
        };
        for prepared in &mut all {
            prepared.expires = expires;
        }
        Ok(Self { file, all })
    }

    fn store(&self) -> io::Result<()> {
        write_atomically(&self.file, &serde_json::to_vec(&self.all)?, 0o600)
    }

    fn store_or_log(&self) {
        if let Err(error) = self.store() {
            tracing::error!("cannot write the store in {}: {error}", self.file.display());
        }
    }

    pub fn prepare(
        &mut self,
        path: &str,
        host: &str,
        volume_id: Uuid,
        force: bool,
        expires: Instant,
    ) -> Result<(), Refusal> {
        let index = self.all.iter().position(|prepared| prepared.path == path).unwrap_or_else(|| {
            let existed = std::fs::symlink_metadata(path).is_ok();
            let previous = brick_path::volume_id_of(path).ok();
            self.all.push(Prepared { path: path.to_owned(), existed, previous, claims: Vec::new(), expires });
            self.all.len() - 1
        });
        self.all[index].claims.push(volume_id);
        self.all[index].expires = expires;
        let stored = self.store().map_err(|error| Refusal(format!("{}: {error}", self.file.display())));
        let outcome = stored.and_then(|()| {
            let prepared = &self.all[index];
            prepared.mark(prepared.previous);
            brick_path::prepare(path, host, volume_id, force)
        });
        if outcome.is_err() {
            self.forget(path, volume_id);
        }
        outcome
    }

    /// Withdraws one command's claim.
    pub fn forget(&mut self, path: &str, volume_id: Uuid) {
        let Some(index) = self.all.iter().position(|prepared| prepared.path == path) else { return };
        let prepared = &mut self.all[index];
        let Some(claim) = prepared.claims.iter().rposition(|claim| *claim == volume_id) else { return };
        let mut remaining = prepared.claims.clone();
        remaining.remove(claim);
        if remaining.is_empty() {
            self.all.remove(index).undo();
        } else {
            prepared.mark(remaining.last().copied());
            prepared.claims = remaining;
        }
        self.store_or_log();
    }

    /// Gives each directory that `is_brick_of` a volume that claims it the id of that volume for good.
    pub fn confirm(&mut self, is_brick_of: impl Fn(&str, Uuid) -> bool) {
        self.end(|prepared| {
            let winner = prepared.claims.iter().find(|claim| is_brick_of(&prepared.path, **claim));
            if let Some(winner) = winner {
                prepared.mark(Some(*winner));
            }
            winner.is_some()
        });
    }

    pub fn has_expired(&self, now: Instant) -> bool {
        self.all.iter().any(|prepared| prepared.expires < now)
    }

    pub fn forget_expired(&mut self, now: Instant) {
        self.end(|prepared| {
            let has_expired = prepared.expires < now;
            if has_expired {
                prepared.undo();
            }
            has_expired
        });
    }

    /// Drops the records for which `finish` returns true.
    fn end(&mut self, finish: impl Fn(&Prepared) -> bool) {
        let count = self.all.len();
        self.all.retain(|prepared| !finish(prepared));
        if self.all.len() < count {
            self.store_or_log();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::time::Duration;

    use super::*;

    const IDS: [Uuid; 3] = [Uuid::from_u128(1), Uuid::from_u128(2), Uuid::from_u128(3)];

    /// Runs `test` with a record and the path of a directory that does not exist.
    fn with_record(name: &str, test: impl FnOnce(PreparedDirectories, &str)) {
        if !rustix::process::geteuid().is_root() {
            return println!("skip {name}: trusted xattrs need root");
        }
        let top = tempfile::tempdir().unwrap();
        let record = PreparedDirectories::load(top.path().join("record"), Instant::now()).unwrap();
        test(record, top.path().join("brick").to_str().unwrap());
    }

    #[test]
    fn a_failed_command_leaves_a_directory_as_it_was() {
        with_record("a_failed_command_leaves_a_directory_as_it_was", |mut record, path| {
            record.prepare(path, "a", IDS[0], true, Instant::now()).unwrap();
            record.forget(path, IDS[0]);
            assert!(!Path::new(path).exists());
            record.prepare(path, "a", IDS[0], true, Instant::now()).unwrap();
            record.confirm(|_, id| id == IDS[0]);
            for id in [IDS[0], IDS[1]] {
                record.prepare(path, "a", id, true, Instant::now()).unwrap();
                record.forget(path, id);
                assert!(brick_path::is_marked(path, IDS[0]));
            }
        });
    }

    #[test]
    fn the_command_that_takes_effect_decides_the_volume_id() {
        with_record("the_command_that_takes_effect_decides_the_volume_id", |mut record, path| {
            for id in IDS {
                record.prepare(path, "a", id, true, Instant::now()).unwrap();
            }
            record.forget(path, IDS[2]);
            record.confirm(|_, id| id == IDS[0]);
            record.forget(path, IDS[1]);
            assert!(brick_path::is_marked(path, IDS[0]));
        });
    }

    #[test]
    fn a_preparation_expires_also_after_a_restart() {
        with_record("a_preparation_expires_also_after_a_restart", |mut record, path| {
            let now = Instant::now();
            record.prepare(path, "a", IDS[0], true, now).unwrap();
            let mut record = PreparedDirectories::load(record.file, now).unwrap();
            record.forget_expired(now);
            assert!(brick_path::is_marked(path, IDS[0]));
            record.forget_expired(now + Duration::from_secs(1));
            assert!(!Path::new(path).exists());
        });
    }
}
