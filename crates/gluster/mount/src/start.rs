//! The `mount.glusterfs` helper, which starts the daemon and exits once the volume is mounted.

use std::ffi::OsString;
use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use gluster_connections::upgrade::{is_mounted, upgrade};
use rustix::process::Signal;
use supervisor::mount::{
    FAILED, USAGE_ERROR, daemon_command, exit_code, launch, notify_helper, report_memory_protection,
    start_failure,
};
use supervisor::supervise_forwarding;

use crate::local_bricks::LocalBricks;
use crate::options::{MountRequest, command_line};
use crate::worker;

const PROGRAM: &str = "mount.glusterfs";

/// The first command-line argument with which `mount.glusterfs` runs as the supervisor: the process that
/// keeps the FUSE connection open and restarts the worker process. It stays in the foreground.
const DAEMON: &str = "--daemon";

/// The first command-line argument with which `mount.glusterfs` runs as the worker, the process that serves
/// FUSE requests. The second argument is the directory against which relative paths are resolved.
const WORKER: &str = "--worker";

/// The worker's third argument, if the fourth is a volfile to read in place of the source.
const INSTEAD: &str = "--volfile-instead";

/// A failure to mount: the exit status for mount(8), and the message.
pub type Failure = (u8, String);

/// The entry point of `mount.glusterfs`, and of the daemon processes that it starts.
pub fn mount(args: Vec<OsString>) -> ExitCode {
    main(PROGRAM, &args, run)
}

/// Calls `run` with the arguments as text, and reports its failure under the name `program`.
pub fn main(program: &str, args: &[OsString], run: fn(&[String]) -> Result<ExitCode, Failure>) -> ExitCode {
    let words: Vec<String> = args.iter().map(|word| word.to_string_lossy().into_owned()).collect();
    run(&words).unwrap_or_else(|(status, why)| {
        eprintln!("{program}: {why}");
        ExitCode::from(status)
    })
}

fn run(words: &[String]) -> Result<ExitCode, Failure> {
    let here = std::env::current_dir().unwrap_or_default();
    let parse = |words| cli::matches(command_line(), words, USAGE_ERROR);
    let usage = |mistake: &dyn Display| (USAGE_ERROR, format!("{mistake}\nTry `{PROGRAM} --help`."));
    let read = |words, base: &Path| {
        MountRequest::read(&parse(words)).map(|it| it.relative_to(base)).map_err(|why| usage(&why))
    };
    match words.split_first().map(|(first, rest)| (first.as_str(), rest)) {
        Some((DAEMON, rest)) => return run_supervisor(&read(rest, &here)?, &here, rest),
        Some((WORKER, [base, rest @ ..])) => {
            capabilities::restrict(capabilities::Daemon::GlusterMount);
            let request: MountRequest = match rest {
                [flag, volfile, rest @ ..] if flag == INSTEAD => {
                    MountRequest { volfile: Some(volfile.into()), ..read(rest, Path::new(base))? }
                }
                _ => read(rest, Path::new(base))?,
            };
            start_log(&request);
            if let Some(is_on) = request.secure_management {
                let _ = gluster_connections::tcp::SECURE_MANAGEMENT.set(is_on);
            }
            if let Err(why) = worker::serve(&request) {
                tracing::error!("{why}");
                notify_helper(&why.to_string());
                return Ok(ExitCode::from(FAILED));
            }
        }
        _ if let Some(directory) = parse(words).get_one::<String>("upgrade") => {
            upgrade(Path::new(directory)).map_err(|why| (FAILED, format!("{directory}: {why}")))?
        }
        _ => {
            let request = read(words, &here)?;
            if let Some(mistake) = request.mistakes.first() {
                return Err(usage(mistake));
            }
            start(&request, &[PROGRAM, DAEMON], words)?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// Runs the supervisor, which keeps the FUSE connection open and restarts the worker.
pub fn run_supervisor(request: &MountRequest, base: &Path, words: &[String]) -> Result<ExitCode, Failure> {
    // The bricks need capabilities of their own.
    let bricks = match request.servers.is_empty() {
        true => LocalBricks::start(Path::new(&request.source), &log_file(request))
            .inspect_err(|why| notify_helper(&why.to_string()))
            .map_err(|why| (FAILED, why.to_string()))?,
        false => None,
    };
    // These need a capability that the daemon does not keep. Workers inherit both.
    let protected = capabilities::protect_from_memory_pressure();
    let scored = request.oom_score.map(|score| std::fs::write("/proc/self/oom_score_adj", score.to_string()));
    capabilities::restrict(capabilities::Daemon::GlusterMount);
    start_log(request);
    report_memory_protection(protected);
    if let Some(Err(why)) = scored {
        tracing::warn!(%why, "oom-score-adj cannot be applied");
    }
    let program = std::env::current_exe().map_err(start_failure)?;
    // The working directory would keep its file system busy.
    std::env::set_current_dir("/").map_err(start_failure)?;
    let mut arguments = vec![PROGRAM.into(), WORKER.into(), base.into()];
    arguments.extend(bricks.iter().flat_map(|bricks| [INSTEAD.into(), bricks.client_volfile().into()]));
    arguments.extend(words.iter().map(OsString::from));
    Ok(exit_code(supervise_forwarding(
        &program,
        &arguments,
        &[Signal::USR1],
        supervisor::StuckPolicy::Restart,
    )))
}

/// Starts the supervisor with the arguments `daemon` and `words`, and waits until the volume is mounted.
pub fn start(request: &MountRequest, daemon: &[&str], words: &[String]) -> Result<(), Failure> {
    let started = check_and_launch(request, daemon, words);
    started.map_err(|(status, why)| (status, format!("{}: {why}", request.source)))
}

fn check_and_launch(request: &MountRequest, daemon: &[&str], words: &[String]) -> Result<(), Failure> {
    match std::fs::metadata(&request.directory) {
        Ok(found) if found.is_dir() => {}
        Ok(_) => return Err((FAILED, format!("{} is not a directory", request.directory.display()))),
        Err(why) => return Err((FAILED, format!("{}: {why}", request.directory.display()))),
    }
    if daemon.first() == Some(&PROGRAM) && is_mounted(&request.directory) {
        // This is upstream's message, which `mount -a` and systemd units rely on. Its `glusterfs` stacks mounts.
        let place = request.directory.display();
        return Err((FAILED, format!("according to mtab, GlusterFS is already mounted on {place}")));
    }
    if request.is_dry {
        return Ok(());
    }
    let mut command = daemon_command(&request.directory).map_err(start_failure)?;
    command.args(daemon).args(words);
    launch(command, |what| eprintln!("{PROGRAM}: {}: waiting {what}", request.source))
}

/// The mount's log file. By default, as with upstream, `/srv/www` logs to `/var/log/glusterfs/srv-www.log`.
fn log_file(request: &MountRequest) -> PathBuf {
    let name = request.directory.to_string_lossy().trim_matches('/').replace('/', "-");
    request.log_file.clone().unwrap_or_else(|| Path::new("/var/log/glusterfs").join(format!("{name}.log")))
}

fn start_log(request: &MountRequest) {
    let path = log_file(request);
    let log = logging::Log::new(PROGRAM).instance(request.directory.display());
    // A volume is mounted even if its log cannot be opened.
    let _ = log.file(Some(&path)).level(request.log_level).start();
}
