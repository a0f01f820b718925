//! Finds running processes of releases whose state this one cannot take over.
//!
//! A supervisor is never replaced, so its executable also tells which release has made a mount.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;

/// What releases 0.1.0 and 0.2.0 both print for `--version`.
const OBSOLETE_VERSION: &[u8] = b"lockstep 0.1.0\n";

/// A process of an obsolete release runs on this server.
#[derive(Debug, thiserror::Error)]
#[error("process {pid} runs Lockstep 0.2.0 or earlier, and this release takes over only from 0.3.0")]
pub struct ObsoleteRelease {
    pid: u32,
}

impl ObsoleteRelease {
    pub const REMEDY: &str =
        "install 0.3.0 on all servers, reboot them one at a time, and then upgrade again";
}

/// Checks that daemons on this server may be replaced with this program.
///
/// # Errors
/// If a process was started from an obsolete executable that this program has replaced.
pub fn require_supported_release() -> Result<(), ObsoleteRelease> {
    let Ok(program) = std::env::current_exe() else { return Ok(()) };
    let replaced = PathBuf::from(format!("{} (deleted)", program.display()));
    let mut asked: BTreeSet<u64> = BTreeSet::new();
    for entry in fs::read_dir("/proc").into_iter().flatten().flatten() {
        let Some(pid) = entry.file_name().to_str().and_then(|name| name.parse().ok()) else { continue };
        let executable = entry.path().join("exe");
        if fs::read_link(&executable).is_ok_and(|path| path == replaced)
            && shares_namespaces(&entry.path())
            && fs::metadata(&executable).is_ok_and(|file| asked.insert(file.ino()))
            && is_obsolete(&executable)
        {
            return Err(ObsoleteRelease { pid });
        }
    }
    Ok(())
}

/// A process in another PID namespace belongs to a container. In another user namespace, any user can put a program of
/// their own at this program's path, and root must not run that.
fn shares_namespaces(process: &Path) -> bool {
    ["ns/pid", "ns/user"].iter().all(|namespace| {
        let own = fs::read_link(Path::new("/proc/self").join(namespace));
        fs::read_link(process.join(namespace)).is_ok_and(|other| own.is_ok_and(|own| own == other))
    })
}

fn is_obsolete(executable: &Path) -> bool {
    let printed = Command::new(executable).arg0("lockstep").arg("--version").output();
    printed.is_ok_and(|printed| printed.stdout == OBSOLETE_VERSION)
}
