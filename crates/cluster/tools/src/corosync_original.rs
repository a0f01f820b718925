//! Corosync's own tools, for clusters whose membership Corosync provides.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::Command;

use cluster_api::membership::Status;

/// The beginnings and endings of a tool's name, also while it is diverted.
const AFFIXES: [(&str, &str); 4] = [("", ""), ("", ".distrib"), ("", ".distrib-sbin"), (".", ".distrib")];

/// The original of `program`, if Corosync is running and the cluster daemon, if any, follows it.
pub fn find(program: &str, status: Option<&Status>) -> Option<PathBuf> {
    let mut paths = AFFIXES.iter().map(|(dot, end)| PathBuf::from(format!("/usr/sbin/{dot}{program}{end}")));
    let original = paths.find(|path| path.symlink_metadata().is_ok_and(|file| file.is_file()));
    original.filter(|_| status.is_none_or(|status| status.is_on_corosync) && is_corosync_running())
}

/// Runs an original, and returns its exit status.
pub fn run(original: &Path, args: &[OsString]) -> std::io::Result<u8> {
    let ran = Command::new(original).args(args).status()?;
    Ok(ran.code().and_then(|code| u8::try_from(code).ok()).unwrap_or(1))
}

/// Corosync's services listen on abstract sockets.
fn is_corosync_running() -> bool {
    std::fs::read("/proc/net/unix").is_ok_and(|sockets| String::from_utf8_lossy(&sockets).contains(" @cmap"))
}
