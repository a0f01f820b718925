//! Reads what a local directory holds, and whose it is.

use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use gluster_api::Brick;
use gluster_format::ROOT;
use gluster_format::brick::GFID;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::copies::{Omission, omission};
use super::service_record::{ServiceRecord, Stamp};
use crate::glusterd::local_server::LocalServer;
use crate::glusterd::replicas::{has_been_served, has_entries};
use crate::glusterd::{brick_path, overlap};

/// The xattr with a subvolume's part of a directory's layout. The range is in the second half of its value.
const LAYOUT: &str = "trusted.glusterfs.dht";

/// Where a directory comes from, seen from the brick in whose place it is.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Origin {
    /// It is missing or empty, and has never been served.
    Blank,
    /// It was the last to serve as this brick.
    Current,
    /// Nothing says that it is not this brick, and the server has no record of the brick.
    Unrecorded,
    /// It is a copy of the last one to serve, which `reset-brick … start` has not seen, and so perhaps incomplete.
    UncountedCopy,
    /// Another directory was the last to serve as this brick.
    Superseded,
    /// It has the files of this other brick of the volume.
    OtherBrick(String),
    OtherVolume(Uuid),
    /// It has files, and has never been a brick.
    Plain,
    FlawedCopy(Omission),
    /// It is this brick of another volume, under a second path.
    Alias(String),
    /// It is no brick yet, and is, contains or lies in the brick with this path.
    Overlap(String),
    /// It was a directory inside a volume, and still has that gfid. A brick's root must have the root's.
    Subdirectory,
}

#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Contents {
    pub origin: Origin,
    pub has_entries: bool,
    /// The root's range of name hashes, which the bricks of one subvolume share.
    pub root_range: Option<[u8; 8]>,
}

impl Contents {
    /// Reads the directory of `brick`, which need not be in the configuration yet.
    pub fn read(local: &LocalServer, volume_id: Uuid, brick: &Brick) -> io::Result<Self> {
        let root = Path::new(&brick.path);
        let has_entries = has_entries(root)?;
        Ok(Self {
            origin: origin(local, volume_id, brick, has_entries),
            has_entries,
            root_range: range_of(root),
        })
    }
}

fn origin(local: &LocalServer, volume_id: Uuid, brick: &Brick, has_entries: bool) -> Origin {
    let root = Path::new(&brick.path);
    let owner = brick_path::volume_id_of(&brick.path).ok();
    // A restored or cloned brick has its snapshot's id until it first starts.
    let stranger = owner.filter(|owner| *owner != volume_id && !brick.is_copy());
    if let Some(alias) = stranger.and_then(|owner| find_alias(local, owner, root)) {
        return Origin::Alias(alias);
    }
    if let Some(other) = find_overlap(local, brick) {
        return Origin::Overlap(other);
    }
    if has_inner_gfid(root) {
        return Origin::Subdirectory;
    }
    let is_served = has_been_served(root);
    if !is_served && !has_entries {
        return Origin::Blank;
    }
    if let Some(owner) = stranger {
        return Origin::OtherVolume(owner);
    }
    if !is_served && owner.is_none() {
        return Origin::Plain;
    }
    if is_served && let Some(omission) = omission(root) {
        return Origin::FlawedCopy(omission);
    }
    let record = ServiceRecord::new(local, volume_id, brick);
    match (Stamp::of_directory(volume_id, brick), record.read()) {
        (Some(found), recorded)
            if recorded.as_ref().map_or(found.is_of(brick), |recorded| found.matches(recorded))
                && found.is_copied(brick)
                && !record.has_original() =>
        {
            Origin::UncountedCopy
        }
        (Some(found), Some(recorded)) if found.matches(&recorded) => Origin::Current,
        (Some(found), _) if has_entries && found.brick_id != brick.id => Origin::OtherBrick(found.brick_name),
        // A command has just given the directory the volume's id.
        (None, Some(_)) if !is_served => Origin::Plain,
        (_, Some(_)) => Origin::Superseded,
        (_, None) => Origin::Unrecorded,
    }
}

fn has_inner_gfid(root: &Path) -> bool {
    let mut gfid = ROOT;
    rustix::fs::lgetxattr(root, GFID, &mut gfid).is_ok() && gfid != ROOT
}

/// This server's brick of the volume `owner` whose directory is `root`.
fn find_alias(local: &LocalServer, owner: Uuid, root: &Path) -> Option<String> {
    let inode = |path: &Path| path.metadata().ok().map(|found| (found.dev(), found.ino()));
    let pool = local.pool();
    let wanted = inode(root)?;
    let volume = pool.volumes.iter().find(|volume| volume.id == owner)?;
    local.bricks(volume).find(|brick| inode(Path::new(&brick.path)) == Some(wanted)).map(Brick::to_string)
}

/// The path of this server's brick with which a new one overlaps.
fn find_overlap(local: &LocalServer, new: &Brick) -> Option<String> {
    let pool = local.pool();
    let bricks = pool.volumes.iter().flat_map(|volume| local.bricks(volume));
    let paths: Vec<&str> = bricks.map(|brick| brick.path.as_str()).collect();
    if paths.contains(&new.path.as_str()) {
        return None;
    }
    overlap::find(&new.path, paths).map(str::to_owned)
}

pub(super) fn range_of(root: &Path) -> Option<[u8; 8]> {
    let mut layout = [0_u8; 16];
    let len = rustix::fs::lgetxattr(root, LAYOUT, &mut layout).ok()?;
    layout.last_chunk().copied().filter(|range| len == layout.len() && *range != [0; 8])
}
