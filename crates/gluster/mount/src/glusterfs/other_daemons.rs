//! Starts a brick or a self-heal daemon from a volfile, as upstream's `glusterfs` does without a mount point.

use std::io;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, ExitCode, Stdio};
use std::time::{Duration, Instant};

use clap::ArgMatches;
use gluster_format::volfile::{self};

/// How long a daemon must keep running for its start to count as a success.
const START_TIME: Duration = Duration::from_millis(500);

/// The options that either daemon takes under the same name. `glusterfsd` also takes `--xlator-option`.
const PASSED: [&str; 3] = ["volfile", "log-file", "xlator-option"];

/// The options that have a meaning here.
const USED: [&str; 4] = ["no-daemon", "pid-file", "process-name", "read-only"];

/// The options that need no effect here, because they limit caches in the kernel that only a mount has.
const CACHE_LIMITS: [&str; 3] = ["attribute-timeout", "entry-timeout", "negative-timeout"];

/// Starts the daemon that the volfile describes.
///
/// # Errors
/// If the arguments describe neither daemon, or if it exits at once.
pub fn start(matches: &ArgMatches) -> Result<ExitCode, String> {
    let value = |name: &str| matches.get_one::<String>(name).map(String::as_str);
    let path = value("volfile").ok_or("a mount point is missing")?;
    let text = gluster_connections::volfile::load(Path::new(path)).map_err(|why| format!("{path}: {why}"))?;
    let translators = volfile::parse(&text).map_err(|why| format!("{path}: {why}"))?;
    let daemon = match translators.last() {
        Some(top) if top.kind == "protocol/server" => "glusterfsd",
        _ if value("process-name") == Some("glustershd") => "glustershd",
        _ => return Err("a mount point is missing".to_owned()),
    };
    let mut given = matches.ids().map(clap::Id::as_str);
    let unused = given.find(|id| !PASSED.contains(id) && !USED.contains(id) && !CACHE_LIMITS.contains(id));
    if let Some(name) = unused.or(matches.get_flag("read-only").then_some("read-only")) {
        return Err(format!("--{name} applies only to a mount"));
    }
    let mut command = Command::new(std::env::current_exe().map_err(|why| why.to_string())?);
    command.arg0("lockstep").arg(daemon);
    for name in PASSED {
        command.args(
            matches.get_many::<String>(name).into_iter().flatten().map(|value| format!("--{name}={value}")),
        );
    }
    let record = |pid: u32| value("pid-file").map_or(Ok(()), |file| super::write_pid_file(file, pid));
    if matches.get_flag("no-daemon") {
        record(std::process::id())?;
        return Err(format!("cannot run {daemon}: {}", command.exec()));
    }
    match detach(command) {
        Ok(pid) => record(pid).map(|()| ExitCode::SUCCESS),
        Err(why) => Err(format!("{daemon} did not start: {why}; --no-daemon shows the reason")),
    }
}

fn detach(mut command: Command) -> io::Result<u32> {
    command.process_group(0).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    let mut child = command.spawn()?;
    let started = Instant::now();
    while started.elapsed() < START_TIME {
        if let Some(status) = child.try_wait()? {
            return Err(io::Error::other(status.to_string()));
        }
        std::thread::sleep(START_TIME / 25);
    }
    Ok(child.id())
}
