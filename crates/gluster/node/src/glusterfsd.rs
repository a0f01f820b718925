//! `glusterfsd`, the process that serves bricks.

use std::ffi::OsString;
use std::net::{SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;

use anyhow::Context;
use clap::{CommandFactory, Parser};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM, SIGUSR1};
use signal_hook::iterator::Signals;
use tracing::level_filters::LevelFilter;
use uuid::Uuid;

use crate::bricks::{BrickService, BrickSlot, Loader};
use gluster_rpc::{Listener, Server};

/// The number of threads that serve clients, equal to upstream's default `io-thread-count`. A call that waits
/// for the disk occupies one.
const THREADS: usize = 16;

/// The number of those threads with `--brick-mux`, where all bricks share them.
const SHARED_THREADS: usize = 64;

/// The statedump directory if there is no management socket (`DEFAULT_VAR_RUN_DIRECTORY`).
const DEFAULT_RUN_DIRECTORY: &str = "/var/run/gluster";

/// Serve bricks of GlusterFS volumes.
///
/// SIGHUP reopens the log and reloads the volfiles. SIGUSR1 writes a statedump of each brick to its
/// `server.statedump-path`, the directory of the socket, or to /var/run/gluster.
#[derive(Parser)]
#[command(name = "glusterfsd", version)]
struct Arguments {
    /// The volfile of a brick; several bricks can share the process and the port
    #[arg(short = 'f', long = "volfile", value_name = "FILE", required_unless_present = "print_libexecdir")]
    volfiles: Vec<PathBuf>,
    /// Let glusterd attach more bricks through the socket
    #[arg(long, requires = "socket_file")]
    brick_mux: bool,
    /// Write the process id to this file, and keep it locked while the first brick is served
    #[arg(short = 'p', long, value_name = "FILE")]
    pid_file: Option<PathBuf>,
    /// Print the directory of GlusterFS's helper programs, for hook scripts that call them
    #[arg(long, exclusive = true)]
    print_libexecdir: bool,
    /// The address and port to listen on
    #[arg(long, value_name = "ADDRESS:PORT", default_value = "[::]:49152")]
    listen: SocketAddr,
    /// The port to listen on, instead of that of --listen
    #[arg(long, value_name = "PORT")]
    brick_port: Option<u16>,
    /// Another spelling of --brick-port. No other option can be set in this way
    #[arg(long, value_name = "TRANSLATOR.listen-port=PORT", value_parser = listen_port)]
    xlator_option: Option<u16>,
    /// Needs no effect: the process always stays in the foreground
    #[arg(short = 'N', long)]
    no_daemon: bool,
    /// Needs no effect: it only labels the process
    #[arg(long, value_name = "NAME")]
    volfile_id: Option<String>,
    /// TRACE, DEBUG, INFO, WARNING, ERROR, CRITICAL or NONE
    #[arg(short = 'L', long, value_name = "LEVEL", value_parser = log_level)]
    log_level: Option<LevelFilter>,
    /// Write the log to this file instead of standard error; SIGHUP reopens it after rotation
    #[arg(short = 'l', long, value_name = "FILE")]
    log_file: Option<PathBuf>,
    /// The Unix socket for management requests from this server's glusterd
    #[arg(short = 'S', long, value_name = "PATH")]
    socket_file: Option<PathBuf>,
    /// This server's name, as reported in pathinfo
    #[arg(long, value_name = "NAME")]
    hostname: Option<String>,
    /// This server's UUID in the pool
    #[arg(long, value_name = "UUID")]
    server_id: Option<Uuid>,
}

fn listen_port(option: &str) -> Result<u16, &'static str> {
    let port: Option<u16> = option.split_once(".listen-port=").and_then(|(_, port)| port.parse().ok());
    port.ok_or("only listen-port can be set here; put other options into the volfile")
}

fn log_level(name: &str) -> Result<LevelFilter, String> {
    logging::parse_level(name).map_err(|why| why.to_string())
}

/// The command-line definition, for manual pages and shell completion.
pub fn command_line() -> clap::Command {
    Arguments::command()
}

/// The entry point of `glusterfsd`. `args` excludes the program name.
pub fn glusterfsd(args: Vec<OsString>) -> ExitCode {
    capabilities::restrict(capabilities::Daemon::Brick);
    crate::set_process_name(c"glusterfsd");
    let arguments = match Arguments::try_parse_from(std::iter::once("glusterfsd".into()).chain(args)) {
        Ok(arguments) => arguments,
        Err(error) => {
            let _ = error.print();
            return ExitCode::from(error.exit_code() as u8);
        }
    };
    match if arguments.print_libexecdir { print_helper_directory() } else { serve(&arguments) } {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("glusterfsd: {error:#}");
            ExitCode::FAILURE
        }
    }
}

/// Lockstep has no helper programs, so this finds those that Debian's or Red Hat's packages have installed.
fn print_helper_directory() -> anyhow::Result<()> {
    let debian = format!("/usr/lib/{}-linux-gnu/glusterfs", std::env::consts::ARCH);
    let found = ["/usr/libexec/glusterfs", &debian].into_iter().find(|path| Path::new(path).is_dir());
    println!("{}", found.context("GlusterFS's helper programs are not installed")?);
    Ok(())
}

/// The descriptor limit to request, the same as upstream's bricks.
const FILES_MAX: u64 = 1 << 20;

/// Raises `RLIMIT_NOFILE`, because the inherited limit is usually too low for all clients' open files.
fn raise_file_limit() {
    let own = getrlimit(Resource::Nofile);
    let limits = [Some(FILES_MAX), own.maximum].map(|most| Rlimit { current: most, maximum: most });
    if !limits.into_iter().any(|limit| setrlimit(Resource::Nofile, limit).is_ok()) {
        tracing::warn!("cannot raise the limit on open files above {:?}; raise LimitNOFILE", own.current);
    }
}

fn serve(arguments: &Arguments) -> anyhow::Result<()> {
    let log = logging::Log::new("glusterfsd").file(arguments.log_file.as_deref());
    arguments.log_level.into_iter().fold(log, logging::Log::level).start()?;
    crate::abort_on_panic();
    raise_file_limit();
    let hostname = rustix::system::uname().nodename().to_string_lossy().into_owned();
    let hostname = arguments.hostname.clone().unwrap_or(hostname);
    let management = arguments.socket_file.as_deref().map(bind_management_socket).transpose()?;
    // Clients send the mode and umask of each new file.
    rustix::process::umask(rustix::fs::Mode::empty());
    let loader = Loader { host: hostname.clone(), server: arguments.server_id };
    let bricks: anyhow::Result<Vec<BrickSlot>> =
        arguments.volfiles.iter().map(|path| loader.open(path, |_| Ok(()))).collect();
    let bricks = bricks?;
    // Install the handlers first: glusterd may send SIGHUP as soon as the port is open.
    let mut signals = Signals::new([SIGTERM, SIGINT, SIGHUP, SIGUSR1])?;
    let port = arguments.xlator_option.or(arguments.brick_port).unwrap_or(arguments.listen.port());
    let address = SocketAddr::new(arguments.listen.ip(), port);
    let listener = TcpListener::bind(address).with_context(|| address.to_string())?;
    tracing::info!("listening at {}", listener.local_addr()?);
    if let Some((path, first)) = arguments.pid_file.as_ref().zip(bricks.first()) {
        first.claim(path)?;
    }
    let process = format!(
        "CTX_ID:{}-GRAPH_ID:0-PID:{}-HOST:{hostname}-PC_NAME:glusterfsd-RECON_NO:-0",
        Uuid::new_v4(),
        std::process::id()
    );
    let listeners = std::iter::once(Listener::Tcp(listener)).chain(management).collect();
    let service = BrickService::new(bricks, arguments.brick_mux.then_some(loader), process)?;
    let server = Arc::new(Server::new(service, listeners)?);
    server.service.set_server(&server);
    BrickService::start_monitors(&server);
    let _registration = BrickService::register_observer(&server, hostname.clone());
    let stopped = Arc::clone(&server);
    // The socket lies in glusterd's run directory.
    let run = arguments
        .socket_file
        .as_deref()
        .and_then(Path::parent)
        .unwrap_or(Path::new(DEFAULT_RUN_DIRECTORY))
        .to_owned();
    std::thread::spawn(move || {
        for signal in signals.forever() {
            match signal {
                SIGHUP => stopped.service.reload_all(&hostname),
                SIGUSR1 => {
                    if let Err(error) = stopped.service.write_statedumps(&run) {
                        tracing::warn!("statedump: {error}");
                    }
                }
                _ => return stopped.shutdown(),
            }
        }
    });
    if let Some(Err(error)) = arguments.log_file.as_deref().map(release_log) {
        tracing::debug!("standard error stays open: {error}");
    }
    server.run(if arguments.brick_mux { SHARED_THREADS } else { THREADS });
    server.service.finish();
    tracing::info!("exiting");
    Ok(())
}

/// Closes standard error if it is the log file. It cannot be reopened, and would keep a rotated log on the disk.
fn release_log(log: &Path) -> std::io::Result<()> {
    let log = rustix::fs::stat(log)?;
    let errors = rustix::fs::fstat(std::io::stderr())?;
    if (log.st_dev, log.st_ino) == (errors.st_dev, errors.st_ino) {
        rustix::stdio::dup2_stderr(std::fs::File::options().write(true).open("/dev/null")?)?;
    }
    Ok(())
}

/// Binds the management socket, accessible only to this user. Replaces a stale one.
fn bind_management_socket(path: &Path) -> anyhow::Result<Listener> {
    match std::fs::remove_file(path) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
            return Err(error).context(path.display().to_string());
        }
        _ => {}
    }
    control::bind_private(path).map(Listener::Unix).with_context(|| path.display().to_string())
}
