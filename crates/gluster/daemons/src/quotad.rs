//! `quotad`, the quota daemon. Each server runs one, which is a client of every volume with quota and tells the
//! local bricks how much a directory holds in the whole volume.

mod aggregator;
mod volumes;

use std::ffi::OsString;
use std::fs::File;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::{CommandFactory, Parser};
use gluster_connections::error::DaemonError;
use gluster_connections::volfile;
use gluster_format::quota::QUOTAD_SOCKET;
use gluster_rpc::{Listener, Server};
use rustix::fs::{FlockOperation, fcntl_lock};
use signal_hook::consts::SIGHUP;
use signal_hook::iterator::Signals;

use aggregator::Aggregator;
use volumes::Volumes;

/// The number of lookups that can be in progress. Each occupies a thread until the bricks have replied.
const THREADS: usize = 16;

/// Run the quota daemon, which adds up the usage of directories for this server's bricks
///
/// On SIGHUP it reads its volfile again.
#[derive(Parser)]
#[command(name = "quotad", version)]
struct Arguments {
    /// The volfile with all volumes that have quota
    #[arg(short = 'f', long, value_name = "FILE")]
    volfile: PathBuf,
    /// The Unix socket on which to answer bricks
    #[arg(short = 'S', long, value_name = "PATH", default_value = QUOTAD_SOCKET)]
    socket_file: PathBuf,
    /// Write the process id to this file, and keep it locked
    #[arg(short = 'p', long, value_name = "FILE")]
    pid_file: Option<PathBuf>,
    /// Log to this file instead of standard error
    #[arg(short = 'l', long, value_name = "FILE")]
    log_file: Option<PathBuf>,
}

/// The command-line definition of `quotad`, for the manual page.
pub fn command_line() -> clap::Command {
    Arguments::command()
}

pub fn quotad(args: Vec<OsString>) -> ExitCode {
    capabilities::restrict(capabilities::Daemon::GlusterClient);
    gluster_connections::use_upstream_process_name();
    let arguments = Arguments::parse_from(std::iter::once("quotad".into()).chain(args));
    match serve(&arguments) {
        Ok(()) => ExitCode::SUCCESS,
        Err(why) => {
            tracing::error!("{why}");
            eprintln!("quotad: {why}");
            ExitCode::FAILURE
        }
    }
}

/// GlusterFS's `glusterd` replaces the daemon after a hand-back, and finds it only by this lock.
fn lock_pid_file(path: &Path) -> io::Result<File> {
    let mut file = File::options().create(true).write(true).truncate(false).open(path)?;
    fcntl_lock(&file, FlockOperation::NonBlockingLockExclusive)?;
    file.set_len(0)?;
    writeln!(file, "{}", std::process::id()).map(|()| file)
}

fn serve(arguments: &Arguments) -> Result<(), DaemonError> {
    logging::Log::new("quotad").file(arguments.log_file.as_deref()).start().map_err(DaemonError::Log)?;
    let mut signals = Signals::new([SIGHUP]).map_err(DaemonError::Signals)?;
    let lock = |path: &Path| lock_pid_file(path).map_err(DaemonError::at(path));
    let _pid_file = arguments.pid_file.as_deref().map(lock).transpose()?;
    let socket = &arguments.socket_file;
    // Remove the socket left by a previous process.
    let _ = std::fs::remove_file(socket);
    let listener = Listener::Unix(control::bind_private(socket).map_err(DaemonError::at(socket))?);
    let server = Server::new(Aggregator(Volumes::default()), vec![listener]).map_err(DaemonError::Threads)?;
    let load = || {
        let text = volfile::load(&arguments.volfile).map_err(DaemonError::at(&arguments.volfile))?;
        server.service.0.load(&text)
    };
    load()?;
    std::thread::scope(|scope| {
        scope.spawn(|| server.run(THREADS));
        for _ in signals.forever() {
            if let Err(why) = load() {
                tracing::error!("quotad keeps its previous volfile: {why}");
            }
        }
    });
    Ok(())
}
