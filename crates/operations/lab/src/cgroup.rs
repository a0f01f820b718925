//! Server cgroups: they enforce the flavor's limits, freeze a paused server, and let systemd in a server
//! track its units.
//!
//! A server has the cgroup `lockstep-LAB/SERVER` in each mounted hierarchy. Cgroup v2 allows no processes in
//! a cgroup whose children have controllers, so the server's processes live in the child `server`, and block
//! device daemons, which are exempt from the limits, in the child `block-daemons`. Cgroup v1 has one
//! `block-daemons` for the whole lab.

mod hierarchy;

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::catalog::Flavor;
use crate::error::{Context, Error, Result};
use crate::layout::Lab;
use crate::process::Process;
use hierarchy::{ControllerRoot, Hierarchies, MountTableError, NoController};

/// The child cgroup that holds a server's processes in cgroup v2.
const SERVER: &str = "server";

/// The name of the cgroup for the daemons that serve block devices inside a lab server. They are exempt from that
/// server's resource limits.
const BLOCK_DAEMONS: &str = "block-daemons";

/// The systemd unit in whose cgroup `nova ssh` commands run.
pub const SESSIONS: &str = "lab-sessions.service";

/// The CFS bandwidth period: a server's CPU quota applies per this many microseconds.
const CPU_PERIOD_US: u64 = 100_000;

/// How long to wait for a stopped server's cgroup to become empty.
const REMOVE_TIMEOUT: Duration = Duration::from_secs(3);

/// How long to wait for a cgroup to report that it is frozen.
const FREEZE_TIMEOUT: Duration = Duration::from_secs(2);

/// The outcome of applying a memory or CPU limit to a container of the test lab.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Limit {
    /// The limit is enforced. Holds the amount, formatted for display.
    Applied(String),
    /// The limit could not be applied. Holds the reason.
    #[serde(rename = "absent")]
    Unavailable(String),
}

impl Limit {
    /// Formats the memory or CPU limit for `nova show`: its amount, or the reason why it is not enforced.
    pub fn text(&self) -> String {
        match self {
            Self::Applied(amount) => amount.clone(),
            Self::Unavailable(why) => format!("not limited: {why}"),
        }
    }

    fn from_attempt(amount: String, attempt: std::result::Result<(), LimitError<'_>>) -> Self {
        match attempt {
            Ok(()) => Self::Applied(amount),
            Err(why) => Self::Unavailable(why.to_string()),
        }
    }
}

/// Why a memory or CPU limit could not be set on the cgroup of a test lab container.
#[derive(Debug, thiserror::Error)]
enum LimitError<'a> {
    #[error("{0}")]
    MountTable(&'a MountTableError),
    #[error(transparent)]
    Controller(NoController),
    #[error("{}: {source}", directory.display())]
    Write { directory: PathBuf, source: io::Error },
}

/// The memory and CPU limits that were applied to a container of the test lab when it booted.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Limits {
    /// The memory limit, which includes the page cache.
    pub memory: Limit,
    pub cpu: Limit,
}

fn lab_directory(root: &Path, lab: &Lab) -> PathBuf {
    root.join(lab.fabric())
}

fn server_directory(root: &Path, lab: &Lab, server: Uuid) -> PathBuf {
    lab_directory(root, lab).join(server.to_string())
}

/// The cgroup hierarchy in which a server's systemd tracks its units.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Tracking {
    /// systemd tracks its units in the cgroup v2 hierarchy, which need not have any controllers.
    Unified,
    /// systemd tracks its units in the cgroup v1 hierarchy `name=systemd`.
    Named,
}

/// Returns the hierarchy that systemd can use on this host. Cgroup v2 is preferred because it reports when a
/// unit's last process exits.
pub fn tracking() -> Option<Tracking> {
    let hierarchies = Hierarchies::mounted().ok()?;
    match (hierarchies.unified(), hierarchies.v1("name=systemd")) {
        (Some(_), _) => Some(Tracking::Unified),
        (None, Some(_)) => Some(Tracking::Named),
        (None, None) => None,
    }
}

/// Creates the server's cgroups and moves `pid` into them, so that they become the roots of its cgroup
/// namespace. Errors are ignored here; [`apply_limits`] reports them when it applies the limits.
pub fn join(lab: &Lab, server: Uuid, pid: i32) {
    let Ok(hierarchies) = Hierarchies::mounted() else { return };
    for root in hierarchies.roots() {
        let directory = server_directory(root, lab, server);
        let _ = fs::create_dir_all(&directory)
            .and_then(|()| fs::write(directory.join("cgroup.procs"), pid.to_string()));
    }
}

/// Sets the memory and CPU limits of `flavor` (an OpenStack-style machine size) on the cgroups of the test
/// lab container `server`, and moves `pid` into them. That process must have no children yet.
pub fn apply_limits(lab: &Lab, server: Uuid, flavor: &Flavor, pid: i32) -> Limits {
    let hierarchies = Hierarchies::mounted();
    let limit = |controller: &str, v1: &str, v2: &str, value: &dyn Fn(bool) -> String| {
        let location = hierarchies
            .as_ref()
            .map_err(LimitError::MountTable)?
            .controller(controller)
            .map_err(LimitError::Controller)?;
        let (directory, file, value) = match location {
            ControllerRoot::V1(root) => (server_directory(root, lab, server), v1, value(false)),
            ControllerRoot::V2(root) => (server_directory(root, lab, server).join(SERVER), v2, value(true)),
        };
        let apply = || -> io::Result<()> {
            fs::create_dir_all(&directory)?;
            fs::write(directory.join("cgroup.procs"), pid.to_string())?;
            if let ControllerRoot::V2(root) = location {
                enable_controller(root, lab, server, controller)?;
            }
            fs::write(directory.join(file), value)
        };
        apply().map_err(|source| LimitError::Write { directory, source })
    };
    if let Some(root) = hierarchies.as_ref().ok().and_then(Hierarchies::unified) {
        let directory = server_directory(root, lab, server).join(SERVER);
        // Join the v2 cgroup even if it has no controllers. A failure surfaces below if a limit depends on
        // it.
        let _ = fs::create_dir_all(&directory)
            .and_then(|()| fs::write(directory.join("cgroup.procs"), pid.to_string()));
    }
    let bytes = (flavor.memory_mib << 20).to_string();
    let memory = limit("memory", "memory.limit_in_bytes", "memory.max", &|_| bytes.clone());
    let available = std::thread::available_parallelism().map_or(1, |count| count.get() as u32);
    let vcpus = flavor.vcpus.min(available);
    let quota_us = u64::from(vcpus) * CPU_PERIOD_US;
    let cpu = limit("cpu", "cpu.cfs_quota_us", "cpu.max", &|v2| {
        if v2 { format!("{quota_us} {CPU_PERIOD_US}") } else { quota_us.to_string() }
    });
    Limits {
        memory: Limit::from_attempt(format!("{} MiB", flavor.memory_mib), memory),
        cpu: Limit::from_attempt(format!("{vcpus} of this system's {available} processors"), cpu),
    }
}

/// Enables a cgroup v2 controller at each level from the root down to the server.
fn enable_controller(root: &Path, lab: &Lab, server: Uuid, controller: &str) -> io::Result<()> {
    for directory in [root.to_owned(), lab_directory(root, lab), server_directory(root, lab, server)] {
        fs::write(directory.join("cgroup.subtree_control"), format!("+{controller}"))?;
    }
    Ok(())
}

/// Returns the `cgroup.procs` files that exempt a process from its server's limits, each with the file name
/// under which block device daemons look for it. Cgroup v2 has one file for all limits.
///
/// These daemons must not wait for memory that only their own writeback can free. On a real cloud they would
/// run in the hypervisor.
pub fn exempt_procs_files(lab: &Lab, server: Uuid) -> Vec<(&'static str, PathBuf)> {
    let Ok(hierarchies) = Hierarchies::mounted() else { return Vec::new() };
    let mut files: Vec<(&str, PathBuf)> = Vec::new();
    for (controller, name) in [("memory", "cgroup.procs"), ("cpu", "cgroup.cpu.procs")] {
        let directory = match hierarchies.controller(controller) {
            Ok(ControllerRoot::V1(root)) => lab_directory(root, lab),
            Ok(ControllerRoot::V2(root)) => server_directory(root, lab, server),
            Err(_) => continue,
        }
        .join(BLOCK_DAEMONS);
        let procs = directory.join("cgroup.procs");
        if fs::create_dir_all(&directory).is_ok() && files.iter().all(|(_, path)| *path != procs) {
            files.push((name, procs));
        }
    }
    files
}

/// Returns the `cgroup.procs` files that a `nova ssh` command must join. Under systemd they belong to
/// [`SESSIONS`], so that shutdown stops the command before it unmounts file systems.
pub fn session_procs_files(lab: &Lab, server: Uuid) -> Vec<PathBuf> {
    let Ok(hierarchies) = Hierarchies::mounted() else { return Vec::new() };
    let mut directories = Vec::new();
    for root in hierarchies.roots() {
        let mut directory = server_directory(root, lab, server);
        if hierarchies.unified() == Some(root) {
            directory.push(SERVER);
        }
        let sessions = directory.join("system.slice").join(SESSIONS);
        directories.push(if sessions.exists() { sessions } else { directory });
    }
    directories.iter().map(|directory| directory.join("cgroup.procs")).filter(|path| path.exists()).collect()
}

/// Freezes or thaws all of a server's processes, including its block device daemons. Waits at most two
/// seconds for the new state, because a process that is blocked in the kernel may never be reported as
/// frozen.
///
/// # Errors
/// The host has no freezer, or the server is off.
pub fn freeze(lab: &Lab, server: Uuid, frozen: bool) -> Result<()> {
    let hierarchies = Hierarchies::mounted().map_err(|error| Error::refused(error.to_string()))?;
    if let Some(root) = hierarchies.unified() {
        let directory = server_directory(root, lab, server);
        let (value, reached) = if frozen { ("1", "frozen 1") } else { ("0", "frozen 0") };
        return set_state(&directory.join("cgroup.freeze"), value, &directory.join("cgroup.events"), reached);
    }
    let root = hierarchies.v1("freezer").ok_or_else(|| {
        Error::refused("neither cgroup version 2 nor the freezer of version 1 is mounted on this system")
    })?;
    let state = server_directory(root, lab, server).join("freezer.state");
    let value = if frozen { "FROZEN" } else { "THAWED" };
    set_state(&state, value, &state, value)
}

/// Repeatedly writes `value` to the cgroup freezer's control file `file`, until the status file `shown`
/// contains the line `reached`. A timeout ends the wait without an error.
fn set_state(file: &Path, value: &str, shown: &Path, reached: &str) -> Result<()> {
    let deadline = Instant::now() + FREEZE_TIMEOUT;
    loop {
        // The v1 freezer needs repeated writes while processes are forking.
        fs::write(file, value).context(|| format!("write {value} to {}", file.display()))?;
        let state = fs::read_to_string(shown).context(|| format!("read {}", shown.display()))?;
        if state.lines().any(|line| line == reached) || Instant::now() > deadline {
            return Ok(());
        }
        std::thread::sleep(Duration::from_millis(2));
    }
}

/// Lists the processes in all cgroups that belong to the test lab `lab`.
pub fn processes(lab: &Lab) -> Vec<Process> {
    let Ok(hierarchies) = Hierarchies::mounted() else { return Vec::new() };
    let mut pids = BTreeSet::new();
    for root in hierarchies.roots() {
        collect_pids(&lab_directory(root, lab), &mut pids);
    }
    pids.into_iter().filter_map(|pid| Process::of(pid).ok()).collect()
}

/// Collects the process ids of a cgroup and its descendants.
fn collect_pids(directory: &Path, pids: &mut BTreeSet<i32>) {
    let procs = fs::read_to_string(directory.join("cgroup.procs")).unwrap_or_default();
    pids.extend(procs.lines().filter_map(|pid| pid.parse::<i32>().ok()));
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    for child in entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir())) {
        collect_pids(&child.path(), pids);
    }
}

/// Removes a cgroup and its descendants. Retries on EBUSY, because dead processes leave a cgroup with a
/// delay.
fn remove_tree(directory: &Path) -> Result<()> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    for child in entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir())) {
        remove_tree(&child.path())?;
    }
    let deadline = Instant::now() + REMOVE_TIMEOUT;
    loop {
        match fs::remove_dir(directory) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            Err(error) if error.kind() == io::ErrorKind::ResourceBusy && Instant::now() < deadline => {
                std::thread::sleep(Duration::from_millis(5));
            }
            done => return done.context(|| format!("remove {}", directory.display())),
        }
    }
}

/// Removes a stopped server's cgroups. Fails if a process still runs in one.
pub fn remove(lab: &Lab, server: Uuid) -> Result<()> {
    let Ok(hierarchies) = Hierarchies::mounted() else { return Ok(()) };
    hierarchies.roots().into_iter().try_for_each(|root| remove_tree(&server_directory(root, lab, server)))
}

/// Removes all of the lab's cgroups, including those of servers that are not in the records.
pub fn remove_all(lab: &Lab) -> Result<()> {
    let Ok(hierarchies) = Hierarchies::mounted() else { return Ok(()) };
    hierarchies.roots().into_iter().try_for_each(|root| remove_tree(&lab_directory(root, lab)))
}
