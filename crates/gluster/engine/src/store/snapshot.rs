//! Converts snapshots to and from GlusterFS's store, and derives the volumes of snapshots and clones.

use gluster_api::bitrot::SCRUB;
use gluster_api::quota::{DEEM_STATFS, INODE_QUOTA, QUOTA};
use gluster_api::snapshot::Snapshot;
use gluster_api::{Brick, Refusal, Volume, VolumeState};
use gluster_conf::options::Release;
use gluster_format::store::StoreFile;
use uuid::Uuid;

use super::{op_versions, preserved_fields, set_sessions, standard_fields};

const PARENT: &str = "parent_volname";
const RESTORED_FROM: &str = "restored_from_snap";

/// Lockstep's own key in `snaps/NAME/info`, for [`Snapshot::former_volume_id`].
const FORMER_VOLUME_ID: &str = "former-volume-id";

/// `GD_SNAP_STATUS_IN_USE`. GlusterFS removes a snapshot in any other state when it starts.
const IN_USE: &str = "2";

/// Sets one of the fields of the `info` file that Lockstep does not derive.
pub fn set_field(volume: &mut Volume, key: &str, value: impl ToString) {
    let standard = preserved_fields(&standard_fields(volume, op_versions(volume)));
    if volume.preserved.is_empty() {
        volume.preserved.clone_from(&standard);
    }
    match volume.preserved.iter_mut().find(|(own, _)| own == key) {
        Some((_, own)) => *own = value.to_string(),
        None => volume.preserved.push((key.to_owned(), value.to_string())),
    }
    if volume.preserved == standard {
        volume.preserved.clear();
    }
}

/// The volume of a new snapshot of `origin`, with the id `id` and the copies `bricks`.
pub fn snapshot_volume(origin: &Volume, id: Uuid, bricks: Vec<Brick>, release: Release) -> Volume {
    let has_lvm = bricks.iter().any(|brick| brick.logical_volume.is_some());
    let name = id.simple().to_string();
    let state = VolumeState::Stopped;
    let mut volume = Volume { name, id, bricks, state, version: 1, task: None, ..origin.clone() };
    set_sessions(&mut volume, &[]);
    set_field(&mut volume, PARENT, &origin.name);
    set_field(&mut volume, RESTORED_FROM, Uuid::nil());
    if has_lvm && release == Release::V11 {
        set_field(&mut volume, "snap_plugin", "lvm");
    }
    volume
}

/// What a restored or cloned volume takes from the snapshot.
pub fn writable_copy(snapshot: &Snapshot) -> Volume {
    let mut volume = snapshot.volume.clone();
    set_sessions(&mut volume, &[]);
    set_field(&mut volume, PARENT, "N/A");
    // This field makes GlusterFS mount the bricks' logical volumes.
    let is_on_lvm = if snapshot.is_undo_point() {
        volume.bricks.iter().any(|brick| brick.logical_volume.is_some())
    } else {
        !snapshot.uses_reflinks()
    };
    set_field(&mut volume, RESTORED_FROM, if is_on_lvm { snapshot.id } else { Uuid::nil() });
    volume
}

/// The name that the snapshot's volume had when the snapshot was taken.
pub fn former_name(snapshot: &Snapshot) -> &str {
    snapshot.volume.preserved_field(PARENT).unwrap_or(&snapshot.origin)
}

/// The snapshot's volume with the id and the options that its volfiles are generated from.
pub fn served_volume(snapshot: &Snapshot) -> Volume {
    let mut volume = Volume { id: snapshot.brick_mark(), quota: None, ..snapshot.volume.clone() };
    let forced = [("features.read-only", "on"), (SCRUB, "pause")];
    let dropped =
        [QUOTA, INODE_QUOTA, DEEM_STATFS, "features.uss", "features.trash", "cluster.server-quorum-type"];
    volume.options.retain(|(key, _)| !dropped.contains(&&**key) && forced.iter().all(|(own, _)| own != key));
    volume.options.extend(forced.map(|(key, value)| (key.to_owned(), value.to_owned())));
    volume
}

/// Generates `snaps/NAME/info`.
pub fn snapshot(snapshot: &Snapshot) -> StoreFile {
    let mut file = StoreFile::default();
    file.push("snap-id", snapshot.id);
    file.push("status", IN_USE);
    file.push("snap-restored", 0);
    if let Some(description) = &snapshot.description {
        file.push("desc", description);
    }
    file.push("time-stamp", snapshot.created_s);
    if let Some(id) = snapshot.former_volume_id {
        file.push(FORMER_VOLUME_ID, id);
    }
    file
}

/// Parses a snapshot from its `info` file and its volume.
///
/// # Errors
/// If a key is missing or malformed, or GlusterFS had not finished with the snapshot.
pub fn read_snapshot(name: &str, info: &StoreFile, volume: Volume) -> Result<Snapshot, Refusal> {
    let missing = |key: &str| Refusal(format!("snaps/{name}/info: `{key}=` is missing or malformed"));
    if info.get("status") != Some(IN_USE) {
        return Refusal::new(format!(
            "snaps/{name}/info: `status=` is not {IN_USE}, so a command on the snapshot was interrupted. Start \
             GlusterFS's glusterd once, which completes or reverts it"
        ));
    }
    let former_volume_id = info.get(FORMER_VOLUME_ID).map(Uuid::try_parse).transpose();
    Ok(Snapshot {
        former_volume_id: former_volume_id.map_err(|_| missing(FORMER_VOLUME_ID))?,
        name: name.to_owned(),
        id: info.get("snap-id").and_then(|id| Uuid::try_parse(id).ok()).ok_or_else(|| missing("snap-id"))?,
        description: info.get("desc").map(str::to_owned),
        created_s: info
            .get("time-stamp")
            .and_then(|it| it.parse().ok())
            .ok_or_else(|| missing("time-stamp"))?,
        origin: volume.preserved_field(PARENT).ok_or_else(|| missing(PARENT))?.to_owned(),
        volume,
    })
}
