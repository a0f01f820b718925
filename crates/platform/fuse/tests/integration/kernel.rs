//! A mount in the real kernel, for tests.

use std::path::Path;

use fuse::{Device, Mount, MountFlags};

/// Whether this machine can mount a FUSE file system. If not, prints why `test` is skipped.
pub fn can_mount(test: &str) -> bool {
    let reason = if !rustix::process::geteuid().is_root() {
        "not root"
    } else if !Path::new("/dev/fuse").exists() {
        "no /dev/fuse"
    } else {
        return true;
    };
    eprintln!("skip {test}: {reason}");
    false
}

/// Mounts a FUSE file system on `directory` without answering INIT.
pub fn attach(directory: &Path, default_permissions: bool) -> Device {
    let mount = Mount {
        source: "test",
        subtype: "lockstep",
        block_bytes: None,
        flags: MountFlags::NOSUID | MountFlags::NODEV,
        root_mode: 0o040_755,
        user: 0,
        group: 0,
        allow_other: false,
        default_permissions,
        max_read_bytes: None,
    };
    mount.attach(directory).unwrap()
}
