//! `glustershd`, the self-heal daemon. Each server runs one per volume, which heals what the indices of that
//! server's bricks list. It uses the same volfile handling and connections as a mount.

mod healer;

use std::ffi::OsString;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::{Arc, Mutex};

use clap::{CommandFactory, Parser};
use gluster_format::volfile::Volume as Translator;
use gluster_rpc::{Listener, Server};
use signal_hook::consts::{SIGTERM, SIGUSR1};
use signal_hook::iterator::Signals;
use uuid::Uuid;

use crate::connections::BrickConnections;
use crate::error::DaemonError;
use crate::management::{Server as Glusterd, watch};
use crate::statedump;
use crate::sync::locked;
use crate::volfile::{self, Findings, Overrides, Volfile};

/// Run the self-heal daemon of a volume
///
/// On SIGUSR1 it writes a statedump with the bricks' connection state to /var/run/gluster.
#[derive(Parser)]
#[command(name = "glustershd", version)]
struct Arguments {
    /// The volume to heal, as the key of its self-heal volfile in glusterd
    #[arg(long, value_name = "shd/VOLUME", required_unless_present = "volfile")]
    volfile_id: Option<String>,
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
    crate::use_upstream_process_name();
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
    // This is not a client's volfile: it has the credentials for full access to the bricks.
    let name = arguments.volfile_id.as_deref().unwrap_or_default();
    let server = (&*arguments.volfile_server, arguments.volfile_server_port);
    let text = match &arguments.volfile {
        Some(path) => volfile::load(path).map_err(DaemonError::at(path))?,
        None => Glusterd::connect(server.0, server.1, None)
            .and_then(|mut glusterd| glusterd.volfile(name))
            .map_err(|cause| DaemonError::FetchVolfile { server: server.0.to_owned(), cause })?,
    };
    let connections = BrickConnections::new(name).map_err(DaemonError::Threads)?;
    let _ = connections.retry.set(healer::RECONNECT_DELAY);
    let volfile = Volfile::read(&text, &Overrides::default())?;
    let volume = volfile.build(&connections)?.0;
    let translators: Mutex<Vec<Translator>> = Mutex::new(volfile.translators().to_vec());
    let refusal: Arc<Mutex<Findings>> = Arc::default();
    let mut listeners = Vec::new();
    if let Some(path) = &arguments.socket_file {
        // Remove the socket left by a previous process.
        let _ = std::fs::remove_file(path);
        listeners.push(Listener::Unix(control::bind_private(path).map_err(DaemonError::at(path))?));
    }
    let rpc_server = Server::new(healer::Healer::new(volume, arguments.server_id), listeners)
        .map_err(DaemonError::Threads)?;
    let rpc_server = Arc::new(rpc_server);
    signals.add_signal(SIGTERM).map_err(DaemonError::Signals)?;
    let instance = arguments
        .volfile
        .as_ref()
        .map_or(name.trim_start_matches("shd/").into(), |path| path.to_string_lossy());
    let (observed, volume_name) = (Arc::clone(&rpc_server), instance.to_string());
    let refused = Arc::clone(&refusal);
    let report = move || {
        let mut subject = observed.service.report(&volume_name);
        locked(&refused).raise(&mut subject);
        vec![subject]
    };
    let _registration = observe::serve(observe::Program::Glustershd, &instance, report);
    tracing::info!("self-heal daemon started for {name}");
    std::thread::scope(|scope| {
        scope.spawn(|| rpc_server.run(1));
        scope.spawn(|| {
            for signal in signals.forever() {
                if signal == SIGTERM {
                    observe::stop();
                    std::process::exit(0);
                }
                let states =
                    statedump::states(&locked(&translators), &rpc_server.service.volume(), &connections);
                statedump::write(std::process::id(), &states);
            }
        });
        scope.spawn(|| {
            if arguments.volfile.is_some() {
                return;
            }
            let changed = |text: &str| -> Result<(), DaemonError> {
                let read: Result<Volfile, Findings> = Volfile::read(text, &Overrides::default());
                *locked(&refusal) = read.as_ref().err().cloned().unwrap_or_default();
                // If the new volfile is unusable, disconnect, so that nothing is healed under outdated
                // settings.
                let volfile: Volfile = read.inspect_err(|_| connections.disconnect_all_except(&[]))?;
                let (now, bricks) = volfile.build(&connections)?;
                *locked(&translators) = volfile.translators().to_vec();
                rpc_server.service.change_volume(now);
                connections.disconnect_all_except(&bricks);
                Ok(())
            };
            watch(&[server.0.to_owned()], (server.1, None), false, name, text, changed);
        });
        rpc_server.service.run(&*connections);
    });
    Ok(())
}
