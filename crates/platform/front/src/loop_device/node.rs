//! Device nodes that replace each other without a moment in which the name does not exist.

use std::ffi::OsString;
use std::fs::Permissions;
use std::os::unix::fs::{FileTypeExt, MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

use rustix::fs::{CWD, FileType, Mode};

use super::{LoopError, failed};

/// No driver can have this number, so opening such a node fails with ENXIO.
const NO_DEVICE: u64 = 0;

/// Mode and group of a disk's node by udev's default rules.
const MODE: u32 = 0o660;
const GROUP: &str = "disk";

/// Puts a block device node at `node` that cannot be opened, in place of another block device's node if there is one. Without
/// it, a program that writes to the name would create a plain file.
///
/// # Errors
/// `Taken` where something else has the name; from mknod(2) and rename(2).
pub fn reserve_node(node: &Path) -> Result<(), LoopError> {
    let staged = Staged::beside(node)?;
    staged.make(NO_DEVICE)?;
    staged.rename_to(node)
}

/// Whether `node` was made by [`reserve_node`].
pub fn is_reserved_node(node: &Path) -> bool {
    node.symlink_metadata()
        .is_ok_and(|found| found.file_type().is_block_device() && found.rdev() == NO_DEVICE)
}

/// A node under a hidden name, removed again unless it was renamed.
pub(super) struct Staged(PathBuf);

impl Staged {
    /// For a node that is to become `node`.
    pub(super) fn beside(node: &Path) -> Result<Self, LoopError> {
        if node.symlink_metadata().is_ok_and(|found| !found.file_type().is_block_device()) {
            return Err(LoopError::Taken { node: node.to_owned() });
        }
        let mut name = OsString::from(".");
        name.push(node.file_name().unwrap_or_default());
        name.push(format!(".{}", std::process::id()));
        Ok(Self(node.with_file_name(name)))
    }

    pub(super) fn path(&self) -> &Path {
        &self.0
    }

    pub(super) fn make(&self, device: u64) -> Result<(), LoopError> {
        drop(std::fs::remove_file(&self.0));
        rustix::fs::mknodat(CWD, &self.0, FileType::BlockDevice, Mode::RUSR | Mode::WUSR, device)
            .map_err(|e| failed("make the device node", &self.0)(e.into()))?;
        // Without the group, or the right to change it, the node keeps its owner's.
        drop(std::os::unix::fs::chown(&self.0, None, disk_group()));
        std::fs::set_permissions(&self.0, Permissions::from_mode(MODE))
            .map_err(failed("set the mode of", &self.0))
    }

    pub(super) fn rename_to(&self, node: &Path) -> Result<(), LoopError> {
        std::fs::rename(&self.0, node).map_err(failed("name the device", node))
    }
}

impl Drop for Staged {
    fn drop(&mut self) {
        drop(std::fs::remove_file(&self.0));
    }
}

/// From the local file only: a failover must not wait for a directory service.
fn disk_group() -> Option<u32> {
    let groups: Vec<u8> = std::fs::read("/etc/group").ok()?;
    String::from_utf8_lossy(&groups).lines().find_map(|line| {
        let mut fields = line.split(':');
        fields.next().filter(|&name| name == GROUP)?;
        fields.nth(1)?.parse().ok()
    })
}
