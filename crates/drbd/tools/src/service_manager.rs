//! Starts the daemon through systemd where possible. As a child of a login session, it would be killed with
//! that session.

use std::path::Path;
use std::process::{Command, ExitStatus, Stdio};

/// The daemon's systemd unit.
pub const UNIT: &str = "lockstep-drbd.service";

/// Exit status of `systemctl start` for a unit that does not exist (systemctl(1)).
const UNIT_NOT_FOUND: i32 = 5;

/// systemd knows the unit but could not start it.
#[derive(Debug, thiserror::Error)]
#[error("`systemctl start {UNIT}` failed with {status}: {stderr}")]
pub struct UnitFailed {
    status: ExitStatus,
    stderr: String,
}

/// Starts the daemon's unit and waits until it is ready. Returns false if systemd is not running, lacks the
/// unit, or `LOCKSTEP_RUN` selects another runtime directory.
///
/// # Errors
/// If the unit fails to start.
pub fn start() -> Result<bool, UnitFailed> {
    // The test of sd_booted(3).
    if !Path::new("/run/systemd/system").is_dir() || std::env::var_os("LOCKSTEP_RUN").is_some() {
        return Ok(false);
    }
    let started = Command::new("systemctl").args(["start", UNIT]).stdin(Stdio::null()).output();
    let Ok(output) = started else { return Ok(false) };
    match output.status.code() {
        Some(0) => Ok(true),
        Some(UNIT_NOT_FOUND) => Ok(false),
        _ => Err(UnitFailed {
            status: output.status,
            stderr: String::from_utf8_lossy(&output.stderr).trim_end().to_owned(),
        }),
    }
}

/// Whether systemd is still booting the system.
pub fn is_booting() -> bool {
    let state = Command::new("systemctl").arg("is-system-running").stdin(Stdio::null()).output();
    state.is_ok_and(|state| state.stdout == b"starting\n")
}
