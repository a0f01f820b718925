//! Records the last known size of a minor's disk, so that internal meta-data can be found after the disk has
//! grown while detached.
//!
//! Upstream: `struct bdev_info`, `lk_bdev_save`, `lk_bdev_load`, `lk_bdev_delete`;
//! /var/lib/drbd/drbd-minor-N.lkbd.

use std::fs::File;
use std::io::{self, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};

use drbd_format::meta::{Placement, SUPER_BLOCK_BYTES, SuperBlock};

use super::system_text;

/// The directory of the .lkbd files, shared with drbd-utils.
const DIRECTORY: &str = "/var/lib/drbd";

/// The contents of a minor's .lkbd file: the last known properties of its disk.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct LastKnown {
    /// The size that the disk had when it was last seen.
    pub bytes: u64,
    /// The disk's path, or `None` if the .lkbd file was truncated before that field.
    pub path: Option<PathBuf>,
    /// The device UUID, or 0 if unknown.
    pub device_uuid: u64,
}

fn path_of(minor: u32) -> PathBuf {
    Path::new(DIRECTORY).join(format!("drbd-minor-{minor}.lkbd"))
}

impl LastKnown {
    /// Parses `BYTES<tab>PATH` and an optional second line with the UUID. A truncated file yields the fields
    /// that are present.
    pub fn parse(text: &str) -> Option<Self> {
        let mut lines = text.lines();
        let mut words = lines.next()?.split_whitespace();
        let bytes = words.next()?.parse().ok()?;
        let path = words.next().map(PathBuf::from);
        let uuid = lines.next().and_then(|line| line.strip_prefix("uuid:"));
        let device_uuid = uuid.and_then(|uuid| u64::from_str_radix(uuid.trim(), 16).ok()).unwrap_or(0);
        Some(Self { bytes, path, device_uuid })
    }

    /// Formats the file's contents as drbdmeta does.
    pub fn text(&self) -> String {
        let path = self.path.as_deref().map_or_else(String::new, |path| path.display().to_string());
        let mut text = format!("{}\t{path}\n", self.bytes);
        if self.device_uuid != 0 {
            text += &format!("uuid:\t{:016X}\n", self.device_uuid);
        }
        text
    }

    /// Reads a minor's .lkbd (last known backing device) file. Returns `None` if it is missing or malformed.
    pub fn load(minor: u32) -> Option<Self> {
        let path = path_of(minor);
        let text = std::fs::read_to_string(&path).ok()?;
        let known = Self::parse(&text);
        if known.is_none() {
            eprintln!("lk_bdev_load({}): parse error", path.display());
        }
        known
    }

    /// Writes a minor's .lkbd (last known backing device) file. A failure is only reported on stderr.
    pub fn save(&self, minor: u32) {
        let path = path_of(minor);
        let written =
            std::fs::create_dir_all(DIRECTORY).and_then(|()| File::create(&path)).and_then(|mut file| {
                file.write_all(self.text().as_bytes())?;
                file.sync_all()
            });
        if let Err(error) = written {
            eprintln!("lk_bdev_save({}) failed: {}", path.display(), system_text(&error));
        }
    }

    /// Removes a minor's .lkbd (last known backing device) file, because its meta-data was wiped or is not
    /// internal.
    pub fn remove(minor: u32) {
        let path = path_of(minor);
        match std::fs::remove_file(&path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                eprintln!("lk_bdev_delete({}) failed: {}", path.display(), system_text(&error));
            }
            _ => {}
        }
    }

    /// Saves the size and device UUID of an attached disk in the minor's .lkbd (last known backing device)
    /// file, without opening the disk exclusively. Removes that file instead if the meta-data is not
    /// internal.
    pub fn record_attached(minor: u32, disk: &Path, placement: Placement) {
        if placement != Placement::Internal {
            return Self::remove(minor);
        }
        let found = File::open(disk).and_then(|mut file| {
            let bytes = file.seek(SeekFrom::End(0))?;
            let offset = placement.super_block_offset_bytes(bytes).map_err(io::Error::other)?;
            let mut block = [0; SUPER_BLOCK_BYTES];
            std::os::unix::fs::FileExt::read_exact_at(&file, &mut block, offset)?;
            Ok((bytes, SuperBlock::decode(&block).map_or(0, |block| block.device_uuid)))
        });
        if let Ok((bytes, device_uuid)) = found {
            Self { bytes, path: Some(disk.to_owned()), device_uuid }.save(minor);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::LastKnown;

    /// The contents of a .lkbd file that upstream's drbdmeta 9.22 wrote.
    const THEIRS: &str = "67108864\t/dev/loop0\nuuid:\t123456789ABCDEF0\n";

    #[test]
    fn file_format_matches_drbdmeta() {
        let known = LastKnown::parse(THEIRS).unwrap();
        assert_eq!((known.bytes, known.device_uuid), (64 << 20, 0x1234_5678_9abc_def0));
        assert_eq!(known.text(), THEIRS);
        let cut = LastKnown::parse("67108864").unwrap();
        assert_eq!((cut.bytes, cut.path, cut.device_uuid), (64 << 20, None, 0));
        assert_eq!(LastKnown::parse("nonsense"), None);
    }
}
