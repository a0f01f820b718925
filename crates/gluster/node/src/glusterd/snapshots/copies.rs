//! What applies to a copy of a brick, however it was made.

use std::fs;
use std::path::Path;

use anyhow::Context;
use gluster_api::snapshot::REFLINK_DIRECTORY;
use gluster_api::{Brick, Volume};
use gluster_format::brick::{GFID, VOLUME_ID, handle};
use gluster_format::journal::{FOREIGN_WRITE_XATTR, STAMP_XATTR};
use rustix::fs::XattrFlags;
use rustix::io::Errno;
use uuid::Uuid;

use super::{lvm, reflinks};
use crate::glusterd::replicas::changelog_key;
use crate::glusterd::{brick_path, disks};
use crate::outline;

/// The free space without which an empty brick may fail to start.
const EMPTY_BRICK_BYTES: u64 = 4 << 20;

/// Mounts a brick that began as a copy, and marks it as the volume's. Does nothing to other bricks. A directory that
/// is missing or has no volume id is left to the checks that apply to every brick.
pub fn make_ready(volume: &Volume, brick: &Brick) -> anyhow::Result<()> {
    lvm::mount(brick)?;
    let is_present = brick.is_copy() && brick_path::volume_id_of(&brick.path).is_ok();
    if is_present { mark(brick, volume.id) } else { Ok(()) }
}

/// Provides the place of a brick that began as a copy, before it is reset. Does nothing for other bricks.
pub fn provide_place(brick: &Brick) -> anyhow::Result<()> {
    if brick.is_reflink_copy() {
        return reflinks::create_home(Path::new(&brick.path)).with_context(|| brick.path.clone());
    }
    lvm::mount_exactly(brick).with_context(|| {
        format!(
            "{brick} was restored from LVM. To move it to another disk, use 'gluster volume replace-brick'"
        )
    })
}

/// Gives a new copy an identity of its own, so that nothing can take it for the brick that it was made from.
pub fn set_apart(copy: &Brick, id: Uuid) -> anyhow::Result<()> {
    match &copy.logical_volume {
        Some(logical_volume) => lvm::set_apart(copy, logical_volume, || mark(copy, id)),
        None => mark(copy, id),
    }
}

fn mark(copy: &Brick, id: Uuid) -> anyhow::Result<()> {
    if brick_path::is_marked(&copy.path, id) {
        return Ok(());
    }
    rustix::fs::lsetxattr(&copy.path, VOLUME_ID, id.as_bytes(), XattrFlags::REPLACE)
        .with_context(|| format!("cannot set {VOLUME_ID} of {}", copy.path))
}

/// The path for an empty brick `name` on the disk of a volume's brick. There is none if that disk is missing or
/// full, has no directory above the brick, or is a logical volume that `glusterd` may remove.
pub fn place_beside(volume: &Volume, brick: &Brick, name: &str) -> Option<String> {
    let path = Path::new(&brick.path);
    let is_present = brick_path::is_marked(&brick.path, volume.id) || (brick.is_copy() && path.is_dir());
    if brick.logical_volume.is_some() || !is_present || disks::locate(path, 0).mount_directory == "/" {
        return None;
    }
    let space = rustix::fs::statvfs(path).ok()?;
    // Btrfs has no fixed number of inodes.
    let has_inodes = space.f_files == 0 || space.f_ffree > 0;
    if !has_inodes || space.f_bavail.saturating_mul(space.f_frsize) < EMPTY_BRICK_BYTES {
        return None;
    }
    let parent = path.ancestors().skip(1).find(|parent| !parent.ends_with(REFLINK_DIRECTORY))?;
    Some(parent.join(name).display().to_string())
}

/// Whether a copy has served as a volume's brick, and has not left that volume. A copy that cannot be read is unfinished
/// or lost.
fn is_still_brick(copy: &Brick) -> bool {
    copy.is_copy() && lvm::mount_in_any_state(copy).is_ok() && outline::is_still_brick(&copy.path)
}

pub fn remove(brick: &Brick) -> anyhow::Result<()> {
    // A configuration from before a restore takes the volume's current bricks for the snapshot.
    if is_still_brick(brick) {
        tracing::warn!(
            "{brick} is kept, because it has served as a volume's brick since the snapshot was taken"
        );
        return Ok(());
    }
    match &brick.logical_volume {
        Some(copy) => lvm::remove(brick, copy),
        None if brick.is_reflink_copy() => {
            reflinks::remove(Path::new(&brick.path)).with_context(|| brick.path.clone())
        }
        // An administrator has made this brick, or GlusterFS has skipped it because its server was down.
        None => Ok(()),
    }
}

/// A clone is a volume of its own, and not the geo-replication secondary that its snapshot was taken of.
pub fn remove_stamp(root: &Path) -> anyhow::Result<()> {
    for name in [STAMP_XATTR, FOREIGN_WRITE_XATTR] {
        match rustix::fs::lremovexattr(root, name) {
            Err(Errno::NODATA) => {}
            removed => removed.with_context(|| format!("cannot remove {name} of {}", root.display()))?,
        }
    }
    Ok(())
}

/// Moves the pending heals of a clone's brick from the old to the new of each pair of brick ids.
pub fn rename_changelogs(root: &Path, ids: &[(String, String)]) -> anyhow::Result<()> {
    for entry in fs::read_dir(root.join(".glusterfs/indices/xattrop"))? {
        let Ok(gfid) = Uuid::try_parse(&entry?.file_name().to_string_lossy()) else { continue };
        let path = root.join(handle(gfid.as_bytes()));
        // Only a directory's handle has no gfid, and is to be followed.
        let path =
            if rustix::fs::lgetxattr(&path, GFID, &mut [0; 16]).is_ok() { path } else { path.join(".") };
        for (old, new) in ids.iter().filter(|(old, new)| old != new) {
            let mut value = [0; 64];
            let length = match rustix::fs::lgetxattr(&path, changelog_key(old), &mut value) {
                Err(Errno::NODATA | Errno::NOENT) => continue,
                read => read.with_context(|| path.display().to_string())?,
            };
            rustix::fs::lsetxattr(&path, changelog_key(new), &value[..length], XattrFlags::empty())?;
            rustix::fs::lremovexattr(&path, changelog_key(old))?;
        }
    }
    Ok(rustix::fs::syncfs(fs::File::open(root)?)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clone_loses_the_stamp_if_it_has_one() {
        let root = tempfile::tempdir().unwrap();
        if let Err(errno) = rustix::fs::setxattr(root.path(), STAMP_XATTR, b"{}", XattrFlags::empty()) {
            println!("skip stamp: cannot set {STAMP_XATTR}: {errno}");
            return;
        }
        remove_stamp(root.path()).unwrap();
        assert_eq!(rustix::fs::getxattr(root.path(), STAMP_XATTR, &mut [0; 8]), Err(Errno::NODATA));
        remove_stamp(root.path()).unwrap();
    }
}
