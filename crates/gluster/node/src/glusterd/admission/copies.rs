//! Recognizes a copy of a brick that was made without its hard links or its xattrs. Such a copy cannot be served or healed.

use std::os::unix::fs::MetadataExt;
use std::path::Path;

use gluster_format::brick::{GFID, INTERNAL_DIR, handle};
use serde::{Deserialize, Serialize};

/// How many names are looked at.
const SAMPLE_MAX: usize = 200;

#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Omission {
    HardLinks,
    Xattrs,
}

fn gfid_of(path: &Path) -> Option<[u8; 16]> {
    let mut gfid = [0_u8; 16];
    (rustix::fs::lgetxattr(path, GFID, &mut gfid) == Ok(gfid.len())).then_some(gfid)
}

/// `root` must have been served as a brick. One sound file acquits it, because single files can have been tampered with.
pub(super) fn omission(root: &Path) -> Option<Omission> {
    let entries = walkdir::WalkDir::new(root).into_iter();
    let sample = entries
        .filter_entry(|entry| entry.depth() != 1 || entry.file_name() != INTERNAL_DIR)
        .take(SAMPLE_MAX);
    let mut found = None;
    for file in sample.flatten().filter(|entry| entry.file_type().is_file()) {
        let Some(gfid) = gfid_of(file.path()) else {
            found = found.or(gfid_of(root).is_none().then_some(Omission::Xattrs));
            continue;
        };
        // A brick creates a handle that is missing.
        match (file.path().symlink_metadata(), root.join(handle(&gfid)).symlink_metadata()) {
            (Ok(named), Ok(handled)) if named.ino() != handled.ino() => found = Some(Omission::HardLinks),
            _ => return None,
        }
    }
    found
}
