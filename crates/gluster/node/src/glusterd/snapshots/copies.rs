//! What applies to a copy of a brick, however it was made.

use std::fs;
use std::path::Path;

use anyhow::Context;
use gluster_api::{Brick, Volume};
use gluster_format::brick::{GFID, VOLUME_ID, handle};
use rustix::fs::XattrFlags;
use rustix::io::Errno;
use uuid::Uuid;

use super::{lvm, reflinks};
use crate::glusterd::brick_path;
use crate::glusterd::replicas::changelog_key;

/// Mounts a brick that began as a copy, and marks it as the volume's. Does nothing to other bricks.
pub fn make_ready(volume: &Volume, brick: &Brick) -> anyhow::Result<()> {
    lvm::mount(brick)?;
    if (brick.logical_volume.is_some() || brick.is_reflink_copy())
        && !brick_path::is_marked(&brick.path, volume.id)
    {
        rustix::fs::lsetxattr(&brick.path, VOLUME_ID, volume.id.as_bytes(), XattrFlags::REPLACE)
            .with_context(|| format!("cannot set {VOLUME_ID} of {}", brick.path))?;
    }
    Ok(())
}

pub fn remove(brick: &Brick) -> anyhow::Result<()> {
    match &brick.logical_volume {
        Some(copy) => lvm::remove(brick, copy),
        None if brick.is_reflink_copy() => {
            reflinks::remove(Path::new(&brick.path)).with_context(|| brick.path.clone())
        }
        // GlusterFS has skipped this brick, because its server was down.
        None => Ok(()),
    }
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
