//! Exports a server's systemd journal as text.
//!
//! The journal files are read from the overlay's upper directory. Opening them through the server's root
//! would keep that root mounted after a power cut.

use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use rustix::process::{Signal, set_parent_process_death_signal};
use serde::Serialize;
use uuid::Uuid;

use crate::error::{Context, Result};

/// Exports a server's journal entries since the start of the recording.
#[derive(Debug)]
pub struct Journal {
    source: PathBuf,
    target: PathBuf,
    since: String,
    limit_bytes: u64,
    /// A `journalctl --follow`, which saves the entries in case the server is deleted before the recording
    /// ends.
    follower: Option<Child>,
}

/// The statistics of an exported journal, as written to run.json.
#[derive(Debug, Serialize)]
pub struct JournalStats {
    /// The size of the text file to which a lab server's systemd journal was exported.
    bytes: u64,
    /// Whether the export of the systemd journal was truncated because it reached its size limit.
    cut_off: bool,
}

/// Finds a server's journal directory on the host. Returns `None` if there is none, as without systemd.
pub fn directory(server_directory: &Path, server: Uuid) -> Option<PathBuf> {
    // If /var or /var/log is a separate file system on the host, it has its own overlay.
    let uppers = fs::read_dir(server_directory.join("disks")).into_iter().flatten().flatten();
    let below = ["var/log/journal", "log/journal", "journal"];
    std::iter::once(server_directory.join("upper"))
        .chain(uppers.map(|entry| entry.path().join("upper")))
        .flat_map(|upper| below.map(|below| upper.join(below).join(server.simple().to_string())))
        .find(|path| path.is_dir())
}

impl Journal {
    /// Starts `journalctl --follow` to export a lab server's journal entries newer than `begin_unix_ns` to
    /// the file `target`.
    pub fn follow(source: &Path, target: &Path, begin_unix_ns: u64, limit_bytes: u64) -> Result<Self> {
        let since =
            format!("--since=@{}.{:06}", begin_unix_ns / 1_000_000_000, begin_unix_ns % 1_000_000_000 / 1000);
        let mut journal =
            Self { source: source.to_owned(), target: target.to_owned(), since, limit_bytes, follower: None };
        let file = File::create(target).context(|| format!("create {}", target.display()))?;
        let mut journalctl = journal.journalctl();
        // Without --merge, --follow is limited to the latest boot, and exits if there is no entry yet.
        journalctl.args(["--follow", "--merge"]).stdout(file);
        // SAFETY: runs in the forked child; one system call that allocates nothing.
        unsafe { journalctl.pre_exec(|| Ok(set_parent_process_death_signal(Some(Signal::KILL))?)) };
        journal.follower = Some(journalctl.spawn().context(|| "run journalctl".into())?);
        Ok(journal)
    }

    fn journalctl(&self) -> Command {
        let mut command = Command::new("journalctl");
        command.args(["--quiet", "--no-pager", "--output=short-iso-precise", &self.since, "--directory"]);
        command.arg(&self.source).stdin(Stdio::null()).stderr(Stdio::null());
        command
    }

    /// Stops exporting the journal if the exported file has reached its size limit.
    pub fn enforce_limit(&mut self) {
        if fs::metadata(&self.target).is_ok_and(|metadata| metadata.len() >= self.limit_bytes) {
            self.stop();
        }
    }

    fn stop(&mut self) {
        if let Some(mut follower) = self.follower.take() {
            // Ctrl-C may have stopped journalctl already.
            let _ = follower.kill();
            let _ = follower.wait();
        }
    }

    /// Ends the export of a lab server's systemd journal, and rewrites the exported file from the complete
    /// journal. If the server was deleted, keeps what was exported so far.
    pub fn close(&mut self) -> Result<JournalStats> {
        self.stop();
        let context = || format!("write {}", self.target.display());
        if self.source.is_dir() {
            let mut journalctl = self.journalctl();
            let mut child = journalctl.stdout(Stdio::piped()).spawn().context(|| "run journalctl".into())?;
            let mut file = File::create(&self.target).context(context)?;
            if let Some(text) = child.stdout.take() {
                // Read one extra byte to detect truncation.
                io::copy(&mut text.take(self.limit_bytes + 1), &mut file).context(context)?;
            }
            child.wait().context(|| "wait for journalctl".into())?;
        }
        let file = File::options().write(true).open(&self.target).context(context)?;
        let bytes = file.metadata().context(context)?.len();
        let cut_off = bytes > self.limit_bytes;
        if cut_off {
            file.set_len(self.limit_bytes).context(context)?;
        }
        Ok(JournalStats { bytes: bytes.min(self.limit_bytes), cut_off })
    }
}

impl Drop for Journal {
    fn drop(&mut self) {
        self.stop();
    }
}

#[cfg(test)]
mod tests {
    use std::process::Command;
    use std::time::Duration;

    use super::Journal;

    #[test]
    fn the_export_waits_for_the_first_entry() {
        if Command::new("journalctl").arg("--version").output().is_err() {
            return eprintln!("skip the_export_waits_for_the_first_entry: no journalctl");
        }
        let directory = tempfile::tempdir().unwrap();
        let mut journal = Journal::follow(directory.path(), &directory.path().join("text"), 0, 1000).unwrap();
        std::thread::sleep(Duration::from_millis(500));
        assert_eq!(journal.follower.as_mut().unwrap().try_wait().unwrap(), None);
    }
}
