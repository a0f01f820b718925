//! Creates and replaces device nodes atomically, so that the name always exists.

use std::ffi::OsString;
use std::fs::{File, Permissions};
use std::os::unix::fs::{FileTypeExt, MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

use rustix::fs::{CWD, FileType, Mode};

use crate::extent::Access;
use crate::loop_device::{LoopError, failed};

/// A device number that no driver can have, so opening a node with it fails with `ENXIO`.
const NO_DEVICE: u64 = 0;

/// The permissions that udev's default rules give to a disk's device node.
const MODE: u32 = 0o660;
const GROUP: &str = "disk";

/// Creates a placeholder block device node that cannot be opened, replacing any block device node at `node`.
/// Without it, a program that writes to the name would create a regular file.
///
/// # Errors
/// `NodeOccupied` if something else has the name; otherwise from mknod(2) and rename(2).
pub fn reserve_node(node: &Path) -> Result<(), LoopError> {
    make_node(node, NO_DEVICE)
}

/// Creates a node for the block device with the number `device`, replacing any block device node at `node`.
pub fn make_node(node: &Path, device: u64) -> Result<(), LoopError> {
    let staged = StagedNode::beside(node)?;
    staged.make(device)?;
    staged.rename_to(node)
}

/// Opens the block device with the number `device` for reading, through a temporary node beside `node`.
pub fn open_unnamed(node: &Path, device: u64) -> Result<File, LoopError> {
    StagedNode::beside(node)?.open(FileType::BlockDevice, device, Access::ReadOnly)
}

/// Whether `node` was made by [`reserve_node`].
pub fn is_reserved_node(node: &Path) -> bool {
    node.symlink_metadata()
        .is_ok_and(|found| found.file_type().is_block_device() && found.rdev() == NO_DEVICE)
}

/// A device node under a hidden temporary name. It is removed on drop unless it was renamed.
pub(crate) struct StagedNode(PathBuf);

impl StagedNode {
    /// Chooses a hidden temporary name in the directory of `node`, under which a block device node can be
    /// created and then renamed to `node`. Fails if `node` exists and is not a block device.
    pub(crate) fn beside(node: &Path) -> Result<Self, LoopError> {
        if node.symlink_metadata().is_ok_and(|found| !found.file_type().is_block_device()) {
            return Err(LoopError::NodeOccupied { node: node.to_owned() });
        }
        let mut name = OsString::from(".");
        name.push(node.file_name().unwrap_or_default());
        name.push(format!(".{}", std::process::id()));
        Ok(Self(node.with_file_name(name)))
    }

    pub(crate) fn path(&self) -> &Path {
        &self.0
    }

    fn make_private(&self, kind: FileType, device: u64) -> Result<(), LoopError> {
        drop(std::fs::remove_file(&self.0));
        rustix::fs::mknodat(CWD, &self.0, kind, Mode::RUSR | Mode::WUSR, device)
            .map_err(|e| failed("make the device node", &self.0)(e.into()))
    }

    /// Opens a device by its number, because a container's /dev lacks the kernel's node.
    pub(crate) fn open(self, kind: FileType, device: u64, access: Access) -> Result<File, LoopError> {
        self.make_private(kind, device)?;
        let writes = access == Access::ReadWrite;
        File::options().read(true).write(writes).open(&self.0).map_err(failed("open", &self.0))
    }

    pub(crate) fn make(&self, device: u64) -> Result<(), LoopError> {
        self.make_private(FileType::BlockDevice, device)?;
        // If the group does not exist or chown is not permitted, the node keeps its creator's group.
        drop(std::os::unix::fs::chown(&self.0, None, disk_group()));
        std::fs::set_permissions(&self.0, Permissions::from_mode(MODE))
            .map_err(failed("set the mode of", &self.0))
    }

    pub(crate) fn rename_to(&self, node: &Path) -> Result<(), LoopError> {
        std::fs::rename(&self.0, node).map_err(failed("rename the device node to", node))
    }
}

impl Drop for StagedNode {
    fn drop(&mut self) {
        drop(std::fs::remove_file(&self.0));
    }
}

/// The id of the `disk` group. Reads /etc/group directly, because a failover must not wait for a directory
/// service.
fn disk_group() -> Option<u32> {
    let groups = std::fs::read("/etc/group").ok()?;
    String::from_utf8_lossy(&groups).lines().find_map(|line| {
        let mut fields = line.split(':');
        fields.next().filter(|&name| name == GROUP)?;
        fields.nth(1)?.parse().ok()
    })
}
