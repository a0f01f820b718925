//! Mounts a file system at one more directory, if this node has it mounted already.

use std::ffi::CString;
use std::fs::{File, TryLockError};
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::time::Duration;

use control::Client;
use gfs2_fs::admin::Reply;
use rustix::io::Errno;

use crate::admin::socket_of_device;
use crate::options::MountRequest;
use crate::remount::ControlRequest;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug, thiserror::Error)]
pub enum SecondMountError {
    #[error(
        "it is already mounted on this directory, or elsewhere with another choice of `ro` or `rw`; for a read-only view of a writable mount, use `mount --bind -o ro`"
    )]
    Conflict,
    #[error("it is already mounted, and cannot be mounted again: {0}; use `mount --bind`")]
    Kernel(io::Error),
}

/// Waits for other helpers that are mounting `device`, as systemd starts them for two lines of fstab. Later ones wait
/// until the result is dropped. Without the lock, one of two simultaneous mounts finds the device in use.
pub fn lock_device(device: &Path, report_wait: impl FnOnce(&str)) -> Option<File> {
    let path = socket_of_device(device).ok()?.with_extension("mounting");
    control::create_socket_directory(path.parent()?).ok()?;
    let file = File::options().create(true).append(true).mode(0o600).open(path).ok()?;
    if let Err(TryLockError::WouldBlock) = file.try_lock() {
        report_wait("for another mount of this device");
        file.lock().ok()?;
    }
    Some(file)
}

/// Joins the device's existing mount, and passes a warning about options without effect to `warn`. Returns false if no
/// daemon serves the device.
pub fn attach(request: &MountRequest, warn: impl FnOnce(&str)) -> Result<bool, SecondMountError> {
    // The kernel would also hand out the mount of another FUSE file system, or one that has lost its daemon.
    let socket = socket_of_device(&request.device);
    let Ok(mut daemon) = socket.and_then(|socket| Client::connect(&socket, CONNECT_TIMEOUT)) else {
        return Ok(false);
    };
    if let Err(why) = share_superblock(request) {
        return match Errno::from_io_error(&why) {
            // The daemon is exiting after the last unmount.
            Some(Errno::INVAL) => Ok(false),
            Some(Errno::BUSY) => Err(SecondMountError::Conflict),
            _ => Err(SecondMountError::Kernel(why)),
        };
    }
    match daemon.call(&ControlRequest::SecondMount { second_mount: request.option_string.clone() }) {
        Ok(Reply::Refused(why)) => warn(&why),
        Ok(_) => {}
        Err(why) => warn(&format!("the options of its first mount apply, and cannot be compared: {why}")),
    }
    Ok(true)
}

/// Without `fd=`, the kernel cannot create a FUSE superblock: it uses the device's existing one, or fails with EINVAL.
fn share_superblock(request: &MountRequest) -> io::Result<()> {
    let labels = CString::new(request.labels.join(","))?;
    Ok(rustix::mount::mount(
        &request.device,
        &request.directory,
        "fuseblk",
        request.flags,
        labels.as_c_str(),
    )?)
}
