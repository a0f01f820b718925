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

/// Only this many bytes at the end of an agent's output are kept.
const OUTPUT_BYTES_MAX: u64 = 16 * 1024;
/// The limit for metadata and lists.
const CAPTURE_BYTES_MAX: u64 = 4 * 1024 * 1024;

/// Substrings of the parameter names that agents use for secrets.
const SECRET_NAMES: [&str; 6] = ["pass", "secret", "token", "key", "credential", "community"];

/// The exit status and output of an agent.
pub struct ProcessResult {
    /// The agent's exit status, or `None` if it timed out and was killed with its process group.
    pub status: Option<ExitStatus>,
    /// The end of standard output and standard error, interleaved.
    output: String,
}

impl ProcessResult {
    pub(crate) fn prepend(&mut self, stdout: &str) {
        self.output.insert_str(0, &format!("{stdout}\n"));
    }

    /// The end of the agent's output, for logs. Values of `parameters` are hidden in it if their names
    /// suggest a secret.
    pub fn redacted_output(&self, parameters: &BTreeMap<String, String>) -> String {
        let is_secret = |name: &str| SECRET_NAMES.iter().any(|part| name.to_lowercase().contains(part));
        let secrets = parameters.iter().filter(|(name, value)| is_secret(name) && !value.is_empty());
        secrets.fold(self.output.clone(), |text, (_, value)| text.replace(value, cluster_cib::HIDDEN))
    }
}

/// Runs `command` with `input` on standard input, and kills its process group after `timeout`.
///
/// # Errors
/// If the program cannot be started.
pub fn run_to_completion(command: &mut Command, input: &str, timeout: Duration) -> io::Result<ProcessResult> {
    let output: File = memory_file()?;
    run(command.stdout(output.try_clone()?), input, timeout, &output)
}

/// Like [`run_to_completion`], but returns standard output separately.
pub fn capture(command: &mut Command, input: &str, timeout: Duration) -> io::Result<(ProcessResult, String)> {
    let stdout: File = memory_file()?;
    let ended: ProcessResult = run(command.stdout(stdout.try_clone()?), input, timeout, &memory_file()?)?;
    Ok((ended, read(&stdout, 0, CAPTURE_BYTES_MAX)?))
}

/// A pipe would not do: a child that the agent leaves behind could hold it open for ever.
fn memory_file() -> io::Result<File> {
    Ok(File::from(memfd_create("agent", MemfdFlags::CLOEXEC)?))
}

fn read(file: &File, offset: u64, bytes_max: u64) -> io::Result<String> {
    let mut bytes: Vec<u8> = vec![0; file.metadata()?.len().saturating_sub(offset).min(bytes_max) as usize];
    let len: usize = file.read_at(&mut bytes, offset)?;
    Ok(String::from_utf8_lossy(&bytes[..len]).into_owned())
}

fn run(command: &mut Command, input: &str, timeout: Duration, stderr: &File) -> io::Result<ProcessResult> {
    let stdin: File = memory_file()?;
    stdin.write_all_at(input.as_bytes(), 0)?;
    command.stdin(stdin).stderr(stderr.try_clone()?);
    // A service that the agent starts must not notify systemd in this daemon's name.
    let mut child: Child = command.env_remove("NOTIFY_SOCKET").process_group(0).spawn()?;
    let _record: Option<Record> = Record::new(&orphans::directory(), Pid::from_child(&child), timeout);
    let has_exited: io::Result<bool> = exits_within(&child, timeout);
    if !matches!(has_exited, Ok(true)) {
        let _ = kill_process_group(Pid::from_child(&child), Signal::KILL);
    }
    let status: ExitStatus = child.wait()?;
    let tail: u64 = stderr.metadata()?.len().saturating_sub(OUTPUT_BYTES_MAX);
    let output: String = read(stderr, tail, OUTPUT_BYTES_MAX)?.trim().to_owned();
    Ok(ProcessResult { status: has_exited?.then_some(status), output })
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
