//! `glustershd`: on each server one for each volume. It heals what the server's bricks know others to have missed, and has the volume's description
//! and connections as a mount has them.

use std::ffi::OsString;
use std::fs::OpenOptions;
use std::os::unix::net::UnixListener;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use clap::{CommandFactory, Parser};
use futures_executor::block_on;
use gluster_client::{Port, Sweep, Volume};
use gluster_format::dict::Dict;
use gluster_format::management::{BrickOp, BrickOpReply};
use gluster_format::program::{self, Brick};
use gluster_format::rpc::{Call, Unserved};
use gluster_format::xdr::{Reader, Xdr};
use gluster_rpc::{Connection, Listener, Outcome, Server, Service};
use jiff::Timestamp;
use signal_hook::consts::SIGUSR1;
use signal_hook::iterator::Signals;
use uuid::Uuid;

use crate::links::Links;
use crate::management::{Server as Glusterd, watch};
use crate::start::build;

/// It looks again after so long, and after twice as long whenever there was nothing to do.
const PAUSE_MIN: Duration = Duration::from_secs(1);

/// `heal-timeout`
const PAUSE_MAX: Duration = Duration::from_secs(600);

/// `GF_SHD_OP_HEAL_INDEX`, `GF_SHD_OP_HEAL_FULL`
const HEAL_INDEX: i64 = 1;
const HEAL_FULL: i64 = 2;

/// Where upstream's programs write down their state.
const STATEDUMPS: &str = "/var/run/gluster";

/// `EOPNOTSUPP`
const NOT_SUPPORTED: i32 = 95;

/// Bring bricks of a GlusterFS volume what they have missed; glusterd starts it.
///
/// SIGUSR1 writes down in /var/run/gluster which bricks are connected.
#[derive(Parser)]
#[command(name = "glustershd", version)]
struct Arguments {
    /// What it heals
    #[arg(long, value_name = "shd/VOLUME", required_unless_present = "volfile")]
    volfile_id: Option<String>,
    /// The same as a file, if there is no glusterd
    #[arg(short = 'f', long, value_name = "FILE", conflicts_with = "volfile_id")]
    volfile: Option<PathBuf>,
    /// Whose glusterd describes the volume
    #[arg(short = 's', long, value_name = "HOST", default_value = "localhost")]
    volfile_server: String,
    /// Where that listens
    #[arg(long, value_name = "PORT", default_value_t = 24007)]
    volfile_server_port: u16,
    /// Which server of the pool this is: it heals what the bricks there know, and without it what any brick knows
    #[arg(long, value_name = "UUID")]
    server_id: Option<Uuid>,
    /// Where this server's glusterd gives orders
    #[arg(short = 'S', long, value_name = "PATH")]
    socket_file: Option<PathBuf>,
    /// How it is called in lists of processes, where upstream's tools look for it
    #[arg(long, value_name = "NAME")]
    process_name: Option<String>,
    /// Write what happens there, not to standard error
    #[arg(short = 'l', long, value_name = "FILE")]
    log_file: Option<PathBuf>,
}

/// What parses its command line.
pub fn command_line() -> clap::Command {
    Arguments::command()
}

/// The personality `glustershd`.
pub fn glustershd(args: Vec<OsString>) -> ExitCode {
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

fn serve(arguments: &Arguments) -> Result<(), String> {
    let at = |path: &PathBuf| {
        let path = path.display().to_string();
        move |why: std::io::Error| format!("{path}: {why}")
    };
    let log = tracing_subscriber::fmt().with_ansi(false).with_target(false);
    match &arguments.log_file {
        Some(path) => {
            log.with_writer(OpenOptions::new().create(true).append(true).open(path).map_err(at(path))?)
                .init();
        }
        None => log.with_writer(std::io::stderr).init(),
    }
    let mut signals = Signals::new([SIGUSR1]).map_err(|why| format!("signals: {why}"))?;
    // Not a client's: this one says who may do everything with the bricks.
    let name = arguments.volfile_id.as_deref().unwrap_or_default();
    let server = (&*arguments.volfile_server, arguments.volfile_server_port);
    let text = match &arguments.volfile {
        Some(path) => std::fs::read_to_string(path).map_err(at(path))?,
        None => Glusterd::connect(server.0, server.1)
            .and_then(|mut glusterd| glusterd.volfile(name))
            .map_err(|why| format!("{}: {why}", server.0))?,
    };
    let links = Links::new(name).map_err(|why| format!("threads: {why}"))?;
    let volume = Mutex::new(build(&text, &links)?.0);
    let mut listeners = Vec::new();
    if let Some(path) = &arguments.socket_file {
        // Whoever was here before has left it.
        let _ = std::fs::remove_file(path);
        listeners.push(Listener::Unix(UnixListener::bind(path).map_err(at(path))?));
    }
    let orders = Server::new(Orders::default(), listeners).map_err(|why| format!("threads: {why}"))?;
    tracing::info!("heals {name}");
    std::thread::scope(|scope| {
        scope.spawn(|| orders.run(1));
        scope.spawn(|| {
            for _ in signals.forever() {
                let now = Arc::clone(&held(&volume));
                if let Err(why) = write_statedump(&now, Path::new(STATEDUMPS)) {
                    tracing::warn!("{STATEDUMPS}: {why}");
                }
            }
        });
        scope.spawn(|| {
            if arguments.volfile.is_some() {
                return;
            }
            let changed = |text: &str| {
                let (now, bricks) = build(text, &links)?;
                *held(&volume) = now;
                links.end_others(&bricks);
                Ok(())
            };
            watch(&[server.0.to_owned()], server.1, name, text, changed);
        });
        heal(&links, &volume, &orders.service, arguments.server_id);
    });
    Ok(())
}

fn held<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

fn write_statedump(volume: &Volume, directory: &Path) -> std::io::Result<()> {
    let now = Timestamp::now();
    let time = now.strftime("%F %T.%6f +0000");
    let text = format!("DUMP-START-TIME: {time}\n\n{}DUMP-END-TIME: {time}\n", volume.statedump());
    let name = format!("glusterdump.{}.dump.{}", std::process::id(), now.as_second());
    std::fs::write(directory.join(name), text)
}

/// For ever.
fn heal(links: &Links, volume: &Mutex<Arc<Volume>>, orders: &Orders, server: Option<Uuid>) {
    let (mut pause, mut is_full) = (PAUSE_MIN, false);
    loop {
        // A brick that comes or goes while others are healed is news.
        let epoch = links.epoch();
        let now = Arc::clone(&held(volume));
        let found = sweep(&now, server, is_full);
        pause = if found.healed > 0 { PAUSE_MIN } else { (pause * 2).min(PAUSE_MAX) };
        if found.healed > 0 && !is_full {
            // There may be more to do in directories that are complete now.
            continue;
        }
        let order = orders.wait(pause, || links.epoch() != epoch);
        pause = if order == Order::Nothing { pause } else { PAUSE_MIN };
        is_full = order == Order::Full;
    }
}

fn sweep(volume: &Volume, server: Option<Uuid>, is_full: bool) -> Sweep {
    let mut all = Sweep::default();
    for brick in block_on(volume.bricks_of(server)) {
        match block_on(volume.heal(brick, is_full)) {
            Ok(found) => {
                all.healed += found.healed;
                all.split += found.split;
                all.failed += found.failed;
            }
            Err(why) => tracing::warn!(?why, "a brick could not be read"),
        }
    }
    if all != Sweep::default() {
        let Sweep { healed, split, failed, .. } = all;
        tracing::info!(healed, split, failed, "looked at what bricks have missed");
    }
    all
}

/// What is to be done next.
#[derive(Clone, Copy, Debug, Default, Eq, Ord, PartialEq, PartialOrd)]
enum Order {
    /// Time has passed.
    #[default]
    Nothing,
    /// A brick is there again, or somebody wants it.
    Index,
    Full,
}

/// What `glusterd` wants.
#[derive(Debug, Default)]
struct Orders {
    next: Mutex<Order>,
    changed: Condvar,
}

impl Orders {
    /// Waits for so long, or until there is something new.
    fn wait(&self, patience: Duration, is_news: impl Fn() -> bool) -> Order {
        let until = Instant::now() + patience;
        let mut next = held(&self.next);
        while *next == Order::Nothing && Instant::now() < until {
            if is_news() {
                return Order::Index;
            }
            next = self.changed.wait_timeout(next, PAUSE_MIN / 2).unwrap_or_else(PoisonError::into_inner).0;
        }
        std::mem::take(&mut next)
    }

    fn take(&self, wishes: &Dict<'_>) -> bool {
        let order = match wishes.number("xl-op") {
            Some(HEAL_INDEX) => Order::Index,
            Some(HEAL_FULL) => Order::Full,
            _ => return false,
        };
        let mut next = held(&self.next);
        *next = order.max(*next);
        self.changed.notify_all();
        true
    }
}

impl Service for Orders {
    type Session = ();

    fn connected(&self, _: &Connection<()>) {}

    fn call(&self, _: &Arc<Connection<()>>, call: &Call<'_>, mut from: Reader<'_>) -> Outcome {
        let (number, version, procedure) = call.procedure;
        if (number, version) != program::BRICK || Brick::of(procedure) != Some(Brick::XlatorOp) {
            return Outcome::Unserved(Unserved::Procedure);
        }
        let request = match BrickOp::read(&mut from) {
            Ok(request) => request,
            Err(error) => return Outcome::Hostile(error.to_string()),
        };
        let is_known = self.take(&Dict::deserialize(&request.input).unwrap_or_default());
        let reply = match is_known {
            true => BrickOpReply::default(),
            false => BrickOpReply {
                result: -1,
                errno: NOT_SUPPORTED,
                error: b"it heals, and nothing else".as_slice().into(),
                ..BrickOpReply::default()
            },
        };
        let mut results = Vec::new();
        reply.write(&mut results);
        Outcome::Reply(results, Vec::new())
    }

    fn disconnected(&self, _: &Connection<()>) {}
}
