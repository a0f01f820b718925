//! `crm`, the cluster manager's shell.

mod agents;
mod arguments;
mod configure;
mod edit;
mod node;
mod resource;
mod session;
mod shell;
mod spelling;

use std::ffi::OsString;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use clap::CommandFactory;
use cluster_manager_api::Adjustment;
use jiff::Zoned;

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
    let mut shell = Shell::new(line.options);
    let done: CommandResult = match (&line.level, &line.file) {
        (Some(level), None) if level.entered().is_none() => shell.run(level).and_then(|()| shell.commit()),
        (Some(level), Some(_)) if level.entered().is_none() => Err("give either --file or a command".into()),
        (level, file) => {
            session::run(shell, level.as_ref().and_then(|level| level.entered()), file.as_deref())
        }
    };
    crate::exit_status("crm", if line.options.wait { done.and_then(|()| settle()) } else { done })
}

/// Waits until the cluster has nothing left to do. A CIB file has no cluster.
fn settle() -> CommandResult {
    let began = Instant::now();
    while manager::file().is_none() && !manager::is_settled(&manager::status()?) {
        if began.elapsed() > SETTLE_TIMEOUT {
            let seconds = SETTLE_TIMEOUT.as_secs();
            return Err(format!("the cluster has not settled after {seconds} s; see `crm status`").into());
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    Ok(())
}

/// Makes a change that needs only the role `operate`.
fn adjust(adjustment: Adjustment) -> CommandResult {
    if manager::file().is_some() {
        return Ok(manager::change(|cib| {
            let nodes = cib.child_mut("configuration").child_mut("nodes").all("node");
            let nodes: Vec<String> = nodes.filter_map(|node| node.get("uname")).map(str::to_owned).collect();
            cluster_cib::adjust(cib, &adjustment, &nodes)
        })?);
    }
    manager::adjust(adjustment)?;
    // The change is stored, but a held resource does not follow it.
    if let Ok(cib) = manager::status().and_then(|status| manager::cib(&status)) {
        manager::findings(&cluster_cib::read(&cib, &Zoned::now()))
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
        false => Err("the command failed".into()),
    }
}
