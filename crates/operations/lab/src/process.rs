//! Process handles that stay correct when the kernel reuses a process id.

use std::fmt;
use std::fs;
use std::io;
use std::os::fd::OwnedFd;
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::process::{Pid, PidfdFlags, Signal, pidfd_open, pidfd_send_signal};
use serde::{Deserialize, Serialize};

/// A process by id and start time (`/proc/PID/stat`, field 22, in clock ticks since boot).
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Process {
    /// The id in the host's PID namespace.
    pub pid: i32,
    /// When the process started, in clock ticks since the host booted. This tells it apart from a later
    /// process with the same PID.
    pub start_ticks: u64,
}

impl Process {
    /// Identifies the process that currently has this id. Fails with `NotFound` if there is none or it is a
    /// zombie.
    pub fn of(pid: i32) -> io::Result<Self> {
        let stat = fs::read_to_string(format!("/proc/{pid}/stat"))?;
        let gone = || io::Error::new(io::ErrorKind::NotFound, format!("process {pid} is gone"));
        Ok(Self { pid, start_ticks: start_time_if_alive(&stat).ok_or_else(gone)? })
    }

    /// Whether the process is still running. A zombie is not.
    pub fn is_alive(self) -> bool {
        Self::of(self.pid).is_ok_and(|now| now == self)
    }

    /// Opens a pidfd for the process, or returns `None` if it has exited.
    pub fn pidfd(self) -> Option<OwnedFd> {
        let pidfd = pidfd_open(Pid::from_raw(self.pid)?, PidfdFlags::empty()).ok()?;
        // Check after opening: from then on the pidfd is immune to reuse of the id.
        self.is_alive().then_some(pidfd)
    }

    /// Sends a signal; nothing happens if the process is gone.
    pub fn signal(self, signal: Signal) {
        if let Some(pidfd) = self.pidfd() {
            // The process may exit between the two calls.
            let _ = pidfd_send_signal(pidfd, signal);
        }
    }

    /// Waits until the process has exited, reaped or not. Returns false on timeout.
    pub fn wait_for_exit(self, timeout: Duration) -> bool {
        let Some(pidfd) = self.pidfd() else { return true };
        let timeout = Timespec { tv_sec: timeout.as_secs() as i64, tv_nsec: timeout.subsec_nanos().into() };
        let mut fds = [PollFd::new(&pidfd, PollFlags::IN)];
        loop {
            match poll(&mut fds, Some(&timeout)) {
                Err(rustix::io::Errno::INTR) => {}
                ready => return ready.is_ok_and(|count| count > 0),
            }
        }
    }
}

/// Extracts the start time from the contents of `/proc/PID/stat`. Returns `None` for a dead process.
fn start_time_if_alive(stat: &str) -> Option<u64> {
    // The command name may contain spaces and parentheses, so count fields from the last `)`.
    let fields: Vec<&str> = stat.rsplit_once(')')?.1.split_ascii_whitespace().collect();
    let &state = fields.first()?;
    let &threads = fields.get(17)?;
    let start = fields.get(19)?;
    // The main thread can be a zombie while other threads still keep the process's files open.
    let dead = matches!(state, "Z" | "X") && matches!(threads, "0" | "1");
    (!dead).then(|| start.parse().ok())?
}

impl fmt::Display for Process {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.pid.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::{Process, start_time_if_alive};

    #[test]
    fn a_process_whose_first_thread_is_gone_lives() {
        let stat = |threads: u32| {
            format!(
                "2340 (a) b) Z 2337 2337 1480 0 -1 4227084 2937 6527 1 0 8 3 7 3 20 0 {threads} 0 8761 0 0 1844"
            )
        };
        assert_eq!(start_time_if_alive(&stat(2)), Some(8761));
        assert_eq!(start_time_if_alive(&stat(1)), None);
    }

    #[test]
    fn a_recycled_id_is_another_process() {
        let me = Process::of(std::process::id() as i32).expect("this process is there");
        assert!(me.is_alive());
        let other = Process { start_ticks: me.start_ticks + 1, ..me };
        assert!(!other.is_alive());
        assert!(other.pidfd().is_none());
    }

    #[test]
    fn a_zombie_is_gone() {
        let mut child = std::process::Command::new("true").spawn().expect("true runs");
        let process = Process { pid: child.id() as i32, start_ticks: 0 };
        let now = Process::of(process.pid);
        if let Ok(now) = now {
            assert!(now.wait_for_exit(std::time::Duration::from_secs(10)));
            assert!(!now.is_alive());
        }
        assert!(child.wait().expect("child is ours").success());
    }
}
