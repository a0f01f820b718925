//! What the cluster scripts of drbd-utils, such as crm-fence-peer.sh, need in order to run unchanged as handlers.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::Command;

use control::run_directory;
use os::atomic_file::{self, Durability};

/// Only the kernel can create /proc/drbd. bash reads this before a script, so that the script's attempts to read that
/// file get the current state from the daemon.
const PROC_DRBD_FOR_BASH: &str = r#"lockstep_filter() {
    if [ "${!#}" = /proc/drbd ]; then
        "$LOCKSTEP_PROGRAM" proc drbd | command "${@:1:$#-1}"
    else
        command "$@"
    fi
}
cat() { lockstep_filter cat "$@"; }
grep() { lockstep_filter grep "$@"; }
sed() { lockstep_filter sed "$@"; }
"#;

/// Prepares `command`, which runs the shell command `handler`.
pub fn prepare(command: &mut Command, handler: &str) {
    // The cluster daemon links its versions of Pacemaker's tools there. Pacemaker's own may be installed too.
    let tools: PathBuf = run_directory().join("sbin");
    let has_cluster: bool = run_directory().join("resources.sock").exists();
    if has_cluster {
        let mut path: OsString = tools.into();
        path.push(":");
        path.push(std::env::var_os("PATH").unwrap_or_default());
        command.env("PATH", path);
    }
    if !(has_cluster || handler.contains("fence-peer.sh")) {
        return;
    }
    let functions: PathBuf = run_directory().join("drbd/proc-drbd.bash");
    if is_installed(&functions) {
        command
            .env("BASH_ENV", functions)
            .env("LOCKSTEP_PROGRAM", format!("/proc/{}/exe", std::process::id()));
    }
}

fn is_installed(functions: &Path) -> bool {
    let is_current = || std::fs::read_to_string(functions).is_ok_and(|text| text == PROC_DRBD_FOR_BASH);
    // Another handler may write the file at the same time.
    is_current()
        || atomic_file::replace(functions, PROC_DRBD_FOR_BASH.as_bytes(), 0o644, Durability::Unsynced).is_ok()
        || is_current()
}
