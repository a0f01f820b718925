//! What the cluster scripts of drbd-utils, such as crm-fence-peer.sh, need in order to run unchanged as handlers.

use std::ffi::OsString;
use std::path::Path;
use std::process::Command;

use control::run_directory;
use drbd_conf::cluster_nodes::HostIdentity;
use os::atomic_file::{self, Durability};

use crate::cluster_identity::{ClusterTools, host_name};

/// Only the kernel can create /proc/drbd. bash reads this before a script, so that the script's attempts to read that
/// file get the current state from the daemon, and `uname -n` prints `LOCKSTEP_NODE_NAME` if that is set.
const BASH_FUNCTIONS: &str = r#"lockstep_filter() {
    if [ "${!#}" = /proc/drbd ]; then
        "$LOCKSTEP_PROGRAM" proc drbd | command "${@:1:$#-1}"
    else
        command "$@"
    fi
}
cat() { lockstep_filter cat "$@"; }
grep() { lockstep_filter grep "$@"; }
sed() { lockstep_filter sed "$@"; }
if [ -n "${LOCKSTEP_NODE_NAME-}" ]; then
    uname() { if [ "$*" = -n ]; then echo "$LOCKSTEP_NODE_NAME"; else command uname "$@"; fi; }
fi
"#;

/// Prepares `command`, which runs the shell command `handler`.
pub fn prepare(command: &mut Command, handler: &str, peer: Option<&HostIdentity>) {
    let has_cluster = run_directory().join("resources.sock").exists();
    let path = has_cluster.then(|| {
        // The cluster daemon links its versions of Pacemaker's tools there. Pacemaker's own may be installed too.
        let mut path = OsString::from(run_directory().join("sbin"));
        path.push(":");
        path.push(std::env::var_os("PATH").unwrap_or_default());
        path
    });
    command.envs(path.iter().map(|path| ("PATH", path)));
    if ["crm-fence-peer.sh", "crm-unfence-peer.sh"].iter().any(|script| handler.contains(script)) {
        use_node_names(command, &ClusterTools::new(path), peer);
    }
    if !(has_cluster || handler.contains("fence-peer.sh")) {
        return;
    }
    let functions = run_directory().join("drbd/proc-drbd.bash");
    if is_installed(&functions) {
        command
            .env("BASH_ENV", functions)
            .env("LOCKSTEP_PROGRAM", format!("/proc/{}/exe", std::process::id()));
    }
}

/// crm-fence-peer.sh takes `uname -n` and `DRBD_PEER` for node names. With a wrong name for this node, its constraint
/// would forbid promotion everywhere.
fn use_node_names(command: &mut Command, tools: &ClusterTools, peer: Option<&HostIdentity>) {
    let Some(own) = tools.own_name() else { return };
    if own != host_name() {
        command.env("LOCKSTEP_NODE_NAME", &own);
    }
    let mut others = tools.nodes().unwrap_or_default();
    others.retain(|node| node.name != own);
    if let Some([node]) = peer.map(|peer| peer.find(&others)).as_deref() {
        command.env("DRBD_PEER", &node.name);
    }
}

fn is_installed(functions: &Path) -> bool {
    let is_current = || std::fs::read_to_string(functions).is_ok_and(|text| text == BASH_FUNCTIONS);
    // Another handler may write the file at the same time.
    is_current()
        || atomic_file::replace(functions, BASH_FUNCTIONS.as_bytes(), 0o644, Durability::Unsynced).is_ok()
        || is_current()
}
