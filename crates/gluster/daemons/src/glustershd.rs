//! `glustershd`, the self-heal daemon. Each server runs one for all volumes, which heals what the indices of that
//! server's bricks list. It uses the same volfile handling and connections as a mount.

mod graph;
mod healer;
mod volumes;

use std::ffi::OsString;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;

use clap::{CommandFactory, Parser};
use gluster_connections::error::DaemonError;
use gluster_connections::management::Server as Glusterd;
use gluster_connections::statedump;
use gluster_connections::volfile;
use gluster_rpc::{Listener, Server};
use signal_hook::consts::{SIGTERM, SIGUSR1};
use signal_hook::iterator::Signals;
use uuid::Uuid;

use volumes::Volumes;

/// The number of threads that answer `glusterd`. A heal command can wait for bricks to connect.
const THREADS: usize = 4;

/// Run the self-heal daemon
///
/// On SIGUSR1 it writes a statedump with the bricks' connection state to /var/run/gluster.
#[derive(Parser)]
#[command(name = "glustershd", version)]
struct Arguments {
    /// The volume to heal, as the key of its self-heal volfile in glusterd
    #[arg(long, value_name = "shd/VOLUME", required_unless_present_any = ["volfile", "all_volumes"])]
    volfile_id: Option<String>,
    /// Heal the volumes that glusterd assigns through the socket
    #[arg(long, requires = "socket_file", conflicts_with_all = ["volfile", "volfile_id"])]
    all_volumes: bool,
    /// Read the volfile from this file instead of fetching it from glusterd
    #[arg(short = 'f', long, value_name = "FILE", conflicts_with = "volfile_id")]
    volfile: Option<PathBuf>,
    /// The host whose glusterd provides the volfile
    #[arg(short = 's', long, value_name = "HOST", default_value = "localhost")]
    volfile_server: String,
    /// The TCP port of the glusterd that provides the volfile
    #[arg(long, value_name = "PORT", default_value_t = 24007)]
    volfile_server_port: u16,
    /// This server's UUID: crawl only its bricks. Without it, crawl all bricks
    #[arg(long, value_name = "UUID")]
    server_id: Option<Uuid>,
    /// The Unix socket on which to accept commands from glusterd
    #[arg(short = 'S', long, value_name = "PATH")]
    socket_file: Option<PathBuf>,
    /// A name that appears in process listings, where upstream's tools look for it
    #[arg(long, value_name = "NAME")]
    process_name: Option<String>,
    /// Log to this file instead of standard error
    #[arg(short = 'l', long, value_name = "FILE")]
    log_file: Option<PathBuf>,
}

/// The command-line definition of `glustershd`, for the manual page.
pub fn command_line() -> clap::Command {
    Arguments::command()
}

pub fn glustershd(args: Vec<OsString>) -> ExitCode {
    capabilities::restrict(capabilities::Daemon::GlusterClient);
    gluster_connections::use_upstream_process_name();
    let arguments = match Arguments::try_parse_from(std::iter::once("glustershd".into()).chain(args)) {
        Ok(arguments) => arguments,
        Err(error) => {
            let _ = error.print();
            return ExitCode::from(error.exit_code() as u8);
        }
    };
    match serve(&arguments) {
        Ok(()) => ExitCode::SUCCESS,
        Err(why) => {
            tracing::error!("{why}");
            eprintln!("glustershd: {why}");
            ExitCode::FAILURE
        }
    }
}

fn serve(arguments: &Arguments) -> Result<(), DaemonError> {
    let mut log = logging::Log::new("glustershd").file(arguments.log_file.as_deref());
    if let Some(id) = &arguments.volfile_id {
        log = log.instance(id.trim_start_matches("shd/"));
    }
    log.start().map_err(DaemonError::Log)?;
    let mut signals = Signals::new([SIGUSR1]).map_err(DaemonError::Signals)?;
    let host = &arguments.volfile_server;
    let port = arguments.volfile_server_port;
    let volumes = Volumes::new((host.to_owned(), port), arguments.server_id, arguments.all_volumes);
    let mut instance = String::new();
    if let Some(path) = &arguments.volfile {
        instance = path.display().to_string();
        volumes.start_only(&instance, None, &volfile::load(path).map_err(DaemonError::at(path))?)?;
    } else if let Some(key) = &arguments.volfile_id {
        instance = key.trim_start_matches("shd/").to_owned();
        // This is not a client's volfile: it has the credentials for full access to the bricks.
        let text = Glusterd::connect(host, port, None)
            .and_then(|mut glusterd| glusterd.volfile(key))
            .map_err(|cause| DaemonError::FetchVolfile { server: host.to_owned(), cause })?;
        volumes.start_only(&instance, Some(key), &text)?;
    }
    let mut listeners = Vec::new();
    if let Some(path) = &arguments.socket_file {
        // Remove the socket left by a previous process.
        let _ = std::fs::remove_file(path);
        listeners.push(Listener::Unix(control::bind_private(path).map_err(DaemonError::at(path))?));
    }
    let server = Arc::new(Server::new(volumes, listeners).map_err(DaemonError::Threads)?);
    signals.add_signal(SIGTERM).map_err(DaemonError::Signals)?;
    let observed = Arc::clone(&server);
    let _registration =
        observe::serve(observe::Program::Glustershd, &instance, move || observed.service.report());
    tracing::info!("self-heal daemon started");
    std::thread::scope(|scope| {
        scope.spawn(|| server.run(THREADS));
        for signal in signals.forever() {
            if signal == SIGTERM {
                observe::stop();
                std::process::exit(0);
            }
            statedump::write(std::process::id(), &server.service.states());
        }
    });
    Ok(())
}
