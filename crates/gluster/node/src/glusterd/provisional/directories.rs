//! Records the directories that were marked for a change that has not taken effect yet, and what they were before.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use gluster_api::Refusal;
use serde::{Deserialize, Serialize};
use threads::{Instant, Mutex};
use uuid::Uuid;
use xxhash_rust::xxh64::xxh64;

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
            let _ = fs::remove_dir(&self.path);
        }
    }
}

/// A directory's record, if it has one. It is locked while the directory is changed, so a disk that hangs holds up
/// only the commands that name it.
type Slot = Arc<Mutex<Option<Prepared>>>;

/// A directory is recorded in a file of its own before it is changed. Its volume id counts as taken only once it is
/// confirmed, so a command can be repeated at once after any failure.
pub struct PreparedDirectories {
    store: PathBuf,
    slots: Mutex<BTreeMap<String, Slot>>,
}

impl PreparedDirectories {
    /// Reads what an earlier run of the daemon has left in the directory `store`, which then `expires` anew.
    pub fn load(store: PathBuf, expires: Instant) -> io::Result<Self> {
        let named = |path: &Path, error: io::Error| {
            io::Error::new(error.kind(), format!("{}: {error}", path.display()))
        };
        fs::create_dir_all(&store).map_err(|error| named(&store, error))?;
        let mut slots = BTreeMap::new();
        for entry in fs::read_dir(&store).map_err(|error| named(&store, error))? {
            let file = entry?.path();
            // Any other file is from an interrupted write.
            if file.extension() == Some("json".as_ref()) {
                let read = fs::read(&file).and_then(|bytes| Ok(serde_json::from_slice(&bytes)?));
                let prepared = Prepared { expires, ..read.map_err(|error| named(&file, error))? };
                slots.insert(prepared.path.clone(), Arc::new(Mutex::new(Some(prepared))));
            }
        }
        Ok(Self { store, slots: Mutex::new(slots) })
    }

    fn slot(&self, path: &str) -> Slot {
        Arc::clone(self.slots.lock().entry(path.to_owned()).or_default())
    }

    /// Lists the slots, and drops those that are empty and unused.
    fn all_slots(&self) -> BTreeMap<String, Slot> {
        let mut slots = self.slots.lock();
        slots.retain(|_, slot| Arc::get_mut(slot).is_none_or(|unused| unused.get_mut().is_some()));
        slots.clone()
    }

    /// The directories that are prepared, or being prepared.
    pub fn paths(&self) -> Vec<String> {
        self.all_slots().into_keys().collect()
    }

    fn file_of(&self, prepared: &Prepared) -> PathBuf {
        self.store.join(format!("{:016x}.json", xxh64(prepared.path.as_bytes(), 0)))
    }

    fn write(&self, prepared: &Prepared) -> io::Result<()> {
        write_atomically(&self.file_of(prepared), &serde_json::to_vec(prepared)?, 0o600)
    }

    /// The removal is synced: a record that returned could undo a brick whose volume has been deleted since.
    fn remove(&self, record: &mut Option<Prepared>) {
        let Some(prepared) = record.take() else { return };
        let removed =
            fs::remove_file(self.file_of(&prepared)).and_then(|()| File::open(&self.store)?.sync_all());
        self.log_failure(removed);
    }

    fn log_failure(&self, stored: io::Result<()>) {
        if let Err(error) = stored {
            tracing::error!("cannot write the store in {}: {error}", self.store.display());
        }
    }

    pub fn prepare(
        &self,
        path: &str,
        host: &str,
        volume_id: Uuid,
        force: bool,
        expires: Instant,
    ) -> Result<(), Refusal> {
        let slot = self.slot(path);
        let mut record = slot.lock();
        let prepared = record.get_or_insert_with(|| {
            let existed = fs::symlink_metadata(path).is_ok();
            let previous = brick_path::volume_id_of(path).ok();
            Prepared { path: path.to_owned(), existed, previous, claims: Vec::new(), expires }
        });
        prepared.claims.push(volume_id);
        prepared.expires = expires;
        let stored =
            self.write(prepared).map_err(|error| Refusal(format!("{}: {error}", self.store.display())));
        let outcome = stored.and_then(|()| {
            prepared.mark(prepared.previous);
            brick_path::prepare(path, host, volume_id, force)
        });
        if outcome.is_err() {
            self.withdraw(&mut record, volume_id);
        }
        outcome
    }

    /// Withdraws one command's claim.
    pub fn forget(&self, path: &str, volume_id: Uuid) {
        self.withdraw(&mut self.slot(path).lock(), volume_id);
    }

    fn withdraw(&self, record: &mut Option<Prepared>, volume_id: Uuid) {
        let Some(prepared) = record else { return };
        let Some(claim) = prepared.claims.iter().rposition(|claim| *claim == volume_id) else { return };
        let mut remaining = prepared.claims.clone();
        remaining.remove(claim);
        if remaining.is_empty() {
            prepared.undo();
            self.remove(record);
        } else {
            prepared.mark(remaining.last().copied());
            prepared.claims = remaining;
            self.log_failure(self.write(prepared));
        }
    }

    /// Gives each directory that `is_brick_of` a volume that claims it the id of that volume for good. Undoes the
    /// others if they have expired before `decided_until`. A directory that is being changed is left for later.
    pub fn resolve(&self, is_brick_of: impl Fn(&str, Uuid) -> bool, decided_until: Option<Instant>) {
        for slot in self.all_slots().values() {
            let Some(mut record) = slot.try_lock() else { continue };
            let Some(prepared) = &*record else { continue };
            match prepared.claims.iter().find(|claim| is_brick_of(&prepared.path, **claim)) {
                Some(winner) => prepared.mark(Some(*winner)),
                None if decided_until.is_some_and(|until| prepared.expires < until) => prepared.undo(),
                None => continue,
            }
            self.remove(&mut record);
        }
    }

    pub fn has_expired(&self, now: Instant) -> bool {
        let has_expired =
            |record: &Option<Prepared>| record.as_ref().is_some_and(|prepared| prepared.expires < now);
        self.all_slots().values().any(|slot| slot.try_lock().is_some_and(|record| has_expired(&record)))
    }
}

#[cfg(test)]
mod tests {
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
        with_record("a_failed_command_leaves_a_directory_as_it_was", |record, path| {
            record.prepare(path, "a", IDS[0], true, Instant::now()).unwrap();
            record.forget(path, IDS[0]);
            assert!(!Path::new(path).exists());
            record.prepare(path, "a", IDS[0], true, Instant::now()).unwrap();
            record.resolve(|_, id| id == IDS[0], None);
            for id in [IDS[0], IDS[1]] {
                record.prepare(path, "a", id, true, Instant::now()).unwrap();
                record.forget(path, id);
                assert!(brick_path::is_marked(path, IDS[0]));
            }
        });
    }

    #[test]
    fn the_command_that_takes_effect_decides_the_volume_id() {
        with_record("the_command_that_takes_effect_decides_the_volume_id", |record, path| {
            for id in IDS {
                record.prepare(path, "a", id, true, Instant::now()).unwrap();
            }
            record.forget(path, IDS[2]);
            record.resolve(|_, id| id == IDS[0], None);
            record.forget(path, IDS[1]);
            assert!(brick_path::is_marked(path, IDS[0]));
        });
    }

    #[test]
    fn a_directory_that_hangs_holds_up_no_other() {
        with_record("a_directory_that_hangs_holds_up_no_other", |record, path| {
            let slot = record.slot("/hung");
            let _busy = slot.lock();
            record.prepare(path, "a", IDS[0], true, Instant::now()).unwrap();
            record.resolve(|_, _| true, None);
            assert!(!record.has_expired(Instant::now() + Duration::from_secs(1)));
        });
    }

    #[test]
    fn a_preparation_expires_also_after_a_restart() {
        with_record("a_preparation_expires_also_after_a_restart", |record, path| {
            let now = Instant::now();
            record.prepare(path, "a", IDS[0], true, now).unwrap();
            let record = PreparedDirectories::load(record.store, now).unwrap();
            record.resolve(|_, _| false, Some(now));
            assert!(brick_path::is_marked(path, IDS[0]));
            record.resolve(|_, _| false, Some(now + Duration::from_secs(1)));
            assert!(!Path::new(path).exists());
        });
    }
}
