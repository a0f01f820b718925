//! Why resources are not running.

use std::cell::LazyCell;

use cluster_model::{CloneSet, Primitive, Role, TargetRole};
use cluster_scheduler::{Change, Placement, ResourceState, Transition, schedule};

use super::outline::Item;
use super::resources::natural_key;
use super::snapshot::Snapshot;
use super::view::{View, primitives};

/// How the reason begins if nothing is in the way, but the action has not run yet.
pub const DUE: &str = "about to";

/// How a primitive falls short of its configuration.
#[derive(Clone, Copy, Eq, PartialEq)]
enum Shortfall {
    NotRunning,
    /// Its clone runs, but not on all available nodes that it has instances for.
    TooFew,
    NotPromoted,
}

/// The reason for each primitive that should run, or be promoted, and is not. Disabled ones are marked as such in
/// the resource list, and so are the nodes that cannot run an instance of any clone.
pub fn reasons<'a>(snapshot: &Snapshot, view: &View<'a>) -> Vec<(&'a str, String)> {
    let transition = LazyCell::new(|| {
        let (configuration, status) = snapshot.scheduler_input();
        schedule(&configuration, &status, snapshot.now_s())
    });
    let mut found: Vec<(&str, String)> = Vec::new();
    for top in view.state.resources.iter().filter(|top| !top.is_orphan) {
        let Some(resource) = view.top(&top.id) else { continue };
        for primitive in resource.primitives().iter().filter(|own| view.is_primitive_selected(&own.id)) {
            let instances: Vec<&ResourceState> =
                primitives(top).filter(|own| own.name == primitive.id).collect();
            let Some(shortfall) = shortfall(view, primitive, resource.as_clone(), &instances) else {
                continue;
            };
            let reason = reported(snapshot, primitive, &instances)
                .or_else(|| scheduled(&transition, &instances, shortfall));
            found.extend(reason.map(|reason| (primitive.id.as_str(), reason)));
        }
    }
    found
}

fn shortfall(
    view: &View<'_>,
    primitive: &Primitive,
    clone: Option<&CloneSet>,
    instances: &[&ResourceState],
) -> Option<Shortfall> {
    let is_reachable = |name: &String| view.node(name).is_some_and(|node| node.is_online);
    let running =
        || instances.iter().filter(|own| own.role > Role::Stopped && own.running_on.iter().any(is_reachable));
    let available =
        view.state.nodes.iter().filter(|node| node.is_online && !node.is_standby && !node.is_ping);
    let target = primitive.options.target_role;
    match clone {
        _ if target == TargetRole::Stopped => None,
        _ if running().all(|instance| instance.is_failed) => Some(Shortfall::NotRunning),
        Some(clone)
            if clone.is_promotable
                && clone.promoted_max > 0
                && target == TargetRole::Unrestricted
                && running().all(|instance| instance.role != Role::Promoted) =>
        {
            Some(Shortfall::NotPromoted)
        }
        Some(clone) => {
            let configured = instances.iter().filter(|instance| !instance.is_orphan).count();
            let room = if clone.is_unique { usize::MAX } else { available.count() };
            (running().count() < configured.min(room)).then_some(Shortfall::TooFew)
        }
        None => None,
    }
}

/// What the daemon knows beyond the scheduler's input.
fn reported(snapshot: &Snapshot, primitive: &Primitive, instances: &[&ResourceState]) -> Option<String> {
    let daemon = snapshot.daemon()?;
    let mut ids = [&primitive.id].into_iter().chain(instances.iter().map(|instance| &instance.id));
    if let Some(obstacle) = ids.find_map(|id| daemon.obstacles.get(id)) {
        return Some(obstacle.clone());
    }
    if daemon.awaiting_fencing.contains(&primitive.id) {
        let nodes: Vec<&str> = daemon.unclean.keys().map(String::as_str).collect();
        return Some(format!("it waits for the fencing of {}", nodes.join(", ")));
    }
    daemon.coordinator.is_none().then(|| "the cluster has no coordinator (DC) yet".to_owned())
}

fn scheduled(transition: &Transition, instances: &[&ResourceState], shortfall: Shortfall) -> Option<String> {
    let name: &str = &instances.first()?.name;
    let placements: Vec<&Placement> = transition.placements.iter().filter(|own| own.name == name).collect();
    let is_sound = |own: &&&ResourceState| own.role > Role::Stopped && !own.is_failed;
    let lacks_instance = |node: &String| {
        let running = instances.iter().filter(is_sound).filter(|own| own.running_on.contains(node)).count();
        running < placements.iter().filter(|own| own.node.as_ref() == Some(node)).count()
    };
    let is_due = |placement: &&&Placement| match shortfall {
        Shortfall::NotPromoted => placement.role == Role::Promoted,
        _ => placement.role > Role::Stopped && placement.node.as_ref().is_some_and(lacks_instance),
    };
    let due = placements.iter().filter(is_due).filter(|placement| placement.obstacle.is_none());
    let mut due: Vec<&str> = due.filter_map(|placement| placement.node.as_deref()).collect();
    due.sort_by_cached_key(|node| natural_key(node));
    due.dedup();
    if !due.is_empty() {
        let verb = if shortfall == Shortfall::NotPromoted { "be promoted" } else { "start" };
        let fenced = transition.changes.iter().filter_map(|change| match change {
            Change::Fence { node, action, .. } if *action != "on" => Some(node.as_str()),
            _ => None,
        });
        let fenced = fenced.collect::<Vec<&str>>().join(", ");
        let condition = if fenced.is_empty() { fenced } else { format!(", after the fencing of {fenced}") };
        return Some(format!("{DUE} {verb} on {}{condition}", due.join(", ")));
    }
    let is_relevant = |placement: &&&Placement| match shortfall {
        Shortfall::NotRunning => true,
        Shortfall::TooFew => placement.role == Role::Stopped,
        Shortfall::NotPromoted => placement.role > Role::Stopped,
    };
    placements.iter().filter(is_relevant).chain(&placements).find_map(|placement| placement.obstacle.clone())
}

/// Primitives with the same reason share a line.
pub fn section(snapshot: &Snapshot, view: &View<'_>) -> Option<Item> {
    let mut groups: Vec<(Vec<&str>, String)> = Vec::new();
    for (id, reason) in reasons(snapshot, view) {
        match groups.iter_mut().find(|(_, own)| *own == reason) {
            Some((ids, _)) => ids.push(id),
            None => groups.push((vec![id], reason)),
        }
    }
    let lines = groups.iter().map(|(ids, reason)| Item::line(format!("{}: {reason}", ids.join(", "))));
    Item::list_if_any("Why Resources Are Not Running", lines.collect())
}
