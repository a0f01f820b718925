//! The `lockstep cluster` and `lockstep witness` commands, and the start-up and shutdown of both daemons.

use std::ffi::OsString;
use std::net::{TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use clap::{CommandFactory, Parser, Subcommand};
use cluster_api::membership::{Reply, Request};
use cluster_conf::{AUTHKEY, Settings, Witness, WitnessLocation};
use cluster_format::ViewHistory;
use conf::{FileSystem, Sources};
use control::{Client, Server, readiness};
use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::iterator::Signals;

use crate::dlm::DlmService;
use crate::node::Node;
use crate::resources::{Coordinator, Executor, with_lock_manager_flag};
use crate::view_store::ViewStore;
use crate::wire::Codec;
use crate::witness_disk::{self, WitnessDisk};
use crate::{drbd_lease, fence_peer, key, roles, watchdog};

pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// Run the cluster daemon; manage its key and fencing
#[derive(Debug, Parser)]
#[command(name = "lockstep cluster", bin_name = "lockstep cluster", no_binary_name = true)]
struct CommandLine {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run this node's cluster daemon, configured by /etc/corosync/corosync.conf, until SIGTERM
    Daemon {
        /// Take membership and quorum from a running Corosync 3
        #[arg(long)]
        corosync: bool,
    },
    /// Confirm that a lost node is powered off. Check first: if it is not, both nodes may write
    ConfirmOff {
        /// The lost node's `nodeid`
        node: u32,
    },
    /// DRBD's fence-peer handler: exit with 7 as soon as the peer can no longer write
    ///
    /// In drbd.conf: `handlers { fence-peer "/usr/local/bin/lockstep cluster fence-peer"; }`
    FencePeer,
    /// Format a small shared disk as the cluster's witness (`quorum { device { disk { device: … } } }` in
    /// corosync.conf)
    MakeWitness {
        /// The shared block device; its first 4096 bytes are used
        device: PathBuf,
        /// Overwrite existing data
        #[arg(long)]
        force: bool,
    },
    /// Generate the cluster's key; copy it to all nodes and the witness
    Keygen {
        /// The file to write
        #[arg(default_value = AUTHKEY)]
        file: PathBuf,
    },
}

/// Run a quorum witness on a machine outside the cluster
#[derive(Debug, Parser)]
#[command(name = "lockstep witness", bin_name = "lockstep witness", no_binary_name = true)]
struct WitnessCommandLine {
    /// The directory that contains etc/corosync, with copies of the nodes' corosync.conf and authkey
    #[arg(long, value_name = "DIR", default_value = "/")]
    root: PathBuf,
}

/// The clap definition of `lockstep cluster`, for manual pages and completions.
pub fn command_line() -> clap::Command {
    CommandLine::command()
}

/// The clap definition of `lockstep witness`, for manual pages and completions.
pub fn witness_command_line() -> clap::Command {
    WitnessCommandLine::command()
}

fn parse<T: Parser>(args: Vec<OsString>) -> Result<T, ExitCode> {
    T::try_parse_from(args).map_err(|error| {
        // Failing to print help to a closed pipe is harmless.
        let _ = error.print();
        ExitCode::from(u8::try_from(error.exit_code()).unwrap_or(2))
    })
}

fn exit_status(name: &str, result: Result<(), String>) -> ExitCode {
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(why) => {
            eprintln!("lockstep {name}: {}", why.trim_end());
            ExitCode::FAILURE
        }
    }
}

/// Runs `lockstep cluster` with the arguments that follow the command name.
pub fn cluster(args: Vec<OsString>) -> ExitCode {
    match parse(args) {
        Ok(CommandLine { command: Command::Daemon { corosync } }) => exit_status("cluster", daemon(corosync)),
        Ok(CommandLine { command: Command::FencePeer }) => {
            fence_peer::run().unwrap_or_else(|why| exit_status("cluster", Err(why)))
        }
        Ok(CommandLine { command: Command::ConfirmOff { node } }) => {
            exit_status("cluster", confirm_off(node))
        }
        Ok(CommandLine { command: Command::MakeWitness { device, force } }) => {
            let made = load_settings(Path::new("/"))
                .and_then(|(settings, _)| WitnessDisk::format(&device, settings.digest(), force));
            exit_status("cluster", made)
        }
        Ok(CommandLine { command: Command::Keygen { file } }) => {
            let made = key::generate(&file).map_err(|why| format!("{}: {why}", file.display()));
            exit_status("cluster", made)
        }
        Err(status) => status,
    }
}

/// Runs `lockstep witness` with the arguments that follow the command name.
pub fn witness(args: Vec<OsString>) -> ExitCode {
    let root = match parse(args) {
        Ok(WitnessCommandLine { root }) => root,
        Err(status) => return status,
    };
    exit_status("witness", serve_witness(&root))
}

fn confirm_off(node: u32) -> Result<(), String> {
    call_daemon(&Request::Fenced(node)).map(drop)
}

/// Sends a request to the local cluster daemon. A refusal is returned as an error.
pub fn call_daemon(request: &Request) -> Result<Reply, String> {
    let mut daemon =
        Client::connect(&cluster_conf::socket(), CONNECT_TIMEOUT).map_err(|why| why.to_string())?;
    match daemon.call(request) {
        Ok(Reply::Refused(why)) => Err(why),
        Ok(reply) => Ok(reply),
        Err(why) => Err(why.to_string()),
    }
}

fn serve_witness(root: &Path) -> Result<(), String> {
    capabilities::restrict(capabilities::Daemon::Witness);
    start_log("lockstep-witness");
    let (settings, codec) = load_settings(root)?;
    if !matches!(settings.witness, Some(Witness { location: WitnessLocation::Machine(_), .. })) {
        return Err(
            "corosync.conf defines no network witness: add `quorum { device { votes: 1 net { host: … } } }`"
                .to_owned(),
        );
    }
    let shutdown = shutdown_flag()?;
    let view_store = ViewStore::new(root, "witness");
    let write_history = ViewHistory(view_store.read()?);
    crate::witness::run(&settings, &codec, &view_store, write_history, &shutdown)
        .map_err(|why| format!("port {}: {why}", settings.port))
}

fn daemon(has_corosync: bool) -> Result<(), String> {
    capabilities::restrict(capabilities::Daemon::Cluster);
    start_log("lockstep-cluster");
    let (settings, codec) = load_settings(Path::new("/"))?;
    let codec = Arc::new(codec);
    let disk = match &settings.witness {
        Some(Witness { location: WitnessLocation::Disk(device), .. }) if !has_corosync => {
            Some(WitnessDisk::open(device, settings.digest())?)
        }
        _ => None,
    };
    let view_store = ViewStore::new(Path::new("/"), "node");
    let [last_write_view] = view_store.read()?;
    let (node, losses) = Node::start(settings, Arc::clone(&codec), has_corosync, last_write_view)
        .map_err(|why| why.to_string())?;
    let node = Arc::new(node);
    if let Some(disk) = disk {
        // Not joined at shutdown, because a hung disk would block it.
        let node = Arc::clone(&node);
        std::thread::spawn(move || witness_disk::poll(&disk, &node));
    }
    let dlm = {
        let writer = Arc::clone(&node);
        DlmService::new(node.id(), node.all_addresses(), move || writer.lease_and_evictions())
    };
    let executor = Executor::new(Arc::clone(&node), Arc::clone(&codec), Arc::clone(&dlm))?;
    let coordinator = Coordinator::new(Arc::clone(&node), codec);
    let listen = |address| TcpListener::bind(address).map_err(|why| format!("{address} (TCP): {why}"));
    let watchdog = node.watchdog().map(watchdog::open).transpose()?;
    let listeners = node.addresses().map(listen).collect::<Result<Vec<_>, _>>()?;
    let sockets =
        [cluster_conf::socket(), cluster_conf::resources_socket(), cluster_conf::dlm_admin_socket()];
    let [membership_server, resources_server, dlm_server] =
        [bind(&sockets[0])?, bind(&sockets[1])?, bind(&sockets[2])?];
    let mut signals = Signals::new([SIGTERM, SIGINT]).map_err(|why| why.to_string())?;
    let _registration = register_status(&node, &executor, &dlm);
    // The sockets are bound, so requests from now on will be answered.
    readiness::notify("READY=1");
    let (signalled, shutdown) = (signals.handle(), AtomicBool::new(false));
    let ran = std::thread::scope(|scope| {
        let (node, executor, dlm, shutdown) = (&node, &executor, &dlm, &shutdown);
        let serving = scope.spawn(|| {
            membership_server.serve_with_roles(roles::membership, |_, request| node.handle_request(request))
        });
        let managing = scope.spawn(|| {
            resources_server.serve_with_roles(roles::resources, |peer, request| {
                with_lock_manager_flag(roles::redacted(executor.handle_request(request), peer.role))
            })
        });
        let locked = scope
            .spawn(|| dlm_server.serve_with_roles(roles::locks, |_, request| dlm.handle_request(request)));
        scope.spawn(move || node.fence_lost(losses, shutdown));
        scope.spawn(|| node.persist_views(&view_store, shutdown));
        for listeners in &listeners {
            scope.spawn(|| executor.listen(listeners, shutdown));
        }
        scope.spawn(|| executor.guard(shutdown));
        scope.spawn(|| executor.report_lockspaces(shutdown));
        scope.spawn(|| coordinator.run(shutdown));
        scope.spawn(|| drbd_lease::renew(node, shutdown));
        watchdog.map(|device| scope.spawn(|| watchdog::feed(device, || !executor.is_halting(), shutdown)));
        scope.spawn(move || {
            let mut received = signals.forever();
            if received.next().is_some() {
                scope.spawn(|| {
                    executor.leave();
                    shutdown.store(true, Relaxed);
                });
                // A second signal skips the clean shutdown, so the node counts as lost. It is ignored while a
                // lockspace is in use: that would get the node fenced, and systemd sends such a signal by
                // itself.
                if received.any(|_| dlm.used_lockspaces().is_empty()) && !shutdown.load(Relaxed) {
                    node.suppress_leave();
                    shutdown.store(true, Relaxed);
                }
            }
        });
        let ran = node.run(shutdown);
        if ran.is_err() {
            node.suppress_leave();
        }
        shutdown.store(true, Relaxed);
        signalled.close();
        [&membership_server, &resources_server, &dlm_server]
            .into_iter()
            .for_each(|server| server.stopper().stop());
        // Wake the listener threads, which check the shutdown flag only after an accept.
        node.addresses().for_each(|address| drop(TcpStream::connect(address)));
        let write_history =
            [serving, managing, locked].map(|thread| thread.join().expect("request handlers do not panic"));
        ran.and(write_history.into_iter().collect())
    });
    sockets.iter().for_each(|socket| drop(std::fs::remove_file(socket)));
    ran.map_err(|why| why.to_string())
}

/// Makes the daemon visible to `lockstep status`.
fn register_status(
    node: &Arc<Node>,
    executor: &Arc<Executor>,
    dlm: &Arc<DlmService>,
) -> observe::Registration {
    let (node, executor, dlm) = (Arc::clone(node), Arc::clone(executor), Arc::clone(dlm));
    let surveyor = Arc::clone(&executor);
    // Not joined at shutdown, because a hung coordinator would block it.
    std::thread::spawn(move || surveyor.survey());
    observe::serve(observe::Program::Cluster, "", move || {
        [vec![node.report()], executor.report(), dlm.report()].concat()
    })
}

fn bind(socket: &Path) -> Result<Server, String> {
    if let Some(directory) = socket.parent() {
        control::create_socket_directory(directory)
            .map_err(|why| format!("{}: {why}", directory.display()))?;
    }
    Server::bind(socket).map_err(|why| why.to_string())
}

fn start_log(identifier: &'static str) {
    if let Err(error) = logging::Log::new(identifier).start() {
        eprintln!("{identifier}: {error}");
    }
}

/// Reads the configuration and the key below `root`, and builds the codec for cluster traffic.
fn load_settings(root: &Path) -> Result<(Settings, Codec), String> {
    let mut sources = Sources::new();
    let settings =
        Settings::read(&mut sources, &FileSystem, root).map_err(|why| why.render(&sources, false))?;
    settings.warnings.iter().for_each(|remark| eprint!("{}", remark.render(&sources, false)));
    let key = if settings.is_secured {
        Some(key::read(&root.join(settings.key_file.strip_prefix("/").unwrap_or(&settings.key_file)))?)
    } else {
        tracing::warn!(
            "`secauth: off`: any host that can reach this one can pose as a cluster node; run `lockstep cluster keygen` and set `secauth: on`"
        );
        None
    };
    let codec = Codec::new(settings.digest(), key);
    Ok((settings, codec))
}

/// Returns a flag that SIGTERM and SIGINT set.
fn shutdown_flag() -> Result<Arc<AtomicBool>, String> {
    let shutdown = Arc::new(AtomicBool::new(false));
    for signal in [SIGTERM, SIGINT] {
        signal_hook::flag::register(signal, Arc::clone(&shutdown)).map_err(|why| why.to_string())?;
    }
    Ok(shutdown)
}
