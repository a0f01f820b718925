//! Records on a brick's disk those facts about its volume without which its files are misread.
//!
//! A configuration that was restored from an old backup can name bricks that have been retired since, lack new ones, or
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
    is_sharded: bool,
}

fn file_in(brick: &Brick) -> PathBuf {
    Path::new(&brick.path).join(INTERNAL_DIR).join("lockstep-volume")
}

impl Outline {
    pub fn of(volume: &Volume) -> Self {
        Self {
            volume_id: volume.id,
            version: volume.version,
            bricks: volume.bricks.iter().map(Brick::to_string).collect(),
            is_sharded: options::is_on(&volume.options, SHARD),
        }
    }

    /// Whether both outlines read the bricks in the same way, whatever their versions.
    pub fn agrees_with(&self, other: &Self) -> bool {
        self.bricks == other.bricks && self.is_sharded == other.is_sharded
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

    fn read(brick: &Brick) -> Option<Self> {
        let reader = io::BufReader::new(File::open(file_in(brick)).ok()?.take(FILE_BYTES_MAX));
        serde_json::from_reader(reader).ok()
    }

    /// Writes this outline into the brick's directory, unless that has the same or a later one.
    pub fn record(&self, brick: &Brick) -> io::Result<()> {
        // A clone or a re-created volume inherits another volume's outline.
        if let Some(stored) = Self::read(brick)
            && stored.volume_id == self.volume_id
            && (stored.version > self.version || stored.agrees_with(self))
        {
            return Ok(());
        }
        atomic_file::replace(&file_in(brick), &serde_json::to_vec(self)?, 0o600, Durability::Synced)
    }
}

/// Refuses a stored definition of a volume that the directory of one of its local bricks knows to be outdated.
/// `owner` is the volume id with which that directory is marked.
pub fn check_definition(volume: &Volume, brick: &Brick, owner: Option<Uuid>) -> Result<(), Refusal> {
    let defined = Outline::of(volume);
    let Some(stored) = Outline::read(brick) else { return Ok(()) };
    let is_same_volume = stored.volume_id == defined.volume_id;
    let is_outdated = if is_same_volume {
        stored.version > defined.version && !stored.agrees_with(&defined)
    } else {
        // The volume has been deleted, and another one made of its directory.
        owner == Some(stored.volume_id) && stored.bricks.contains(&brick.to_string())
    };
    if !is_outdated {
        return Ok(());
    }
    let later = if is_same_volume && stored.bricks == defined.bricks {
        format!("{SHARD} {}", if stored.is_sharded { "on" } else { "off" })
    } else {
        format!("the bricks {}", stored.bricks.join(" "))
    };
    Refusal::new(format!(
        "the definition of volume {name} is outdated: {brick} has seen a later one, with {later}. Restore a later backup. If \
         there is none, move vols/{name} out of glusterd's working directory on all servers, restart glusterd, and create \
         the volume again from its latest bricks",
        name = volume.name
    ))
}
