//! Agents that outlive a crashed daemon. Until they end, a probe could miss a resource that they are starting.

use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use os::clock::boottime_ns;
use parking_lot::Mutex;
use rustix::process::{Pid, Signal, kill_process_group};

const POLL: Duration = Duration::from_millis(50);

/// The directory that holds an empty marker file for each running agent, named after the agent's process id,
/// start time and deadline.
pub fn directory() -> PathBuf {
    control::run_directory().join("agents")
}

/// When a live process was started, in ticks since boot (proc_pid_stat(5), field 22).
fn start_ticks(pid: Pid) -> Option<u64> {
    let stat = fs::read_to_string(format!("/proc/{}/stat", pid.as_raw_nonzero())).ok()?;
    let mut fields = stat.rsplit_once(") ")?.1.split(' ');
    fields.next().filter(|state| *state != "Z")?;
    fields.nth(18)?.parse().ok()
}

/// A marker file from which a restarted daemon learns that a resource agent is still running. Dropping this
/// value removes the file.
pub(crate) struct Record(PathBuf);

impl Record {
    /// Creates the marker file for a running agent. Returns `None` if the agent has already exited or the
    /// file cannot be created; the agent runs regardless.
    pub fn new(directory: &Path, pid: Pid, timeout: Duration) -> Option<Self> {
        let deadline_ns = boottime_ns().saturating_add(timeout.as_nanos().try_into().unwrap_or(u64::MAX));
        let path = directory.join(format!("{}-{}-{deadline_ns}", pid.as_raw_nonzero(), start_ticks(pid)?));
        fs::write(&path, "").ok().map(|()| Self(path))
    }

    /// Waits for the exit of the agent process that this marker file names. If the agent passes its deadline,
    /// kills it, as the crashed daemon that started it would have.
    fn await_exit(&self) -> Option<()> {
        let mut fields = self.0.file_name()?.to_str()?.split('-');
        let pid = Pid::from_raw(fields.next()?.parse().ok()?)?;
        let started: u64 = fields.next()?.parse().ok()?;
        let deadline_ns: u64 = fields.next()?.parse().ok()?;
        while start_ticks(pid) == Some(started) {
            if boottime_ns() >= deadline_ns {
                let _ = kill_process_group(pid, Signal::KILL);
            }
            std::thread::sleep(POLL);
        }
        Some(())
    }
}

impl Drop for Record {
    fn drop(&mut self) {
        let _ = fs::remove_file(&self.0);
    }
}

/// The marker files of the agent processes that were still running when the previous cluster daemon died.
pub struct Orphans(Mutex<Vec<PathBuf>>);

impl Orphans {
    /// Finds the agents that a previous daemon left running, from their marker files in `directory`. Call it
    /// before this daemon runs any agent.
    ///
    /// # Errors
    /// If the directory cannot be created or read.
    pub fn find(directory: &Path) -> io::Result<Self> {
        DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
        let paths = fs::read_dir(directory)?.map(|entry| Ok(entry?.path()));
        Ok(Self(Mutex::new(paths.collect::<io::Result<_>>()?)))
    }

    /// Blocks until every agent process that the previous cluster daemon left running has exited, or has been
    /// killed at its deadline.
    pub fn await_all(&self) {
        for path in self.0.lock().drain(..) {
            Record(path).await_exit();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::process::CommandExt;
    use std::process::Command;

    use super::*;

    #[test]
    fn an_orphan_is_awaited_until_its_timeout() {
        let directory = tempfile::tempdir().unwrap();
        for (seconds, timeout_ms, succeeds) in [("0.5", 60_000, true), ("60", 100, false)] {
            let mut agent = Command::new("sleep").arg(seconds).process_group(0).spawn().unwrap();
            let timeout = Duration::from_millis(timeout_ms);
            std::mem::forget(Record::new(directory.path(), Pid::from_child(&agent), timeout));
            Orphans::find(directory.path()).unwrap().await_all();
            assert_eq!(start_ticks(Pid::from_child(&agent)), None);
            assert_eq!(agent.wait().unwrap().success(), succeeds);
            assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 0);
        }
    }
}
