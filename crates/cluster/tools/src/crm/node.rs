//! `crm node`: standby, maintenance, attributes and fencing.

use std::io::IsTerminal;

use cluster_cib::{EditError, Element};
use cluster_manager_api::{Adjustment, Request};

use super::arguments::{Access, Attribute, Node, Options};
use super::stopping::Stop;
use super::{adjust, delegate};
use crate::display::Snapshot;
use crate::{CommandResult, crm_attribute, crm_resource, manager, stonith_admin};

pub fn run(command: &Node, options: Options) -> CommandResult {
    match command {
        Node::Standby(nodes) => {
            if !options.wait {
                return standby(&nodes.names).map(drop);
            }
            let before = Snapshot::load()?;
            Stop::Nodes(&standby(&nodes.names)?).complete()?;
            warn_of_outages(&before)
        }
        Node::Online(nodes) => set_standby(&or_local(&nodes.names)?, false),
        Node::Maintenance(nodes) => set_maintenance(&or_local(&nodes.names)?, "true"),
        Node::Ready(nodes) => set_maintenance(&or_local(&nodes.names)?, "off"),
        Node::Attribute(attribute) => access(attribute, "--type=nodes"),
        Node::StatusAttr(attribute) => access(attribute, "--type=status"),
        Node::Utilization(attribute) => access(attribute, "--utilization"),
        Node::Fence { .. } | Node::Clearstate { .. } if manager::file().is_some() => {
            Err("this needs a running cluster, but the CIB is a file".into())
        }
        Node::Fence { node } => fence(node, options.wait),
        Node::Clearstate { node } => {
            clear_state(crate::tool::node_name(node.as_deref()).map_err(|why| why.message)?, options.force)
        }
        Node::Show { node } => show(node.as_deref()),
    }
}

/// The manager answers before the fencing has begun, and the fencer once it has ended. Only the fencer takes an absent node.
fn fence(node: &str, waits: bool) -> CommandResult {
    let snapshot = Snapshot::load()?;
    let is_unclean = snapshot.daemon().is_some_and(|status| status.unclean.contains_key(node));
    let action = if snapshot.configuration().options.fence_action == "off" { "--fence" } else { "--reboot" };
    if !is_unclean && !snapshot.is_fencing_enabled() {
        let why =
            format!("stonith-enabled is false; `stonith_admin {action} {node}` uses a fence device anyway");
        return Err(why.into());
    }
    if waits || is_unclean {
        // Without a timeout of its own, the request has `stonith-timeout`, as the cluster's have.
        return delegate(stonith_admin, [action, node, "--timeout=0"].map(str::to_owned));
    }
    manager::call(&Request::Fence { node: node.to_owned() })?;
    eprintln!(
        "The fencing of {node} is requested, and may yet fail. `crm status` shows the outcome; `crm -w` waits for it"
    );
    Ok(())
}

fn clear_state(node: String, is_forced: bool) -> CommandResult {
    if manager::status()?.reports.contains_key(&node) {
        return delegate(crm_resource, ["--cleanup".to_owned(), "--node".to_owned(), node]);
    }
    if !is_forced && std::io::stdin().is_terminal() {
        eprint!("If {node} still runs, this can corrupt data. Is it powered off (y/n)? ");
        let mut answer = String::new();
        std::io::stdin().read_line(&mut answer)?;
        if !cluster_cib::is_yes(answer.trim()) {
            return Err("nothing has changed".into());
        }
    }
    delegate(stonith_admin, ["--confirm".to_owned(), node])
}

fn or_local(names: &[String]) -> Result<Vec<String>, String> {
    match names {
        [] => Ok(vec![crate::tool::node_name(None).map_err(|why| why.message)?]),
        _ => Ok(names.to_vec()),
    }
}

/// A resource stops instead of moving if no other node can run it, as while the other disk of its mirror is incomplete.
fn warn_of_outages(before: &Snapshot) -> CommandResult {
    let after = Snapshot::load()?;
    let ids = before.configuration().primitives().map(|primitive| primitive.id.as_str());
    let stopped = Vec::from_iter(ids.filter(|id| before.is_running(id) && !after.is_running(id)));
    if !stopped.is_empty() {
        eprintln!("WARNING: no other node has taken over {}; `lockstep status` says why", stopped.join(", "));
    }
    Ok(())
}

/// Returns the nodes' names.
fn standby(words: &[String]) -> CommandResult<Vec<String>> {
    let (names, lifetime): (&[String], &str) = match words.split_last() {
        Some((last, names)) if ["reboot", "forever"].contains(&last.as_str()) => (names, last),
        _ => (words, "forever"),
    };
    let names = or_local(names)?;
    if lifetime == "forever" {
        return set_standby(&names, true).map(|()| names);
    }
    let snapshot = Snapshot::load()?;
    let is_online = |name: &String| {
        snapshot.state().nodes.iter().any(|node| node.name.eq_ignore_ascii_case(name) && node.is_online)
    };
    if let Some(absent) = names.iter().find(|name| names.len() > 1 && !is_online(name)) {
        return Err(format!("`{absent}` is not a cluster member; nothing has changed").into());
    }
    names.iter().try_for_each(|node| change_transient(node, "standby", "--update=on")).map(|()| names)
}

fn set_standby(names: &[String], is_on: bool) -> CommandResult {
    set_permanent(names, "standby", || {
        adjust(names.iter().map(|node| Adjustment::Standby(node.clone(), is_on)))
    })
}

/// Runs `change`, which sets a permanent attribute, and removes the transient one, which would outrank it. The status is read
/// first, so that a failure to read it does not follow a change that has taken effect.
fn set_permanent(names: &[String], attribute: &str, change: impl FnOnce() -> CommandResult) -> CommandResult {
    let snapshot = Snapshot::load()?;
    change()?;
    let nodes = snapshot.status().nodes.iter();
    let mut transient =
        nodes.filter(|own| names.contains(&own.name) && own.attributes.contains_key(attribute));
    transient.try_for_each(|node| change_transient(&node.name, attribute, "--delete"))
}

fn change_transient(node: &str, attribute: &str, action: &str) -> CommandResult {
    delegate(
        crm_attribute,
        ["--quiet", "--type=status", "--name", attribute, action, "--node", node].map(str::to_owned),
    )
}

fn set_maintenance(names: &[String], value: &str) -> CommandResult {
    let edit = |cib: &mut Element| {
        let nodes = &mut cib.child_mut("configuration").child_mut("nodes").children;
        for name in names {
            let node = nodes.iter_mut().find(|node| node.get("uname") == Some(name));
            node.ok_or_else(|| EditError::NoNode(name.clone()))?.set_pair(
                "instance_attributes",
                "maintenance",
                Some(value),
            );
        }
        Ok(())
    };
    set_permanent(names, "maintenance", || Ok(manager::change(edit)?))
}

/// `kind` is the option of `crm_attribute` that selects the set.
fn access(attribute: &Attribute, kind: &str) -> CommandResult {
    let action = match (attribute.access, attribute.new_value()?) {
        (_, Some(value)) => format!("--update={value}"),
        (Access::Delete, None) => "--delete".to_owned(),
        (_, None) => "--query".to_owned(),
    };
    delegate(
        crm_attribute,
        [
            kind.to_owned(),
            format!("--node={}", attribute.owner),
            format!("--name={}", attribute.name),
            action,
        ],
    )
}

fn show(only: Option<&str>) -> CommandResult {
    // The daemon knows the nodes even while the cluster is forming and has no CIB.
    let mut states: Vec<(String, bool, bool)> = match manager::file() {
        Some(_) => Snapshot::load()?
            .state()
            .nodes
            .iter()
            .map(|node| (node.name.clone(), node.is_online, node.is_unclean))
            .collect(),
        None => {
            let status = manager::status()?;
            let state = |name: &String| {
                let is_member = status.reports.contains_key(name) || status.silent.contains_key(name);
                (name.clone(), is_member, status.unclean.contains_key(name))
            };
            status.nodes.iter().map(state).collect()
        }
    };
    states.retain(|(name, ..)| only.is_none_or(|only| only == name));
    if let Some(name) = only
        && states.is_empty()
    {
        return Err(EditError::NoNode(name.to_owned()).into());
    }
    let snapshot = Snapshot::load().ok();
    for (name, is_online, is_unclean) in states {
        let node = snapshot.iter().flat_map(|it| &it.state().nodes).find(|node| node.name == name);
        let state = match node {
            _ if is_unclean && !is_online => "UNCLEAN (offline)",
            _ if !is_online => "OFFLINE",
            Some(node) if node.is_in_maintenance => "maintenance",
            Some(node) if node.is_standby => "standby",
            _ => "online",
        };
        cli::print(format!("{name}: {state}\n"));
    }
    Ok(())
}
