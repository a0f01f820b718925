//! The `anything` agent: runs a foreground program as a cluster resource.

use std::fs;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::thread::sleep;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process_group, setsid};

use super::{Agent, AgentError, POLL_INTERVAL, instance, parameter};

/// The default of the `stop_timeout` parameter: how many seconds the `stop` action waits after SIGTERM before
/// it sends SIGKILL.
const STOP_TIMEOUT_S: u64 = 15;

pub const AGENT: Agent = Agent {
    name: "anything",
    description: "A program that stays in the foreground",
    parameters: &[
        ("binfile", true, "The program"),
        ("cmdline_options", false, "Its arguments, in shell syntax"),
        ("workdir", false, "Its working directory"),
        ("user", false, "The user to run it as (default root)"),
        ("logfile", false, "Where its output goes"),
        ("pidfile", false, "The file for its process id"),
        ("stop_timeout", false, "Seconds to wait for it to exit"),
    ],
    start,
    stop,
    monitor,
};

fn pid_file() -> PathBuf {
    parameter("pidfile")
        .map_or_else(|| format!("/run/resource-agents/anything_{}.pid", instance()).into(), PathBuf::from)
}

/// A process's start time in ticks since boot (proc_pid_stat(5), field 22), or `None` if it has exited.
fn start_ticks(pid: i32) -> Option<u64> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    // The command name may contain spaces and parentheses.
    let mut fields = stat.rsplit_once(") ")?.1.split(' ');
    let is_dead = fields.next()? == "Z";
    fields.nth(18)?.parse().ok().filter(|_| !is_dead)
}

/// Returns the pid of the program that this resource agent started, if it still runs. The pid file also holds
/// the start time, which must match, because the pid may have been reused.
fn process() -> Option<Pid> {
    let contents = fs::read_to_string(pid_file()).ok()?;
    let (pid, since) = contents.trim().split_once('\n')?;
    let pid: i32 = pid.parse().ok()?;
    let since: u64 = since.parse().ok()?;
    (start_ticks(pid) == Some(since)).then(|| Pid::from_raw(pid))?
}

fn monitor() -> Result<bool, AgentError> {
    Ok(process().is_some())
}

fn start() -> Result<(), AgentError> {
    let program = parameter("binfile").expect("required parameters were checked");
    let line = format!("exec {program} {}", parameter("cmdline_options").unwrap_or_default());
    let mut command = match parameter("user") {
        Some(user) => {
            let mut command = Command::new("runuser");
            command.args(["-u", &user, "--", "sh", "-c", &line]);
            command
        }
        None => {
            let mut command = Command::new("sh");
            command.args(["-c", &line]);
            command
        }
    };
    let output = || match parameter("logfile") {
        Some(file) => {
            let opened = fs::File::options().create(true).append(true).open(&file);
            opened.map(Stdio::from).map_err(|why| AgentError::system(&file, why))
        }
        None => Ok(Stdio::null()),
    };
    command.stdin(Stdio::null()).stdout(output()?).stderr(output()?);
    command.current_dir(parameter("workdir").unwrap_or_else(|| "/".to_owned()));
    // SAFETY: the closure only calls setsid(2), which is async-signal-safe. The new session keeps the program
    // alive if the agent is killed.
    unsafe { command.pre_exec(|| setsid().map(drop).map_err(Into::into)) };
    let child = command.spawn().map_err(|why| AgentError::system(&program, why))?;
    let since = start_ticks(child.id() as i32).ok_or_else(|| AgentError::ExitedEarly(program.clone()))?;
    let file = pid_file();
    let created = file.parent().map_or(Ok(()), fs::create_dir_all);
    created
        .and_then(|()| fs::write(&file, format!("{}\n{since}\n", child.id())))
        .map_err(|why| AgentError::system(file.display(), why))?;
    // A program that cannot start exits at once.
    sleep(POLL_INTERVAL);
    if monitor()? { Ok(()) } else { Err(AgentError::ExitedEarly(program)) }
}

fn stop() -> Result<(), AgentError> {
    let seconds = parameter("stop_timeout").and_then(|text| text.parse().ok()).unwrap_or(STOP_TIMEOUT_S);
    let timeout = Duration::from_secs(seconds);
    let began = Instant::now();
    let mut signal = Signal::TERM;
    while let Some(process) = process() {
        let _ = kill_process_group(process, signal);
        while began.elapsed() < timeout && self::process().is_some() {
            sleep(POLL_INTERVAL);
        }
        signal = Signal::KILL;
    }
    let _ = fs::remove_file(pid_file());
    Ok(())
}
