//! `glusterd`, the management daemon of a pool's server.
//!
//! The configuration is a log replicated with Raft (`consensus`). CLI requests (`commands`) are checked, on
//! other servers too if necessary (`peers`), and then proposed as changes. Each server's `reconciler` makes
//! its files and processes follow the committed configuration. Bricks and other child processes outlive the
//! daemon.

mod adoption;
mod brick_ops;
mod brick_path;
mod commands;
mod consensus;
mod disks;
mod healing;
mod holding;
mod local_user;
mod membership;
mod new_bricks;
mod option_changes;
mod peer_monitor;
mod peer_requests;
mod peers;
mod processes;
mod rebalance_processes;
mod rebalancing;
mod reconciler;
mod rejoining;
mod replacing;
mod replicas;
mod report;
mod resolve;
mod roles;
mod server;
mod server_quorum;
mod service;
mod settings;
mod signals;
mod state_file;
mod statistics;
mod store_files;
mod takeover;
mod volfiles;
mod watchers;

use std::ffi::OsString;
use std::fs::File;
use std::net::TcpListener;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Command, ExitCode, Stdio};
use std::sync::Arc;
use std::sync::mpsc::channel;
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use clap::{CommandFactory, Parser};
use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::iterator::Signals;
use tracing::level_filters::LevelFilter;

use consensus::{Consensus, RaftStorage};
use gluster_rpc::{Listener, Server};
use peers::Secret;
use processes::Processes;
use server::{DaemonHost, Glusterd};
use service::ManagementService;
use settings::Settings;

/// The threads that serve clients and peers. Requests are rare, but some wait for disks.
const THREADS: usize = 8;

/// How long the background process may take to open its control socket.
const START_TIMEOUT: Duration = Duration::from_secs(60);

/// Run the GlusterFS management daemon
#[derive(Parser)]
#[command(name = "glusterd", version)]
struct Arguments {
    /// Stay in the foreground
    #[arg(short = 'N', long)]
    no_daemon: bool,
    /// The configuration file
    #[arg(short = 'f', long, value_name = "FILE", default_value = "/etc/glusterfs/glusterd.vol")]
    volfile: PathBuf,
    /// Write the process id to this file
    #[arg(short = 'p', long, value_name = "FILE")]
    pid_file: Option<PathBuf>,
    /// Write the log to this file; `-` for standard error
    #[arg(short = 'l', long, value_name = "FILE")]
    log_file: Option<PathBuf>,
    /// The log level: TRACE, DEBUG, INFO, WARNING, ERROR, CRITICAL or NONE
    #[arg(short = 'L', long, value_name = "LEVEL", default_value = "INFO", value_parser = logging::parse_level)]
    log_level: LevelFilter,
    /// Override an option of the configuration file: management.KEY=VALUE
    #[arg(long = "xlator-option", value_name = "KEY=VALUE")]
    options: Vec<String>,
    /// Form a new pool from this server and all volumes, after a majority of the servers was lost permanently
    #[arg(long)]
    force_new_pool: bool,
}

/// The command-line definition, for manual pages and shell completion.
pub fn command_line() -> clap::Command {
    Arguments::command()
}

/// The entry point of `glusterd`. `args` excludes the program name.
pub fn glusterd(args: Vec<OsString>) -> ExitCode {
    crate::set_process_name(c"glusterd");
    capabilities::restrict(capabilities::Daemon::Glusterd);
    let arguments = match Arguments::try_parse_from(std::iter::once("glusterd".into()).chain(args.clone())) {
        Ok(arguments) => arguments,
        Err(error) => {
            let _ = error.print();
            return ExitCode::from(error.exit_code() as u8);
        }
    };
    let outcome = Settings::read(&arguments.volfile, &arguments.options).and_then(|settings| {
        if arguments.no_daemon { serve(&arguments, settings) } else { daemonize(&args, &settings) }
    });
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("glusterd: {error:#}");
            ExitCode::FAILURE
        }
    }
}

/// Restarts this program in the foreground in a new session, and waits until its control socket accepts
/// connections.
fn daemonize(args: &[OsString], settings: &Settings) -> anyhow::Result<()> {
    let socket = settings.control_socket();
    if control::Client::connect(&socket, START_TIMEOUT).is_ok() {
        bail!("another glusterd is already running on {}", socket.display());
    }
    let mut command = Command::new(std::env::current_exe()?);
    command.arg0("glusterd").arg("-N").args(args).current_dir("/").stdin(Stdio::null()).stdout(Stdio::null());
    let errors = settings.run.join("glusterd.stderr");
    std::fs::create_dir_all(&settings.run).with_context(|| settings.run.display().to_string())?;
    command.stderr(File::create(&errors).with_context(|| errors.display().to_string())?);
    // SAFETY: setsid(2) is safe to call between fork and exec, and touches no memory.
    unsafe {
        command.pre_exec(|| rustix::process::setsid().map(drop).map_err(std::io::Error::from));
    }
    let mut child = command.spawn()?;
    let until = Instant::now() + START_TIMEOUT;
    while control::Client::connect(&socket, START_TIMEOUT).is_err() {
        if let Some(status) = child.try_wait()? {
            let stderr = std::fs::read_to_string(&errors).unwrap_or_default();
            bail!("the daemon exited during startup with {status}\n{}", stderr.trim_end());
        }
        if Instant::now() > until {
            bail!("the daemon did not open {} in time; see its log", socket.display());
        }
        std::thread::sleep(Duration::from_millis(20));
    }
    Ok(())
}

/// The file that holds the Raft log.
fn raft_log_path(settings: &Settings) -> PathBuf {
    settings.directory.join("lockstep/pool")
}

/// The file that holds the pool's shared secret.
fn secret_path(settings: &Settings) -> PathBuf {
    settings.directory.join("lockstep/secret")
}

fn serve(arguments: &Arguments, settings: Settings) -> anyhow::Result<()> {
    let log_file = arguments.log_file.clone().unwrap_or_else(|| settings.logs.join("glusterd.log"));
    logging::Log::new("glusterd").file(Some(&log_file)).level(arguments.log_level).start()?;
    crate::abort_on_panic();
    for directory in [settings.directory.join("lockstep"), settings.run.clone()] {
        std::fs::create_dir_all(&directory).with_context(|| directory.display().to_string())?;
    }
    // Binding the socket excludes a second glusterd, so it comes before any state is read.
    let control = control::Server::bind(&settings.control_socket())?;
    let address = settings.listen_at(settings.port);
    let port = TcpListener::bind(address).with_context(|| format!("cannot listen at {address}"))?;
    let _ = std::fs::remove_file(&settings.socket);
    let local =
        control::bind_private(&settings.socket).with_context(|| settings.socket.display().to_string())?;

    let id = takeover::identity(&settings)?;
    let state = raft_log_path(&settings);
    let storage = RaftStorage::read(&state, id).with_context(|| state.display().to_string())?;
    let secret = Secret::read(&secret_path(&settings)).with_context(|| "cannot read the pool's secret")?;
    let (storage, secret) = match (storage, secret) {
        (Some(storage), Some(secret)) if storage.is_member() && !storage.is_handed_back() => {
            (if arguments.force_new_pool { storage.into_new_pool() } else { storage }, secret)
        }
        (Some(_), None) => bail!(
            "{} exists, but the file `secret` beside it is missing; copy it from another server",
            state.display()
        ),
        _ => {
            let secret = Secret::new();
            secret.write(&secret_path(&settings))?;
            let storage = match takeover::pool(&settings, id)? {
                Some(pool) => {
                    tracing::info!(
                        "serving the volumes of GlusterFS's glusterd; 'gluster adopt' takes them over"
                    );
                    RaftStorage::non_voter(&state, id, pool)
                }
                None => RaftStorage::alone(&state, id),
            };
            (storage, secret)
        }
    };
    storage.write().with_context(|| state.display().to_string())?;

    let (committed, committed_receiver) = channel();
    let processes = Processes::new(settings.clone())?;
    let glusterd = Arc::new(Glusterd::new(settings, id, secret, processes, committed));
    glusterd.set_consensus(Consensus::start(storage, DaemonHost(Arc::clone(&glusterd)))?);
    let reconciled = Arc::clone(&glusterd);
    std::thread::Builder::new()
        .name("reconciler".into())
        .spawn(move || reconciler::run(&reconciled, &committed_receiver))?;
    let supervisor = Arc::clone(&glusterd);
    std::thread::Builder::new()
        .name("rebalance".into())
        .spawn(move || rebalance_processes::supervise(&supervisor))?;
    let (observed, surveyor) = (Arc::clone(&glusterd), Arc::clone(&glusterd));
    let _registration = observe::serve(observe::Program::Glusterd, "", move || observed.report());
    std::thread::Builder::new().name("survey".into()).spawn(move || peer_monitor::run(&surveyor))?;
    let counter = Arc::clone(&glusterd);
    std::thread::Builder::new().name("server-quorum".into()).spawn(move || server_quorum::run(&counter))?;
    let listeners = vec![Listener::Tcp(port), Listener::Unix(local)];
    let server = Arc::new(Server::new(ManagementService(Arc::clone(&glusterd)), listeners)?);
    if let Some(path) = &arguments.pid_file {
        std::fs::write(path, format!("{}\n", std::process::id()))
            .with_context(|| path.display().to_string())?;
    }
    tracing::info!("server {id} listens at {address}");

    let applicant = Arc::clone(&glusterd);
    std::thread::Builder::new().name("rejoining".into()).spawn(move || rejoining::run(&applicant))?;

    let mut signals = Signals::new([SIGTERM, SIGINT])?;
    let (stopper, stopped) = (control.stopper(), Arc::clone(&server));
    std::thread::spawn(move || {
        signals.forever().next();
        stopped.shutdown();
        stopper.stop();
    });
    std::thread::scope(|scope| {
        scope.spawn(|| server.run(THREADS));
        control.serve_with_roles(roles::required, |_peer, request| glusterd.handle_command(request))
    })?;
    glusterd.consensus().end();
    tracing::info!("exiting; bricks keep running");
    Ok(())
}
