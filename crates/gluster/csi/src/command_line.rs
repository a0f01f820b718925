//! The command line, and the start of each plug-in.

use std::ffi::OsString;
use std::io;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Args, CommandFactory, Parser, Subcommand};
use rustix::fs::Mode;
use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::iterator::Signals;

use crate::errors::about;
use crate::grpc::{self, Methods};
use crate::pools::{Pools, Servers};
use crate::{controller, identity, node, registration};

const USAGE_ERROR: u8 = 2;
const STATE_DIRECTORY: &str = "/var/lib/lockstep-csi";

/// Serve GlusterFS volumes to Kubernetes, as a CSI driver
///
/// Each claim is a directory of a volume, with a quota. The Helm chart runs both plug-ins.
#[derive(Parser)]
#[command(name = "lockstep csi", version)]
struct Arguments {
    #[command(subcommand)]
    plugin: Plugin,
}

#[derive(Subcommand)]
enum Plugin {
    /// Create, expand and delete claims; needs no privileges
    Controller {
        #[command(flatten)]
        common: Common,
        /// Also take and delete snapshots, which needs Lockstep's servers
        #[arg(long)]
        snapshots: bool,
    },
    /// Mount claims on this node; the mounts outlive the plug-in and its container
    Node {
        #[command(flatten)]
        common: Common,
        /// The name of this node in Kubernetes
        #[arg(long, value_name = "NAME")]
        node_id: String,
        /// The directory for the mounts and their program; it must have this path on the node too
        #[arg(long, value_name = "DIR", default_value = STATE_DIRECTORY)]
        state_directory: PathBuf,
        /// Register with the kubelet through this directory; the endpoint must have its path on the node too
        #[arg(long, value_name = "DIR")]
        plugins_registry: Option<PathBuf>,
    },
    /// Exit with 1 while a mount of this node runs an earlier program; the node plug-in's readiness probe
    Upgraded {
        /// The node plug-in's state directory
        #[arg(long, value_name = "DIR", default_value = STATE_DIRECTORY)]
        state_directory: PathBuf,
    },
    #[command(hide = true)]
    Mount(node::MountArguments),
}

#[derive(Args)]
struct Common {
    /// The Unix socket to serve
    #[arg(long, env = "CSI_ENDPOINT", value_name = "unix://PATH", value_parser = parse_endpoint)]
    endpoint: PathBuf,
    /// Servers of the pool that a claim uses unless it names another
    #[arg(long, value_name = "SERVER,...", value_parser = Servers::parse)]
    servers: Servers,
    /// Another pool and its servers; can be repeated
    #[arg(long, value_name = "NAME=SERVER,...", value_parser = Servers::parse_named)]
    pool: Vec<(String, Servers)>,
    /// The driver's name in StorageClasses and PersistentVolumes
    #[arg(long, value_name = "NAME", default_value = "gluster.csi.lockstep", value_parser = parse_driver_name)]
    driver_name: String,
}

fn parse_endpoint(text: &str) -> Result<PathBuf, &'static str> {
    let path = PathBuf::from(text.strip_prefix("unix://").unwrap_or(text));
    Some(path).filter(|path| path.is_absolute()).ok_or("expected a Unix socket, such as unix:///csi/csi.sock")
}

fn parse_driver_name(text: &str) -> Result<String, &'static str> {
    let is_alphanumeric = |letter: char| letter.is_ascii_alphanumeric();
    let is_valid = text.len() <= 63
        && text.starts_with(is_alphanumeric)
        && text.ends_with(is_alphanumeric)
        && text.chars().all(|letter| is_alphanumeric(letter) || ".-".contains(letter));
    is_valid
        .then(|| text.to_owned())
        .ok_or("expected up to 63 letters and digits, with dots or dashes between them")
}

pub fn command_line() -> clap::Command {
    Arguments::command()
}

pub fn csi(args: Vec<OsString>) -> ExitCode {
    run(cli::parse::<Arguments>(args, USAGE_ERROR).plugin).unwrap_or_else(|why| {
        eprintln!("lockstep csi: {why}");
        ExitCode::FAILURE
    })
}

fn run(plugin: Plugin) -> io::Result<ExitCode> {
    // Only a socket's owner may connect.
    rustix::process::umask(Mode::WGRP | Mode::WOTH);
    let mut methods = Methods::default();
    let sockets = match plugin {
        Plugin::Mount(arguments) => return Ok(ExitCode::from(u8::from(!node::mount(&arguments)?.success()))),
        Plugin::Upgraded { state_directory } => {
            return node::check_upgraded(&state_directory).map(|()| ExitCode::SUCCESS);
        }
        Plugin::Controller { common, snapshots } => {
            capabilities::restrict(capabilities::Daemon::GlusterClient);
            let pools = common.start(&mut methods)?;
            controller::add(&mut methods, pools, snapshots);
            vec![common.endpoint]
        }
        Plugin::Node { common, node_id, state_directory, plugins_registry } => {
            let pools = common.start(&mut methods)?;
            // The mount table has no symbolic links.
            let state =
                std::fs::create_dir_all(&state_directory).and_then(|()| state_directory.canonicalize());
            node::add(&mut methods, pools, &node_id, &state.map_err(about(state_directory.display()))?)?;
            registration::add(&mut methods, &common.driver_name, &common.endpoint);
            let registry =
                plugins_registry.map(|directory| registration::socket(&directory, &common.driver_name));
            [common.endpoint].into_iter().chain(registry).collect()
        }
    };
    let listeners = sockets.iter().map(|path| grpc::listen(path)).collect::<io::Result<_>>()?;
    tracing::info!(version = env!("CARGO_PKG_VERSION"), "serving {}", sockets[0].display());
    exit_on_signal(sockets)?;
    match grpc::serve(listeners, methods)? {}
}

impl Common {
    fn start(&self, methods: &mut Methods) -> io::Result<Pools> {
        logging::Log::new("lockstep-csi").start()?;
        identity::add(methods, &self.driver_name);
        Pools::new(self.servers.clone(), self.pool.clone()).map_err(io::Error::other)
    }
}

/// Calls in progress are not awaited, because their callers repeat them.
fn exit_on_signal(sockets: Vec<PathBuf>) -> io::Result<()> {
    let mut signals = Signals::new([SIGINT, SIGTERM])?;
    let wait = move || {
        signals.forever().next();
        // The kubelet forgets a plug-in when its socket goes.
        sockets.iter().for_each(|path| drop(std::fs::remove_file(path)));
        std::process::exit(0)
    };
    std::thread::Builder::new().name("signals".to_owned()).spawn(wait).map(drop)
}
