//! Keeps heartbeats on time on a loaded machine. A late one gets a healthy node fenced.

use std::io;

use cluster_bindings::linux;
use rustix::mm::{MlockAllFlags, mlockall};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Above all ordinary processes, and below the kernel's interrupt threads, which deliver the heartbeats.
const PRIORITY: libc::c_int = 10;

/// Keeps the pages that the daemon touches in memory. Agents do not inherit this. Call it before any agent runs.
pub fn lock_memory() {
    if let Err(error) = lock_without_limit() {
        tracing::info!(%error, "memory is not locked; swapping can delay heartbeats");
    }
}

/// Writeback to GFS2 and DRBD waits for this daemon's locks and leases, so the daemon must not wait for writeback. Call
/// it before the threads that serve them start.
pub fn protect_from_memory_pressure() {
    if let Err(error) = capabilities::protect_from_memory_pressure() {
        tracing::info!(%error, "not protected from memory pressure; the OOM killer may end this daemon");
    }
}

/// Under a limit, an allocation would fail later. With a limit of zero, only a daemon that is exempt can lock at all.
fn lock_without_limit() -> io::Result<()> {
    let limit = getrlimit(Resource::Memlock);
    setrlimit(Resource::Memlock, Rlimit { current: limit.current.map(|_| 0), ..limit })?;
    let locked = mlockall(MlockAllFlags::CURRENT | MlockAllFlags::FUTURE | MlockAllFlags::ONFAULT);
    setrlimit(Resource::Memlock, limit)?;
    Ok(locked?)
}

/// Gives the calling thread real-time priority. Threads and processes that it starts get the ordinary one.
pub fn raise_priority() {
    if let Err(error) = linux::set_real_time_priority(PRIORITY) {
        tracing::info!(%error, "real-time priority is not granted; load can delay heartbeats");
    }
}

#[cfg(test)]
mod tests {
    /// Field 41 of proc_pid_stat(5).
    fn policy() -> String {
        let stat = std::fs::read_to_string("/proc/thread-self/stat").unwrap();
        stat.rsplit_once(") ").unwrap().1.split(' ').nth(38).unwrap().to_owned()
    }

    #[test]
    fn only_the_calling_thread_gets_the_priority() {
        let raised = || {
            super::raise_priority();
            (policy(), std::thread::spawn(policy).join().unwrap())
        };
        let (own, inherited) = std::thread::spawn(raised).join().unwrap();
        if own == policy() {
            return println!(
                "skip only_the_calling_thread_gets_the_priority: real-time priority is not allowed"
            );
        }
        assert_eq!([own, inherited], [libc::SCHED_RR, libc::SCHED_OTHER].map(|policy| policy.to_string()));
    }
}
