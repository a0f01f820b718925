//! Runs the same file operations on Lockstep and on GlusterFS, and compares the output.
//!
//! Each case is a shell script that runs in an empty directory of both volumes. The outputs must be equal,
//! with two exceptions: a test of an external suite may fail on GlusterFS only, and a line may differ if a
//! local file system prints what Lockstep does.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{bail, ensure};
use fixtures::container_pool::Implementation;
use fixtures::subprocess;

use super::GlusterContext;
use super::volume::{Setup, Volume};
use crate::scenario::{Need, Scenario};

/// The programs that the shell test cases need.
pub const NEEDS: &[Need] = &[
    Need::All(super::NEEDS),
    Need::Program("python3"),
    Need::Program("git"),
    Need::Program("gcc"),
    Need::Program("pjdfstest"),
    Need::Program("fsx"),
];

/// The time limit for the shell script of one test case.
const TIMEOUT: Duration = Duration::from_secs(120);

/// The prefix with which a third-party test suite reports a failed test. Lockstep may omit such a line that
/// GlusterFS prints, but must not add one.
const FAULT: &str = "FAILED ";

/// How many lines of Lockstep's and of GlusterFS's output are shown when a test finds that they differ.
const SHOWN: usize = 12;

macro_rules! cases {
    ($($name:literal)*) => {
        /// The name and text of each script in `cases/`.
        pub const SCRIPTS: &[(&str, &str)] = &[$(($name, include_str!(concat!("cases/", $name, ".sh")))),*];

        /// One scenario per script.
        pub const CASES: &[Scenario<GlusterContext>] = &[$(Scenario {
            name: $name,
            quick: false,
            needs: NEEDS,
            run: |context: &mut GlusterContext| {
                Volumes::of(context)?.compare($name, include_str!(concat!("cases/", $name, ".sh")))
            },
        }),*];
    };
}

cases![
    "create" "rename" "rename-flags" "hard-links" "symlinks" "names" "deep-paths" "unlink" "directory-in-use"
    "modes" "modes-of-a-user" "groups" "owners" "times" "xattrs" "access-lists" "append" "sparse" "truncate"
    "fallocate" "read-write" "open-flags" "direct-io" "mapped" "copy-range" "many-entries" "directory-links"
    "special-files" "record-locks" "waiting-locks" "races" "tar" "git" "database" "compile" "disk-use" "too-large"
    "copies" "interrupted" "pjdfstest" "fsx"
];

/// Two replicated test volumes whose behavior is compared. One uses Lockstep's servers or client, and the
/// other uses only GlusterFS.
pub struct Volumes {
    ours: Volume,
    originals: Volume,
}

impl Volumes {
    pub const fn new(ours: Volume, originals: Volume) -> Self {
        Self { ours, originals }
    }

    /// Starts two test volumes that the GlusterFS client mounts, one on Lockstep's servers and one on
    /// GlusterFS's.
    pub fn of_servers() -> anyhow::Result<Self> {
        let ours = Volume::start(&[Implementation::Lockstep, Implementation::Lockstep])?;
        let originals = Volume::start(&[Implementation::GlusterFs, Implementation::GlusterFs])?;
        Ok(Self { ours, originals })
    }

    /// Starts two test volumes on GlusterFS's servers, one mounted by Lockstep's client and one by
    /// GlusterFS's.
    pub fn of_clients() -> anyhow::Result<Self> {
        let start = |client| {
            let setup = Setup { client, is_bare: true, ..Setup::default() };
            Volume::start_with(&[Implementation::GlusterFs, Implementation::GlusterFs], setup)
        };
        Ok(Self { ours: start(Implementation::Lockstep)?, originals: start(Implementation::GlusterFs)? })
    }

    /// Returns the two GlusterFS volumes that all comparison test cases share, and starts them on first use.
    fn of(context: &mut GlusterContext) -> anyhow::Result<&Self> {
        if context.volumes.is_none() {
            context.volumes = Some((context.start_volumes)()?);
        }
        context.volumes.as_ref().ok_or_else(|| anyhow::anyhow!("no volumes"))
    }

    /// Runs a script in a new directory `name` of both volumes, and compares the output.
    pub fn compare(&self, name: &str, script: &str) -> anyhow::Result<()> {
        self.compare_with(name, script, &[])
    }

    /// Like [`Self::compare`]. Where GlusterFS prints the first text of a pair in `differences`, Lockstep must
    /// print the second.
    pub fn compare_with(&self, name: &str, script: &str, differences: &[(&str, &str)]) -> anyhow::Result<()> {
        let expected = transcript(&self.originals.mount().join(name), script)?;
        let expected = differences.iter().fold(expected, |text, (theirs, ours)| text.replace(theirs, ours));
        let found = transcript(&self.ours.mount().join(name), script)?;
        let is_fault = |line: &str| line.starts_with(FAULT);
        let faults: Vec<&str> = found.lines().filter(|line| is_fault(line)).collect();
        let expected: Vec<&str> =
            expected.lines().filter(|line| !is_fault(line) || faults.contains(line)).collect();
        let found: Vec<&str> = found.lines().collect();
        if found != expected && !matches_local_file_system(&found, &expected, script)? {
            let same = found.iter().zip(&expected).take_while(|(a, b)| a == b).count();
            let part = |lines: &[&str]| {
                lines[same.saturating_sub(1)..].iter().take(SHOWN).copied().collect::<Vec<_>>().join("\n  ")
            };
            bail!("the original:\n  {}\nours:\n  {}", part(&expected), part(&found));
        }
        Ok(())
    }
}

/// Whether every line of `found` that differs from GlusterFS's output, `expected`, is also printed when the
/// script runs on a local file system.
fn matches_local_file_system(found: &[&str], expected: &[&str], script: &str) -> anyhow::Result<bool> {
    let directory = tempfile::tempdir()?;
    let local = transcript(directory.path(), script)?;
    let is_right =
        |(found, expected): (&&str, &&str)| found == expected || local.lines().any(|line| line == *found);
    Ok(found.len() == expected.len() && found.iter().zip(expected).all(is_right))
}

/// Runs a script in a directory and returns its standard output and error, interleaved.
pub fn transcript(directory: &Path, script: &str) -> anyhow::Result<String> {
    fs::create_dir_all(directory)?;
    let mut shell = Command::new("bash");
    shell.args(["-c", &format!("exec 2>&1\n{script}")]).current_dir(directory);
    let finished = subprocess::finish(shell.env("LC_ALL", "C.UTF-8"), TIMEOUT)?;
    ensure!(finished.status.is_some(), "the script was killed:\n{}", finished.stdout);
    let missing = finished.stdout.lines().find(|line| line.contains("command not found"));
    ensure!(missing.is_none(), "{}", missing.unwrap_or_default());
    Ok(finished.stdout)
}
