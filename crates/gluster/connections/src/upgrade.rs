//! Asks a running mount to replace its worker.

use std::fs::File;
use std::io;
use std::path::Path;

use block::mountinfo::{self};
use rustix::io::Errno;
use rustix::ioctl::{NoArg, ioctl};

/// The ioctl(2) on a mount's directory that replaces its daemon. It returns when the successor serves requests.
pub const UPGRADE: u32 = rustix::ioctl::opcode::none(b'L', 0xe0);

/// Why `--upgrade` cannot replace a mount's daemon. The caller adds the mount point to the message.
#[derive(Debug, thiserror::Error)]
pub enum UpgradeError {
    #[error("{0}")]
    Open(io::Error),
    #[error("no GlusterFS volume is mounted there")]
    NotMounted,
    #[error("it is not mounted by Lockstep")]
    ForeignMount,
    #[error(
        "a mount that release 0.3.0 made with io_uring cannot be upgraded; unmount it and mount it again"
    )]
    NotRestartable,
    #[error(transparent)]
    Obsolete(#[from] os::release::ObsoleteRelease),
    #[error("{0}")]
    Refused(Errno),
}

/// Makes the GlusterFS mount at `directory` replace the process that serves its FUSE requests with one that
/// runs the currently installed program.
///
/// # Errors
/// If that is not a restartable mount of Lockstep.
pub fn upgrade(directory: &Path) -> Result<(), UpgradeError> {
    let root = File::open(directory).map_err(UpgradeError::Open)?;
    if !is_mounted(directory) {
        return Err(UpgradeError::NotMounted);
    }
    os::release::require_supported_release()?;
    // A daemon of release 0.3.0 answers this only when the bricks have all changes of names that it has deferred. The
    // request below would give them just five seconds. The answer itself does not matter.
    let _ = rustix::fs::fstatfs(&root);
    // SAFETY: the request has no argument.
    unsafe { ioctl(&root, NoArg::<UPGRADE>::new()) }.map_err(|errno| match errno {
        Errno::NOTTY | Errno::NOSYS => UpgradeError::ForeignMount,
        Errno::OPNOTSUPP => UpgradeError::NotRestartable,
        errno => UpgradeError::Refused(errno),
    })
}

/// Whether a GlusterFS volume is mounted on `directory`.
pub fn is_mounted(directory: &Path) -> bool {
    let Ok(directory) = std::fs::canonicalize(directory) else { return false };
    let mounts = mountinfo::own().unwrap_or_default();
    mounts.iter().any(|mount| Path::new(&mount.point) == directory && mount.kind == "fuse.glusterfs")
}
