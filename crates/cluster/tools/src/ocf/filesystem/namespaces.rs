//! Mounts of a resource's device in other mount namespaces, such as a container's volume. An unmount does not reach
//! them, and programs can still write through them.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;

use block::mountinfo::{self, Mount};
use rustix::process::Pid;

/// A mount namespace that has a process.
pub struct Namespace {
    /// Never empty.
    pub processes: Vec<Pid>,
    pub table: Vec<Mount>,
}

pub fn all_processes() -> impl Iterator<Item = Pid> {
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    entries.filter_map(|entry| Pid::from_raw(entry.file_name().to_str()?.parse().ok()?))
}

/// Every mount namespace but this process's own. A process that exits meanwhile is left out.
pub fn others() -> impl Iterator<Item = Namespace> {
    let mut members = BTreeMap::<PathBuf, Vec<Pid>>::new();
    for process in all_processes() {
        if let Ok(namespace) = fs::read_link(format!("/proc/{process}/ns/mnt")) {
            members.entry(namespace).or_default().push(process);
        }
    }
    if let Ok(own) = fs::read_link("/proc/self/ns/mnt") {
        members.remove(&own);
    }
    members.into_values().filter_map(|processes| {
        let table = processes.iter().find_map(|process| mountinfo::of(process.as_raw_pid()).ok())?;
        Some(Namespace { processes, table })
    })
}
