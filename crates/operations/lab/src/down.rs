//! `lockstep lab down`: removes everything that a lab created and nothing else, whatever state the lab is in.
//!
//! The records may be incomplete, so resources are also discovered: processes by command line and cgroup,
//! loop devices by backing file, and namespaces and cgroups by name.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::time::Duration;

use rustix::mount::{UnmountFlags, unmount};
use rustix::process::Signal;
use uuid::Uuid;

use crate::cgroup;
use crate::disk;
use crate::error::{Context, Error, Result};
use crate::fabric;
use crate::fault::server::Crash;
use crate::forward;
use crate::incarnation::{Incarnation, Status};
use crate::layout::{self, Lab, LabLock, RUN_ROOT};
use crate::loopdev::LoopDevice;
use crate::partition;
use crate::power::{self, Leftovers};
use crate::process::Process;
use crate::state::Records;
use crate::store;
use crate::udev;
use block::mountinfo;

/// How long to wait for killed processes to exit and for loop devices to be released.
const EXIT_TIMEOUT: Duration = Duration::from_secs(10);

/// How long `lockstep lab down` waits for another command to release the lab's lock.
const LOCK_TIMEOUT: Duration = Duration::from_secs(20);

/// The subcommands of `lockstep lab` that run as daemons.
const DAEMON_SUBCOMMANDS: &[&str] = &["server", "server-init", "store", "forward", "wires"];

/// Removes the lab.
///
/// # Errors
/// Returns the first failure. Everything else is still removed, and the call can be repeated.
pub fn down(lab: &Lab) -> Result<()> {
    let lock = match lab.lock_within(Some(LOCK_TIMEOUT))? {
        Some(lock) => lock,
        None => {
            // The lock's holder may be waiting for a hung volume, which cannot be healed without the lock.
            // Killing the store fails all volume I/O and so releases the holder.
            processes(lab).iter().for_each(|process| process.signal(Signal::KILL));
            lab.lock()?
        }
    };
    let mut first_error = Ok(());
    let mut note = |done: Result<()>| {
        if first_error.is_ok() {
            first_error = done;
        }
    };
    note(forward::stop_all(lab, &lock));
    if store::refresh_if_running(lab).is_err() {
        // The store is broken or of another version. Its volumes are about to be deleted anyway.
        daemons(lab, &["store"]).iter().for_each(|process| process.signal(Signal::KILL));
        store::stop(lab, &lock);
    }
    let records = Records::load(lab).unwrap_or_default();
    for server in &records.servers {
        let incarnation = Incarnation::load(lab, server.id).unwrap_or_default();
        if Incarnation::status(incarnation.as_ref()) != Status::Shutoff {
            note(power::force_off(lab, &lock, &records, server, Crash::PowerCut));
        }
    }
    // Processes that systemd started in a server can be found only by their cgroup.
    let living = || processes(lab).into_iter().chain(cgroup::processes(lab));
    // Covers servers whose records are missing or of another version.
    let left = leftovers(living());
    living().for_each(|process| process.signal(Signal::KILL));
    for process in living() {
        if !process.wait_for_exit(EXIT_TIMEOUT) {
            note(Err(Error::refused(format!("down: process {process} did not exit after SIGKILL"))));
        }
    }
    store::stop(lab, &lock);
    left.iter().for_each(|left| note(left.clear()));
    note(unbind_loops(lab, &records));
    unmount_leftovers(lab);
    note(fabric::remove(lab));
    note(cgroup::remove_all(lab));
    note(remove_directories(lab, &lock));
    if !Path::new(RUN_ROOT).exists() {
        udev::remove_rules();
    }
    first_error
}

/// Finds the lab's daemons by their command lines, such as `lockstep lab store --lab NAME`.
pub fn processes(lab: &Lab) -> Vec<Process> {
    daemons(lab, DAEMON_SUBCOMMANDS)
}

/// Finds the background processes of a test lab: those whose command line is `lockstep lab SUBCOMMAND --lab
/// NAME`, with a subcommand from `chosen`.
fn daemons(lab: &Lab, chosen: &[&str]) -> Vec<Process> {
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    entries
        .filter_map(|entry| entry.file_name().to_str()?.parse().ok())
        .filter(|pid: &i32| {
            let cmdline = fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
            let words: Vec<&[u8]> = cmdline.split(|&byte| byte == 0).collect();
            matches!(words.as_slice(), [b"lockstep", b"lab", word, b"--lab", name, ..]
                if chosen.iter().any(|chosen| chosen.as_bytes() == *word) && *name == lab.name().as_bytes())
        })
        .filter_map(|pid| Process::of(pid).ok())
        .collect()
}

/// Lists the loop devices and FUSE connections in the mount namespaces of the `living` processes, so that the
/// test lab's teardown can release them. This process's own namespace is skipped.
fn leftovers(living: impl Iterator<Item = Process>) -> Vec<Leftovers> {
    let namespace = |pid: &str| fs::read_link(format!("/proc/{pid}/ns/mnt")).ok();
    let own = namespace("self");
    let mut seen = BTreeSet::new();
    living
        .filter(|process| {
            let theirs = namespace(&process.pid.to_string());
            theirs.is_some() && theirs != own && seen.insert(theirs)
        })
        .map(|process| Leftovers::of(process.pid))
        .collect()
}

fn unbind_loops(lab: &Lab, records: &Records) -> Result<()> {
    // Once the store is dead, the kernel reports only the backing file's name, without its directory.
    let names: Vec<String> = fs::read_dir(lab.state_dir().join("volumes"))
        .into_iter()
        .flatten()
        .flatten()
        .filter_map(|entry| Some(entry.path().file_stem()?.to_str()?.to_owned()))
        .chain(records.volumes.iter().map(|volume| volume.id.to_string()))
        .filter(|name| name.parse::<Uuid>().is_ok())
        .collect();
    let mut done = Ok(());
    for (device, path) in LoopDevice::bound() {
        let ours = path.starts_with(lab.state_dir())
            || path.starts_with(lab.run_dir())
            || names.iter().any(|name| path.to_string_lossy().contains(name));
        if ours {
            partition::clear(device);
            let unbound =
                device.unbind(EXIT_TIMEOUT).context(|| format!("unbind {}", device.node().display()));
            done = done.and(unbound);
        }
    }
    done
}

/// Unmounts what an interrupted command left below the lab's directories in this mount namespace.
fn unmount_leftovers(lab: &Lab) {
    let Ok(mounts) = mountinfo::own() else { return };
    for mount in mounts.iter().rev() {
        let point = Path::new(&mount.point);
        if point.starts_with(lab.state_dir()) || point.starts_with(lab.run_dir()) {
            // A mount that remains is reported when its directory is removed.
            let _ = unmount(point, UnmountFlags::DETACH);
        }
    }
}

fn remove_directories(lab: &Lab, _lock: &LabLock) -> Result<()> {
    clear_immutable_flags(lab);
    for directory in [lab.state_dir(), lab.run_dir()] {
        layout::remove_tree(&directory)?;
        // The last lab also removes the two parent directories.
        for above in directory.ancestors().skip(1).take(2) {
            if fs::remove_dir(above).is_err() {
                break;
            }
        }
    }
    Ok(())
}

/// Clears the immutable flag that a power cut leaves on raw volumes, so that they can be deleted.
fn clear_immutable_flags(lab: &Lab) {
    let volumes = fs::read_dir(lab.state_dir().join("volumes")).into_iter().flatten().flatten();
    volumes.for_each(|volume| disk::clear_immutable(&volume.path()));
}
