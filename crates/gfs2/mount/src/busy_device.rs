//! Tells a device that is mounted from one whose last user is only about to release it.

use std::fs::File;
use std::io;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::Path;
use std::time::{Duration, Instant};

use block::mountinfo;
use rustix::fs::{major, minor};
use rustix::io::Errno;

/// A claim can outlast an unmount or a failed mount: until its worker has exited, or until another mount namespace has
/// dropped its copy of the mount.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_INTERVAL: Duration = Duration::from_millis(20);

#[derive(Debug, thiserror::Error)]
pub enum MountedError {
    #[error("the file system mounted on {0} has lost its daemon; unmount it first")]
    Dead(String),
    #[error("the device is in use: it is mounted on {0}")]
    Other(String),
}

/// For a device that no daemon serves. Unlike stat(2), the mount table does not depend on what the kernel has cached.
pub fn ensure_unmounted(device: &Path) -> Result<(), MountedError> {
    let Ok(number) = device.metadata().map(|found| found.rdev()) else { return Ok(()) };
    let mounts = mountinfo::own().unwrap_or_default();
    let Some(mount) = mounts.into_iter().find(|mount| mount.device == (major(number), minor(number))) else {
        return Ok(());
    };
    match rustix::fs::statfs(&mount.point) {
        Err(Errno::NOTCONN | Errno::CONNABORTED) => Err(MountedError::Dead(mount.point)),
        _ => Err(MountedError::Other(mount.point)),
    }
}

/// Claims the device with `O_EXCL` for as long as the file is open, and waits a while for an earlier claim to end.
pub fn claim(device: &Path) -> io::Result<File> {
    let deadline = Instant::now() + RELEASE_TIMEOUT;
    loop {
        match File::options().read(true).custom_flags(libc::O_EXCL).open(device) {
            Err(why) if why.kind() == io::ErrorKind::ResourceBusy && Instant::now() < deadline => {
                std::thread::sleep(RETRY_INTERVAL);
            }
            result => return result,
        }
    }
}
