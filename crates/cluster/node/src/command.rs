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
use cluster_conf::{AUTHKEY, Settings, Witness, WitnessPlace};
use cluster_engine::admin::{Reply, Request};
use cluster_format::History;
use conf::{FileSystem, Sources};
use control::{Client, Server, readiness};
use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::iterator::Signals;

use crate::locks::Locks;
use crate::memory::Memory;
use crate::node::Node;
use crate::resources::{Leader, Member};
use crate::wire::Envelope;
use crate::witness_disk::{self, Disk};
use crate::{fence, key, mirrors, roles, watchdog};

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
struct WitnessLine {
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
    WitnessLine::command()
}

fn parsed<T: Parser>(args: Vec<OsString>) -> Result<T, ExitCode> {
    T::try_parse_from(args).map_err(|error| {
        // Failing to print help to a closed pipe is harmless.
        let _ = error.print();
        ExitCode::from(u8::try_from(error.exit_code()).unwrap_or(2))
    })
}

fn ended(name: &str, result: Result<(), String>) -> ExitCode {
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
    match parsed(args) {
        Ok(CommandLine { command: Command::Daemon { corosync } }) => ended("cluster", daemon(corosync)),
        Ok(CommandLine { command: Command::FencePeer }) => {
            fence::peer().unwrap_or_else(|why| ended("cluster", Err(why)))
        }
        Ok(CommandLine { command: Command::ConfirmOff { node } }) => ended("cluster", confirm_off(node)),
        Ok(CommandLine { command: Command::MakeWitness { device, force } }) => {
            let made = prepare(Path::new("/"))
                .and_then(|(settings, _)| Disk::make(&device, settings.digest(), force));
            ended("cluster", made)
        }
        Ok(CommandLine { command: Command::Keygen { file } }) => {
            let made = key::generate(&file).map_err(|why| format!("{}: {why}", file.display()));
            ended("cluster", made)
        }
        Err(status) => status,
    }
}

/// Runs `lockstep witness` with the arguments that follow the command name.
pub fn witness(args: Vec<OsString>) -> ExitCode {
    let root = match parsed(args) {
        Ok(WitnessLine { root }) => root,
        Err(status) => return status,
    };
    ended("witness", serve_witness(&root))
}

fn confirm_off(node: u32) -> Result<(), String> {
    ask(&Request::Fenced(node)).map(drop)
}

/// Sends a request to the local cluster daemon. A refusal is returned as an error.
pub fn ask(request: &Request) -> Result<Reply, String> {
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
    let (settings, envelope) = prepare(root)?;
    if !matches!(settings.witness, Some(Witness { place: WitnessPlace::Machine(_), .. })) {
        return Err(
            "corosync.conf defines no network witness: add `quorum { device { votes: 1 net { host: … } } }`".to_owned()
        );
    }
    let ends = told_to_end()?;
    let memory = Memory::new(root, "witness");
    let served = History(memory.read()?);
    crate::witness::run(&settings, &envelope, &memory, served, &ends)
        .map_err(|why| format!("port {}: {why}", settings.port))
}

fn daemon(has_corosync: bool) -> Result<(), String> {
    capabilities::restrict(capabilities::Daemon::Cluster);
    start_log("lockstep-cluster");
    let (settings, envelope) = prepare(Path::new("/"))?;
    let envelope = Arc::new(envelope);
    let disk = match &settings.witness {
        Some(Witness { place: WitnessPlace::Disk(device), .. }) if !has_corosync => {
            Some(Disk::open(device, settings.digest())?)
        }
        _ => None,
    };
    let memory = Memory::new(Path::new("/"), "node");
    let [permitted] = memory.read()?;
    let (node, losses) = Node::start(settings, Arc::clone(&envelope), has_corosync, permitted)
        .map_err(|why| why.to_string())?;
    let node = Arc::new(node);
    if let Some(disk) = disk {
        // Not joined at shutdown, because a hung disk would block it.
        let node = Arc::clone(&node);
        std::thread::spawn(move || witness_disk::watch(&disk, &node));
    }
    let locks = {
        let writer = Arc::clone(&node);
        Locks::new(node.id(), node.all_addresses(), move || writer.leave_to_lock())
    };
    let member = Member::new(Arc::clone(&node), Arc::clone(&envelope), Arc::clone(&locks))?;
    let leader = Leader::new(Arc::clone(&node), envelope);
    let listen = |address| TcpListener::bind(address).map_err(|why| format!("{address} (TCP): {why}"));
    let watchdog = node.watchdog().map(watchdog::open).transpose()?;
    let calls = node.addresses().map(listen).collect::<Result<Vec<_>, _>>()?;
    let sockets = [cluster_conf::socket(), cluster_conf::resources_socket(), cluster_conf::locks_socket()];
    let [questions, orders, locking] = [bind(&sockets[0])?, bind(&sockets[1])?, bind(&sockets[2])?];
    let mut signals = Signals::new([SIGTERM, SIGINT]).map_err(|why| why.to_string())?;
    let _registration = observed(&node, &member, &locks);
    // The sockets are bound, so requests from now on will be answered.
    readiness::tell("READY=1");
    let (signalled, ends) = (signals.handle(), AtomicBool::new(false));
    let ran = std::thread::scope(|scope| {
        let (node, member, locks, ends) = (&node, &member, &locks, &ends);
        let serving =
            scope.spawn(|| questions.serve_with_roles(roles::membership, |_, request| node.answer(request)));
        let managing = scope.spawn(|| {
            orders.serve_with_roles(roles::resources, |peer, request| {
                roles::redacted(member.answer(request), peer.role)
            })
        });
        let locked =
            scope.spawn(|| locking.serve_with_roles(roles::locks, |_, request| locks.answer(request)));
        scope.spawn(move || node.fence_lost(losses, ends));
        scope.spawn(|| node.remember(&memory, ends));
        for calls in &calls {
            scope.spawn(|| member.listen(calls, ends));
        }
        scope.spawn(|| member.guard(ends));
        scope.spawn(|| member.report_lockspaces(ends));
        scope.spawn(|| leader.run(ends));
        scope.spawn(|| mirrors::permit(node, ends));
        watchdog.map(|device| scope.spawn(|| watchdog::keep_quiet(device, || !member.is_halting(), ends)));
        scope.spawn(move || {
            let mut told = signals.forever();
            if told.next().is_some() {
                scope.spawn(|| {
                    member.leave();
                    ends.store(true, Relaxed);
                });
                // A second signal skips the clean shutdown, so the node counts as lost. It is ignored while a
                // lockspace is in use: that would get the node fenced, and systemd sends such a signal by
                // itself.
                if told.any(|_| locks.used_lockspaces().is_empty()) && !ends.load(Relaxed) {
                    node.be_silent();
                    ends.store(true, Relaxed);
                }
            }
        });
        let ran = node.run(ends);
        if ran.is_err() {
            node.be_silent();
        }
        ends.store(true, Relaxed);
        signalled.close();
        [&questions, &orders, &locking].into_iter().for_each(|server| server.stopper().stop());
        // Wake the listener threads, which check the shutdown flag only after an accept.
        node.addresses().for_each(|address| drop(TcpStream::connect(address)));
        let served =
            [serving, managing, locked].map(|thread| thread.join().expect("request handlers do not panic"));
        ran.and(served.into_iter().collect())
    });
    sockets.iter().for_each(|socket| drop(std::fs::remove_file(socket)));
    ran.map_err(|why| why.to_string())
}

/// Makes the daemon visible to `lockstep status`.
fn observed(node: &Arc<Node>, member: &Arc<Member>, locks: &Arc<Locks>) -> observe::Registration {
    let (node, member, locks) = (Arc::clone(node), Arc::clone(member), Arc::clone(locks));
    let surveyor = Arc::clone(&member);
    // Not joined at shutdown, because a hung coordinator would block it.
    std::thread::spawn(move || surveyor.survey());
    observe::serve(observe::Program::Cluster, "", move || {
        [vec![node.report()], member.report(), locks.report()].concat()
    })
}

fn bind(socket: &Path) -> Result<Server, String> {
    if let Some(folder) = socket.parent() {
        control::create_socket_directory(folder).map_err(|why| format!("{}: {why}", folder.display()))?;
    }
    Server::bind(socket).map_err(|why| why.to_string())
}

fn start_log(identifier: &'static str) {
    if let Err(error) = logging::Log::new(identifier).start() {
        eprintln!("{identifier}: {error}");
    }
}

/// Reads the configuration and the key below `root`, and builds the codec for cluster traffic.
fn prepare(root: &Path) -> Result<(Settings, Envelope), String> {
    let mut sources = Sources::new();
    let settings =
        Settings::read(&mut sources, &FileSystem, root).map_err(|why| why.render(&sources, false))?;
    settings.remarks.iter().for_each(|remark| eprint!("{}", remark.render(&sources, false)));
    let key = if settings.is_secured {
        Some(key::read(&root.join(settings.key_file.strip_prefix("/").unwrap_or(&settings.key_file)))?)
    } else {
        tracing::warn!("`secauth: off`: any host that can reach this one can pose as a cluster node; run `lockstep cluster keygen` and set `secauth: on`");
        None
    };
    let envelope = Envelope::new(settings.digest(), key);
    Ok((settings, envelope))
}

/// Returns a flag that SIGTERM and SIGINT set.
fn told_to_end() -> Result<Arc<AtomicBool>, String> {
    let ends = Arc::new(AtomicBool::new(false));
    for signal in [SIGTERM, SIGINT] {
        signal_hook::flag::register(signal, Arc::clone(&ends)).map_err(|why| why.to_string())?;
    }
    Ok(ends)
}
