//! What systemd is doing, through systemctl(1).

use std::io;
use std::process::{Command, Stdio};

use rustix::process::Pid;

fn systemctl(words: &[&str]) -> io::Result<String> {
    let failed = |why: &str| io::Error::other(format!("systemctl {}: {}", words.join(" "), why.trim_end()));
    let output = Command::new("systemctl").args(words).stdin(Stdio::null()).output();
    let output = output.map_err(|error| failed(&error.to_string()))?;
    if !output.status.success() {
        return Err(failed(&String::from_utf8_lossy(&output.stderr)));
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// The jobs that were queued at one moment.
pub struct Jobs {
    table: String,
}

impl From<String> for Jobs {
    fn from(table: String) -> Self {
        Self { table }
    }
}

impl Jobs {
    /// # Errors
    /// If systemctl fails.
    pub fn list() -> io::Result<Self> {
        systemctl(&["list-jobs", "--no-legend", "--full"]).map(Self::from)
    }

    fn starts(&self) -> impl Iterator<Item = (&str, &str)> {
        self.table.lines().filter_map(|line| match line.split_whitespace().collect::<Vec<_>>()[..] {
            [_, unit, "start", state] => Some((unit, state)),
            _ => None,
        })
    }

    /// The units with a start job, in any state.
    pub fn starting(&self) -> impl Iterator<Item = &str> {
        self.starts().map(|(unit, _)| unit)
    }

    /// The units whose start job waits for another job.
    pub fn waiting(&self) -> impl Iterator<Item = &str> {
        self.starts().filter(|(_, state)| *state == "waiting").map(|(unit, _)| unit)
    }
}

/// Runs the unit's start job now, and waits for it. The order in which units stop does not change.
///
/// # Errors
/// If systemctl or the job fails.
pub fn start_out_of_order(unit: &str) -> io::Result<()> {
    systemctl(&["start", "--job-mode=ignore-dependencies", "--", unit]).map(drop)
}

/// # Errors
/// If systemctl fails.
pub fn main_process(unit: &str) -> io::Result<Option<Pid>> {
    let number = systemctl(&["show", "--property=MainPID", "--value", unit])?;
    Ok(number.trim().parse().ok().and_then(Pid::from_raw))
}

/// Whether systemd has started this process for a mount unit, as it does for the lines of fstab.
pub fn runs_in_mount_unit() -> bool {
    let cgroups = std::fs::read("/proc/self/cgroup").unwrap_or_default();
    cgroups.split(|&byte| byte == b'\n').any(|line| line.ends_with(b".mount"))
}
