//! Records on a brick's disk where the brick stands in its volume, for its clients and for the day when the configuration
//! is gone.

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use gluster_api::{Brick, Geometry, Volume};
use gluster_format::brick::INTERNAL_DIR;
use gluster_format::set_membership::SetMembership;
use os::atomic_file::{self, Durability};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

const FILE_BYTES_MAX: u64 = 256 << 10;

#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Member {
    pub id: String,
    /// `HOST:PATH`, which tells a brick from the one that `replace-brick` has given its id.
    pub name: String,
}

#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Place {
    pub volume_id: Uuid,
    pub geometry: Geometry,
    /// The bricks of the subvolume, in order.
    pub set: Vec<Member>,
    /// The brick's own index in `set`.
    pub position: usize,
    /// The version of the volume from which the rest has held.
    pub version: u32,
}

fn file_in(root: &Path) -> PathBuf {
    root.join(INTERNAL_DIR).join("lockstep-place")
}

impl Place {
    pub fn read(root: &Path) -> Option<Self> {
        let reader = io::BufReader::new(File::open(file_in(root)).ok()?.take(FILE_BYTES_MAX));
        serde_json::from_reader(reader).ok().filter(|place: &Self| place.own().is_some())
    }

    /// Writes the brick's place unless its directory has it already.
    pub fn record(volume: &Volume, brick: &Brick) -> io::Result<()> {
        let root = Path::new(&brick.path);
        let Some(place) = Self::of(volume, brick) else { return Ok(()) };
        if Self::read(root).is_some_and(|stored| Self { version: place.version, ..stored } == place) {
            return Ok(());
        }
        atomic_file::replace(&file_in(root), &serde_json::to_vec(&place)?, 0o600, Durability::Synced)
    }

    fn of(volume: &Volume, brick: &Brick) -> Option<Self> {
        let set = volume.sets().find(|set| set.contains(brick))?;
        Some(Self {
            volume_id: volume.id,
            geometry: volume.geometry,
            set: set.iter().map(|it| Member { id: it.id.clone(), name: it.to_string() }).collect(),
            position: set.iter().position(|member| member == brick)?,
            version: volume.version,
        })
    }

    /// What the brick at `path` tells its clients. A place that was copied with the directory, as by a snapshot, does not
    /// count.
    pub fn membership(path: &str, volume_id: Uuid) -> Option<SetMembership> {
        let place = Self::read(Path::new(path)).filter(|place| place.volume_id == volume_id)?;
        let brick = place.own().filter(|own| own.name.ends_with(&format!(":{path}")))?.name.clone();
        let members = place.set.into_iter().map(|member| member.name).collect();
        Some(SetMembership { version: place.version, brick, members })
    }

    pub fn own(&self) -> Option<&Member> {
        self.set.get(self.position)
    }

    pub fn is_arbiter(&self) -> bool {
        self.geometry.has_arbiter() && self.position == self.geometry.set_size() - 1
    }

    /// Whether `other` is of another brick that was in this one's set when this place was recorded.
    pub fn lists(&self, other: &Self) -> bool {
        self.volume_id == other.volume_id
            && other.own().is_some_and(|member| self.set.contains(member) && self.own() != Some(member))
    }
}
