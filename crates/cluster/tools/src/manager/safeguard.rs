//! Refuses a change of the CIB that would stop a running primitive under something that goes on using it, or lose track
//! of one. Every tool's change passes through here.
//!
//! The cluster stops a primitive whose id disappears, and no longer knows what depended on it. Another one for the same
//! mount, address or service is probed before that stop, so it even counts as running afterwards.

use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

use cluster_cib::Element;
use cluster_manager_api::Condition;
use cluster_model::{Agent, Attributes, Configuration, Primitive, TargetRole, evaluate};
use cluster_scheduler::{ActionKind, schedule};
use jiff::ZonedDateTime;

use super::ties::Ties;
use crate::daemon::RequestError;
use crate::display::Snapshot;

/// The OCF agents of any provider, each with the parameter that names what it controls.
const IDENTIFYING_PARAMETERS: [(&str, &str); 4] =
    [("Filesystem", "directory"), ("IPaddr", "ip"), ("IPaddr2", "ip"), ("drbd", "drbd_resource")];

static IS_OVERRULED: AtomicBool = AtomicBool::new(false);

/// Turns the safeguard off for this process, as `--force` does.
pub fn overrule_safeguard() {
    IS_OVERRULED.store(true, Relaxed);
}

/// The kind and the name of the mount, address, mirror or service that a primitive controls, if that is known.
fn subject_of(primitive: &Primitive) -> Option<(&'static str, String)> {
    let Agent { class, name, .. } = &primitive.agent;
    if class != "ocf" {
        return (!primitive.is_fence_device())
            .then(|| ("unit", name.trim_end_matches(".service").to_owned()));
    }
    let (_, parameter) = IDENTIFYING_PARAMETERS.iter().find(|(agent, _)| agent == name)?;
    let value = evaluate(&primitive.parameters, &Attributes::new()).remove(*parameter)?;
    // The components of a path ignore repeated and trailing slashes.
    Some((parameter, PathBuf::from_iter(Path::new(&value).components()).display().to_string()))
}

fn are_twins(one: &Primitive, other: &Primitive) -> bool {
    one.id != other.id && subject_of(one).is_some_and(|subject| subject_of(other) == Some(subject))
}

/// The cluster's state, and the configuration that is to replace its own.
struct Proposal<'a> {
    snapshot: &'a Snapshot,
    new: Configuration,
}

impl Proposal<'_> {
    fn is_new(&self, primitive: &Primitive) -> bool {
        self.snapshot.configuration().primitive(&primitive.id).is_none()
    }

    /// The running dependents of `id` that the new configuration keeps, and that no longer depend on it there.
    fn released_dependents(&self, id: &str) -> Vec<&str> {
        let is_promotable = self.new.clone_around(id).is_some_and(|clone| clone.is_promotable);
        let mut kept = self.new.dependents(id);
        // An order after a promotion has no effect unless the resource is promotable.
        kept.retain(|dependent| is_promotable || !dependent.needs_promotion);
        let former =
            self.snapshot.configuration().dependents(id).into_iter().map(|it| it.primitive.id.as_str());
        former
            .filter(|dependent| {
                self.new.primitive(dependent).is_some() && self.snapshot.is_running(dependent)
            })
            .filter(|dependent| kept.iter().all(|it| it.primitive.id != *dependent))
            .collect()
    }

    /// Whether the cluster would not stop the running primitive `id` at once if it were removed.
    fn would_keep_running(&self, id: &str) -> bool {
        let instances = self.snapshot.instances(id);
        let mut paused = self.snapshot.state().nodes.iter().filter(|node| node.is_in_maintenance);
        self.new.options.is_in_maintenance
            || !self.new.stops_orphans()
            || paused.any(|node| instances.iter().any(|instance| instance.running_on.contains(&node.name)))
    }

    /// A node on which the stop of the primitive `id` has failed.
    fn node_of_failed_stop(&self, id: &str) -> Option<&String> {
        let mut reports = self.snapshot.daemon()?.reports.iter();
        let stuck =
            reports.find(|(_, report)| report.get(id).is_some_and(|it| it.condition == Condition::Stuck));
        stuck.map(|(node, _)| node)
    }

    fn objection_to_removing(&self, removed: &Primitive) -> Option<String> {
        let id = &removed.id;
        // Only the id keeps the service from starting a second time, also under a name that is defined later.
        if let Some(it) = self.snapshot.unconfirmed(id).first() {
            return Some(format!("{it}: wait for that node and stop it first"));
        }
        // Only its constraints keep what it depends on from stopping or moving away under it.
        if let Some(node) = self.node_of_failed_stop(id) {
            return Some(format!(
                "the stop of `{id}` has failed on {node}: stop it by hand and run `crm resource cleanup {id}` first"
            ));
        }
        if !self.snapshot.is_running(id) {
            return None;
        }
        let is_successor = |other: &&Primitive| {
            let is_copy =
                self.is_new(other) && other.agent == removed.agent && other.parameters == removed.parameters;
            is_copy
                || are_twins(removed, other) && (self.is_new(other) || self.snapshot.is_running(&other.id))
        };
        if let Some(Primitive { id: successor, .. }) = self.new.primitives().find(is_successor) {
            return Some(format!("`{id}` is running, and would become `{successor}`: stop it first"));
        }
        if self.would_keep_running(id)
            && let Some(storage) = Ties::new(self.snapshot.configuration()).storage_of(removed).first()
        {
            return Some(format!(
                "`{id}` would keep running, and `{storage}` could stop under it: stop it first"
            ));
        }
        let dependent = *self.released_dependents(id).first()?;
        Some(format!("`{id}` is running, and `{dependent}` depends on it: stop it first"))
    }

    fn objection_to_keeping(&self, kept: &Primitive) -> Option<String> {
        let id = &kept.id;
        if !self.snapshot.is_running(id) {
            return None;
        }
        let was_twin =
            |id: &str| self.snapshot.configuration().primitive(id).is_some_and(|old| are_twins(kept, old));
        let is_new_twin = |other: &&Primitive| are_twins(kept, other) && !was_twin(&other.id);
        if let Some(twin) = self.new.primitives().find(is_new_twin) {
            return Some(format!(
                "`{id}` is running, and `{}` would control the same thing: stop it first",
                twin.id
            ));
        }
        let is_unique_in = |configuration: &Configuration| {
            configuration.clone_around(id).is_some_and(|clone| clone.is_unique)
        };
        if is_unique_in(self.snapshot.configuration()) != is_unique_in(&self.new) {
            return Some(format!(
                "`{id}` is running, and globally-unique would rename its instances: stop it first"
            ));
        }
        self.objection_to_releasing(kept)
    }

    /// Once a dependency has ended, nothing orders the two stops.
    fn objection_to_releasing(&self, kept: &Primitive) -> Option<String> {
        let id = &kept.id;
        let released = self.released_dependents(id);
        let first = released.first()?;
        let objection =
            || format!("`{id}` would stop or move under `{first}`, which depends on it now: stop it first");
        self.planned_stops().contains(id).then(objection)
    }

    /// Only a service that is stopped, and is to stay so, may lose the tie to its storage.
    fn objection_to_untying(&self) -> Option<String> {
        let old_ties = Ties::new(self.snapshot.configuration());
        let new_ties = Ties::new(&self.new);
        let may_run = |new: &&Primitive| {
            new.options.target_role != TargetRole::Stopped || self.snapshot.is_running(&new.id)
        };
        self.new.primitives().filter(may_run).find_map(|primitive| {
            let storage = old_ties.storage_lost_in(&new_ties, primitive)?;
            let id = &primitive.id;
            Some(format!(
                "`{id}` could then run without the data in `{storage}`: give it new constraints in the same change, \
                 or stop it first with `crm resource stop {id}`"
            ))
        })
    }

    /// The primitives that the cluster would stop or demote at once.
    fn planned_stops(&self) -> Vec<String> {
        let Some(daemon) = self.snapshot.daemon() else { return Vec::new() };
        let (configuration, status) = daemon.scheduler_input(&self.new);
        let actions = schedule(&configuration, &status, jiff::Timestamp::now().as_second()).actions;
        let stop_of = |kind: ActionKind| match kind {
            ActionKind::Agent(call) if ["stop", "demote"].contains(&call.action.as_str()) => {
                Some(call.resource)
            }
            _ => None,
        };
        actions.into_iter().filter_map(|action| stop_of(action.kind)).collect()
    }
}

/// Checks the CIB `after` against the state in `snapshot`.
///
/// # Errors
/// If the change is unsafe, and has not been forced.
pub fn check_safety(snapshot: &Snapshot, after: &Element) -> Result<(), RequestError> {
    if IS_OVERRULED.load(Relaxed) {
        return Ok(());
    }
    let proposal = Proposal { snapshot, new: cluster_cib::read(after, &ZonedDateTime::now()).configuration };
    let mut primitives = snapshot.configuration().primitives().filter(|own| !own.is_fence_device());
    let objection = primitives.find_map(|primitive| match proposal.new.primitive(&primitive.id) {
        Some(_) => proposal.objection_to_keeping(primitive),
        None => proposal.objection_to_removing(primitive),
    });
    let objection = objection.or_else(|| proposal.objection_to_untying());
    objection.map_or(Ok(()), |why| Err(RequestError::Unsafe(why)))
}

/// Whether `cib` has no resources, while the cluster runs some. A failed export leaves such a file.
///
/// # Errors
/// If the cluster's state cannot be read.
pub fn erases_running_resources(cib: &Element) -> Result<bool, RequestError> {
    let mut elements = cib.all("configuration").flat_map(Element::descendants);
    if elements.any(|element| element.name == "primitive") {
        return Ok(false);
    }
    let snapshot = super::snapshot_of(super::status()?)?;
    let mut services = snapshot.configuration().primitives().filter(|own| !own.is_fence_device());
    Ok(services.any(|own| snapshot.is_running(&own.id)))
}
