//! The directory in which agents find Lockstep's versions of Pacemaker's tools, even if Pacemaker is installed too.

use std::ffi::OsString;
use std::io;
use std::path::PathBuf;
use std::process::Command;

const TOOLS: &[&str] = &[
    "attrd_updater",
    "cibadmin",
    "crm_attribute",
    "crm_failcount",
    "crm_master",
    "crm_mon",
    "crm_node",
    "crm_resource",
    "crm_simulate",
    "crm_standby",
    "crm_verify",
    "crmadmin",
    "fence_external_sbd",
    "sbd",
    "stonith_admin",
];

/// Where the agents of the resource-agents package keep state until the next boot.
const AGENT_STATE: &str = "/run/resource-agents";

fn directory() -> PathBuf {
    control::run_directory().join("sbin")
}

/// The link to one of the tools, which exists once the cluster daemon has started.
pub fn path(name: &str) -> PathBuf {
    directory().join(name)
}

/// Links the tools to this program, and creates the directories that agents rely on.
pub fn install_tools() -> io::Result<()> {
    let program = std::fs::read_link("/proc/self/exe")?;
    control::create_socket_directory(&directory())?;
    std::fs::create_dir_all(AGENT_STATE)?;
    TOOLS.iter().try_for_each(|name| {
        // Agents of an earlier daemon may still run, so a link is replaced atomically.
        let new = directory().join(format!(".{name}"));
        let _ = std::fs::remove_file(&new);
        std::os::unix::fs::symlink(&program, &new)?;
        std::fs::rename(new, directory().join(name))
    })
}

/// Makes `command` find the tools, whether it searches `PATH` or `HA_SBIN_DIR`.
pub fn prefer(command: &mut Command) {
    let directory = directory();
    if directory.is_dir() {
        let mut path: OsString = directory.clone().into();
        path.push(":");
        path.push(std::env::var_os("PATH").unwrap_or_else(|| "/usr/sbin:/usr/bin:/sbin:/bin".into()));
        command.env("PATH", path).env("HA_SBIN_DIR", directory);
    }
}

/// Whether the program of this name in `PATH` is Lockstep.
pub fn is_own(name: &str) -> bool {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let found = std::env::split_paths(&path).find_map(|directory| directory.join(name).canonicalize().ok());
    found.is_some_and(|program| program.ends_with("lockstep"))
}
