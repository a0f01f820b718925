//! `dlm_stonith`: the lock manager's default fence agent, which leaves fencing to the cluster manager.

use std::ffi::{OsString, c_int};
use std::io::Read;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use clap::{CommandFactory, Parser};
use cluster_api::membership::{NodeStatus, Reply, Request};
use cluster_bindings::LoadError;
use cluster_bindings::stonith::Stonith;

use crate::client::call_daemon;

const TIMEOUT: Duration = Duration::from_secs(300);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How much earlier than the lock manager the cluster daemon may have learnt of a failure, in seconds.
const NOTICE_DELAY_S: u64 = 10;
const INPUT_BYTES_MAX: u64 = 4096;

/// Have Pacemaker or the cluster daemon fence a node, for dlm_controld
///
/// Without -n, the lines node=NODEID and fail_time=SECONDS are read from standard input.
#[derive(Debug, Parser)]
#[command(name = "dlm_stonith", no_binary_name = true)]
struct CommandLine {
    /// The node's `nodeid`
    #[arg(short)]
    node: Option<u32>,
    /// When the node failed, in seconds since 1970. It is not fenced again if it has been since
    #[arg(short = 't')]
    fail_time: Option<i64>,
}

#[derive(Debug, thiserror::Error)]
enum StonithError {
    #[error("invalid input `{0}`: expected node=NODEID, and optionally fail_time=SECONDS")]
    Input(String),
    #[error("cannot load Pacemaker's fencing library: {0}")]
    Library(#[from] LoadError),
    #[error("Pacemaker could not fence the node: error {0}")]
    Pacemaker(c_int),
    #[error("the cluster daemon has not fenced the node; see `crm status`")]
    ClusterDaemon,
}

/// The clap definition of `dlm_stonith`, for manual pages and completions.
pub fn command_line() -> clap::Command {
    CommandLine::command()
}

/// Runs `dlm_stonith` with the arguments that follow the command name.
pub fn dlm_stonith(args: Vec<OsString>) -> ExitCode {
    let Err(why) = fence(cli::parse(args, 1)) else { return ExitCode::SUCCESS };
    eprintln!("dlm_stonith: {why}");
    ExitCode::FAILURE
}

fn fence(mut line: CommandLine) -> Result<(), StonithError> {
    let mut input = String::new();
    if line.node.is_none() {
        let read = std::io::stdin().take(INPUT_BYTES_MAX).read_to_string(&mut input);
        read.map_err(|why| StonithError::Input(why.to_string()))?;
    }
    for text in input.lines() {
        let invalid = || StonithError::Input(text.to_owned());
        match text.split_once('=') {
            Some(("node", value)) => line.node = Some(value.parse().map_err(|_| invalid())?),
            Some(("fail_time", value)) => line.fail_time = Some(value.parse().map_err(|_| invalid())?),
            _ => return Err(invalid()),
        }
    }
    let node = line.node.ok_or(StonithError::Input(input))?;
    if call_daemon(&Request::Status).is_ok() {
        await_cluster_daemon(node, line.fail_time)
    } else {
        ask_pacemaker(node, line.fail_time)
    }
}

/// The cluster daemon fences a lost node by itself, and has a write lease without it only afterwards. An older
/// loss does not count: the node may have returned since with a `dlm_controld`, and without the cluster daemon.
fn await_cluster_daemon(node: u32, fail_time: Option<i64>) -> Result<(), StonithError> {
    let age_s =
        |failed: i64| u64::try_from(jiff::Timestamp::now().as_second().saturating_sub(failed)).unwrap_or(0);
    let earliest_s = fail_time
        .map_or(0, |failed| os::clock::boottime().as_secs().saturating_sub(age_s(failed) + NOTICE_DELAY_S));
    let began = Instant::now();
    while let (Ok(Reply::Status(status)), true) = (call_daemon(&Request::Status), began.elapsed() < TIMEOUT) {
        let is_lost =
            |other: &NodeStatus| other.id == node && !other.is_member && other.times.lost_s >= earliest_s;
        if status.write_lease_ms.is_some() && status.nodes.iter().any(is_lost) {
            return Ok(());
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    Err(StonithError::ClusterDaemon)
}

fn ask_pacemaker(node: u32, fail_time: Option<i64>) -> Result<(), StonithError> {
    let stonith = Stonith::load()?;
    if fail_time.is_some_and(|failed| failed > 0 && stonith.last_fenced_s(node) >= failed) {
        return Ok(());
    }
    stonith.fence(node, TIMEOUT).map_err(StonithError::Pacemaker)
}
