//! Validates a local directory as a brick and marks it with the volume id, like upstream's
//! `glusterd_validate_and_create_brickpath`.

use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::Path;

use block::mountinfo::{self, Mount};
use gluster_api::{Brick, Refusal, Volume};
use gluster_format::brick::{GFID, VOLUME_ID};
use rustix::fs::XattrFlags;
use rustix::io::Errno;
use uuid::Uuid;

/// The directories that a brick needs, relative to its root. It creates those that are missing.
const INTERNAL_DIRECTORIES: [&str; 6] = [
    ".glusterfs",
    ".glusterfs/indices",
    ".glusterfs/indices/xattrop",
    ".glusterfs/indices/dirty",
    ".glusterfs/indices/entry-changes",
    ".glusterfs/unlink",
];

/// Checks, before a volume is started, that nothing has taken the place of a directory that the brick needs.
///
/// # Errors
/// If something has, so that the brick could not start.
pub fn check_internal_directories(brick: &Brick) -> Result<(), Refusal> {
    let mut paths = INTERNAL_DIRECTORIES.iter().map(|name| Path::new(&brick.path).join(name));
    match paths.find(|path| path.exists() && !path.is_dir()) {
        Some(path) => {
            Refusal::new(format!("Brick {brick} cannot start: {} is not a directory", path.display()))
        }
        None => Ok(()),
    }
}

/// Makes `path` a brick directory: creates it if needed, checks that it is suitable, and sets its volume-id
/// xattr.
///
/// # Errors
/// If the directory is unsuitable. A directory that this call created is removed again.
pub fn prepare(path: &str, host: &str, volume_id: Uuid, force: bool) -> Result<(), Refusal> {
    let is_new = match std::fs::DirBuilder::new().mode(0o755).create(path) {
        Ok(()) => true,
        Err(error) if error.kind() == std::io::ErrorKind::AlreadyExists => false,
        Err(error) => {
            return Refusal::new(format!(
                "Failed to create brick directory for brick {host}:{path}. Reason : {} ",
                reason(&error)
            ));
        }
    };
    let outcome = check(path, host, force).and_then(|()| mark(path, host, volume_id, force));
    if outcome.is_err() && is_new {
        let _ = std::fs::remove_dir(path);
    }
    outcome
}

/// The strerror(3) text of an error, without the number that Rust appends.
pub fn reason(error: &std::io::Error) -> String {
    let text = error.to_string();
    text.split_once(" (os error").map_or(text.clone(), |(words, _)| words.to_owned())
}

fn check(path: &str, host: &str, force: bool) -> Result<(), Refusal> {
    let lstat = |path: &str| {
        std::fs::symlink_metadata(path)
            .map_err(|error| Refusal(format!("lstat failed on {path}. Reason : {}", reason(&error))))
    };
    let brick = lstat(path)?;
    if !brick.is_dir() {
        return Refusal::new(format!(
            "The provided path {path} which is already present, is not a directory"
        ));
    }
    if is_in_volume(brick.dev()) {
        return Refusal::new(format!(
            "The brick {host}:{path} is in the mount of a volume. Name a directory on a disk"
        ));
    }
    let above = lstat(&format!("{path}/.."))?;
    let root = lstat("/")?;
    if force {
        return Ok(());
    }
    if brick.dev() != above.dev() {
        return Refusal::new(format!(
            "The brick {host}:{path} is a mount point. Please create a sub-directory under the mount point and use that as the \
             brick directory. Or use 'force' at the end of the command if you want to override this behavior."
        ));
    }
    if above.dev() == root.dev() {
        return Refusal::new(format!(
            "The brick {host}:{path} is being created in the root partition. It is recommended that you don't use the system's \
             root partition for storage backend. Or use 'force' at the end of the command if you want to override this behavior."
        ));
    }
    Ok(())
}

fn is_in_volume(device: u64) -> bool {
    let is_it = |mount: &Mount| {
        mount.kind == "fuse.glusterfs" && rustix::fs::makedev(mount.device.0, mount.device.1) == device
    };
    mountinfo::own().unwrap_or_default().iter().any(is_it)
}

fn has_xattr(path: &Path, name: &str) -> bool {
    let mut value = [0; 64];
    rustix::fs::lgetxattr(path, name, &mut value).is_ok()
}

fn mark(path: &str, host: &str, volume_id: Uuid, force: bool) -> Result<(), Refusal> {
    const TEST: &str = "trusted.glusterfs.test";
    rustix::fs::lsetxattr(path, TEST, b"working\0", XattrFlags::empty()).map_err(|error| {
        Refusal(format!(
            "Glusterfs is not supported on brick: {host}:{path}.\nSetting extended attributes failed, reason: {}.",
            reason(&error.into())
        ))
    })?;
    let _ = rustix::fs::lremovexattr(path, TEST);
    if !force {
        for directory in Path::new(path).ancestors() {
            if has_xattr(directory, VOLUME_ID) || has_xattr(directory, GFID) {
                let is_itself = directory == Path::new(path);
                return Refusal::new(if is_itself {
                    format!("{path} is already part of a volume")
                } else {
                    format!("parent directory {} is already part of a volume", directory.display())
                });
            }
        }
    }
    set_volume_id(path, Some(volume_id)).map_err(|error| {
        Refusal(format!("Failed to set extended attributes {VOLUME_ID}, reason: {}", reason(&error)))
    })
}

/// Sets or removes the volume-id xattr of the directory `path`, so that both survive a power cut.
pub fn set_volume_id(path: &str, volume_id: Option<Uuid>) -> std::io::Result<()> {
    match volume_id {
        Some(id) => rustix::fs::lsetxattr(path, VOLUME_ID, id.as_bytes(), XattrFlags::empty())?,
        None => rustix::fs::lremovexattr(path, VOLUME_ID)?,
    }
    Path::new(path).ancestors().take(2).try_for_each(|directory| std::fs::File::open(directory)?.sync_all())
}

/// Whether the volume-id xattr of the directory `path` equals `volume_id`.
pub fn is_marked(path: &str, volume_id: Uuid) -> bool {
    volume_id_of(path) == Ok(volume_id)
}

/// Requires a brick's directory to have a volume id, because without one it may be the mount point of a
/// missing disk. With `force`, sets the id instead.
///
/// # Errors
/// If the id is missing and is not set.
pub fn require_mark(path: &str, volume_id: Uuid, force: bool) -> anyhow::Result<()> {
    if volume_id_of(path) == Err(Errno::NODATA) {
        anyhow::ensure!(
            force,
            "its directory has no {VOLUME_ID}. Mount its disk, or use 'gluster volume reset-brick' if the disk is new"
        );
        set_volume_id(path, Some(volume_id))?;
    }
    Ok(())
}

pub fn volume_id_of(path: &str) -> Result<Uuid, Errno> {
    let mut value = [0; 16];
    match rustix::fs::lgetxattr(path, VOLUME_ID, &mut value)? {
        16 => Ok(Uuid::from_bytes(value)),
        _ => Err(Errno::NODATA),
    }
}

/// Checks that each of `server`'s bricks of the volume exists and has the volume's id.
///
/// # Errors
/// For the first brick that fails the check.
pub fn check_marks(volume: &Volume, server: Uuid) -> Result<(), Refusal> {
    for brick in volume.bricks.iter().filter(|brick| brick.server == server) {
        let path = &brick.path;
        if let Err(error) = std::fs::metadata(path) {
            return Refusal::new(format!(
                "Failed to find brick directory {path} for volume {}. Reason : {}",
                volume.name,
                reason(&error)
            ));
        }
        match volume_id_of(path) {
            Ok(id) if id == volume.id => {}
            Ok(id) => {
                return Refusal::new(format!(
                    "Volume id mismatch for brick {brick}. Expected volume id {}, volume id {id} found",
                    volume.id
                ));
            }
            Err(error) => {
                return Refusal::new(format!(
                    "Failed to get extended attribute {VOLUME_ID} for brick dir {path}. Reason : {}",
                    reason(&error.into())
                ));
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_in_the_place_of_an_internal_directory_is_named() {
        let root = tempfile::tempdir().expect("a temporary directory");
        let path = root.path().display().to_string();
        let brick =
            Brick { server: Uuid::nil(), host: "a".into(), path, id: String::new(), logical_volume: None };
        std::fs::create_dir(root.path().join(".glusterfs")).expect("a directory");
        check_internal_directories(&brick).expect("the brick creates the missing ones");
        std::fs::write(root.path().join(".glusterfs/indices"), "").expect("a file");
        let refusal = check_internal_directories(&brick).expect_err("it cannot start");
        assert!(refusal.0.ends_with(".glusterfs/indices is not a directory"), "{refusal}");
    }
}
