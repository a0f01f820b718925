//! The `Filesystem` agent: mounts and unmounts a file system.

mod mounts;
mod namespaces;

use std::fs;
use std::path::Path;
use std::thread::sleep;
use std::time::{Duration, Instant};

use block::mountinfo;
use rustix::process::{Pid, Signal, getpid, kill_process};

use super::{Agent, AgentError, POLL_INTERVAL, parameter, tool};
use mounts::Mounts;

/// Processes that keep the mount busy get SIGTERM at first, and SIGKILL after this long.
const KILL_AFTER: Duration = Duration::from_secs(5);

pub const AGENT: Agent = Agent {
    name: "Filesystem",
    description: "A mounted file system",
    parameters: &[
        ("device", true, "What to mount: a block device, or what mount(8) takes"),
        ("directory", true, "The mount point"),
        ("fstype", true, "The file system type"),
        ("options", false, "Mount options"),
        (
            "force_unmount",
            false,
            "With false, a stop fails instead of ending the processes that use the mount",
        ),
    ],
    start,
    stop,
    monitor,
};

fn directory() -> String {
    let path = parameter("directory").unwrap_or_default();
    fs::canonicalize(&path).map_or(path, |path| path.display().to_string())
}

fn inspect<T>(look: impl FnOnce(&Mounts<'_>) -> T) -> Result<T, AgentError> {
    let device = parameter("device").unwrap_or_default();
    let table = mountinfo::own().map_err(AgentError::MountTable)?;
    Ok(look(&Mounts { table, device: &device, directory: &directory() }))
}

fn refuse_stranger(mounts: &Mounts<'_>) -> Result<(), AgentError> {
    mounts.stranger().map_or(Ok(()), |mount| {
        Err(AgentError::OtherFileSystem { mounted: mount.source.clone(), directory: mount.point.clone() })
    })
}

fn monitor() -> Result<bool, AgentError> {
    inspect(|mounts| {
        if mounts.is_mounted() {
            return refuse_stranger(mounts).map(|()| true);
        }
        match leftover(mounts) {
            Some(Leftover { point, processes }) => {
                Err(AgentError::MountedElsewhere { point, process: processes[0] })
            }
            None => Ok(false),
        }
    })?
}

/// A mount that keeps the device in use in another mount namespace.
struct Leftover {
    point: String,
    /// The processes of that namespace, of which there is at least one.
    processes: Vec<Pid>,
}

fn leftover(mounts: &Mounts<'_>) -> Option<Leftover> {
    let device = mounts.released_device()?;
    namespaces::others().find_map(|namespace| {
        let point = mounts::next_leftover(&namespace.table, device)?.to_owned();
        Some(Leftover { point, processes: namespace.processes })
    })
}

fn start() -> Result<(), AgentError> {
    let [device, directory, kind] = ["device", "directory", "fstype"]
        .map(|name| parameter(name).expect("required parameters were checked"));
    inspect(refuse_stranger)??;
    fs::create_dir_all(&directory).map_err(|why| AgentError::system(&directory, why))?;
    let options = parameter("options").unwrap_or_else(|| "defaults".to_owned());
    tool("mount", &["-t", &kind, "-o", &options, &device, &directory]).map(drop)
}

fn stop() -> Result<(), AgentError> {
    let began = Instant::now();
    // If the processes cannot be killed, the operation's timeout ends these loops.
    while let Some(point) = inspect(|mounts| mounts.next_to_unmount().map(str::to_owned))? {
        if let Err(why) = tool("umount", &[&point]) {
            end_users(&point, namespaces::all_processes(), began, why)?;
        }
    }
    while let Some(Leftover { point, processes }) = inspect(leftover)? {
        let process = processes[0];
        let unmounted = if point == "/" {
            // Unmounting a root only makes it read-only. It goes away with the namespace's last process.
            Err(AgentError::MountedElsewhere { point: point.clone(), process })
        } else {
            tool("umount", &["--namespace", &process.to_string(), &point])
        };
        if let Err(why) = unmounted {
            end_users(&point, processes.into_iter(), began, why)?;
        }
    }
    Ok(())
}

/// Signals those of `processes` that keep `point` busy, and pauses. Returns `why` the unmount failed if there are none
/// and the stop, which started at `began`, has waited long enough.
fn end_users(
    point: &str,
    processes: impl Iterator<Item = Pid>,
    began: Instant,
    why: AgentError,
) -> Result<(), AgentError> {
    let is_false =
        |value: String| ["false", "no", "off", "0"].iter().any(|word| word.eq_ignore_ascii_case(&value));
    let may_kill = !parameter("force_unmount").is_some_and(is_false);
    let users: Vec<Pid> = if may_kill {
        processes.filter(|process| *process != getpid() && uses(*process, point)).collect()
    } else {
        Vec::new()
    };
    if users.is_empty() && began.elapsed() > 2 * KILL_AFTER {
        return Err(why);
    }
    let signal = if began.elapsed() < KILL_AFTER { Signal::TERM } else { Signal::KILL };
    for user in users {
        let _ = kill_process(user, signal);
    }
    sleep(POLL_INTERVAL);
    Ok(())
}

/// Whether a process uses a path below `directory`. Only link targets in /proc are compared, because a hung
/// file system would block stat.
fn uses(process: Pid, directory: &str) -> bool {
    let process = format!("/proc/{process}");
    let is_below = |link: &Path| fs::read_link(link).is_ok_and(|target| target.starts_with(directory));
    let has_open = || {
        let open = fs::read_dir(format!("{process}/fd")).into_iter().flatten().flatten();
        open.into_iter().any(|entry| is_below(&entry.path()))
    };
    ["cwd", "root", "exe"].iter().any(|link| is_below(&Path::new(&process).join(link))) || has_open()
}
