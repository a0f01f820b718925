//! The DRBD command-line tools: drbdadm, drbdsetup, drbdmeta, the OCF resource agent and the /proc/drbd
//! viewer.
//!
//! Each tool is a function from its arguments to an exit code, which the `lockstep` executable selects by its
//! name. The tools reach the daemon through a [`session`], and access meta-data directly ([`meta_disk`]) only
//! on detached disks. Their output and exit statuses match drbd-utils for DRBD 8.4, because scripts parse
//! them.

mod cluster_identity;
mod command_line;
mod drbdadm;
mod drbdmeta;
mod drbdsetup;
pub mod meta_disk;
mod ocf;
mod proc_drbd;
pub mod refusal;
mod service_manager;
pub mod session;
mod shrink;
pub mod status_json;
pub mod status_shell;
pub mod status_text;
pub mod wait;
mod wrapped;

pub use drbdadm::cli::command_line as drbdadm_command_line;
pub use drbdadm::drbdadm;
pub use drbdmeta::{command_line as drbdmeta_command_line, drbdmeta};
pub use drbdsetup::{command_line as drbdsetup_command_line, drbdsetup};
pub use ocf::{META_DATA as OCF_METADATA, ocf};
pub use proc_drbd::{command_line as proc_command_line, proc_drbd};

fn drbdadm_version() -> String {
    format!("LOCKSTEP_VERSION={}\n{}", env!("CARGO_PKG_VERSION"), drbdadm::cli::VERSION)
}

/// Parses a minor number given as `N`, `minor-N` or the path of a DRBD device.
fn minor_of(word: &str) -> Option<u32> {
    // Resolve symlinks under /dev/drbd and /dev/drbd_NAME to the device node.
    let link = word.strip_prefix("/dev/drbd").and_then(|_| std::fs::read_link(word).ok());
    let target =
        link.as_deref().and_then(|link| link.file_name()).map(|name| name.to_string_lossy().into_owned());
    let word = target.as_deref().unwrap_or(word);
    let number = ["minor-", "/dev/drbd/by-minor/", "/dev/drbd", "drbd"]
        .iter()
        .find_map(|prefix| word.strip_prefix(prefix))
        .unwrap_or(word);
    number.parse().ok()
}

/// Whether `LOCKSTEP_ERA=2013` asks for the output of the DRBD release used in the 2013 tutorial.
fn is_era_2013() -> bool {
    std::env::var_os("LOCKSTEP_ERA").is_some_and(|era| era == "2013")
}
