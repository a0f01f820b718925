//! `crm`, the cluster manager's shell.

mod agents;
mod arguments;
mod configure;
mod edit;
mod failures;
mod node;
mod resource;
mod session;
mod shell;
mod spelling;
mod starting;
mod stopping;
mod switches;

use std::ffi::OsString;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use clap::CommandFactory;
use cluster_cib::{EditError, Element};
use cluster_manager_api::Adjustment;
use jiff::ZonedDateTime;

use crate::daemon::RequestError;
use crate::display::Snapshot;
use crate::{CommandResult, manager};
use arguments::Crm;
use shell::Shell;

/// How long `crm --wait` waits for the cluster to finish acting on a change.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(300);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The clap definition of `crm`, for manual pages and completions.
pub fn command_line() -> clap::Command {
    Crm::command()
}

pub fn crm(args: Vec<OsString>) -> ExitCode {
    let line: Crm = cli::parse(arguments::without_load_format(args), 2);
    if let Some(option) = line.refused.first() {
        eprintln!("crm: crm shell's option {option} is unsupported; see `crm --help`");
        return ExitCode::from(2);
    }
    line.cib
        .iter()
        .filter(|name| *name != "live")
        .for_each(|name| manager::use_file(&manager::shadow_file(name)));
    if line.options.force {
        manager::overrule_safeguard();
    }
    let mut shell = Shell::new(line.options);
    let done: CommandResult = match (&line.level, &line.file) {
        (Some(level), None) if level.entered().is_none() => shell.run(level).and_then(|()| shell.commit()),
        (Some(level), Some(_)) if level.entered().is_none() => Err("give either --file or a command".into()),
        (level, file) => {
            session::run(&mut shell, level.as_ref().and_then(|level| level.entered()), file.as_deref())
        }
    };
    crate::exit_status("crm", done.and_then(|()| shell.wait()))
}

/// Waits until the cluster has nothing left to do. A CIB file has no cluster.
fn settle() -> CommandResult {
    let began = Instant::now();
    while manager::file().is_none() {
        let why = match manager::status() {
            Ok(status) if manager::is_settled(&status) => break,
            // A refusal means that the coordinator is changing.
            Ok(_) | Err(RequestError::Refused(_)) if began.elapsed() <= SETTLE_TIMEOUT => {
                std::thread::sleep(POLL_INTERVAL);
                continue;
            }
            Ok(_) => format!("the cluster has not settled after {} s", SETTLE_TIMEOUT.as_secs()),
            Err(why) => why.to_string(),
        };
        return Err(format!(
            "the command was accepted, but the wait for its effect has failed: {why}; see `crm status`"
        )
        .into());
    }
    Ok(())
}

/// The state of the cluster once it has settled, or `None` for a CIB file.
fn settled_snapshot() -> CommandResult<Option<Snapshot>> {
    if let Some(file) = manager::file() {
        eprintln!("WARNING: only {} has changed, so there is nothing to wait for", file.display());
        return Ok(None);
    }
    settle()?;
    let snapshot = Snapshot::load().map_err(|why| {
        format!("the command was accepted, but its effect is unknown: {why}; see `crm status`")
    })?;
    Ok(Some(snapshot))
}

/// A sentence for each primitive of `ids` whose state is only a record, because maintenance suspends its monitors.
fn unmonitored(snapshot: &Snapshot, ids: &[String]) -> Vec<String> {
    let primitives = ids.iter().flat_map(|id| snapshot.configuration().primitives_of(id));
    let is_paused = |id: &&String| snapshot.instances(id).iter().any(|own| own.is_in_maintenance);
    let paused = primitives.map(|primitive| &primitive.id).filter(is_paused);
    paused
        .map(|id| format!("{id} is in maintenance, so the cluster neither acts on it nor checks its state"))
        .collect()
}

pub(crate) fn apply(cib: &mut Element, adjustments: &[Adjustment]) -> Result<(), EditError> {
    let nodes = cib.child_mut("configuration").child_mut("nodes").all("node");
    let nodes: Vec<String> = nodes.filter_map(|node| node.get("uname")).map(str::to_owned).collect();
    adjustments.iter().try_for_each(|adjustment| cluster_cib::adjust(cib, adjustment, &nodes))
}

fn subject(adjustment: &Adjustment) -> &str {
    match adjustment {
        Adjustment::TargetRole(name, _)
        | Adjustment::Managed(name, _)
        | Adjustment::Move(name, _)
        | Adjustment::Standby(name, _) => name,
    }
}

/// Makes changes that need only the role `operate`. If one of them is invalid, none is made.
fn adjust(adjustments: impl IntoIterator<Item = Adjustment>) -> CommandResult {
    let adjustments = Vec::from_iter(adjustments);
    if manager::file().is_some() {
        return Ok(manager::change(|cib| apply(cib, &adjustments))?);
    }
    if adjustments.len() > 1 {
        apply(&mut manager::query()?, &adjustments)?;
    }
    for (count, adjustment) in adjustments.iter().enumerate() {
        match manager::adjust(adjustment.clone()) {
            Ok(()) => {}
            Err(why) if count == 0 => return Err(why.into()),
            Err(why) => {
                let done = Vec::from_iter(adjustments[..count].iter().map(subject)).join(", ");
                return Err(why.after(format!("the change was made for {done}")).into());
            }
        }
    }
    // The change is stored, but a held resource does not follow it.
    if let Ok(cib) = manager::status().and_then(|status| manager::cib(&status)) {
        manager::findings(&cluster_cib::read(&cib, &ZonedDateTime::now()))
            .for_each(|finding| eprintln!("WARNING: {finding}"));
    }
    Ok(())
}

/// Runs one of Pacemaker's tools in this process, for the commands that crm shell also leaves to them. The tool
/// prints its own error.
fn delegate(
    tool: fn(Vec<OsString>) -> ExitCode,
    arguments: impl IntoIterator<Item = String>,
) -> CommandResult {
    match tool(arguments.into_iter().map(OsString::from).collect()) == ExitCode::SUCCESS {
        true => Ok(()),
        false => Err("see the message above".into()),
    }
}
