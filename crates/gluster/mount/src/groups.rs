//! The supplementary groups of the processes that use a mount. FUSE requests carry only the primary one.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rustix::thread::CapabilitySet;

const NOBODY: u32 = 65534;

/// The sender of a FUSE request. `pid` is 0 for a process outside the mount's PID namespace.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub struct Process {
    pub pid: u32,
    pub uid: u32,
    pub gid: u32,
}

/// Reads groups from /proc, and caches them for `gid-timeout`.
pub struct GroupCache {
    timeout: Duration,
    /// /proc belongs to the daemon's PID namespace, so that it numbers processes as FUSE requests do.
    is_proc_usable: bool,
    known: Mutex<HashMap<Process, (Instant, Vec<u32>)>>,
}

impl GroupCache {
    pub fn new(timeout: Duration) -> Self {
        let is_proc_usable = status("self").is_some_and(|own| numbers(&own, "NSpid:").len() <= 1);
        Self { timeout, is_proc_usable, known: Mutex::default() }
    }

    /// The groups of a process, or `None` if /proc does not show them. Root needs none.
    pub fn get(&self, process: Process) -> Option<Vec<u32>> {
        if process.uid == 0 {
            return Some(Vec::new());
        }
        let cached =
            self.known.lock().get(&process).filter(|(since, _)| since.elapsed() < self.timeout).cloned();
        cached.map(|(_, groups)| groups).or_else(|| self.reread(process))
    }

    /// Like [`Self::get`], but not from the cache.
    pub fn reread(&self, process: Process) -> Option<Vec<u32>> {
        if process.pid == 0 || !self.is_proc_usable {
            return None;
        }
        let groups = groups_in(&status(&process.pid.to_string())?, process)?;
        let known = &mut *self.known.lock();
        known.retain(|_, (since, _)| since.elapsed() < self.timeout);
        known.insert(process, (Instant::now(), groups.clone()));
        Some(groups)
    }
}

impl Process {
    /// The process `pid` with the IDs that /proc shows, or as `nobody` if it shows none.
    pub fn find(pid: u32) -> Self {
        let status = status(&pid.to_string()).unwrap_or_default();
        let for_files = |label| numbers(&status, label).last().copied().unwrap_or(NOBODY);
        Self { pid, uid: for_files("Uid:"), gid: for_files("Gid:") }
    }
}

/// Whether /proc shows that the process `pid` lacks `CAP_SYS_ADMIN`, as root in a container does.
pub fn is_confined(pid: u32) -> bool {
    let effective = status(&pid.to_string()).and_then(|status| {
        u64::from_str_radix(status.lines().find_map(|line| line.strip_prefix("CapEff:"))?.trim(), 16).ok()
    });
    effective.is_some_and(|bits| !CapabilitySet::from_bits_retain(bits).contains(CapabilitySet::SYS_ADMIN))
}

fn status(process: &str) -> Option<String> {
    // A process's name need not be UTF-8.
    Some(String::from_utf8_lossy(&std::fs::read(format!("/proc/{process}/status")).ok()?).into_owned())
}

fn numbers(status: &str, label: &str) -> Vec<u32> {
    let line = status.lines().find_map(|line| line.strip_prefix(label)).unwrap_or_default();
    line.split_whitespace().filter_map(|number| number.parse().ok()).collect()
}

/// The groups in a process's status file, unless the request was made with other credentials, as overlayfs and the
/// NFS server do.
fn groups_in(status: &str, process: Process) -> Option<Vec<u32>> {
    let for_files = |label| numbers(status, label).last().copied();
    (for_files("Uid:")? == process.uid && for_files("Gid:")? == process.gid)
        .then(|| numbers(status, "Groups:"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_status_file_counts_only_for_its_own_credentials() {
        let status = "Name:\tsh\nUid:\t0\t0\t0\t7\nGid:\t0\t0\t0\t8\nGroups:\t20 30 \n";
        let groups = |uid, gid| groups_in(status, Process { pid: 1, uid, gid });
        assert_eq!([groups(7, 8), groups(9, 8), groups(7, 0)], [Some(vec![20, 30]), None, None]);
    }
}
