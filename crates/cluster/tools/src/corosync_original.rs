//! Corosync's own tools, for clusters whose membership Corosync provides.

use std::path::PathBuf;

use cluster_api::membership::Status;

/// The endings of a tool's name, also while it is diverted.
const SUFFIXES: [&str; 3] = ["", ".distrib", ".distrib-sbin"];

/// The original of `program`, if Corosync is running and the cluster daemon, if any, follows it.
pub fn find(program: &str, status: Option<&Status>) -> Option<PathBuf> {
    let mut paths = SUFFIXES.iter().map(|suffix| PathBuf::from(format!("/usr/sbin/{program}{suffix}")));
    let original = paths.find(|path| path.symlink_metadata().is_ok_and(|file| file.is_file()));
    original.filter(|_| status.is_none_or(|status| status.is_on_corosync) && is_corosync_running())
}

/// Corosync's services listen on abstract sockets.
fn is_corosync_running() -> bool {
    std::fs::read("/proc/net/unix").is_ok_and(|sockets| String::from_utf8_lossy(&sockets).contains(" @cmap"))
}
