//! A server's /dev.

use std::fs;
use std::os::unix::fs::{FileTypeExt, MetadataExt, PermissionsExt, symlink};
use std::path::Path;

use rustix::fs::{CWD, FileType, Mode, makedev, mknodat};

use super::mkdir;
use crate::error::{Context, Result};

/// The name, major and minor number of the character devices in every server.
const CHARACTER_DEVICES: &[(&str, u32, u32)] =
    &[("null", 1, 3), ("zero", 1, 5), ("full", 1, 7), ("random", 1, 8), ("urandom", 1, 9), ("tty", 5, 0)];

/// The device nodes that are copied from the host if it has them.
const HOST_DEVICES: &[&str] = &["fuse", "loop-control", "net/tun", "ublk-control"];

/// The number of loop device nodes in a server, for its own mounts and for block devices served in user
/// space.
const LOOP_DEVICES: u32 = 256;

/// Creates a device node, replacing any other file of that name. An identical block device node is kept.
pub fn make_node(path: &Path, kind: FileType, device: (u32, u32), mode: u32) -> Result<()> {
    if let Ok(existing) = fs::symlink_metadata(path) {
        if existing.rdev() == makedev(device.0, device.1) && existing.file_type().is_block_device() {
            return Ok(());
        }
        fs::remove_file(path).context(|| format!("replace {}", path.display()))?;
    }
    mknodat(CWD, path, kind, Mode::from_raw_mode(mode), makedev(device.0, device.1))
        .context(|| format!("make {}", path.display()))?;
    // mknod applied the umask to the mode.
    fs::set_permissions(path, fs::Permissions::from_mode(mode))
        .context(|| format!("chmod {}", path.display()))
}

/// Creates the standard device nodes and symlinks in /dev of a test lab container whose root directory is
/// `root`.
pub fn create_devices(root: &Path) -> Result<()> {
    let dev = root.join("dev");
    for &(name, major, minor) in CHARACTER_DEVICES {
        make_node(&dev.join(name), FileType::CharacterDevice, (major, minor), 0o666)?;
    }
    for name in HOST_DEVICES {
        let Ok(host) = fs::metadata(Path::new("/dev").join(name)) else { continue };
        let path = dev.join(name);
        mkdir(path.parent().unwrap_or(&dev))?;
        let device = (rustix::fs::major(host.rdev()), rustix::fs::minor(host.rdev()));
        make_node(&path, FileType::CharacterDevice, device, host.mode() & 0o777)?;
    }
    for index in 0..LOOP_DEVICES {
        make_node(&dev.join(format!("loop{index}")), FileType::BlockDevice, (7, index), 0o660)?;
    }
    let links = [
        ("pts/ptmx", "ptmx"),
        ("/proc/self/fd", "fd"),
        ("/proc/self/fd/0", "stdin"),
        ("/proc/self/fd/1", "stdout"),
        ("/proc/self/fd/2", "stderr"),
    ];
    links.iter().try_for_each(|(to, name)| {
        symlink(to, dev.join(name)).context(|| format!("link {name} in the server's /dev"))
    })
}
