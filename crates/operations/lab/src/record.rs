//! `lockstep lab record`: saves packet captures, console logs, journals and lab events in one directory.
//!
//! Only what happens during the recording is saved. Memory use is bounded: frames wait in the socket's queue,
//! and overflows are counted.

mod capture;
mod follow;
mod journal;
mod pcapng;
mod recording;
mod socket;

use std::collections::HashSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitCode};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use clap::Args;

use crate::error::{Context, Error, Result};
use crate::layout::Lab;
use crate::state::{Network, Records, Server};
use recording::Recording;

/// The subdirectory of a lab recording that holds the packet captures.
const CAPTURES: &str = "captures";

/// The arguments of `lockstep lab record`.
#[derive(Args, Debug)]
pub struct RecordArgs {
    /// Output directory; must be empty or not exist
    directory: PathBuf,
    /// Capture only interfaces on this network; may be repeated
    #[arg(long = "network")]
    networks: Vec<String>,
    /// Record only this server; may be repeated
    #[arg(long = "server")]
    servers: Vec<String>,
    /// Size limit of each file, in MiB
    #[arg(long, default_value_t = 256, value_parser = clap::value_parser!(u64).range(1..=1 << 20))]
    limit_mib: u64,
    /// Command to run during the recording; without one, record until Ctrl-C
    #[arg(last = true)]
    command: Vec<String>,
}

/// The `--network` and `--server` options. An empty list matches everything.
#[derive(Clone, Debug)]
struct Filter {
    networks: Vec<String>,
    servers: Vec<String>,
}

impl Filter {
    fn matches_server(&self, server: &Server) -> bool {
        self.servers.is_empty()
            || self.servers.iter().any(|wanted| *wanted == server.name || *wanted == server.id.to_string())
    }

    fn matches(&self, server: &Server, network: &Network) -> bool {
        let named = |wanted: &String| *wanted == network.label || *wanted == network.id.to_string();
        self.matches_server(server) && (self.networks.is_empty() || self.networks.iter().any(named))
    }
}

/// Flags that the SIGINT and SIGTERM handlers set.
struct StopSignals {
    interrupted: Arc<AtomicBool>,
    terminated: Arc<AtomicBool>,
}

/// Records until the command exits or, without a command, until Ctrl-C. Returns the command's exit status.
///
/// # Errors
/// Invalid arguments leave no files. After an I/O error, the files are valid up to that point.
pub fn run(lab: &Lab, args: RecordArgs) -> Result<ExitCode> {
    if !rustix::process::geteuid().is_root() {
        return Err(Error::refused("record: capturing a lab's traffic needs root"));
    }
    let records = Records::load(lab)?;
    // A command may create the networks and servers later.
    if args.command.is_empty() {
        args.networks.iter().try_for_each(|wanted| records.network("record", wanted).map(drop))?;
        args.servers.iter().try_for_each(|wanted| records.server("record", wanted).map(drop))?;
    }
    let signals = StopSignals::register()?;
    let existed = prepare_directory(&args.directory)?;
    let begun = Recording::begin(lab, &records, &args);
    let child = begun.and_then(|mut recording| match start(lab, &args.command) {
        Ok(child) => Ok((recording, child)),
        Err(error) => recording.join_capture().and(Err(error)),
    });
    match child {
        Ok((recording, child)) => recording.run(&signals, child),
        Err(error) => {
            // Restore the directory, so that the command can be retried. A retry reports anything that
            // remains.
            let _ = fs::remove_dir_all(&args.directory);
            if existed {
                let _ = fs::create_dir(&args.directory);
            }
            Err(error)
        }
    }
}

/// Creates the directory if necessary and checks that it is empty. Returns whether it existed.
fn prepare_directory(directory: &Path) -> Result<bool> {
    let existed = directory.exists();
    fs::create_dir_all(directory).context(|| format!("create {}", directory.display()))?;
    let mut entries = fs::read_dir(directory).context(|| format!("list {}", directory.display()))?;
    if entries.next().is_some() {
        return Err(Error::refused(format!(
            "record: {} is not empty; give an empty or new directory",
            directory.display()
        )));
    }
    Ok(existed)
}

/// Starts the command that runs during a recording, with `LOCKSTEP_LAB` set to this lab. Returns `None` if
/// `command` is empty.
fn start(lab: &Lab, command: &[String]) -> Result<Option<Child>> {
    let [program, arguments @ ..] = command else { return Ok(None) };
    let started = Command::new(program).args(arguments).env("LOCKSTEP_LAB", lab.name()).spawn();
    started.map(Some).context(|| format!("run {program}"))
}

/// Returns a file name that is not in `taken`, adding a number if necessary, and inserts it there.
fn unique_file_name(taken: &mut HashSet<String>, wanted: &str, extension: &str) -> String {
    let mut name = format!("{wanted}.{extension}");
    let mut number = 2;
    while !taken.insert(name.clone()) {
        name = format!("{wanted}-{number}.{extension}");
        number += 1;
    }
    name
}

impl StopSignals {
    fn register() -> Result<Self> {
        let flag = |signal| -> Result<Arc<AtomicBool>> {
            let flag = Arc::new(AtomicBool::new(false));
            signal_hook::flag::register(signal, Arc::clone(&flag)).context(|| "wait for signals".into())?;
            Ok(flag)
        };
        let interrupted = flag(signal_hook::consts::SIGINT)?;
        let terminated = flag(signal_hook::consts::SIGTERM)?;
        Ok(Self { interrupted, terminated })
    }
}
