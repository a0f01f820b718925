//! A mount's verdict on its own health, and how other programs read it.

use std::path::Path;

use gluster_client::Health;
use rustix::io::Errno;

use crate::volfile::Findings;

/// The virtual xattr that a mount answers from its own state. The kernel checks no permissions for
/// `system.*`, so it does not first fetch the inode's attributes from the bricks.
pub const XATTR: &str = "system.lockstep.health";

pub const HEALTHY: &str = "healthy";

/// The largest xattr value (`XATTR_SIZE_MAX`).
const VALUE_BYTES_MAX: usize = 64 << 10;

/// Returns `healthy`, or `degraded:` and the reason. A GlusterFS mount reports this text as the value of the
/// virtual xattr [`XATTR`].
pub fn of(health: Health<'_>, findings: &Findings) -> String {
    if let Some(why) = findings.objection() {
        return format!("degraded: I/O fails because {why}");
    }
    match health.unavailable_subvolumes() {
        names if names.is_empty() => HEALTHY.to_owned(),
        names => format!("degraded: too few bricks of {}", names.join(", ")),
    }
}

/// Why the mount that contains `directory` cannot serve its volume, or `None` if it can. No brick is called.
///
/// # Errors
/// ENOTCONN if the mount's daemon is gone.
pub fn degradation(directory: &Path) -> Result<Option<String>, Errno> {
    let mut value = vec![0; VALUE_BYTES_MAX];
    let bytes = rustix::fs::getxattr(directory, XATTR, &mut value[..])?;
    Ok(Some(String::from_utf8_lossy(&value[..bytes]).into_owned()).filter(|verdict| verdict != HEALTHY))
}
