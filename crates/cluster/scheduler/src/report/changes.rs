//! Pacemaker's "Transition Summary": one line for each node or primitive to which something happens.

use cluster_model::Role;

use crate::actions::{Action, ActionId, DEMOTE, PROMOTE, Plan, Reason, START, STOP, Task};
use crate::cluster::{NodeId, Resource, ResourceId};
use crate::transition::Change;

/// A line about a primitive, before it is put into words.
struct Line {
    verb: &'static str,
    from: Option<NodeId>,
    to: Option<NodeId>,
    /// The line is blocked if this action cannot run.
    action: Option<ActionId>,
    /// The action whose reason is shown.
    cause: Option<ActionId>,
}

pub fn list(plan: &Plan<'_>, primitives: &[ResourceId]) -> Vec<Change> {
    let node_change = |action: &Action<'_>| {
        let node = plan.cluster[action.node?].name.to_owned();
        match action.task {
            Task::Fence | Task::Unfence => {
                let (action, reason) = super::graph::fencing(&plan.cluster, action);
                Some(Change::Fence { node, action, reason })
            }
            Task::Shutdown => Some(Change::Shutdown { node }),
            _ => None,
        }
    };
    let of_nodes = plan.actions.iter().rev().filter(|action| action.resource.is_none() && action.is_required);
    let mut changes: Vec<Change> = of_nodes.filter_map(node_change).collect();
    for &primitive in primitives {
        changes.extend(lines(plan, primitive).into_iter().filter_map(|line| describe(plan, primitive, line)));
    }
    changes
}

/// The lines after `  * `, with Pacemaker's column widths. Like Pacemaker, it leaves out shutdowns.
pub fn summary(changes: &[Change]) -> Vec<String> {
    let mut id_width: usize = 5;
    let mut details_width: usize = 5;
    for change in changes {
        if let Change::Resource { resource, details, .. } = change {
            id_width = if resource.len() > id_width { resource.len() + 2 } else { id_width };
            details_width = details_width.max(details.len());
        }
    }
    let line = |change: &Change| match change {
        Change::Fence { node, action, reason } => Some(format!("Fence ({action}) {node} '{reason}'")),
        Change::Shutdown { .. } => None,
        Change::Resource { verb, resource, details, reason, is_blocked } => {
            let remark = match (reason, is_blocked) {
                (Some(reason), true) => format!("  due to {reason} (blocked)"),
                (Some(reason), false) => format!("  due to {reason}"),
                (None, true) => "  blocked".to_owned(),
                (None, false) => String::new(),
            };
            Some(format!("{verb:<8}   {resource:<id_width$}   ( {details:>details_width$} ){remark}"))
        }
    };
    changes.iter().filter_map(line).collect()
}

fn current_role(resource: &Resource<'_>) -> Role {
    if resource.is_active() { resource.state.role.max(Role::Started) } else { resource.state.role }
}

fn lines(plan: &Plan<'_>, id: ResourceId) -> Vec<Line> {
    let own = &plan.cluster[id];
    let from = plan.cluster.current_node(id);
    let to = own.assignment.node;
    if !own.state.is_managed || from.is_none() && (to.is_none() || own.state.is_orphan) {
        return Vec::new();
    }
    let role = current_role(own);
    let next_role = own.assignment.next_role.unwrap_or(Role::Stopped);
    let required = |action: Option<ActionId>| action.filter(|&action| plan[action].is_required);
    let [start, promote, demote] = [START, PROMOTE, DEMOTE].map(|task| {
        plan.all(id, task).find(|&own| to.is_none() || plan[own].node.is_none() || plan[own].node == to)
    });
    let cannot_start = start.is_some_and(|start| !plan[start].is_runnable);
    let stop = plan.find(id, STOP, from).or_else(|| plan.find(id, STOP, None));
    let moves = from.zip(to).is_some_and(|(from, to)| from != to);
    let reloads = required(plan.find(id, Task::Reload, None)).is_some();
    let line = |verb: &'static str, action: Option<ActionId>| Line { verb, from, to, action, cause: action };
    let stop_line = |node: Option<NodeId>, stop: Option<ActionId>| {
        let cause = stop.filter(|&stop| plan[stop].reason.is_some()).or(start).or(stop);
        Line { verb: "Stop", from: node, to: None, action: stop, cause }
    };
    let single: Line = if role == next_role {
        match required(start) {
            _ if plan.find(id, Task::MigrateFrom, to).is_some_and(|own| plan[own].is_runnable) => {
                line("Migrate", start)
            }
            _ if reloads => line("Reload", start),
            None if required(demote).and(required(promote)).is_some() => {
                Line { cause: demote, ..line("Re-promote", promote) }
            }
            None => return Vec::new(),
            Some(_) if cannot_start => stop_line(from, stop),
            Some(_) if moves => line(if own.state.is_failed { "Recover" } else { "Move" }, stop),
            Some(_) if own.state.is_failed => Line { to: None, ..line("Recover", stop) },
            Some(_) => line("Restart", start),
        }
    } else if stop.is_some() && (next_role == Role::Stopped || cannot_start) {
        return own
            .state
            .running_on
            .iter()
            .map(|&node| stop_line(Some(node), plan.find(id, STOP, Some(node))))
            .collect();
    } else if stop.is_some() && own.state.is_failed && own.state.needs_full_recovery {
        Line { cause: start.or(stop), ..line("Recover", stop) }
    } else if moves {
        line("Move", stop)
    } else if reloads {
        line("Reload", start)
    } else if required(stop).is_some() {
        line("Restart", start)
    } else if role == Role::Promoted {
        line("Demote", demote)
    } else if next_role == Role::Promoted {
        line("Promote", promote)
    } else if role == Role::Stopped {
        line("Start", start)
    } else {
        return Vec::new();
    };
    vec![single]
}

fn describe(plan: &Plan<'_>, id: ResourceId, line: Line) -> Option<Change> {
    let own = &plan.cluster[id];
    let role = current_role(own);
    let next_role = own.assignment.next_role.unwrap_or(Role::Stopped);
    let shows_roles = role > Role::Started || next_role > Role::Unpromoted;
    let name = |node: Option<NodeId>| node.map(|node| plan.cluster[node].name);
    let stays = line.to.is_none() || line.from == line.to && role == next_role;
    let details = match (name(line.from), name(line.to)) {
        (None, to) if shows_roles => format!("{role} -> {next_role} {}", to?),
        (None, to) => to?.to_owned(),
        (Some(from), _) if stays && shows_roles => format!("{role} {from}"),
        (Some(from), _) if stays => from.to_owned(),
        (Some(from), to) if role == next_role && shows_roles => format!("{from} -> {} {role}", to?),
        (Some(from), to) if role == next_role => format!("{from} -> {}", to?),
        (Some(from), _) if line.from == line.to => format!("{role} -> {next_role} {from}"),
        (Some(from), to) => format!("{role} {from} -> {next_role} {}", to?),
    };
    Some(Change::Resource {
        verb: line.verb,
        resource: own.id.clone(),
        details,
        is_blocked: !plan[line.action?].is_runnable,
        reason: line.cause.and_then(|cause| plan[cause].reason.as_ref()).map(|reason| wording(plan, reason)),
    })
}

fn wording(plan: &Plan<'_>, reason: &Reason) -> String {
    let (adjective, action) = match reason {
        Reason::Text(text) => return (*text).to_owned(),
        Reason::Fencing(text) => return text.clone(),
        Reason::ColocatedWith(resource) => return format!("colocation with {}", plan.cluster[*resource].id),
        Reason::Required(action) => ("required", &plan[*action]),
        Reason::Unrunnable(action) => ("unrunnable", &plan[*action]),
    };
    match (action.resource, action.task) {
        (Some(resource), task) => format!("{adjective} {} {}", plan.cluster[resource].id, task.name()),
        (None, Task::Enough(order, _)) => format!("{adjective} clone-one-or-more:{order}"),
        (None, task) => format!("{adjective} {}", task.name()),
    }
}
