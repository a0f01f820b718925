//! The NBD wire format, and a client that uses an export on a Unix socket as a disk.
//!
//! The server is one of the block device frontends, in the `front` crate.
//!
//! [`proto`] defines the messages for both sides. [`NbdDisk`] is a `block::Device`: each call blocks its thread
//! until the server has replied.
//!
//! *Invariant:* a connection carries one request at a time. If it breaks, that request is resent on a new one a
//! limited number of times, so that callers survive a restart of the server's worker.

#![forbid(unsafe_code)]

mod client;
pub mod proto;

use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};

pub use client::NbdDisk;

/// The longest READ or WRITE that Lockstep's server accepts. It advertises this as the maximum block size.
pub const PAYLOAD_BYTES_MAX: u32 = 1 << 20;

/// The path of the NBD socket of the device that a `FuseFile` serves as `file`. It lies next to the mount
/// point.
pub fn socket_beside(file: &Path) -> PathBuf {
    let socket = file.with_extension("nbd");
    file.parent().unwrap_or(file).with_file_name(socket.file_name().unwrap_or_default())
}

/// The symlink to the NBD socket of a device that has no backing file to be recognised by. It lies among the
/// `sockets`, and has the device's `name` in /sys/block.
pub fn socket_link(sockets: &Path, name: impl AsRef<Path>) -> PathBuf {
    sockets.join(name).with_extension("nbd")
}

/// Finds the NBD socket of a block device. Returns `None` unless it is a loop device on one of Lockstep's
/// FUSE files, or has a [`socket_link`].
pub fn socket_of(device: &Path, sockets: &Path) -> Option<PathBuf> {
    let number = device.metadata().ok()?.rdev();
    let major = rustix::fs::major(number);
    let minor = rustix::fs::minor(number);
    let sysfs: PathBuf = format!("/sys/dev/block/{major}:{minor}").into();
    let socket = match std::fs::read_to_string(sysfs.join("loop/backing_file")) {
        Ok(file) => socket_beside(Path::new(file.trim_end_matches('\n'))),
        Err(_) => socket_link(sockets, sysfs.read_link().ok()?.file_name()?).read_link().ok()?,
    };
    socket.symlink_metadata().is_ok_and(|found| found.file_type().is_socket()).then_some(socket)
}
