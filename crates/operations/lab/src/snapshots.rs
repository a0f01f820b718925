//! The `nova volume-snapshot-*` commands.
//!
//! A snapshot holds everything that had reached the volume at one instant, flushed or not, but not what was
//! still in a server's page cache. Writes to an attached volume are suspended during the copy, which is
//! instantaneous if the host's file system supports reflinks.

use std::fs;
use std::io;

use uuid::Uuid;

use crate::error::{Context, Error, Result};
use crate::layout::Lab;
use crate::sparse_copy;
use crate::state::{Records, Snapshot, VolumeKind};
use crate::store;
use crate::volumes;

/// Takes a snapshot, holding the lab's lock throughout.
///
/// # Errors
/// The name is in use, or the volume is attached and either raw or `force` is not set.
pub fn create(lab: &Lab, wanted: &str, name: &str, force: bool) -> Result<Snapshot> {
    let refused = |message: String| Err(Error::refused(format!("volume-snapshot-create: {message}")));
    volumes::check_display_name("volume-snapshot-create", name)?;
    let lock = lab.lock()?;
    let mut records = Records::load(lab)?;
    let volume = records.volume("volume-snapshot-create", wanted)?.clone();
    if let Some(same) = records.snapshots.iter().find(|other| !name.is_empty() && other.name == name) {
        return refused(format!("snapshot {name} exists already, with id {}", same.id));
    }
    if volume.attachment.is_some() && !force {
        return refused(format!(
            "volume {} is attached; --force True takes a crash-consistent snapshot",
            volume.display_name()
        ));
    }
    if volume.attachment.is_some() && volume.kind == VolumeKind::Raw {
        return refused(format!(
            "volume {} is of type raw and attached, so its writes cannot be suspended; detach it first",
            volume.display_name()
        ));
    }
    let id = Uuid::new_v4();
    let size_gib = volume.size_gib;
    let snapshot = Snapshot { id, name: name.to_owned(), volume: volume.id, size_gib };
    store::freeze(lab, volume.id)?;
    let copied = sparse_copy::copy(&lab.volume_file(volume.id), &lab.snapshot_file(id));
    store::thaw(lab, volume.id)?;
    copied?;
    records.snapshots.push(snapshot.clone());
    records.save(lab, &lock)?;
    Ok(snapshot)
}

/// Deletes a snapshot. Volumes that were created from it are independent and stay.
pub fn delete(lab: &Lab, wanted: &str) -> Result<()> {
    let lock = lab.lock()?;
    let mut records = Records::load(lab)?;
    let id = records.snapshot("volume-snapshot-delete", wanted)?.id;
    records.snapshots.retain(|other| other.id != id);
    records.save(lab, &lock)?;
    let path = lab.snapshot_file(id);
    match fs::remove_file(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        done => done.context(|| format!("remove {}", path.display())),
    }
}
