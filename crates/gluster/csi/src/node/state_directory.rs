//! The layout of the node plug-in's directory, which has the same path in its container and on the node.
//!
//! The daemons of an earlier release run from it, so it must stay as it is.

use std::io;
use std::path::{Path, PathBuf};

#[derive(Clone)]
pub struct StateDirectory(PathBuf);

/// The directory of one shared mount. A process that mounts, unmounts or upgrades it holds an flock on it.
pub struct MountDirectory(PathBuf);

impl StateDirectory {
    pub fn new(path: &Path) -> Self {
        Self(path.to_owned())
    }

    pub fn path(&self) -> &Path {
        &self.0
    }

    /// What the daemons have of the plug-in's container: its program, libraries and settings.
    pub fn daemon_files(&self) -> PathBuf {
        self.0.join("files")
    }

    pub fn mounts(&self) -> PathBuf {
        self.0.join("mounts")
    }

    pub fn mount_names(&self) -> io::Result<Vec<String>> {
        let entries = std::fs::read_dir(self.mounts())?;
        entries.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned())).collect()
    }

    pub fn mount(&self, name: &str) -> MountDirectory {
        MountDirectory(self.mounts().join(name))
    }
}

impl MountDirectory {
    pub fn path(&self) -> &Path {
        &self.0
    }

    pub fn mount_point(&self) -> PathBuf {
        self.0.join("volume")
    }

    /// A file that exists while the mount's worker may run an earlier program.
    pub fn outdated_mark(&self) -> PathBuf {
        self.0.join("outdated")
    }
}
