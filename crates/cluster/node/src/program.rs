//! Agents of all kinds are programs that may hang, and leave others behind that hold what they had open.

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

/// Of what it said the end is kept.
const SAID_BYTES_MAX: usize = 4096;

/// Parts of the names that agents give to secret parameters.
const SECRET_NAMES: [&str; 6] = ["pass", "secret", "token", "key", "credential", "community"];

/// How a program ended.
pub struct Ended {
    /// None: it was not done in time, and has been killed with all that it had started.
    pub status: Option<ExitStatus>,
    /// On both of its outputs.
    said: String,
}

impl Ended {
    /// The end of its output, for logs: the values of `parameters` whose names suggest a secret are hidden.
    pub fn said_without_secrets(&self, parameters: &BTreeMap<String, String>) -> String {
        let is_secret = |name: &str| SECRET_NAMES.iter().any(|part| name.to_lowercase().contains(part));
        let secrets = parameters.iter().filter(|(name, value)| is_secret(name) && !value.is_empty());
        secrets.fold(self.said.clone(), |said, (_, value)| said.replace(value, cluster_cib::HIDDEN))
    }
}

/// Runs a program to its end, or for so long.
///
/// # Errors
/// It cannot be started.
pub fn finish(command: &mut Command, told: &str, patience: Duration) -> std::io::Result<Ended> {
    // Whoever it leaves behind may hold a pipe open for ever; a file has no end to wait for.
    let mut output = File::from(memfd_create("output", MemfdFlags::CLOEXEC)?);
    command.stdin(Stdio::piped()).stdout(output.try_clone()?).stderr(output.try_clone()?);
    // A service that it starts must not report to systemd in this daemon's name.
    let mut child = command.env_remove("NOTIFY_SOCKET").process_group(0).spawn()?;
    let _record = Record::new(&orphans::directory(), Pid::from_child(&child), patience);
    // One that does not read has its own idea of what to do, and its status counts.
    let _ = child.stdin.take().expect("it is piped").write_all(told.as_bytes());
    let status = if ends_within(&child, patience)? {
        Some(child.wait()?)
    } else {
        let _ = kill_process_group(Pid::from_child(&child), Signal::KILL);
        child.wait()?;
        None
    };
    let len = output.metadata()?.len();
    output.seek(std::io::SeekFrom::Start(len.saturating_sub(SAID_BYTES_MAX as u64)))?;
    let mut said = Vec::new();
    output.take(SAID_BYTES_MAX as u64).read_to_end(&mut said)?;
    Ok(Ended { status, said: String::from_utf8_lossy(&said).trim().to_owned() })
}

fn ends_within(child: &Child, patience: Duration) -> std::io::Result<bool> {
    let process = pidfd_open(Pid::from_child(child), PidfdFlags::empty())?;
    let patience = Timespec { tv_sec: patience.as_secs() as i64, tv_nsec: patience.subsec_nanos().into() };
    loop {
        match poll(&mut [PollFd::new(&process, PollFlags::IN)], Some(&patience)) {
            Ok(ready) => return Ok(ready > 0),
            Err(rustix::io::Errno::INTR) => {}
            Err(why) => return Err(why.into()),
        }
    }
}
