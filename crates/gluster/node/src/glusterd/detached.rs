//! Starts, finds and ends child processes that outlive `glusterd`.

use std::fs;
use std::io;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command};
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags};
use rustix::process::{Pid, PidfdFlags, Signal};

/// How long a process may take to exit after each signal.
const EXIT_TIMEOUT: Duration = Duration::from_secs(10);

/// How long a process may take to open its socket. It can be slow at a boot, when disks are cold and everything starts at
/// once.
const START_TIMEOUT: Duration = Duration::from_secs(100);

/// Waits until `is_ready`, and leaves the child to a thread that reaps it. A child that is too slow is ended.
///
/// # Errors
/// If the child exits, or `TimedOut` if it is too slow.
pub fn await_start(mut child: Child, what: String, is_ready: impl Fn() -> bool) -> io::Result<()> {
    let began = Instant::now();
    let outcome = loop {
        if is_ready() {
            break Ok(());
        }
        if let Some(status) = child.try_wait()? {
            return Err(io::Error::other(format!("exited with {status}")));
        }
        if began.elapsed() > START_TIMEOUT {
            terminate(child.id());
            let text = format!("did not start listening in {} s", START_TIMEOUT.as_secs());
            break Err(io::Error::new(io::ErrorKind::TimedOut, text));
        }
        // The pauses grow, because each check takes processor time from the child.
        std::thread::sleep((began.elapsed() / 10).clamp(Duration::from_millis(10), Duration::from_secs(1)));
    };
    // A process that waits for a hung disk outlasts SIGKILL.
    reap(child, what);
    outcome
}

/// Returns the pid and arguments of a pid file's process, if it is running. An argument must contain `word`,
/// because pids are reused.
pub fn find_process(pid_file: &Path, word: &str) -> Option<(u32, Vec<String>)> {
    let pid = fs::read_to_string(pid_file).ok()?.trim().parse().ok()?;
    let arguments = fs::read(format!("/proc/{pid}/cmdline")).ok()?;
    let arguments: Vec<String> = String::from_utf8_lossy(&arguments).split('\0').map(str::to_owned).collect();
    (arguments.iter().any(|argument| argument.contains(word)) && !is_killed(pid)).then_some((pid, arguments))
}

/// Whether a process has been killed or has begun to exit. If its main thread waits for a hung disk, it keeps its command
/// line and its file locks, but never runs again.
fn is_killed(pid: u32) -> bool {
    // When one thread exits the process, the others get SIGKILL too.
    let has_kill = |mask: u64| mask >> (Signal::KILL.as_raw() - 1) & 1 == 1;
    let status = fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
    let pending = status.lines().filter_map(|line| line.strip_prefix("SigPnd:"));
    pending.filter_map(|mask| u64::from_str_radix(mask.trim(), 16).ok()).any(has_kill)
}

/// Terminates a process, with SIGKILL if necessary, and waits until it has exited and released its ports.
pub fn terminate(pid: u32) {
    let Some(process) = Pid::from_raw(pid as i32) else { return };
    // Wait on a pidfd: an exiting process loses its command line before it closes its files.
    let Ok(pidfd) = rustix::process::pidfd_open(process, PidfdFlags::empty()) else { return };
    for signal in [Signal::TERM, Signal::KILL] {
        if rustix::process::pidfd_send_signal(&pidfd, signal).is_err() {
            return;
        }
        let mut ended = [PollFd::new(&pidfd, PollFlags::IN)];
        let timeout = EXIT_TIMEOUT.try_into().expect("the timeout fits a timespec");
        if rustix::event::poll(&mut ended, Some(&timeout)).is_ok_and(|count| count > 0) {
            return;
        }
        tracing::warn!("process {pid} did not exit after {signal:?}");
    }
}

/// Starts a process in a new session, so that it outlives this one. It gets no descriptors but the standard ones, or it
/// would hold on to the pipes and locks of whoever started `glusterd`.
pub fn spawn_detached(command: &mut Command) -> io::Result<Child> {
    // SAFETY: close_range(2) and setsid(2) are safe to call between fork and exec, and touch no memory.
    unsafe {
        command.pre_exec(|| {
            // Before Linux 5.11 this fails, and the descriptors are inherited.
            libc::syscall(libc::SYS_close_range, 3, libc::c_uint::MAX, libc::CLOSE_RANGE_CLOEXEC);
            rustix::process::setsid().map(drop).map_err(io::Error::from)
        });
    }
    command.spawn()
}

/// Reaps a child on a new thread and logs its exit status.
pub fn reap(mut child: Child, what: String) {
    std::thread::spawn(move || {
        if let Ok(status) = child.wait() {
            tracing::info!("{what}: process {} exited: {status}", child.id());
            observe::refresh();
        }
    });
}

#[cfg(test)]
mod tests {
    use std::process::{Command, Stdio};

    use super::await_start;

    #[test]
    fn a_start_ends_when_the_child_is_ready_or_has_exited() {
        let top = tempfile::tempdir().unwrap();
        let start = |script: &str| {
            let mut shell = Command::new("sh");
            shell.args(["-c", script]).current_dir(top.path()).stdout(Stdio::null()).stderr(Stdio::null());
            let child = shell.spawn().unwrap();
            await_start(child, "child".into(), || top.path().join("ready").exists())
                .map_err(|error| error.to_string())
        };
        assert_eq!(start("exit 3").unwrap_err(), "exited with exit status: 3");
        assert_eq!(start("sleep 0.2; touch ready; sleep 1"), Ok(()));
    }
}
