//! `crm resource`: starts, stops and moves resources, and changes their attributes.

use std::collections::BTreeSet;

use cluster_cib::{EditError, Element, find_resource};
use cluster_manager_api::{Adjustment, Move, Request};
use cluster_model::Role;

use super::arguments::{Access, Attribute, Options, Relocation, Resource, Scope};
use super::starting::Goal;
use super::stopping::Stop;
use super::switches::Switch;
use super::{adjust, delegate, spelling};
use crate::display::Snapshot;
use crate::restarting::{self, FormerRoles, Restoration};
use crate::{CommandResult, crm_failcount, crm_resource, manager};

pub fn run(command: &Resource, options: Options) -> CommandResult {
    let target = |ids: &[String], role: &str| {
        adjust(targets(ids)?.into_iter().map(|id| Adjustment::TargetRole(id, Some(role.to_owned()))))
    };
    let reach = |goal: Goal<'_>, ids: &[String]| {
        if options.wait { goal.complete(&untagged(&manager::query()?, ids)?) } else { Ok(()) }
    };
    match command {
        Resource::Start(named) => {
            Switch::Stopped(false).set(&targets(&named.ids)?).and_then(|()| reach(Goal::Started, &named.ids))
        }
        Resource::Stop(named) if options.wait => {
            let ids = targets(&named.ids)?;
            Switch::Stopped(true).set(&ids).and_then(|()| Stop::Resources(&ids).complete())
        }
        Resource::Stop(named) => Switch::Stopped(true).set(&targets(&named.ids)?),
        Resource::Promote(named) => {
            target(&named.ids, "Master").and_then(|()| reach(Goal::Promoted, &named.ids))
        }
        Resource::Demote(named) => {
            target(&named.ids, "Slave").and_then(|()| reach(Goal::Demoted, &named.ids))
        }
        Resource::Manage(named) => Switch::Managed(true).set(&targets(&named.ids)?),
        Resource::Unmanage(named) => Switch::Managed(false).set(&targets(&named.ids)?),
        Resource::Restart(named) => restart(&targets(&named.ids)?, options),
        Resource::Maintenance { target, state } => set_maintenance(&target.id, cluster_cib::is_yes(state)),
        Resource::Move(relocation) => relocate(relocation, false, options.wait),
        Resource::Ban(relocation) => relocate(relocation, true, options.wait),
        Resource::Clear(target) => adjust([Adjustment::Move(target.id.clone(), None)]),
        Resource::Cleanup(scope) => clean_up(scope),
        Resource::Failcount(attribute) => fail_count(attribute),
        Resource::Param(attribute) => {
            check_spelling(attribute, options.force).and_then(|()| access(attribute, None))
        }
        Resource::Meta(attribute) => access(attribute, Some("--meta")),
        Resource::Utilization(attribute) => access(attribute, Some("--utilization")),
        Resource::Status { ids } if ids.is_empty() => delegate(crm_resource, ["--list".to_owned()]),
        Resource::Status { ids } => print_locations(&Snapshot::load()?, ids),
    }
}

/// The resources that `ids` name, with tags replaced by their resources.
fn untagged(cib: &Element, ids: &[String]) -> Result<Vec<String>, EditError> {
    let all: Vec<&Element> = cib.all("configuration").flat_map(Element::descendants).collect();
    let is_resource = |id: &&str| all.iter().any(|element| element.is_resource() && element.id() == *id);
    let mut resources: Vec<String> = Vec::new();
    for id in ids {
        let tag = all.iter().find(|element| element.name == "tag" && element.id() == id);
        let named: Vec<&str> = tag.map_or(vec![id], |tag| tag.children.iter().map(Element::id).collect());
        let count = resources.len();
        resources.extend(named.into_iter().filter(is_resource).map(str::to_owned));
        if resources.len() == count {
            return Err(EditError::NoResource(id.clone()));
        }
    }
    Ok(resources)
}

/// Like [`untagged`], with a clone in place of the resource that it clones: a stopped clone would keep that stopped.
fn targets(ids: &[String]) -> CommandResult<Vec<String>> {
    let cib = manager::query()?;
    let mut clones = cib.descendants();
    clones.retain(|element| ["clone", "master"].contains(&element.name.as_str()));
    let outermost = |id: String| {
        let clone = clones.iter().find(|clone| clone.children.iter().any(|inner| inner.id() == id));
        clone.map_or(id, |clone| clone.id().to_owned())
    };
    Ok(untagged(&cib, ids)?.into_iter().map(outermost).collect())
}

/// Stops resources, and restores the target roles that they and their members had.
fn restart(ids: &[String], options: Options) -> CommandResult {
    let snapshot = Snapshot::load()?;
    if active_primitives(&snapshot, ids).is_empty() {
        crate::tool::warn(&format!(
            "nothing of {} is running, and a restart starts only what was",
            ids.join(", ")
        ));
    }
    let roles = FormerRoles::read(&mut manager::query()?, ids)?;
    adjust(roles.stops()).map_err(|why| restarting::after_failed_stop(&why, "start", &ids.join(" ")))?;
    let stopped = Stop::Restart(ids)
        .complete()
        .map_err(|why| format!("{why}\nThe restart is incomplete, and the former target roles apply again"));
    let restore = || -> CommandResult<Option<String>> {
        let Restoration { adjustments, objection } = roles.restoration(&mut manager::query()?)?;
        adjust(adjustments).map(|()| objection)
    };
    let overruled = restore().map_err(|why| {
        format!(
            "{why}\nThe stop has taken effect; `crm resource start {}` completes the restart",
            ids.join(" ")
        )
    })?;
    overruled.map_or(stopped, Err)?;
    if options.wait { Goal::Started.complete(&awaited_resources(&snapshot, ids)) } else { Ok(()) }
}

/// What must run after a restart or a move. The command has had no effect if nothing does.
fn awaited_resources(before: &Snapshot, ids: &[String]) -> Vec<String> {
    let active = active_primitives(before, ids);
    if active.is_empty() { ids.to_vec() } else { active }
}

/// The primitives of `ids` that run. A restart or a move leaves the others stopped.
fn active_primitives(snapshot: &Snapshot, ids: &[String]) -> Vec<String> {
    let primitives = ids.iter().flat_map(|id| snapshot.configuration().primitives_of(id));
    primitives.map(|primitive| primitive.id.clone()).filter(|id| snapshot.is_running(id)).collect()
}

pub fn set_maintenance(id: &str, is_on: bool) -> CommandResult {
    Switch::Maintenance(is_on).set(&targets(&[id.to_owned()])?)
}

fn relocate(relocation: &Relocation, is_ban: bool, waits: bool) -> CommandResult {
    let id = &relocation.target.id;
    let snapshot = Snapshot::load()?;
    let mut node = None;
    let mut options = Vec::new();
    for word in &relocation.words {
        let is_node = snapshot.configuration().node(word).is_some();
        match word.as_str() {
            "force" if !is_node => options.push("--force".to_owned()),
            _ if !is_node && word.starts_with('P') => options.push(format!("--lifetime={word}")),
            _ if node.is_none() => node = Some(word),
            _ => {
                return Err(format!(
                    "unexpected word `{word}`: a lifetime such as PT10M, or `force`, is expected"
                )
                .into());
            }
        }
    }
    constrain(&snapshot, id, node, options, is_ban)?;
    if !waits {
        return Ok(());
    }
    let ids = std::slice::from_ref(id);
    let awaited = awaited_resources(&snapshot, ids);
    let promoted = promoted_nodes(&snapshot, id);
    let former = if promoted.is_empty() { nodes_of(&snapshot, id)? } else { promoted.clone() };
    match (node, former.first()) {
        (Some(node), _) if is_ban => Stop::ResourcesOn(ids, node).complete(),
        // A promotable clone already runs on the destination. What its move changes is the promoted role.
        (Some(node), _) if !promoted.is_empty() => Goal::PromotedOn(node).complete(&awaited),
        (Some(node), _) => Goal::On(node).complete(&awaited),
        (None, Some(node)) if promoted.len() == 1 => Goal::PromotedAwayFrom(node).complete(&awaited),
        (None, Some(node)) if former.len() == 1 => Goal::AwayFrom(node).complete(&awaited),
        (None, _) => Ok(()),
    }
}

fn promoted_nodes(snapshot: &Snapshot, id: &str) -> BTreeSet<String> {
    let primitives = snapshot.configuration().primitives_of(id);
    let instances = primitives.iter().flat_map(|primitive| snapshot.instances(&primitive.id));
    instances.filter(|own| own.role == Role::Promoted).flat_map(|own| own.running_on.clone()).collect()
}

/// Stores the constraint of a move or a ban. `options` are those of `crm_resource`.
fn constrain(
    snapshot: &Snapshot,
    id: &str,
    node: Option<&String>,
    mut options: Vec<String>,
    is_ban: bool,
) -> CommandResult {
    // An adjustment replaces all earlier ones. The bans of `crm resource ban`, which have a role, must survive a move.
    let is_banned = |element: &Element| {
        element.id().starts_with(&format!("cli-ban-{id}-on-")) && element.get("role").is_some()
    };
    // `crm_resource` knows which of a clone's nodes is meant, if any.
    let is_ambiguous = node.is_none() && nodes_of(snapshot, id)?.len() > 1;
    if is_ban
        || is_ambiguous
        || !options.is_empty()
        || snapshot.cib().descendants().into_iter().any(is_banned)
    {
        options.extend([if is_ban { "--ban" } else { "--move" }.to_owned(), format!("--resource={id}")]);
        return delegate(crm_resource, options.into_iter().chain(node.map(|node| format!("--node={node}"))));
    }
    let place = match node {
        Some(node) => Move::To(node.to_owned()),
        None => {
            let not_running = || format!("`{id}` is not running: name the destination node");
            Move::From(nodes_of(snapshot, id)?.pop_first().ok_or_else(not_running)?)
        }
    };
    adjust([Adjustment::Move(id.to_owned(), Some(place))])
}

fn clean_up(scope: &Scope) -> CommandResult {
    if manager::file().is_some() {
        return Err("a cleanup needs a running cluster, but the CIB is a file".into());
    }
    let [resource, node] =
        [&scope.resource, &scope.node].map(|word| word.clone().filter(|word| word != "force"));
    manager::call(&Request::CleanUp { resource, node })?;
    Ok(())
}

fn fail_count(attribute: &Attribute) -> CommandResult {
    let action: &str = match (attribute.access, attribute.new_value()?) {
        (Access::Show, _) => "--query",
        (_, None | Some("0")) => "--delete",
        (_, Some(_)) => return Err("setting a fail count to anything but 0 is unsupported".into()),
    };
    delegate(
        crm_failcount,
        [action.to_owned(), format!("--resource={}", attribute.owner), format!("--node={}", attribute.name)],
    )
}

fn check_spelling(parameter: &Attribute, is_forced: bool) -> CommandResult {
    if matches!(parameter.access, Access::Show) {
        return Ok(());
    }
    let before = manager::query()?;
    let mut after = before.clone();
    find_resource(&mut after, &parameter.owner)?.set_pair(
        "instance_attributes",
        &parameter.name,
        parameter.new_value()?,
    );
    spelling::check(&before, &after, is_forced)?.iter().for_each(|warning| eprintln!("WARNING: {warning}"));
    Ok(())
}

/// `kind` is the option of `crm_resource` that selects another set than the parameters.
fn access(attribute: &Attribute, kind: Option<&str>) -> CommandResult {
    let action = match attribute.access {
        Access::Show => "get",
        Access::Set => "set",
        Access::Delete => "delete",
    };
    let mut arguments =
        vec![format!("--resource={}", attribute.owner), format!("--{action}-parameter={}", attribute.name)];
    arguments.extend(attribute.new_value()?.map(|value| format!("--parameter-value={value}")));
    delegate(crm_resource, arguments.into_iter().chain(kind.map(str::to_owned)))
}

fn print_locations(snapshot: &Snapshot, ids: &[String]) -> CommandResult {
    for id in untagged(snapshot.cib(), ids)? {
        let nodes = nodes_of(snapshot, &id)?;
        if nodes.is_empty() {
            cli::print(format!("resource {id} is NOT running\n"));
        }
        let is_whole =
            snapshot.configuration().primitives_of(&id).iter().all(|own| snapshot.is_running(&own.id));
        let state = if is_whole { "running" } else { "partly running" };
        nodes.iter().for_each(|node| cli::print(format!("resource {id} is {state} on: {node}\n")));
        snapshot.warn_of_unconfirmed(&id);
    }
    Ok(())
}

/// The nodes on which any primitive of a resource runs.
fn nodes_of(snapshot: &Snapshot, id: &str) -> Result<BTreeSet<String>, EditError> {
    let primitives = snapshot.configuration().primitives_of(id);
    if primitives.is_empty() {
        return Err(EditError::NoResource(id.to_owned()));
    }
    let instances = primitives.iter().flat_map(|primitive| snapshot.instances(&primitive.id));
    Ok(instances.flat_map(|instance| instance.running_on.clone()).collect())
}
