//! Finds this installation's running daemons in /proc, which works whatever their version and state.

use std::path::{Path, PathBuf};
use std::{fmt, fs};

use anyhow::{Context, ensure};
use rustix::io::Errno;
use rustix::process::{Pid, Signal, kill_process};

use crate::system::{retry, systemctl};

/// The kind of a daemon. Upgrades follow the order of the variants: a device before the file systems on it,
/// and `glusterd` before its bricks.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Kind {
    /// The worker of the DRBD daemon.
    Drbd,
    /// The worker of the GFS2 mount on this device.
    Gfs2(String),
    /// The worker of the GlusterFS mount on this directory.
    GlusterMount(PathBuf),
    Glusterd,
    SelfHeal,
    /// The quota daemon or a quota crawl, which `glusterd` restarts.
    Quota,
    /// A `glusterfsd` process, identified by the name of its volfile.
    Brick(String),
    Rebalance,
    /// The lock manager that runs beside Corosync.
    LockManager,
    Cluster,
    Sbd,
    Witness,
    /// A monitoring service, identified by its `lockstep` subcommand: `metrics`, `web`, `hooks` or
    /// `mount-health`. No other daemon depends on it.
    Monitor(String),
}

impl Kind {
    /// Determines which Lockstep daemon a process is from its NUL-separated command line. Returns `None` for
    /// command-line tools, and for supervisor processes, which exit along with the worker that they
    /// supervise.
    fn of(command_line: &str) -> Option<Self> {
        let mut words: Vec<&str> = command_line.split('\0').collect();
        words[0] = words[0].rsplit('/').next()?;
        Some(match words.strip_prefix(&["lockstep"]).unwrap_or(&words) {
            ["drbd", "worker", ..] => Self::Drbd,
            ["mount.gfs2", "--worker", _, device, ..] => Self::Gfs2((*device).to_owned()),
            ["mount.glusterfs", "--worker", base, rest @ ..] => {
                Self::GlusterMount(Path::new(base).join(operands(rest).nth(1)?))
            }
            ["glusterd", ..] => Self::Glusterd,
            ["glustershd", ..] => Self::SelfHeal,
            ["quotad", ..] => Self::Quota,
            ["gluster-quota", rest @ ..] if !rest.contains(&"query") => Self::Quota,
            // Its first brick may have left it.
            ["glusterfsd", rest @ ..] if rest.contains(&"--brick-mux") => {
                Self::Brick("process (shared)".into())
            }
            ["glusterfsd", rest @ ..] => {
                let volfile = rest.iter().find_map(|word| word.strip_suffix(".vol")?.rsplit('/').next());
                Self::Brick(volfile.unwrap_or_default().to_owned())
            }
            ["gluster-rebalance", ..] => Self::Rebalance,
            ["cluster", rest @ ..] if rest.contains(&"daemon") => Self::Cluster,
            ["dlm_controld", ..] => Self::LockManager,
            ["sbd", rest @ ..] if rest.contains(&"watch") => Self::Sbd,
            ["witness", ..] => Self::Witness,
            [name @ ("metrics" | "web" | "hooks" | "mount-health"), ..] => Self::Monitor((*name).to_owned()),
            _ => return None,
        })
    }
}

/// Returns the positional arguments on a mount helper's command line, skipping flags and the values of `-o`
/// and `-t`.
fn operands<'a>(words: &[&'a str]) -> impl Iterator<Item = &'a str> {
    let previous = [""].into_iter().chain(words.iter().copied());
    previous
        .zip(words.iter().copied())
        .filter(|(previous, word)| !word.starts_with('-') && !["-o", "-t"].contains(previous))
        .map(|(_, word)| word)
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Drbd => f.write_str("DRBD daemon"),
            Self::Gfs2(device) => write!(f, "GFS2 on {device}"),
            Self::GlusterMount(directory) => write!(f, "GlusterFS mount {}", directory.display()),
            Self::Glusterd => f.write_str("glusterd"),
            Self::SelfHeal => f.write_str("self-heal daemon"),
            Self::Quota => f.write_str("quota process"),
            Self::Brick(name) => write!(f, "brick {name}"),
            Self::Rebalance => f.write_str("rebalance"),
            Self::LockManager => f.write_str("dlm_controld"),
            Self::Cluster => f.write_str("cluster daemon"),
            Self::Sbd => f.write_str("sbd"),
            Self::Witness => f.write_str("witness"),
            Self::Monitor(command) => write!(f, "lockstep {command}"),
        }
    }
}

/// A running Lockstep daemon: a process that was started from the same path as this program.
#[derive(Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct Daemon {
    pub kind: Kind,
    pub pid: u32,
    /// Whether the daemon's executable has been replaced on disk since the process started, so that it still
    /// runs the old version.
    pub is_outdated: bool,
}

/// Lists the running daemons, sorted by kind. Processes in other PID namespaces, such as containers and lab
/// servers, are left out.
pub fn running() -> anyhow::Result<Vec<Daemon>> {
    let program = std::env::current_exe().context("/proc/self/exe")?;
    let replaced = PathBuf::from(format!("{} (deleted)", program.display()));
    let namespace = fs::read_link("/proc/self/ns/pid").context("/proc/self/ns/pid")?;
    let daemon = |entry: fs::DirEntry| {
        let pid = entry.file_name().to_str()?.parse().ok()?;
        let path = entry.path();
        let exe = fs::read_link(path.join("exe")).ok().filter(|exe| [&program, &replaced].contains(&exe))?;
        fs::read_link(path.join("ns/pid")).ok().filter(|other| *other == namespace)?;
        let kind = Kind::of(&String::from_utf8_lossy(&fs::read(path.join("cmdline")).ok()?))?;
        Some(Daemon { kind, pid, is_outdated: exe == replaced })
    };
    let mut daemons: Vec<_> = fs::read_dir("/proc").context("/proc")?.flatten().filter_map(daemon).collect();
    daemons.sort();
    Ok(daemons)
}

/// Whether a program of this name runs, Lockstep's or another, outside containers and lab servers.
pub fn has_process_named(name: &str) -> bool {
    let namespace = fs::read_link("/proc/self/ns/pid").ok();
    fs::read_dir("/proc").into_iter().flatten().flatten().map(|entry| entry.path()).any(|process| {
        fs::read_to_string(process.join("comm")).is_ok_and(|own| own.trim_end() == name)
            && fs::read_link(process.join("ns/pid")).ok() == namespace
    })
}

/// Sends SIGTERM to the chosen daemons and waits until they have exited.
pub fn terminate(is_chosen: impl Fn(&Daemon) -> bool) -> anyhow::Result<()> {
    let chosen: Vec<_> = running()?.into_iter().filter(is_chosen).collect();
    for pid in chosen.iter().filter_map(|daemon| Pid::from_raw(daemon.pid.cast_signed())) {
        match kill_process(pid, Signal::TERM) {
            Ok(()) | Err(Errno::SRCH) => {}
            Err(errno) => return Err(errno).context(format!("SIGTERM to process {pid}")),
        }
    }
    chosen.iter().try_for_each(Daemon::wait_for_exit)
}

impl Daemon {
    /// Whether the process is alive. A zombie is not.
    pub fn is_running(&self) -> bool {
        fs::read_link(format!("/proc/{}/exe", self.pid)).is_ok()
    }

    /// Waits for the process to exit, and fails after `system::TIMEOUT`.
    pub fn wait_for_exit(&self) -> anyhow::Result<()> {
        retry(|| {
            ensure!(
                !self.is_running(),
                "{} (process {}) did not exit in time: see its log",
                self.kind,
                self.pid
            );
            Ok(())
        })
    }

    /// The systemd service whose main process this daemon is, if any.
    pub fn service(&self) -> Option<String> {
        let cgroups = fs::read_to_string(format!("/proc/{}/cgroup", self.pid)).ok()?;
        let unit = cgroups.lines().find(|line| line.ends_with(".service"))?.rsplit('/').next()?;
        let main = systemctl(&["show", "--value", "--property=MainPID", unit]).ok()?;
        (main == self.pid.to_string()).then(|| unit.to_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::Kind;

    #[test]
    fn command_lines_are_classified() {
        let kind = |line: &str| Kind::of(&line.replace(' ', "\0"));
        let mount = Some(Kind::GlusterMount("/srv/www".into()));
        assert_eq!(kind("/usr/bin/lockstep mount.glusterfs --worker /root a:/v /srv/www -o rw"), mount);
        assert_eq!(kind("lockstep mount.glusterfs --worker /srv -n -o rw a:/v ./www/"), mount);
        assert_eq!(kind("glusterfsd --volfile /x/v.a.brick.vol"), Some(Kind::Brick("v.a.brick".into())));
        for other in ["", "lockstep", "lockstep drbd daemon", "lockstep cluster keygen", "drbdadm up r0"] {
            assert_eq!(kind(other), None, "{other}");
        }
    }
}
