//! The `Filesystem` agent: mounts and unmounts a file system.

mod mounts;

use std::fs;
use std::path::Path;
use std::thread::sleep;
use std::time::{Duration, Instant};

use block::mountinfo;
use rustix::process::{Pid, Signal, kill_process};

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
    let path = parameter("directory").expect("required parameters were checked");
    fs::canonicalize(&path).map_or(path, |path| path.display().to_string())
}

fn inspect<T>(look: impl FnOnce(&Mounts<'_>) -> T) -> Result<T, AgentError> {
    let device = parameter("device").expect("required parameters were checked");
    let table = mountinfo::own().map_err(AgentError::MountTable)?;
    Ok(look(&Mounts { table, device: &device, directory: &directory() }))
}

fn refuse_stranger(mounts: &Mounts<'_>) -> Result<(), AgentError> {
    mounts.stranger().map_or(Ok(()), |mount| {
        Err(AgentError::OtherFileSystem { mounted: mount.source.clone(), directory: mount.point.clone() })
    })
}

fn monitor() -> Result<bool, AgentError> {
    inspect(|mounts| if mounts.is_mounted() { refuse_stranger(mounts).map(|()| true) } else { Ok(false) })?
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
    let is_false =
        |value: String| ["false", "no", "off", "0"].iter().any(|word| word.eq_ignore_ascii_case(&value));
    let may_kill = !parameter("force_unmount").is_some_and(is_false);
    // If the processes cannot be killed, the operation's timeout ends this loop.
    while let Some(point) = inspect(|mounts| mounts.next_to_unmount().map(str::to_owned))? {
        let Err(why) = tool("umount", &[&point]) else { continue };
        let signal = if began.elapsed() < KILL_AFTER { Signal::TERM } else { Signal::KILL };
        let users = if may_kill { users(&point) } else { Vec::new() };
        if users.is_empty() && began.elapsed() > 2 * KILL_AFTER {
            return Err(why);
        }
        for user in users {
            let _ = kill_process(user, signal);
        }
        sleep(POLL_INTERVAL);
    }
    Ok(())
}

/// The processes that use a path below `directory`. Only link targets in /proc are compared, because a hung
/// file system would block stat.
fn users(directory: &str) -> Vec<Pid> {
    let own = std::process::id() as i32;
    let processes = fs::read_dir("/proc").into_iter().flatten().flatten();
    let pids = processes.filter_map(|entry| entry.file_name().to_str()?.parse::<i32>().ok());
    let uses = |pid: &i32| {
        let process = format!("/proc/{pid}");
        let is_below = |link: &Path| fs::read_link(link).is_ok_and(|target| target.starts_with(directory));
        let has_open = || {
            let open = fs::read_dir(format!("{process}/fd")).into_iter().flatten().flatten();
            open.into_iter().any(|entry| is_below(&entry.path()))
        };
        ["cwd", "root", "exe"].iter().any(|link| is_below(&Path::new(&process).join(link))) || has_open()
    };
    pids.filter(|pid| *pid != own).filter(uses).filter_map(Pid::from_raw).collect()
}
