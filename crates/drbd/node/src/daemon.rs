//! `lockstep drbd`: entry points of the supervisor and worker processes, and the `upgrade` and `stop`
//! commands.

use std::ffi::OsString;
use std::io;
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;
use std::time::{Duration, Instant};

use clap::{CommandFactory, Parser};
use control::{ControlError, Server, readiness, run_directory};
use drbd_api::admin::{Command, Response, SOCKET};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::iterator::Signals;
use supervisor::{StuckPolicy, Supervisor, exit_for_upgrade, supervise};

use crate::access;
use crate::frontends::{self, DeviceKind};
use crate::handlers;
use crate::handover::HandoverStore;
use crate::module_parameters::ModuleParameters;
use crate::proc_file::ProcFile;
use crate::registry::Registry;

/// Run, upgrade or stop the DRBD daemon
#[derive(Parser)]
#[command(name = "lockstep drbd")]
enum CommandLine {
    /// Serve the resources that drbdadm configures; `drbdadm up` starts this if needed
    Daemon,
    /// Finish pending requests and restart from the installed program; devices stay mounted
    Upgrade,
    /// Stop the daemon; refused while a resource is configured
    Stop,
    /// Admit logins while the boot waits for DRBD, and offer at the console to end the wait
    #[command(hide = true)]
    AdmitLogins,
    /// Write back and drop the page cache of the block device that is standard input
    #[command(hide = true)]
    DropCache,
    #[command(hide = true)]
    Worker,
    #[command(hide = true)]
    Helper {
        #[arg(allow_hyphen_values = true)]
        words: Vec<String>,
    },
}

/// The clap definition of `lockstep drbd`, for generated documentation and completions.
pub fn command_line() -> clap::Command {
    CommandLine::command()
}

/// How often /run/lockstep/proc/drbd is refreshed.
const PROC_INTERVAL: Duration = Duration::from_millis(500);

/// How long a stop request waits for devices that are in use. Shorter than the systemd unit's
/// `TimeoutStopSec`.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(10);

/// How long the supervisor waits for a dead worker that is stuck in the kernel before it starts the next one.
///
/// The stuck thread may be waiting for a hung disk or for the DRBD device itself. It keeps its exclusive
/// claim on the disks, so the new worker runs diskless and uses the peer's data.
const STUCK_WORKER_TIMEOUT: Duration = Duration::from_secs(9);

/// Interval between attempts to take down resources that are in use.
const RELEASE_POLL: Duration = Duration::from_millis(250);

/// Runs `lockstep drbd` with the given command line.
pub fn daemon(args: Vec<OsString>) -> ExitCode {
    match cli::parse(args, 2) {
        CommandLine::Daemon => run_supervisor(),
        CommandLine::Worker => run_worker(),
        CommandLine::Upgrade => match os::release::require_supported_release() {
            Ok(()) => send_command(&Command::Upgrade),
            Err(obsolete) => exit_status(Err(io::Error::other(obsolete))),
        },
        CommandLine::Stop => send_command(&Command::Shutdown),
        CommandLine::AdmitLogins => exit_status(crate::boot::admit_logins()),
        CommandLine::DropCache => exit_status(block::drop_cache(io::stdin())),
        CommandLine::Helper { words } => handlers::helper(&words),
    }
}

fn exit_status(outcome: io::Result<()>) -> ExitCode {
    outcome
        .inspect_err(|error| eprintln!("lockstep drbd: {error}"))
        .map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS)
}

fn socket_path() -> PathBuf {
    run_directory().join(SOCKET)
}

fn send_command(command: &Command) -> ExitCode {
    let response = control::Client::connect(&socket_path(), Duration::from_secs(5))
        .and_then(|mut client| client.call::<_, Response>(command));
    match response {
        Ok(Response::Refused(refusal)) => {
            eprintln!("lockstep drbd: {}", refusal.detail);
            ExitCode::FAILURE
        }
        Ok(_) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("lockstep drbd: {error}");
            ExitCode::FAILURE
        }
    }
}

/// Runs the supervisor process, which keeps descriptors open and restarts the worker.
fn run_supervisor() -> ExitCode {
    // The worker reports it if this is not granted.
    let _ = capabilities::protect_from_memory_pressure();
    capabilities::restrict(capabilities::Daemon::Drbd);
    if control::Client::connect(&socket_path(), Duration::from_secs(5)).is_ok() {
        eprintln!("lockstep drbd: the daemon is already running ({})", socket_path().display());
        return ExitCode::FAILURE;
    }
    let Ok(program) = std::env::current_exe() else {
        eprintln!("lockstep drbd: cannot find the path of this executable (is /proc mounted?)");
        return ExitCode::FAILURE;
    };
    start_log();
    leave_cgroup_limits(&run_directory());
    raise_file_limit();
    if let Err(error) = ModuleParameters::read(Path::new("/")).publish(&run_directory()) {
        eprintln!("lockstep drbd: cannot store usermode_helper in {}: {error}", run_directory().display());
        return ExitCode::FAILURE;
    }
    let ended = supervise(
        &program,
        &["drbd".into(), "worker".into()],
        StuckPolicy::RestartAfter(STUCK_WORKER_TIMEOUT),
    );
    // The worker may have failed because another daemon was faster. The devices are then that one's.
    if let Err(ControlError::NotRunning { .. }) =
        control::Client::connect(&socket_path(), Duration::from_secs(5))
    {
        frontends::clear_ublk_devices(&run_directory().join("drbd"));
    }
    match ended {
        Ok(supervisor::WorkerExit::Exited(0) | supervisor::WorkerExit::Stopped) => ExitCode::SUCCESS,
        Ok(supervisor::WorkerExit::Exited(status)) => ExitCode::from(u8::try_from(status).unwrap_or(1)),
        Err(lost) => {
            tracing::error!(error = %lost, "the supervisor cannot keep a worker running; exiting");
            eprintln!("lockstep drbd: {lost}");
            ExitCode::FAILURE
        }
    }
}

/// A Primary resource has about 14 descriptors, so the usual soft limit of 1,024 would end at 70 resources.
fn raise_file_limit() {
    const WANTED: u64 = 1 << 15;
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    let current = current.map(|current| current.max(WANTED).min(maximum.unwrap_or(u64::MAX)));
    // A soft limit within the hard limit is never refused.
    let _ = setrlimit(Resource::Nofile, Rlimit { current, maximum });
}

fn start_log() {
    if let Err(error) = logging::Log::new("lockstep-drbd").or_default_file().start() {
        eprintln!("lockstep drbd: {error}");
    }
}

/// Moves the DRBD daemon out of its parent's cgroups, if the runtime directory `run` offers `cgroup.procs`
/// files for that. Under a memory limit, reclaim could wait for dirty pages that only this daemon can write
/// back.
///
/// The containers of the test lab provide these files; cgroup v1 needs one for memory and one for CPU time.
fn leave_cgroup_limits(run: &Path) {
    for path in ["cgroup.procs", "cgroup.cpu.procs"].map(|name| run.join(name)) {
        if path.exists()
            && let Err(error) = std::fs::write(&path, "0")
        {
            tracing::warn!(path = %path.display(), %error, "cannot leave the server's cgroup; its limits also apply to the daemon");
        }
    }
}

/// Prevents deadlocks under memory pressure, as far as the process is permitted to. A block device's server
/// must not be paged out, or be made to write back through its own device.
fn protect_from_reclaim() {
    // SAFETY: no pointers involved.
    let locked = unsafe { libc::mlockall(libc::MCL_CURRENT | libc::MCL_FUTURE | libc::MCL_ONFAULT) };
    if locked != 0 {
        tracing::warn!(error = %io::Error::last_os_error(), "cannot lock the daemon's memory; I/O may stall under memory pressure");
    }
    if let Err(error) = capabilities::protect_from_memory_pressure() {
        tracing::info!(%error, "PR_SET_IO_FLUSHER or oom_score_adj is not granted");
    }
}

/// Runs the worker process, which serves all resources and the control socket.
fn run_worker() -> ExitCode {
    capabilities::restrict(capabilities::Daemon::Drbd);
    start_log();
    let outcome = serve();
    if let Err(error) = &outcome {
        tracing::error!(%error, "the DRBD worker failed; exiting");
        eprintln!("lockstep drbd: {error}");
    }
    if outcome.is_ok() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn serve() -> io::Result<()> {
    let device_kind = DeviceKind::from_environment()?;
    // The supervisor may be from a release that did not do this.
    raise_file_limit();
    let run = run_directory();
    let own = run.join("drbd");
    control::create_socket_directory(&own)?;
    std::fs::create_dir_all(run.join("proc"))?;
    if let Err(error) = handlers::link_tools(&run) {
        tracing::warn!(%error, "cannot link the tools for handlers; their drbdadm may be that of drbd-utils");
    }
    let supervisor = Supervisor::from_env()?;
    protect_from_reclaim();
    let handover = HandoverStore::new(supervisor);
    let mut inherited = handover.inherit();
    let server = match inherited.control.take() {
        Some(socket) => Server::inherit(socket),
        None => Server::bind(&socket_path()),
    }
    .map_err(io::Error::other)?;
    handover.store("control", &[], &[server.as_fd()]);
    let registry = Arc::new(Registry::new(own, device_kind, handover));
    registry.take_over(inherited)?;
    let observed = Arc::clone(&registry);
    let _registration = observe::serve(observe::Program::Drbd, "", move || observed.report());
    let stopper = server.stopper();
    let signals = Signals::new([SIGTERM, SIGINT])?;
    spawn_named("signals", {
        let registry = Arc::clone(&registry);
        let stopper = stopper.clone();
        move || stop_on_signal(signals, &registry, &stopper)
    })?;
    let proc_file = Arc::new(ProcFile::new(run.join("proc/drbd")));
    spawn_named("proc", {
        let registry = Arc::clone(&registry);
        let proc_file = Arc::clone(&proc_file);
        move || loop {
            proc_file.refresh(&registry);
            std::thread::sleep(PROC_INTERVAL);
        }
    })?;
    tracing::info!(version = env!("CARGO_PKG_VERSION"), "serving");
    readiness::notify("READY=1");
    server.serve_with_roles(access::required_access, |peer, command: Command| {
        let upgrade = matches!(command, Command::Upgrade);
        let stop = matches!(command, Command::Shutdown);
        let is_lease = matches!(command, Command::Permit { .. });
        let response = registry.handle_command(command);
        let done = matches!(response, Response::Done { .. });
        if stop && done {
            stopper.stop();
        }
        if upgrade && done {
            // The upgrade command has drained all requests.
            exit_for_upgrade();
        }
        if done && !is_lease {
            // Scripts read the file right after a command, and expect its effect.
            proc_file.refresh(&registry);
        }
        access::redacted(response, peer.role)
    })?;
    let _ = std::fs::remove_file(socket_path());
    let _ = std::fs::remove_file(run.join("proc/drbd"));
    Ok(())
}

fn spawn_named(name: &str, run: impl FnOnce() + Send + 'static) -> io::Result<()> {
    std::thread::Builder::new().name(name.to_owned()).spawn(run).map(drop)
}

/// Shuts down cleanly on SIGTERM or SIGINT. Devices in use are retried for [`RELEASE_TIMEOUT`]; if they stay
/// in use, the daemon keeps running until the next signal.
fn stop_on_signal(mut signals: Signals, registry: &Registry, stopper: &control::Stopper) {
    for _ in signals.forever() {
        readiness::notify("STOPPING=1");
        let deadline = Instant::now() + RELEASE_TIMEOUT;
        let mut reported = String::new();
        loop {
            let Err(error) = registry.down_all() else { return stopper.stop() };
            let still_up = error.to_string();
            if still_up != reported {
                tracing::error!(resources = still_up, "cannot stop while devices are in use; unmount them");
                readiness::notify(&format!("STATUS=in use: {still_up}"));
                reported = still_up;
            }
            if Instant::now() >= deadline {
                break;
            }
            std::thread::sleep(RELEASE_POLL);
        }
    }
}
