//! Notices when a brick's file system is mounted late. One on iSCSI or DRBD is mounted only after `glusterd` has started.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// Watches the path of a brick that was not there.
///
/// Only another file system counts. A volume id that appears on the same one may belong to a copy that is not complete.
pub struct AbsentBrick {
    path: PathBuf,
    device: Option<u64>,
}

impl AbsentBrick {
    /// Call it before looking for the brick, so that no mount is missed.
    pub fn watch(path: &Path) -> Self {
        Self { path: path.to_owned(), device: device_of(path) }
    }

    /// Whether the path has come to lie on another file system since the last call.
    pub fn has_moved(&mut self) -> bool {
        let device = device_of(&self.path);
        std::mem::replace(&mut self.device, device) != device
    }
}

fn device_of(path: &Path) -> Option<u64> {
    path.ancestors().find_map(|directory| directory.metadata().ok()).map(|found| found.dev())
}

#[cfg(test)]
mod tests {
    use super::AbsentBrick;

    #[test]
    fn only_another_file_system_counts_and_only_once() {
        let top = tempfile::tempdir().unwrap();
        let disk = top.path().join("disk");
        let mut brick = AbsentBrick::watch(&disk.join("brick"));
        std::fs::create_dir_all(disk.join("brick")).unwrap();
        assert!(!brick.has_moved());
        std::fs::remove_dir_all(&disk).unwrap();
        std::os::unix::fs::symlink("/proc", &disk).unwrap();
        assert_eq!([brick.has_moved(), brick.has_moved()], [true, false]);
    }
}
