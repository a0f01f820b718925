//! Remembers which directory has last served as a brick. Changelogs name a brick, not a disk, so they cannot tell a
//! disk from the one that has replaced it.
//!
//! The directory and its server each keep the same stamp. The directory's is a file, because self-heal copies the
//! xattrs of a root to the other replicas.

use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use gluster_api::{Brick, Volume};
use gluster_format::brick::INTERNAL_DIR;
use serde::{Deserialize, Serialize};
use uuid::Uuid;
use xxhash_rust::xxh64::xxh64;

use super::Inventory;
use crate::glusterd::local_server::LocalServer;
use crate::glusterd::random;
use crate::glusterd::replicas::has_entries;
use crate::glusterd::settings::Settings;
use crate::glusterd::store_files::write_atomically;
use crate::outline::Outline;
use crate::place::Place;

const STAMP_BYTES_MAX: u64 = 16 << 10;

/// The directory of the server's records, in the working directory.
const STORE: &str = "lockstep/served-bricks";

#[derive(Deserialize, Serialize)]
pub(super) struct Stamp {
    volume_id: Uuid,
    pub brick_id: String,
    /// `HOST:PATH`, for messages.
    pub brick_name: String,
    /// Changes whenever the brick starts or is stopped, so that it tells the directory from its earlier copies.
    serial: Uuid,
    /// The serial that the server had when this one was drawn. The server keeps that if it fails to store the new one.
    predecessor: Option<Uuid>,
    /// When the directory that got this stamp was created, if its file system tells. cp(1) cannot preserve that.
    birth: Option<SystemTime>,
}

impl Stamp {
    /// Whether this stamp of a directory is the latest that the server has `recorded`.
    pub fn matches(&self, recorded: &Self) -> bool {
        self.serial == recorded.serial || self.predecessor == Some(recorded.serial)
    }

    pub fn is_of(&self, brick: &Brick) -> bool {
        self.brick_name == brick.to_string()
    }

    /// Whether this stamp has been copied into the brick's directory with the files of another.
    pub fn is_copied(&self, brick: &Brick) -> bool {
        self.birth.zip(birth_of(brick)).is_some_and(|(stamped, found)| stamped != found)
    }

    pub fn of_directory(volume_id: Uuid, brick: &Brick) -> Option<Self> {
        Self::read(&stamp_file(brick), volume_id)
    }

    /// Ignores another volume's stamp, which a clone or a re-created volume inherits.
    fn read(file: &Path, volume_id: Uuid) -> Option<Self> {
        let reader = io::BufReader::new(File::open(file).ok()?.take(STAMP_BYTES_MAX));
        serde_json::from_reader(reader).ok().filter(|stamp: &Self| stamp.volume_id == volume_id)
    }
}

fn birth_of(brick: &Brick) -> Option<SystemTime> {
    Path::new(&brick.path).join(INTERNAL_DIR).metadata().and_then(|found| found.created()).ok()
}

fn stamp_file(brick: &Brick) -> PathBuf {
    Path::new(&brick.path).join(INTERNAL_DIR).join("lockstep-brick")
}

/// Whether a file was created clearly after its last change. Only a copy that preserves times looks like that.
fn is_restored(file: &fs::Metadata) -> bool {
    let times = file.created().ok().zip(file.modified().ok());
    times.is_some_and(|(created, modified)| created > modified + Duration::from_secs(1))
}

/// Removes the server's stamps and judgements if its bricks may have served without them: all of them unless it
/// `has_been_in_charge`, and else those that have come from a backup. An outdated stamp would refuse the current disk,
/// and vouch for its predecessor.
pub fn forget_outdated_records(settings: &Settings, has_been_in_charge: bool) -> io::Result<()> {
    let entries = match fs::read_dir(settings.directory.join(STORE)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        entries => entries?,
    };
    for entry in entries {
        let path = entry?.path();
        let is_verdict =
            path.extension().is_some_and(|extension| extension == "json" || extension == "judged");
        if is_verdict && (!has_been_in_charge || is_restored(&path.symlink_metadata()?)) {
            tracing::info!("{} may be outdated, and is removed", path.display());
            fs::remove_file(&path)?;
        }
    }
    Ok(())
}

/// The server's stamp for one of its bricks. It is removed before another directory serves, so it is never outdated.
pub struct ServiceRecord<'a> {
    store: PathBuf,
    volume_id: Uuid,
    brick: &'a Brick,
}

impl<'a> ServiceRecord<'a> {
    pub fn new(local: &LocalServer, volume_id: Uuid, brick: &'a Brick) -> Self {
        Self { store: local.settings.directory.join(STORE), volume_id, brick }
    }

    fn file(&self) -> PathBuf {
        self.store.join(format!("{:016x}.json", xxh64(self.brick.path.as_bytes(), 0)))
    }

    pub(super) fn read(&self) -> Option<Stamp> {
        Stamp::read(&self.file(), self.volume_id)
    }

    fn is_current(&self) -> bool {
        let found = Stamp::of_directory(self.volume_id, self.brick);
        found.zip(self.read()).is_some_and(|(found, recorded)| found.matches(&recorded))
    }

    /// Makes files durable that someone else has put into the directory, as cp(1) does without a flush. A power cut would
    /// otherwise empty files that clients have synced long ago.
    pub fn flush_foreign_files(&self) -> io::Result<()> {
        let root = Path::new(&self.brick.path);
        let found = Stamp::of_directory(self.volume_id, self.brick);
        let is_own =
            self.is_current() && found.is_some_and(|it| it.birth.is_some() && !it.is_copied(self.brick));
        if !is_own && has_entries(root)? {
            rustix::fs::syncfs(File::open(root)?)?;
        }
        Ok(())
    }

    /// Removes the record if it is of another directory than the one at the brick's path.
    pub fn forget_predecessor(&self) -> io::Result<()> {
        if self.is_current() { Ok(()) } else { self.forget() }
    }

    pub fn forget(&self) -> io::Result<()> {
        self.remove(&self.file())
    }

    fn remove(&self, file: &Path) -> io::Result<()> {
        match fs::remove_file(file).and_then(|()| File::open(&self.store)?.sync_all()) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                Err(io::Error::new(error.kind(), format!("{}: {error}", file.display())))
            }
            _ => Ok(()),
        }
    }

    fn reset_mark(&self) -> PathBuf {
        self.file().with_extension("reset")
    }

    /// Records that a brick is stopped while its files may be copied to a new disk. If it ran again by itself, it could be
    /// from an incomplete copy, or the copy would lack what clients then write.
    pub fn begin_reset(&self) -> io::Result<()> {
        self.create_mark(&self.reset_mark())
    }

    /// Lets the brick start again. What the reset has recorded stays until it does.
    pub fn allow_start(&self) -> io::Result<()> {
        self.remove(&self.reset_mark())
    }

    fn original_mark(&self) -> PathBuf {
        self.file().with_extension("original")
    }

    fn create_mark(&self, mark: &Path) -> io::Result<()> {
        fs::create_dir_all(&self.store)?;
        write_atomically(mark, b"", 0o600)
    }

    /// Must follow the stop for a reset. If the brick's directory is there, it becomes the original that may be copied.
    /// A repeated command changes nothing, because a copy may be in its place by then.
    pub fn choose_original(&self) -> io::Result<()> {
        let is_unrecorded = || {
            let found = Stamp::of_directory(self.volume_id, self.brick);
            self.read().is_none() && found.is_some_and(|stamp| stamp.is_of(self.brick))
        };
        if self.has_original() || !self.is_current() && !is_unrecorded() {
            return Ok(());
        }
        self.log_failure(self.stamp());
        self.create_mark(&self.original_mark())
    }

    /// Whether the present reset has seen the brick's directory, so that a copy can be compared with its inventory.
    pub fn has_original(&self) -> bool {
        self.original_mark().exists()
    }

    pub fn is_being_reset(&self) -> bool {
        self.reset_mark().exists()
    }

    pub fn end_reset(&self) -> io::Result<()> {
        self.remove(&self.original_mark())?;
        self.remove(&self.inventory_file())?;
        self.allow_start()
    }

    fn judgement_mark(&self, bypass: Uuid) -> PathBuf {
        self.store.join(format!("{bypass}.judged"))
    }

    /// Whether the directory has been examined after this bypass. What it blames others for since is no concern of that.
    pub fn has_judged(&self, bypass: Uuid) -> bool {
        self.judgement_mark(bypass).exists()
    }

    pub fn set_judged(&self, bypass: Uuid) -> io::Result<()> {
        self.create_mark(&self.judgement_mark(bypass))
    }

    fn inventory_file(&self) -> PathBuf {
        self.file().with_extension("inventory")
    }

    /// What the brick held when `reset-brick` stopped it, until it starts again.
    pub fn inventory(&self) -> Option<Inventory> {
        serde_json::from_reader(io::BufReader::new(
            File::open(self.inventory_file()).ok()?.take(STAMP_BYTES_MAX),
        ))
        .ok()
    }

    pub fn store_inventory(&self, inventory: Inventory) -> io::Result<()> {
        fs::create_dir_all(&self.store)?;
        write_atomically(&self.inventory_file(), &serde_json::to_vec(&inventory)?, 0o600)
    }

    /// Records a brick that GlusterFS or an earlier `glusterd` has started. A reset that was pending is over then.
    pub fn take_over(&self, volume: &Volume) {
        self.log_failure(self.end_reset());
        self.update(volume);
    }

    /// Records the directory of a running brick. A failure is only logged, because a brick must run on a full disk.
    pub fn update(&self, volume: &Volume) {
        if !self.is_current() {
            self.log_failure(self.replace());
        }
        self.update_place(volume);
    }

    /// Records the brick's [`Place`] and the volume's [`Outline`] in its directory, unless another directory has taken that one's path.
    pub fn update_place(&self, volume: &Volume) {
        if self.is_current() {
            self.log_failure(Place::record(volume, self.brick));
            self.log_failure(Outline::of(volume).record(self.brick));
        }
    }

    /// Gives the directory of a stopped brick a new stamp, so that no earlier copy passes for it.
    pub fn disown_copies(&self) {
        if self.is_current() {
            self.log_failure(self.stamp());
        }
    }

    fn log_failure(&self, recorded: io::Result<()>) {
        if let Err(error) = recorded {
            tracing::warn!("cannot record which disk serves as brick {}: {error}", self.brick);
        }
    }

    /// Makes the directory at the brick's path the current one.
    pub fn replace(&self) -> io::Result<()> {
        self.forget()?;
        self.stamp()
    }

    /// Makes every directory that has served as the brick outdated, wherever it is.
    pub fn disown_all(&self) -> io::Result<()> {
        self.store_stamp(&self.new_stamp()?)
    }

    fn stamp(&self) -> io::Result<()> {
        let stamp = self.new_stamp()?;
        write_atomically(&stamp_file(self.brick), &stamp, 0o600)?;
        self.store_stamp(&stamp)
    }

    fn new_stamp(&self) -> serde_json::Result<Vec<u8>> {
        serde_json::to_vec(&Stamp {
            volume_id: self.volume_id,
            brick_id: self.brick.id.clone(),
            brick_name: self.brick.to_string(),
            serial: random::uuid(),
            predecessor: self.read().map(|recorded| recorded.serial),
            birth: birth_of(self.brick),
        })
    }

    fn store_stamp(&self, stamp: &[u8]) -> io::Result<()> {
        fs::create_dir_all(&self.store)?;
        write_atomically(&self.file(), stamp, 0o600)
    }
}
