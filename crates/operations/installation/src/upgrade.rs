//! `lockstep upgrade`: switches running daemons to the installed binary where applications see only a pause.

mod brick;
mod drbd;

use std::ffi::OsString;
use std::process::ExitCode;

use anyhow::{Context, bail, ensure};
use clap::{CommandFactory, Parser};
use os::release::ObsoleteRelease;
use serde::Serialize;

use crate::daemons::{self, Daemon, Kind};
use crate::system::{TIMEOUT, output, require_root, retry, systemctl};

/// The exit status of `lockstep upgrade` if a daemon still runs an older binary than the installed one.
const OUTDATED: u8 = 3;

/// Switch running daemons to the installed binary, keeping mounts
///
/// A daemon is restarted only where applications see no more than a pause. The others keep running the old binary, and
/// are listed with the reason and what to do. The package runs this when it is upgraded.
#[derive(Parser)]
#[command(
    name = "lockstep upgrade",
    after_help = "Exit status: 0 if all daemons are current, 3 if some run an old binary, 1 on an error."
)]
struct Arguments {
    /// Only list the daemons that run an old binary
    #[arg(long, conflicts_with = "bricks")]
    check: bool,
    /// Also restart replicated bricks, one by one, waiting for heals; use it on one server at a time
    #[arg(long)]
    bricks: bool,
    /// Print {"daemons": [{"name", "pid", "upgraded", "reason", "action"}]}
    #[arg(long)]
    json: bool,
}

/// The result of upgrading one outdated daemon; also its entry in `--json`.
#[derive(Serialize)]
struct Outcome {
    name: String,
    pid: u32,
    upgraded: bool,
    reason: Option<String>,
    action: Option<&'static str>,
}

/// The clap definition of `lockstep upgrade`, from which the manual page and shell completions are generated.
pub fn command_line() -> clap::Command {
    Arguments::command()
}

pub fn main(args: Vec<OsString>) -> ExitCode {
    crate::run(args, run)
}

fn run(arguments: Arguments) -> anyhow::Result<ExitCode> {
    require_root()?;
    let mut outcomes = Vec::new();
    let release = os::release::require_supported_release();
    for daemon in daemons::running()?.iter().filter(|daemon| daemon.is_outdated) {
        let obstacle = match &release {
            Err(obsolete) => Some((obsolete.to_string(), ObsoleteRelease::REMEDY)),
            Ok(()) if arguments.check => None,
            Ok(()) => upgrade(daemon, arguments.bricks)
                .err()
                .map(|error| (format!("{error:#}"), manual_action(&daemon.kind, arguments.bricks))),
        };
        let (reason, action) = obstacle.unzip();
        let upgraded = !arguments.check && reason.is_none();
        let outcome = Outcome { name: daemon.kind.to_string(), pid: daemon.pid, upgraded, reason, action };
        if !arguments.json {
            println!("{}: {}", if outcome.upgraded { "upgraded" } else { "not upgraded" }, outcome.name);
            if let (Some(reason), Some(action)) = (&outcome.reason, outcome.action) {
                println!("  why:   {reason}\n  to do: {action}");
            }
        }
        outcomes.push(outcome);
    }
    if arguments.json {
        println!("{}", serde_json::json!({ "daemons": outcomes }));
    } else if outcomes.is_empty() {
        println!("No daemon runs an old binary.");
    }
    Ok(ExitCode::from(if outcomes.iter().all(|outcome| outcome.upgraded) { 0 } else { OUTDATED }))
}

/// Replaces one daemon, and returns when its successor is running. The error says why it was not replaced.
fn upgrade(daemon: &Daemon, with_bricks: bool) -> anyhow::Result<()> {
    match &daemon.kind {
        // The self-heal daemon was already restarted together with glusterd.
        Kind::SelfHeal if !daemon.is_running() => {}
        _ if !daemon.is_running() => return Ok(()),
        Kind::Drbd => {
            drbd::check_restart()?;
            run_own(&["drbd", "upgrade"])?;
            daemon.wait_for_exit()?;
            // The successor answers once it has taken all devices over.
            drbd::status()?;
        }
        Kind::Gfs2(device) => run_own(&["gfs2", "upgrade", device])?,
        Kind::GlusterMount(point) => run_own(&["mount.glusterfs", "--upgrade", &point.to_string_lossy()])?,
        Kind::Glusterd | Kind::SelfHeal => {
            let glusterd = daemons::running()?.into_iter().find(|other| other.kind == Kind::Glusterd);
            let unit = glusterd.and_then(|glusterd| glusterd.service());
            let unit = unit.context("glusterd does not run as a systemd service")?;
            daemons::terminate(|other| other.kind == Kind::SelfHeal && other.is_outdated)?;
            systemctl(&["restart", &unit])?;
        }
        Kind::Quota => {
            let has_glusterd = daemons::running()?.iter().any(|other| other.kind == Kind::Glusterd);
            ensure!(has_glusterd, "glusterd is not running, and would not restart it");
            daemons::terminate(|other| other.pid == daemon.pid)?;
        }
        Kind::Monitor(_) => {
            systemctl(&["restart", &daemon.service().context("it is not a systemd service")?])?;
        }
        Kind::Brick(_) if with_bricks => {
            // The successor of a shared process need not be one, and `restart` has seen each brick run again.
            return brick::restart(daemon.pid).and_then(|()| daemon.wait_for_exit());
        }
        Kind::Brick(_) => bail!("its replicas on other servers must stay up while it restarts"),
        Kind::Rebalance => bail!("it is moving files"),
        Kind::LockManager => bail!("a restart gives up this node's locks"),
        // It keeps its process id.
        Kind::Cluster => return run_own(&["cluster", "upgrade"]),
        Kind::Sbd => bail!("it exits only after the cluster daemon"),
        Kind::Witness => bail!("a node that depends on its vote would lose quorum"),
    }
    daemon.wait_for_exit()?;
    retry(|| {
        let is_successor = |other: &Daemon| other.kind == daemon.kind && !other.is_outdated;
        ensure!(
            daemons::running()?.iter().any(is_successor),
            "the old process has exited and no new one has started: see the daemon's log"
        );
        Ok(())
    })
}

/// Runs this executable with the arguments `words`, such as `drbd upgrade`, to switch one daemon to the
/// installed binary. A timeout applies, so that a hung mount cannot hang dpkg or rpm.
fn run_own(words: &[&str]) -> anyhow::Result<()> {
    let seconds = TIMEOUT.as_secs().to_string();
    let program = std::env::current_exe()?;
    output("timeout", &[&[&seconds, &*program.to_string_lossy()], words].concat()).map(drop)
}

fn manual_action(kind: &Kind, with_bricks: bool) -> &'static str {
    match kind {
        Kind::Drbd => "run `lockstep upgrade` when that has changed, or reboot, one node at a time",
        Kind::LockManager => "run `pcs node standby --wait` and `pcs node unstandby`, one node at a time",
        Kind::Cluster => "run `lockstep upgrade` when that has changed, or reboot, one node at a time",
        Kind::Sbd => "nothing: it restarts with corosync.service",
        Kind::Gfs2(_) | Kind::GlusterMount(_) => "unmount it and mount it again when convenient",
        Kind::Brick(_) if with_bricks => {
            "try again later, or accept client errors: `gluster adopt BRICK force`"
        }
        Kind::Brick(_) => "run `lockstep upgrade --bricks`, on one server at a time",
        Kind::SelfHeal | Kind::Quota => "kill it, then restart glusterd",
        Kind::Glusterd | Kind::Monitor(_) => "restart it",
        Kind::Rebalance => "nothing: it ends with its task",
        Kind::Witness => "run `systemctl restart lockstep-witness` while all nodes are up",
    }
}
