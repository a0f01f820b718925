//! A server's process 1. It sets up the root file system and the addresses, and then either executes systemd
//! or acts as a minimal init that reaps children and shuts down cleanly.

use std::collections::BTreeSet;
use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::{Duration, Instant};

use rustix::mount::{UnmountFlags, unmount};
use rustix::process::{Pid, Signal, WaitOptions, WaitStatus, kill_process, test_kill_process, wait};

use crate::cgroup;
use crate::error::{Context, Error, Result};
use crate::interfaces;
use crate::layout::Lab;
use crate::power::Leftovers;
use crate::process::Process;
use crate::root;
use crate::state::{Init, Records};
use crate::systemd;
use block::mountinfo::{self, Mount};

/// The exit status with which init requests a reboot.
pub const EXIT_REBOOT: u8 = 3;

/// The file that marks a server as shutting down, as under systemd.
pub const NOLOGIN: &str = "/run/nologin";

/// The delay before a shutdown, which lets the command that requested it exit normally.
const SHUTDOWN_DELAY: Duration = Duration::from_millis(100);

/// The grace period between SIGTERM and SIGKILL.
const TERM_TIMEOUT: Duration = Duration::from_secs(5);

/// The kind of a clean shutdown.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Shutdown {
    Reboot,
    PowerOff,
}

impl Shutdown {
    /// Decodes the wait status of a server's process 1. Returns `None` if it was killed.
    ///
    /// The minimal init uses its exit status. systemd calls reboot(2), which in a PID namespace terminates
    /// process 1 with SIGHUP for a reboot or SIGINT for a power-off.
    pub fn from_status(status: WaitStatus) -> Option<Self> {
        match (status.exit_status(), status.terminating_signal()) {
            (Some(status), _) if status == i32::from(EXIT_REBOOT) => Some(Self::Reboot),
            (_, Some(libc::SIGHUP)) => Some(Self::Reboot),
            (Some(_), _) | (_, Some(libc::SIGINT)) => Some(Self::PowerOff),
            _ => None,
        }
    }

    /// Returns the signal that requests this shutdown from init.
    pub fn signal(self) -> Signal {
        match self {
            Self::Reboot => Signal::INT,
            Self::PowerOff => Signal::TERM,
        }
    }
}

/// Boots the server as its process 1, in step with the supervisor on the socket `supervisor`. Then executes
/// systemd, or reaps children until a shutdown is requested.
pub fn run(lab: &Lab, server_id: uuid::Uuid, supervisor: UnixStream) -> Result<Shutdown> {
    let records = Records::load(lab)?;
    let server = records
        .server_by_id(server_id)
        .ok_or_else(|| Error::refused(format!("no server {server_id} in lab {}", lab.name())))?;
    // Keep the OOM killer away from init.
    let _ = fs::write("/proc/self/oom_score_adj", "-1000");
    rustix::process::umask(rustix::fs::Mode::from_raw_mode(0o022));
    // Detect this before `root::enter`, which hides the host's cgroup mounts.
    let tracking = cgroup::tracking();
    root::enter(lab, server)?;
    rustix::system::sethostname(server.name.as_bytes()).context(|| "set the host name".into())?;
    let mut channel = BufReader::new(supervisor);
    let io_error = |error| Error::System { operation: "talk to the supervisor".into(), source: error };
    channel.get_mut().write_all(b"rooted\n").map_err(io_error)?;
    let wait_for_go = |channel: &mut BufReader<UnixStream>| -> Result<()> {
        let mut line = String::new();
        channel.read_line(&mut line).map_err(io_error)?;
        if line == "go\n" { Ok(()) } else { Err(Error::refused("the supervisor aborted the boot")) }
    };
    wait_for_go(&mut channel)?;
    interfaces::set_up(&records, server)?;
    let with_systemd = server.init == Init::Systemd;
    if with_systemd {
        systemd::mount_cgroups(tracking)?;
    }
    let signals = (!with_systemd).then(block_signals);
    channel.get_mut().write_all(b"up\n").map_err(io_error)?;
    // The second `go` means that the flavor's limits are applied.
    wait_for_go(&mut channel)?;
    drop(channel);
    let Some(signals) = signals else { return Err(systemd::exec(server, tracking)) };
    let end = reap_until_shutdown(&signals);
    shut_down();
    Ok(end)
}

/// Blocks the signals that init waits for. Process 1 receives a blocked signal even without a handler.
fn block_signals() -> libc::sigset_t {
    // SAFETY: the set is initialised by sigemptyset before use; all pointers are to live locals.
    unsafe {
        let mut signals = std::mem::zeroed();
        libc::sigemptyset(&raw mut signals);
        for signal in [libc::SIGCHLD, libc::SIGINT, libc::SIGTERM] {
            libc::sigaddset(&raw mut signals, signal);
        }
        libc::sigprocmask(libc::SIG_BLOCK, &raw const signals, std::ptr::null_mut());
        signals
    }
}

fn reap() {
    while let Ok(Some(_)) = wait(WaitOptions::NOHANG) {}
}

fn reap_until_shutdown(signals: &libc::sigset_t) -> Shutdown {
    loop {
        // SAFETY: the set is valid, and the pointer for the signal's details may be null.
        match unsafe { libc::sigwaitinfo(signals, std::ptr::null_mut()) } {
            libc::SIGINT => return Shutdown::Reboot,
            libc::SIGTERM => return Shutdown::PowerOff,
            _ => reap(),
        }
    }
}

/// Shuts down in the usual order: programs, file systems, and last Lockstep's daemons, which may serve the
/// block devices below those file systems.
fn shut_down() {
    // Keeps `nova ssh` out during the shutdown. This is best effort, as /run may be full or read-only.
    let _ = fs::write(NOLOGIN, "System is going down.\n");
    std::thread::sleep(SHUTDOWN_DELAY);
    terminate_processes(|pid| !is_lockstep(pid));
    unmount_all();
    terminate_processes(|_| true);
    release_mounts();
}

/// Unmounts everything except the server's base mounts, and unbinds the loop devices that its processes left
/// behind.
pub fn release_mounts() {
    unmount_all();
    if let Err(error) = Leftovers::of(1).clear() {
        eprintln!("{error}");
    }
}

/// Whether a process runs the same executable as this one.
fn is_lockstep(pid: i32) -> bool {
    let program = |pid: &str| {
        fs::metadata(format!("/proc/{pid}/exe")).map(|file| {
            use std::os::unix::fs::MetadataExt;
            (file.dev(), file.ino())
        })
    };
    matches!((program(&pid.to_string()), program("self")), (Ok(theirs), Ok(own)) if theirs == own)
}

fn terminate_processes(chosen: impl Fn(i32) -> bool) {
    let alive = || -> BTreeSet<i32> {
        reap();
        let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
        entries
            .filter_map(|entry| entry.file_name().to_str()?.parse().ok())
            .filter(|&pid| pid != 1 && chosen(pid) && Process::of(pid).is_ok())
            .collect()
    };
    for signal in [Signal::TERM, Signal::KILL] {
        for pid in alive() {
            // The process may have exited already.
            let _ = Pid::from_raw(pid).map(|pid| kill_process(pid, signal));
        }
        let deadline = Instant::now() + TERM_TIMEOUT;
        while !alive().is_empty() && Instant::now() < deadline {
            std::thread::sleep(Duration::from_millis(5));
        }
    }
}

/// Unmounts all file systems on block devices, which leaves those that systemd itself needs.
pub fn unmount_disks() {
    unmount_where(|mount| mount.device.0 != 0);
}

/// Unmounts everything in this container of the test lab, except overlay file systems and the mounts that it
/// booted with, such as /, /proc and /dev.
fn unmount_all() {
    unmount_where(|mount| mount.kind != "overlay");
}

/// Unmounts the mounts for which `chosen` is true, newest first, but never those that this container of the
/// test lab booted with, such as /, /proc and /dev. Repeats until a pass makes no progress.
fn unmount_where(chosen: impl Fn(&Mount) -> bool) {
    let base =
        ["/", "/proc", "/sys", "/dev", "/dev/pts", "/dev/shm", "/run", root::PROGRAM, "/var/lib/lockstep"];
    loop {
        let mounts = mountinfo::of(1).unwrap_or_default();
        let unmounted = mounts
            .iter()
            .rev()
            .filter(|mount| !base.contains(&mount.point.as_str()) && chosen(mount))
            .filter(|mount| unmount(mount.point.as_str(), UnmountFlags::empty()).is_ok())
            .count();
        if unmounted == 0 {
            break;
        }
    }
}

/// Implements `reboot`, `poweroff`, `halt` and `shutdown` in a server with the minimal init. Refuses to run
/// anywhere else, so that it can never stop the host.
pub fn request_shutdown(word: &str, words: &[String]) -> Result<()> {
    let cmdline = fs::read("/proc/1/cmdline").unwrap_or_default();
    if !cmdline.split(|&b| b == 0).any(|word| word == b"server-init") {
        return Err(Error::refused(format!("{word}: not in a server of a lab")));
    }
    let reboots = word == "reboot" || (word == "shutdown" && words.iter().any(|word| word == "-r"));
    let end = if reboots { Shutdown::Reboot } else { Shutdown::PowerOff };
    fs::write(Path::new(NOLOGIN), "System is going down.\n").context(|| format!("write {NOLOGIN}"))?;
    test_kill_process(Pid::INIT)
        .and_then(|()| kill_process(Pid::INIT, end.signal()))
        .context(|| "signal init".into())
}
