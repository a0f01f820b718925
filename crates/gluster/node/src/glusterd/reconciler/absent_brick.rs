//! Notices when a brick's file system is mounted late. One on iSCSI or DRBD is mounted only after `glusterd` has started.

use std::path::{Path, PathBuf};

use crate::glusterd::host::Host;

/// Watches the path of a brick that was not there.
///
/// Only another file system counts. A volume id that appears on the same one may belong to a copy that is not complete.
pub struct AbsentBrick {
    path: PathBuf,
    device: Option<u64>,
}

impl AbsentBrick {
    /// Call it before looking for the brick, so that no mount is missed.
    pub fn watch(host: &dyn Host, path: &Path) -> Self {
        Self { path: path.to_owned(), device: host.device_of(path) }
    }

    /// Whether the path has come to lie on another file system since the last call.
    pub fn has_moved(&mut self, host: &dyn Host) -> bool {
        let device = host.device_of(&self.path);
        std::mem::replace(&mut self.device, device) != device
    }
}

#[cfg(test)]
mod tests {
    use super::AbsentBrick;
    use crate::glusterd::host::System;

    #[test]
    fn only_another_file_system_counts_and_only_once() {
        let top = tempfile::tempdir().unwrap();
        let disk = top.path().join("disk");
        let mut brick = AbsentBrick::watch(&System, &disk.join("brick"));
        std::fs::create_dir_all(disk.join("brick")).unwrap();
        assert!(!brick.has_moved(&System));
        std::fs::remove_dir_all(&disk).unwrap();
        std::os::unix::fs::symlink("/proc", &disk).unwrap();
        assert_eq!([brick.has_moved(&System), brick.has_moved(&System)], [true, false]);
    }
}
