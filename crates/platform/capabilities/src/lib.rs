//! The Linux capabilities that each daemon keeps. A daemon drops the others itself, however it was started.
//! Before that, it may use them to protect itself from memory pressure.

mod memory_pressure;
mod port;
mod table;

use std::io;

use rustix::fs::Mode;
use rustix::io::Errno;
use rustix::process::{geteuid, umask};
use rustix::thread::{self, CapabilitiesSecureBits, CapabilitySet};

pub use memory_pressure::{leave_memory_protection, protect_from_memory_pressure, without_memory_protection};
pub use port::{connect_from_privileged_port, is_privileged_port};
pub use table::Daemon;

/// Drops the capabilities that `daemon` does not need, and adds 022 to the umask. Capabilities belong to threads, so this
/// must run before a second one starts.
///
/// A failure (a seccomp filter, a security module) is reported on standard error, and the daemon runs on as it was started.
pub fn restrict(daemon: Daemon) {
    let others_write = Mode::WGRP | Mode::WOTH;
    umask(umask(others_write) | others_write);
    if let Err(error) = drop_unneeded(daemon) {
        eprintln!("{}: warning: cannot drop capabilities: {error}", daemon.name());
    }
}

fn drop_unneeded(daemon: Daemon) -> io::Result<()> {
    if std::fs::read_dir("/proc/self/task")?.count() > 1 {
        return Err(io::Error::other("other threads are running already"));
    }
    let kept = daemon.kept();
    let mut sets = thread::capabilities(None)?;
    if !daemon.runs_site_programs() {
        // Without CAP_SETPCAP the bounding set stays, but no_new_privs keeps it out of reach.
        let is_bounded = sets.effective.contains(CapabilitySet::SETPCAP);
        if is_bounded {
            limit_bounding_set(kept)?;
        }
        if !(is_bounded && lets_hooks_leave_profile(daemon)) {
            thread::set_no_new_privs(true)?;
        }
    }
    if !daemon.runs_site_programs() || exec_restores_capabilities()? {
        sets.permitted &= kept;
        sets.inheritable &= kept;
    }
    sets.effective &= kept;
    Ok(thread::set_capabilities(None, sets)?)
}

/// glusterd's hook scripts run outside its AppArmor profile, which `no_new_privs` would forbid.
fn lets_hooks_leave_profile(daemon: Daemon) -> bool {
    daemon == Daemon::Glusterd
        && std::fs::read("/proc/self/attr/current")
            .is_ok_and(|label| label.starts_with(b"lockstep-glusterd "))
}

/// Whether a program that this process runs gets the whole bounding set: see capabilities(7).
fn exec_restores_capabilities() -> io::Result<bool> {
    let is_root_special = !thread::capabilities_secure_bits()?.contains(CapabilitiesSecureBits::NO_ROOT);
    Ok(geteuid().is_root() && is_root_special && !thread::no_new_privs()?)
}

/// Removes all but `kept` from the bounding set. It iterates by number, to include capabilities that are
/// newer than this program.
fn limit_bounding_set(kept: CapabilitySet) -> io::Result<()> {
    let all = (0..u64::BITS).map(|number| CapabilitySet::from_bits_retain(1 << number));
    for capability in all.filter(|&capability| !kept.contains(capability)) {
        match thread::remove_capability_from_bounding_set(capability) {
            Err(Errno::INVAL) => break,
            dropped => dropped?,
        }
    }
    Ok(())
}
