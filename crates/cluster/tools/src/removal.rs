//! Refuses a change that would stop a running primitive under something that goes on using it, or lose track of one.
//!
//! The cluster stops a primitive whose id disappears, and no longer knows what depended on it. A successor with the same
//! parameters is probed before that stop, so it even counts as running afterwards.

use std::collections::BTreeSet;

use cluster_cib::Element;
use cluster_model::{Configuration, OrderKind, OrderedAction, Primitive};
use jiff::ZonedDateTime;

use crate::CommandResult;
use crate::display::Snapshot;

fn primitive_ids(cib: &Element) -> BTreeSet<&str> {
    let elements = cib.all("configuration").flat_map(Element::descendants);
    elements.filter(|element| element.name == "primitive").map(Element::id).collect()
}

/// The later members of a primitive's group, and what a mandatory order starts after it.
fn dependents<'a>(configuration: &'a Configuration, id: &str) -> Vec<&'a Primitive> {
    let members = configuration.locate(id).map(|(resource, _)| resource.primitives()).unwrap_or_default();
    let mut dependents: Vec<&Primitive> =
        members.iter().skip_while(|member| member.id != id).skip(1).collect();
    for order in &configuration.orders {
        let mut first = order.first.iter().flat_map(|side| configuration.primitives_of(&side.resource));
        let is_needed = order.kind == OrderKind::Mandatory && order.then.action == OrderedAction::Start;
        if is_needed && first.any(|primitive| primitive.id == id) {
            dependents.extend(configuration.primitives_of(&order.then.resource));
        }
    }
    dependents
}

/// The ids of the primitives that only `before` has.
pub fn removed_ids<'a>(before: &'a Element, after: &Element) -> Vec<&'a str> {
    let kept = primitive_ids(after);
    primitive_ids(before).into_iter().filter(|id| !kept.contains(id)).collect()
}

/// `force` is the option that skips this check, for messages.
pub fn check(before: &Element, after: &Element, force: &str) -> CommandResult {
    if removed_ids(before, after).is_empty() {
        return Ok(());
    }
    let snapshot = Snapshot::load()?;
    let old = snapshot.configuration();
    let new = cluster_cib::read(after, &ZonedDateTime::now()).configuration;
    let is_running = |id: &str| snapshot.instances(id).iter().any(|instance| !instance.running_on.is_empty());
    for removed in old.primitives() {
        let id = &removed.id;
        if new.primitive(id).is_some() || removed.is_fence_device() {
            continue;
        }
        // Only the id keeps the service from starting a second time, also under a name that is defined later.
        if let Some(it) = snapshot.unconfirmed(id).first() {
            return Err(format!("{it}: wait for that node and stop it first, or use `{force}`").into());
        }
        if !is_running(id) {
            continue;
        }
        let is_successor = |other: &&Primitive| {
            old.primitive(&other.id).is_none()
                && other.agent == removed.agent
                && other.parameters == removed.parameters
        };
        if let Some(Primitive { id: successor, .. }) = new.primitives().find(is_successor) {
            return Err(format!(
                "`{id}` is running, and would become `{successor}`: stop it first, or use `{force}`"
            )
            .into());
        }
        let is_left_behind =
            |dependent: &&Primitive| new.primitive(&dependent.id).is_some() && is_running(&dependent.id);
        if let Some(Primitive { id: dependent, .. }) = dependents(old, id).into_iter().find(is_left_behind) {
            return Err(format!(
                "`{id}` is running, and `{dependent}` depends on it: stop it first, or use `{force}`"
            )
            .into());
        }
    }
    Ok(())
}
