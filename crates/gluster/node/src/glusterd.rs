//! `glusterd`, the management daemon of a pool's server.
//!
//! The configuration is a log replicated with Raft (`consensus`). CLI requests (`commands`) are checked, on
//! other servers too if necessary (`servers`), and then proposed as changes. Each server's `reconciler` makes
//! its files and processes follow the committed configuration. Bricks and other child processes outlive the
//! daemon.
//!
//! Each job is a type that holds only the jobs that it calls. `jobs` builds them all, from the lowest up.

mod admission;
mod adoption;
mod bounded_queue;
mod brick_access;
mod brick_changes;
mod brick_directories;
mod brick_ops;
mod brick_path;
mod brick_supervisor;
mod bypassed_bricks;
mod commands;
mod configuration;
mod confirmation;
mod consensus;
mod daemon;
mod definition_watch;
mod detached;
mod disks;
mod expected_mounts;
mod generated_files;
mod geo;
mod healing;
mod history;
mod holding;
mod hooks;
pub mod host;
mod identity;
mod jobs;
mod local_server;
mod local_user;
mod maintenance;
mod management_tls;
mod manager;
mod membership;
mod multiplexing;
mod new_bricks;
mod option_changes;
mod original_bricks;
mod overlap;
mod parallel;
mod peer_admin;
mod peer_client;
mod peer_monitor;
mod peer_requests;
mod peer_service;
mod peers;
mod pool_protocol;
mod pool_secret;
mod processes;
mod proposer;
mod provisional;
mod queries;
mod quota_admin;
mod quota_processes;
mod quota_search;
mod raft_transport;
mod random;
mod rebalance_processes;
mod rebalancing;
mod reconciler;
mod replicas;
mod report;
mod resolve;
mod roles;
mod scrubbing;
mod self_heal_daemon;
mod server_quorum;
mod servers;
mod service;
mod settings;
mod snapshots;
mod standing;
mod state_file;
mod store_files;
mod store_writer;
mod stray_bricks;
mod succession;
mod takeover;
mod volfiles;
mod volume_admin;
mod watchers;
mod workers;

use std::ffi::OsString;
use std::fs::File;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Command, ExitCode, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use clap::{CommandFactory, Parser};
use tracing::level_filters::LevelFilter;

use daemon::Ending;
use management_tls::ManagementTls;
pub use manager::Manager;
pub use peer_service::{Caller, PeerCallError, PeerService, PeerSession};
pub use settings::Settings;

/// How long `glusterd`, when it daemonizes, waits for its background process to open the control socket.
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
    /// Refuse to start unless management encryption is on, or off. /var/lib/glusterd/secure-access turns it on
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "on")]
    #[arg(value_parser = |value: &str| gluster_format::volfile::boolean(value).ok_or("expected on or off"))]
    secure_mgmt: Option<bool>,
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
    // GlusterFS's RPM runs this to regenerate the volfiles, which every start does, and waits for the exit.
    if arguments.options.iter().any(|option| option.ends_with(".upgrade=on")) {
        return ExitCode::SUCCESS;
    }
    let outcome = Settings::read(&arguments.volfile, &arguments.options).and_then(|mut settings| {
        settings.tls =
            ManagementTls::read(&settings.tls_options, &settings.directory, arguments.secure_mgmt)?;
        if !arguments.no_daemon {
            return daemonize(&args, &settings);
        }
        let program = std::env::current_exe()?;
        match daemon::serve(&arguments, settings)? {
            Ending::Exit => Ok(()),
            Ending::Restart => {
                logging::flush();
                Err(Command::new(program).arg0("glusterd").args(&args).exec()).context("cannot restart")
            }
        }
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
    let mut child = detached::spawn_detached(&mut command)?;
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

fn raft_log_path(settings: &Settings) -> PathBuf {
    settings.directory.join("lockstep/pool")
}

fn secret_path(settings: &Settings) -> PathBuf {
    settings.directory.join("lockstep/secret")
}
