//! Runs an agent with a timeout. Agents may hang, and may leave children behind that keep their output open.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{Read, Seek, Write};
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::fs::{MemfdFlags, memfd_create};
use rustix::process::{Pid, PidfdFlags, Signal, kill_process_group, pidfd_open};

use crate::orphans::{self, Record};

/// Only this many bytes at the end of an agent's output are kept.
const OUTPUT_BYTES_MAX: usize = 4096;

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
pub fn run_to_completion(
    command: &mut Command,
    input: &str,
    timeout: Duration,
) -> std::io::Result<ProcessResult> {
    // Use a file: a child that the agent leaves behind could hold a pipe open for ever.
    let mut output = File::from(memfd_create("output", MemfdFlags::CLOEXEC)?);
    command.stdin(Stdio::piped()).stdout(output.try_clone()?).stderr(output.try_clone()?);
    // A service that the agent starts must not notify systemd in this daemon's name.
    let mut child = command.env_remove("NOTIFY_SOCKET").process_group(0).spawn()?;
    let _record = Record::new(&orphans::directory(), Pid::from_child(&child), timeout);
    // An agent need not read its input. Only its exit status counts.
    let _ = child.stdin.take().expect("stdin is piped").write_all(input.as_bytes());
    let status = if exits_within(&child, timeout)? {
        Some(child.wait()?)
    } else {
        let _ = kill_process_group(Pid::from_child(&child), Signal::KILL);
        child.wait()?;
        None
    };
    let len = output.metadata()?.len();
    output.seek(std::io::SeekFrom::Start(len.saturating_sub(OUTPUT_BYTES_MAX as u64)))?;
    let mut text = Vec::new();
    output.take(OUTPUT_BYTES_MAX as u64).read_to_end(&mut text)?;
    Ok(ProcessResult { status, output: String::from_utf8_lossy(&text).trim().to_owned() })
}

fn exits_within(child: &Child, timeout: Duration) -> std::io::Result<bool> {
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
