//! `glusterfsd`: the process that serves bricks.

use std::ffi::OsString;
use std::net::{SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;

use anyhow::Context;
use clap::{CommandFactory, Parser};
use gluster_brick::{Brick, Options};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM, SIGUSR1};
use signal_hook::iterator::Signals;
use uuid::Uuid;

use crate::bricks::{Bricks, Served};
use gluster_rpc::{Listener, Server};

/// Threads that serve clients: calls that wait for the disk keep one busy each, as upstream's `io-thread-count`.
const THREADS: usize = 16;

/// Where statedumps go unless it is told where it takes orders (`DEFAULT_VAR_RUN_DIRECTORY`).
const RUN: &str = "/var/run/gluster";

/// Serve bricks of GlusterFS volumes.
///
/// SIGHUP begins the log anew, and reads the volfiles again: options may have changed; SIGUSR1 writes down what each brick is doing, in the folder of the socket or in /var/run/gluster.
#[derive(Parser)]
#[command(name = "glusterfsd", version)]
struct Arguments {
    /// Volfile of a brick; several bricks share the process and the port
    #[arg(short = 'f', long = "volfile", value_name = "FILE", required = true)]
    volfiles: Vec<PathBuf>,
    /// Where to listen
    #[arg(long, value_name = "ADDRESS:PORT", default_value = "[::]:49152")]
    listen: SocketAddr,
    /// Write what happens there, not to standard error; SIGHUP begins the file anew after it was renamed
    #[arg(short = 'l', long, value_name = "FILE")]
    log_file: Option<PathBuf>,
    /// Where this server's glusterd gives orders
    #[arg(short = 'S', long, value_name = "PATH")]
    socket_file: Option<PathBuf>,
    /// This server's name, in answers about where a file is
    #[arg(long, value_name = "NAME")]
    hostname: Option<String>,
    /// Which server of the pool this is
    #[arg(long, value_name = "UUID")]
    server_id: Option<Uuid>,
}

/// What parses its command line.
pub fn command_line() -> clap::Command {
    Arguments::command()
}

/// The personality `glusterfsd`.
pub fn glusterfsd(args: Vec<OsString>) -> ExitCode {
    capabilities::restrict(capabilities::Daemon::Brick);
    crate::be_known_as(c"glusterfsd");
    let arguments = match Arguments::try_parse_from(std::iter::once("glusterfsd".into()).chain(args)) {
        Ok(arguments) => arguments,
        Err(error) => {
            let _ = error.print();
            return ExitCode::from(error.exit_code() as u8);
        }
    };
    match serve(&arguments) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("glusterfsd: {error:#}");
            ExitCode::FAILURE
        }
    }
}

/// Descriptors for the files that all clients have open, as upstream's bricks ask for.
const FILES_MAX: u64 = 1 << 20;

/// Whoever starts this may have a limit that is meant for people.
fn raise_files_max() {
    let own = getrlimit(Resource::Nofile);
    let wishes = [Some(FILES_MAX), own.maximum].map(|most| Rlimit { current: most, maximum: most });
    if !wishes.into_iter().any(|wish| setrlimit(Resource::Nofile, wish).is_ok()) {
        tracing::warn!("no more than {:?} files can be open at a time", own.current);
    }
}

fn serve(arguments: &Arguments) -> anyhow::Result<()> {
    logging::Log::new("glusterfsd").file(arguments.log_file.as_deref()).start()?;
    crate::end_if_a_thread_does();
    raise_files_max();
    let hostname = rustix::system::uname().nodename().to_string_lossy().into_owned();
    let hostname = arguments.hostname.clone().unwrap_or(hostname);
    let orders = arguments.socket_file.as_deref().map(own_socket).transpose()?;
    // Which permissions new files get is the clients' business.
    rustix::process::umask(rustix::fs::Mode::empty());
    let mut bricks = Vec::new();
    for path in &arguments.volfiles {
        let text: String = read_volfile(path)?;
        let (served, options, policy) =
            Served::of(&text, &hostname).with_context(|| path.display().to_string())?;
        let options = Options { server: arguments.server_id, ..options };
        tracing::info!("brick {} of volume {}", served.name, options.volume);
        bricks.push((served, Brick::open(options, policy)?));
    }
    // Before anybody finds it listening and tells it that a volfile has changed.
    let mut signals = Signals::new([SIGTERM, SIGINT, SIGHUP, SIGUSR1])?;
    let listener = TcpListener::bind(arguments.listen).with_context(|| arguments.listen.to_string())?;
    tracing::info!("listens at {}", listener.local_addr()?);
    let process = format!(
        "CTX_ID:{}-GRAPH_ID:0-PID:{}-HOST:{hostname}-PC_NAME:glusterfsd-RECON_NO:-0",
        Uuid::new_v4(),
        std::process::id()
    );
    let listeners = std::iter::once(Listener::Tcp(listener)).chain(orders).collect();
    let server = Arc::new(Server::new(Bricks::new(bricks, process), listeners)?);
    server.service.answers_through(&server);
    Bricks::look_after(&server);
    let _registration = Bricks::observed(&server, hostname.clone());
    let stopped = Arc::clone(&server);
    let volfiles = arguments.volfiles.clone();
    // Where glusterd has everything that belongs to processes.
    let run = arguments.socket_file.as_deref().and_then(Path::parent).unwrap_or(Path::new(RUN)).to_owned();
    std::thread::spawn(move || {
        for signal in signals.forever() {
            let outcome = match signal {
                SIGHUP => reload(&stopped.service, &volfiles, &hostname),
                SIGUSR1 => stopped.service.write_statedumps(&run).context("statedump"),
                _ => return stopped.end(),
            };
            if let Err(error) = outcome {
                tracing::warn!("{error:#}");
            }
        }
    });
    server.run(THREADS);
    tracing::info!("ends");
    Ok(())
}

fn read_volfile(path: &Path) -> anyhow::Result<String> {
    std::fs::read(path).map(|bytes| conf::decode(&bytes)).with_context(|| path.display().to_string())
}

/// Goes on as the volfiles say now.
fn reload(bricks: &Bricks, volfiles: &[PathBuf], hostname: &str) -> anyhow::Result<()> {
    volfiles.iter().enumerate().try_for_each(|(number, path)| {
        let text: String = read_volfile(path)?;
        bricks.reload(number, &text, hostname).with_context(|| path.display().to_string())
    })
}

/// A socket that nobody else may write to.
fn own_socket(path: &Path) -> anyhow::Result<Listener> {
    match std::fs::remove_file(path) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
            return Err(error).context(path.display().to_string());
        }
        _ => {}
    }
    control::bind_private(path).map(Listener::Unix).with_context(|| path.display().to_string())
}
