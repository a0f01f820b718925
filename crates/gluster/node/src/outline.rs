//! Records on a brick's disk those facts about its volume without which its files are misread.
//!
//! A configuration from an old backup, or from a server that had missed changes, can name bricks that have been retired since, lack new ones, or
//! lack sharding. Nothing in it shows that, but the bricks have seen the later version.

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use gluster_api::{Brick, Refusal, Volume};
use gluster_conf::options::{self, SHARD};
use gluster_format::brick::INTERNAL_DIR;
use os::atomic_file::{self, Durability};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

const FILE_BYTES_MAX: u64 = 4 << 20;

#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Outline {
    volume_id: Uuid,
    /// The version of the volume from which the rest has held.
    version: u32,
    /// All bricks as `HOST:PATH`, in order. A brick that has left keeps the first outline without itself.
    bricks: Vec<String>,
    /// The bricks' ids, which name their changelogs. A brick that is removed and added again gets another.
    brick_ids: Vec<String>,
    is_sharded: bool,
}

const FILE_NAME: &str = "lockstep-volume";

/// Holds the outline of a definition that was found to be outdated. Its version says nothing once further changes of
/// options have raised it.
const OUTDATED_FILE_NAME: &str = "lockstep-volume-outdated";

fn outdated_file_in(directory: &str) -> PathBuf {
    file_in(directory).with_file_name(OUTDATED_FILE_NAME)
}

fn file_in(directory: &str) -> PathBuf {
    Path::new(directory).join(INTERNAL_DIR).join(FILE_NAME)
}

impl Outline {
    pub fn of(volume: &Volume) -> Self {
        Self {
            volume_id: volume.id,
            version: volume.version,
            bricks: volume.bricks.iter().map(Brick::to_string).collect(),
            brick_ids: volume.bricks.iter().map(|brick| brick.id.clone()).collect(),
            is_sharded: options::is_on(&volume.options, SHARD),
        }
    }

    /// Whether both outlines read the bricks in the same way, whatever their versions.
    pub fn agrees_with(&self, other: &Self) -> bool {
        self.bricks == other.bricks
            && self.brick_ids == other.brick_ids
            && self.is_sharded == other.is_sharded
    }

    /// Whether this outline is of a later version of `volume`.
    pub fn is_later_than(&self, volume: &Volume) -> bool {
        self.volume_id == volume.id && self.version > volume.version
    }

    /// What would no longer be served if `volume` took the place of the definition with this outline.
    pub fn surplus_over(&self, volume: &Volume) -> Vec<String> {
        let other = Self::of(volume);
        if self.volume_id != other.volume_id {
            return Vec::new();
        }
        let bricks = self.bricks.iter().filter(|brick| !other.bricks.contains(brick));
        let mut surplus: Vec<String> = bricks.map(|brick| format!("the brick {brick}")).collect();
        if self.is_sharded && !other.is_sharded {
            surplus.push(SHARD.to_owned());
        }
        surplus
    }

    fn read(directory: &str) -> Option<Self> {
        Self::read_file(&file_in(directory))
    }

    fn read_file(path: &Path) -> Option<Self> {
        let reader = io::BufReader::new(File::open(path).ok()?.take(FILE_BYTES_MAX));
        serde_json::from_reader(reader).ok()
    }

    fn write_file(&self, path: &Path) -> io::Result<()> {
        atomic_file::replace(path, &serde_json::to_vec(self)?, 0o600, Durability::Synced)
    }

    /// Whether `directory` has seen a later definition of the same volume, which reads the bricks in another way.
    fn is_outlived_in(&self, directory: &str) -> bool {
        let Some(stored) = Self::read(directory) else { return false };
        let is_known_as_outdated = || {
            Self::read_file(&outdated_file_in(directory))
                .is_some_and(|outdated| outdated.volume_id == self.volume_id && outdated.agrees_with(self))
        };
        stored.volume_id == self.volume_id
            && !stored.agrees_with(self)
            && (stored.version > self.version || is_known_as_outdated())
    }

    fn paths(&self) -> impl Iterator<Item = &str> {
        self.bricks.iter().filter_map(|brick| Some(&brick[brick.find(":/")? + 1..]))
    }

    /// The outlines in those directories of this server that have the path of one of the bricks, if they are of this volume.
    fn local_outlines(&self) -> impl Iterator<Item = Self> {
        self.paths().filter_map(Self::read).filter(|other| other.volume_id == self.volume_id)
    }

    /// Follows the bricks from one outline to the next, because they may have left the volume in turn.
    fn latest(mut self) -> Self {
        while let Some(later) = { self.local_outlines().find(|other| other.version > self.version) } {
            self = later;
        }
        self
    }

    /// Writes this outline into the brick's directory, unless that has the same or a later one.
    pub fn record(&self, brick: &Brick) -> io::Result<()> {
        // A clone or a re-created volume inherits another volume's outline.
        if let Some(stored) = Self::read(&brick.path)
            && stored.volume_id == self.volume_id
            && (stored.agrees_with(self) || self.is_outlived_in(&brick.path))
        {
            return Ok(());
        }
        self.write_file(&file_in(&brick.path))
    }
}

/// Whether the directory of `brick` has seen a later definition of the same volume, which reads the bricks in another way.
pub fn has_outlived(volume: &Volume, brick: &Brick) -> bool {
    Outline::of(volume).is_outlived_in(&brick.path)
}

/// Records in the directory of `brick` whether it [has outlived](has_outlived) this definition.
pub fn record_verdict(volume: &Volume, brick: &Brick) -> io::Result<()> {
    let path = outdated_file_in(&brick.path);
    if has_outlived(volume, brick) {
        Outline::of(volume).write_file(&path)
    } else if path.exists() {
        std::fs::remove_file(path)
    } else {
        Ok(())
    }
}

/// Lets the directory of `brick` take any definition of its volume.
pub fn forget(brick: &Brick) -> io::Result<()> {
    match std::fs::remove_file(file_in(&brick.path)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

/// Whether a directory has served as a brick of a volume, and has not been told that it has left.
pub fn is_still_brick(directory: &str) -> bool {
    Outline::read(directory).is_some_and(|stored| stored.paths().any(|path| path == directory))
}

/// Says what the latest outline that `stored` leads to has instead of the definition `volume`.
fn describe_outdated(volume: &Volume, brick: &Brick, stored: Outline) -> String {
    let defined = Outline::of(volume);
    let latest = stored.latest();
    let has_same_bricks = latest.volume_id == defined.volume_id && latest.bricks == defined.bricks;
    let later = if has_same_bricks && latest.is_sharded != defined.is_sharded {
        format!("{SHARD} {}", if latest.is_sharded { "on" } else { "off" })
    } else {
        format!("the bricks {}", latest.bricks.join(" "))
    };
    let renewal = if latest.volume_id == defined.volume_id { "" } else { " (the volume was created again)" };
    format!(
        "the definition of volume {} is outdated: {brick} has seen a later one, with {later}{renewal}",
        volume.name
    )
}

/// Refuses a stored definition of a volume that the directory of one of its local bricks knows to be outdated.
/// `owner` is the volume id with which that directory is marked.
pub fn check_definition(volume: &Volume, brick: &Brick, owner: Option<Uuid>) -> Result<(), Refusal> {
    let Some(stored) = Outline::read(&brick.path) else { return Ok(()) };
    let is_outdated = if stored.volume_id == volume.id {
        has_outlived(volume, brick)
    } else {
        // The volume has been deleted, and another one made of its directory.
        owner == Some(stored.volume_id) && stored.bricks.contains(&brick.to_string())
    };
    if !is_outdated {
        return Ok(());
    }
    Refusal::new(format!(
        "{}. If the other servers have a later one, run 'gluster volume sync' with one of them. Otherwise restore a later backup. \
         If there is none, move vols/{name} out of glusterd's working directory on all servers, restart glusterd, adopt the pool, \
         and create the volume again, with its options, from its latest bricks. Read {INTERNAL_DIR}/{FILE_NAME} in each first: \
         the file with the highest version lists the latest",
        describe_outdated(volume, brick, stored),
        name = volume.name
    ))
}

/// The same for the definition in the pool's log, which is outdated if a server that had missed changes has founded the pool.
pub fn check_pools_definition(volume: &Volume, brick: &Brick) -> Result<(), Refusal> {
    match Outline::read(&brick.path) {
        Some(stored) if has_outlived(volume, brick) => Refusal::new(format!(
            "{}. Note the volume's options, stop and delete it, and create it again from its latest bricks. Read \
             {INTERNAL_DIR}/{FILE_NAME} in each first: the file with the highest version lists the latest",
            describe_outdated(volume, brick, stored)
        )),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_latest_outline_is_found_through_bricks_that_have_left() {
        let root = tempfile::tempdir().unwrap();
        let path = |name: &str| format!("{}/{name}", root.path().display());
        let outline = |id: u128, version: u32, brick: &str| Outline {
            volume_id: Uuid::from_u128(id),
            version,
            bricks: vec!["b:/elsewhere".into(), format!("fd00::1:{}", path(brick))],
            brick_ids: Vec::new(),
            is_sharded: false,
        };
        let store = |name: &str, outline: &Outline| {
            let file = file_in(&path(name));
            std::fs::create_dir_all(file.parent().unwrap()).unwrap();
            std::fs::write(file, serde_json::to_vec(outline).unwrap()).unwrap();
        };
        store("second", &outline(1, 5, "third"));
        store("third", &outline(1, 7, "fourth"));
        store("fourth", &outline(1, 7, "fourth"));
        assert_eq!(outline(1, 3, "second").latest(), outline(1, 7, "fourth"));
        assert!(is_still_brick(&path("fourth")) && !is_still_brick(&path("third")));
        // Another volume may have been made of a directory.
        store("fourth", &outline(2, 9, "fifth"));
        assert_eq!(outline(1, 3, "second").latest(), outline(1, 7, "fourth"));
    }
}
