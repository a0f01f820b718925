//! `crm_mon --daemonize`, which `ocf:pacemaker:ClusterMon` runs: it keeps a status file current, and calls an agent.

use std::ffi::OsString;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use cluster_manager_api::Status;

use super::arguments::CommandLine;
use super::notifier::Notifier;
use crate::display::Options;
use crate::tool::{Failure, exit};
use crate::{fencing, manager};

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Starts the daemon, unless this process is to be it.
pub fn run(line: &CommandLine, options: &Options, args: &[OsString]) -> Result<(), Failure> {
    if line.file().is_none() && line.external_agent.is_none() {
        return Err(Failure::usage("--daemonize requires at least one of --output-to and --external-agent"));
    }
    if let Some((path, pid)) = line.pid_file.as_deref().and_then(|path| Some((path, running_monitor(path)?)))
        && pid != std::process::id()
    {
        return Err(Failure::new(
            exit::ERROR,
            format!("already running as process {pid}, says {}", path.display()),
        ));
    }
    if line.foreground {
        return serve(line, options, args);
    }
    write_status(line, options, args)?;
    let mut command = Command::new("/proc/self/exe");
    command.arg0("crm_mon").args(args).arg("--foreground");
    let started = command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).spawn();
    let mut daemon =
        started.map_err(|why| Failure::new(exit::ERROR, format!("cannot start the daemon: {why}")))?;
    // The caller may check the file as soon as this process has exited.
    record_pid(line, daemon.id()).inspect_err(|_| drop(daemon.kill()))
}

/// The process that a pid file names, if it is a live `crm_mon`.
fn running_monitor(pid_file: &Path) -> Option<u32> {
    let pid = std::fs::read_to_string(pid_file).ok()?.trim().parse().ok()?;
    let arguments = std::fs::read(format!("/proc/{pid}/cmdline")).ok()?;
    arguments.split(|byte| *byte == 0).take(2).any(|word| word.ends_with(b"crm_mon")).then_some(pid)
}

fn record_pid(line: &CommandLine, pid: u32) -> Result<(), Failure> {
    match &line.pid_file {
        Some(path) if running_monitor(path) != Some(pid) => super::write(path, &format!("{pid}\n")),
        _ => Ok(()),
    }
}

fn write_status(line: &CommandLine, options: &Options, args: &[OsString]) -> Result<(), Failure> {
    line.file().map_or(Ok(()), |path| super::write(path, &super::render(line, options, args).0))
}

/// Outlasts a restart of the cluster daemon, and a full disk.
fn serve(line: &CommandLine, options: &Options, args: &[OsString]) -> Result<(), Failure> {
    // A process that a shell or systemd has started leads a group already, and stays in it.
    let _ = rustix::process::setsid();
    let _ = rustix::thread::set_name(c"crm_mon");
    record_pid(line, std::process::id())?;
    let mut shown: Option<(Instant, Option<String>)> = None;
    watch(line, |status| {
        let state = status.and_then(|status| serde_json::to_string(status).ok());
        if shown.as_ref().is_none_or(|(at, old)| *old != state || at.elapsed() >= line.file_interval()) {
            if let Err(why) = write_status(line, options, args) {
                eprintln!("crm_mon: {why}");
            }
            shown = Some((Instant::now(), state));
        }
    })
}

/// Follows the cluster for ever, calls the external agent, and passes each status to `observe`.
pub fn watch(line: &CommandLine, mut observe: impl FnMut(Option<&Status>)) -> ! {
    if let Err(why) = logging::Log::new("crm_mon").start() {
        eprintln!("crm_mon: {why}");
    }
    let recipient = line.external_recipient.as_deref();
    let mut notifier = line.external_agent.as_deref().map(|agent| Notifier::new(agent, recipient));
    loop {
        let status = manager::status().ok();
        if let Some((notifier, status)) = notifier.as_mut().zip(status.as_ref()) {
            notifier.report_results(status);
            if line.watch_fencing
                && let Ok(history) = fencing::history(false)
            {
                notifier.report_fencings(&history);
            }
        }
        observe(status.as_ref());
        std::thread::sleep(POLL_INTERVAL);
    }
}
