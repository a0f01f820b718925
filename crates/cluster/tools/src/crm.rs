//! `crm`, the cluster manager's shell.

mod arguments;
mod configure;

use std::ffi::OsString;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use clap::CommandFactory;
use cluster_cib::{Element, find_resource, unpack};
use cluster_resources::Role;
use cluster_resources::admin::{Adjustment, Move, Request, Status};

use crate::{CommandResult, old_manager as manager};
use arguments::{Crm, Level, Node, Resource, Target};

/// How long `crm --wait` waits for the cluster to finish acting on a change.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(300);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The clap definition of `crm`, for manual pages and completions.
pub fn command_line() -> clap::Command {
    Crm::command()
}

pub fn crm(args: Vec<OsString>) -> ExitCode {
    let line: Crm = cli::parse(args, 2);
    let done = match &line.level {
        Level::Status => crate::display::print_status().map_err(Into::into),
        Level::Configure { command } => configure::configure(command.as_ref(), line.i_accept_data_loss),
        Level::Resource(command) => resource(command),
        Level::Node(command) => node(command),
    };
    crate::exit_status("crm", if line.wait { done.and_then(|()| settle()) } else { done })
}

fn settle() -> CommandResult {
    let began = Instant::now();
    while !manager::is_settled(&manager::status()?) {
        if began.elapsed() > SETTLE_TIMEOUT {
            return Err(format!(
                "the cluster has not settled after {} s; see `crm status`",
                SETTLE_TIMEOUT.as_secs()
            )
            .into());
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    Ok(())
}

fn adjust(adjustment: Adjustment) -> CommandResult {
    manager::call(&Request::Adjust(adjustment))?;
    // The change is stored, but a held resource does not follow it.
    if let Ok(cib) = manager::status().and_then(|status| manager::cib(&status)) {
        manager::findings(&unpack(&cib)).for_each(|finding| eprintln!("WARNING: {finding}"));
    }
    Ok(())
}

/// Stops a resource, and restores the target roles that it and its members had.
fn restart(id: &str) -> CommandResult {
    let mut before: Element = manager::cib(&manager::status()?)?;
    let resource: &Element = find_resource(&mut before, id)?;
    let role = |resource: &Element| resource.pair("meta_attributes", "target-role").map(str::to_owned);
    // Setting a group's role replaces those of its members, so members with roles of their own are restarted directly.
    let inner: Vec<&Element> =
        resource.descendants().into_iter().skip(1).filter(|inner| inner.is_resource()).collect();
    let targets: Vec<&Element> = match inner.iter().any(|inner| role(inner).is_some()) {
        true => inner.into_iter().filter(|inner| inner.name == "primitive").collect(),
        false => vec![resource],
    };
    let set =
        |target: &Element, role: Option<String>| adjust(Adjustment::TargetRole(target.id().to_owned(), role));
    targets.iter().try_for_each(|target| set(target, Some("Stopped".to_owned())))?;
    settle()?;
    targets.iter().try_for_each(|target| set(target, role(target)))
}

fn resource(command: &Resource) -> CommandResult {
    let target =
        |id: &str, role: Option<&str>| adjust(Adjustment::TargetRole(id.into(), role.map(Into::into)));
    let manage = |id: &str, is_managed| adjust(Adjustment::Managed(id.into(), is_managed));
    let relocate = |id: &str, place| adjust(Adjustment::Move(id.into(), place));
    match command {
        Resource::Start(Target { id }) => target(id, Some("Started")),
        Resource::Stop(Target { id }) => target(id, Some("Stopped")),
        Resource::Promote(Target { id }) => target(id, Some("Master")),
        Resource::Demote(Target { id }) => target(id, Some("Slave")),
        Resource::Manage(Target { id }) => manage(id, true),
        Resource::Unmanage(Target { id }) => manage(id, false),
        Resource::Restart(Target { id }) => restart(id),
        Resource::Move { target: Target { id }, node: Some(node) } => {
            relocate(id, Some(Move::To(node.clone())))
        }
        Resource::Move { target: Target { id }, node: None } => {
            let node = nodes_of(&manager::status()?, id)?.into_iter().next();
            relocate(
                id,
                Some(Move::From(
                    node.ok_or_else(|| format!("`{id}` is not running: name the destination node"))?,
                )),
            )
        }
        Resource::Clear(Target { id }) => relocate(id, None),
        Resource::Cleanup { resource, node } => {
            manager::call(&Request::CleanUp { resource: resource.clone(), node: node.clone() })?;
            Ok(())
        }
        Resource::Status(Target { id }) => {
            let nodes = nodes_of(&manager::status()?, id)?;
            match &nodes[..] {
                [] => println!("resource {id} is NOT running"),
                _ => nodes.iter().for_each(|node| println!("resource {id} is running on: {node}")),
            }
            Ok(())
        }
    }
}

/// The nodes on which a resource runs. For a group, those of its last member.
fn nodes_of(status: &Status, id: &str) -> CommandResult<Vec<String>> {
    let mut cib = manager::cib(status)?;
    let found = find_resource(&mut cib, id)?;
    let inner = found.descendants().into_iter().rfind(|element| element.name == "primitive");
    let inner = inner.ok_or_else(|| format!("`{id}` contains no primitive"))?.id();
    let runs =
        status.reports.iter().filter(|(_, report)| report.get(inner).is_some_and(|i| i.role > Role::Stopped));
    Ok(runs.map(|(node, _)| node.clone()).collect())
}

fn node(command: &Node) -> CommandResult {
    let set = |standby: bool, node: &Option<String>| {
        let own = rustix::system::uname().nodename().to_string_lossy().into_owned();
        let node = node.clone().unwrap_or(own);
        adjust(Adjustment::Standby(node, standby))
    };
    match command {
        Node::Standby { node } => set(true, node),
        Node::Online { node } => set(false, node),
        Node::Fence { node } => {
            manager::call(&Request::Fence { node: node.clone() })?;
            Ok(())
        }
        Node::Show => {
            let status = manager::status()?;
            for node in &status.nodes {
                let absent = if status.unclean.contains_key(node) { "UNCLEAN (offline)" } else { "OFFLINE" };
                println!("{node}: {}", if status.reports.contains_key(node) { "online" } else { absent });
            }
            Ok(())
        }
    }
}
