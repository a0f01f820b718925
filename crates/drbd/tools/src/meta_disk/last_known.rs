//! Reads and writes the .lkbd (last known backing device) files.
//!
//! Upstream: `lk_bdev_save`, `lk_bdev_load`, `lk_bdev_delete`.

use std::io::{self, Seek, SeekFrom};
use std::os::unix::fs::FileExt;
use std::path::Path;

use drbd_format::meta::{LastKnown, Placement, SUPER_BLOCK_BYTES, SuperBlock};
use os::atomic_file::{self, DEFAULT_MODE, Durability};

use super::{open_attached, system_text};

/// Reads a minor's .lkbd file. Returns `None` if it is missing or malformed.
pub fn load(minor: u32) -> Option<LastKnown> {
    let path = LastKnown::file_of(minor);
    let text = std::fs::read_to_string(&path).ok()?;
    let known = LastKnown::parse(&text);
    if known.is_none() {
        eprintln!("lk_bdev_load({path}): parse error");
    }
    known
}

/// Writes a minor's .lkbd file. A failure is only reported on stderr.
pub fn save(minor: u32, known: &LastKnown) {
    let path = LastKnown::file_of(minor);
    let written = std::fs::create_dir_all(LastKnown::DIRECTORY).and_then(|()| {
        atomic_file::replace(path.as_ref(), known.text().as_bytes(), DEFAULT_MODE, Durability::Synced)
    });
    if let Err(error) = written {
        eprintln!("lk_bdev_save({path}) failed: {}", system_text(&error));
    }
}

/// Removes a minor's .lkbd file, because its meta-data was wiped or is not internal.
pub fn remove(minor: u32) {
    let path = LastKnown::file_of(minor);
    match std::fs::remove_file(&path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            eprintln!("lk_bdev_delete({path}) failed: {}", system_text(&error));
        }
        _ => {}
    }
}

/// Records the size and device UUID of an attached disk, without opening it exclusively. The record stays as it is
/// if the disk has grown and the meta-data has not moved yet.
pub fn record_attached(minor: u32, disk: &Path, placement: Placement) {
    if placement != Placement::Internal {
        return remove(minor);
    }
    let found = open_attached(disk).and_then(|mut file| {
        let bytes = file.seek(SeekFrom::End(0))?;
        let offset = placement.super_block_offset_bytes(bytes).map_err(io::Error::other)?;
        let mut block = [0; SUPER_BLOCK_BYTES];
        file.read_exact_at(&mut block, offset)?;
        let device_uuid = SuperBlock::decode(&block).map_err(io::Error::other)?.device_uuid;
        Ok(LastKnown { bytes, path: Some(disk.display().to_string()), device_uuid })
    });
    if let Ok(known) = found {
        save(minor, &known);
    }
}
