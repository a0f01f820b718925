//! Runs an agent with a timeout. Agents may hang, and may leave children behind that keep their output open.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, ExitStatus};
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::fs::{MemfdFlags, memfd_create};
use rustix::process::{Pid, PidfdFlags, Signal, kill_process_group, pidfd_open};

use crate::orphans::{self, Record};

/// Only this many bytes at the end of each output stream are kept. Metadata and lists must fit.
const OUTPUT_BYTES_MAX: u64 = 4 * 1024 * 1024;

/// Substrings of the parameter names that agents use for secrets.
const SECRET_NAMES: [&str; 7] = ["auth_options", "pass", "secret", "token", "key", "credential", "community"];

/// The exit status and output of an agent.
pub struct ProcessResult {
    /// The agent's exit status, or `None` if it timed out and was killed with its process group.
    pub status: Option<ExitStatus>,
    pub output: Output,
}

/// What an agent printed. It may contain secrets.
#[derive(Clone, Debug, Default)]
pub struct Output {
    pub stdout: String,
    pub stderr: String,
}

impl ProcessResult {
    /// Standard output and then standard error, for logs. Values of `parameters` are hidden in it if their names
    /// suggest a secret.
    pub fn redacted_output(&self, parameters: &BTreeMap<String, String>) -> String {
        let is_secret = |name: &str| SECRET_NAMES.iter().any(|part| name.to_lowercase().contains(part));
        let secrets = parameters.iter().filter(|(name, value)| is_secret(name) && !value.is_empty());
        let both = format!("{}\n{}", self.output.stdout, self.output.stderr).trim().to_owned();
        secrets.fold(both, |text, (_, value)| text.replace(value, cluster_cib::HIDDEN))
    }
}

/// Runs `command` with `input` on standard input, and kills its process group after `timeout`.
///
/// # Errors
/// If the program cannot be started.
pub fn run_to_completion(command: &mut Command, input: &str, timeout: Duration) -> io::Result<ProcessResult> {
    run(command, input, timeout, |child| Record::new(&orphans::directory(), Pid::from_child(child), timeout))
}

/// Like [`run_to_completion`], for a program that changes no resource: a restarted daemon does not wait for it.
pub(crate) fn run_unrecorded(command: &mut Command, timeout: Duration) -> io::Result<ProcessResult> {
    run(command, "", timeout, |_| None)
}

fn run(
    command: &mut Command,
    input: &str,
    timeout: Duration,
    record: impl FnOnce(&Child) -> Option<Record>,
) -> io::Result<ProcessResult> {
    let stdin = memory_file()?;
    let stdout = memory_file()?;
    let stderr = memory_file()?;
    stdin.write_all_at(input.as_bytes(), 0)?;
    command.stdin(stdin).stdout(stdout.try_clone()?).stderr(stderr.try_clone()?);
    capabilities::without_memory_protection(command);
    // A service that the agent starts must not notify systemd in this daemon's name.
    let mut child = command.env_remove("NOTIFY_SOCKET").process_group(0).spawn()?;
    let _record = record(&child);
    let has_exited = exits_within(&child, timeout);
    if !matches!(has_exited, Ok(true)) {
        let _ = kill_process_group(Pid::from_child(&child), Signal::KILL);
    }
    let status = child.wait()?;
    let output = Output { stdout: tail(&stdout)?, stderr: tail(&stderr)? };
    Ok(ProcessResult { status: has_exited?.then_some(status), output })
}

/// A pipe would not do: a child that the agent leaves behind could hold it open for ever.
fn memory_file() -> io::Result<File> {
    Ok(File::from(memfd_create("agent", MemfdFlags::CLOEXEC)?))
}

fn tail(file: &File) -> io::Result<String> {
    let len = file.metadata()?.len();
    let mut bytes: Vec<u8> = vec![0; len.min(OUTPUT_BYTES_MAX) as usize];
    let read = file.read_at(&mut bytes, len.saturating_sub(OUTPUT_BYTES_MAX))?;
    Ok(String::from_utf8_lossy(&bytes[..read]).into_owned())
}

fn exits_within(child: &Child, timeout: Duration) -> io::Result<bool> {
    let process = pidfd_open(Pid::from_child(child), PidfdFlags::empty())?;
    let timeout = Timespec { tv_sec: timeout.as_secs() as i64, tv_nsec: timeout.subsec_nanos().into() };
    loop {
        match poll(&mut [PollFd::new(&process, PollFlags::IN)], Some(&timeout)) {
            Ok(ready) => return Ok(ready > 0),
            Err(rustix::io::Errno::INTR) => {}
            Err(why) => return Err(why.into()),
        }
    }
}
