//! `gluster`, joined with the lint check that precedes an adoption.

use std::ffi::OsString;
use std::process::ExitCode;

pub fn gluster(args: Vec<OsString>) -> ExitCode {
    gluster_tools::gluster(args, adoption_obstacles)
}

/// Runs the checks of `lockstep lint --takeover`. Ignores unreadable files: only root can read the store, and
/// `glusterd` checks it anyway.
fn adoption_obstacles() -> Option<String> {
    Some(lint::takeover::require(lint::Product::Gluster).err()?.without_unreadable()?.to_string())
}
