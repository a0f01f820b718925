//! The course of a run: random faults and changes, then a repair, and the final checks.

use cluster_cib::Element;
use cluster_manager_api::{Condition, Level, Request, Status};
use cluster_node::Daemon;

use super::World;
use super::instances::Instances;
use super::site::{FENCE_DEVICE, Site};
use crate::hosts::faults::{cut_power_of, heal_network, isolate};
use crate::hosts::requests::{manager_status, tell};
use crate::hosts::{CLUSTER_PORT, cib_of};
use crate::world::{MS, S};

const STEPS: u64 = 8;

/// A transition that takes longer than this after the last fault counts as endless.
const SETTLE_S_MAX: u64 = 120;

/// Longer than any monitor's interval.
const IDLE_S: u64 = 4;

const ACTIONS: [&str; 8] =
    ["start", "start", "stop", "promote", "demote", "migrate_to", "migrate_from", "monitor"];

pub fn run(world: &mut World) {
    world.trace(|| world.workload.site.text());
    await_status(world, 1, |_| true);
    for _ in 0..STEPS {
        // Short pauses let a step interrupt the previous one's transition.
        let longest_ns = world.rng.pick(&[300 * MS, 4 * S]);
        let pause_ns = world.rng.within(MS, longest_ns);
        world.run_for(pause_ns);
        step(world);
    }
    world.trace(|| "repair".to_owned());
    change_instances(world, Instances::end_failures);
    settle(world);
    let mut site = world.workload.site.clone();
    site.restore();
    let at = world.random_node();
    if !configure(world, at, site) {
        world.fault.get_or_insert("the healthy cluster refuses its configuration".to_owned());
    }
    settle(world);
    clean_up(world, at);
    if let Some(status) = settle(world)
        && let Err(why) = check_final_state(world, &status)
    {
        world.fault.get_or_insert(why);
    }
}

fn change_instances<T>(world: &World, change: impl FnOnce(&mut Instances) -> T) -> T {
    world.workload.agents.instances.with(change)
}

fn step(world: &mut World) {
    let at = world.random_node();
    // One node at a time is lost, so that the others keep their quorum.
    let is_whole = whole_status(world).is_some();
    match world.rng.below(14) {
        0 | 1 => {
            let action = world.rng.pick(&ACTIONS);
            world.trace(|| format!("the next {action} will fail"));
            change_instances(world, |instances| instances.doom(action));
        }
        2 | 3 => {
            let choice = world.rng.next();
            let broken = change_instances(world, |instances| instances.break_instance(choice));
            world.trace(|| format!("{broken:?} breaks"));
        }
        4 if is_whole => cut_power_of(world, at),
        5 | 6 if is_whole => {
            isolate(world, at);
            // The node returns unfenced if the fencing takes longer.
            let outage_ns = world.token_ns() + world.rng.within(0, 4 * S);
            world.run_for(outage_ns);
            heal_network(world);
        }
        7 => world.sever(at, CLUSTER_PORT),
        8 if is_whole => {
            world.trace(|| format!("the daemon of {at} is told to stop"));
            world.rack.spawn_in_daemon(at, Daemon::leave);
            world.boot_after(7 * S, at);
        }
        9 => clean_up(world, at),
        _ => {
            let mut site = world.workload.site.clone();
            let change = site.change(&mut world.rng);
            world.trace(|| change);
            configure(world, at, site);
        }
    }
}

fn clean_up(world: &mut World, at: usize) {
    world.trace(|| "cleanup".to_owned());
    tell(world, at, Request::CleanUp { resource: None, node: None });
}

/// Replaces the configuration. Returns false if that is refused.
fn configure(world: &mut World, at: usize, site: Site) -> bool {
    let Some(status) = manager_status(world, at) else { return false };
    // A node has no CIB while it joins.
    let Ok(stored) = Element::parse(&status.cib) else { return false };
    let epoch = stored.get("epoch").and_then(|epoch| epoch.parse().ok()).unwrap_or_default();
    let is_accepted =
        tell(world, at, Request::Configure { epoch, cib: cib_of(site.text()).to_string() }).is_none();
    if is_accepted {
        world.workload.site = site;
    }
    is_accepted
}

/// The first node's status, if all nodes are members and none is leaving.
fn whole_status(world: &mut World) -> Option<Box<Status>> {
    let nodes = &world.layout.nodes;
    if world.rack.is_fencing() || !nodes.iter().all(|at| world.has_daemon(*at)) {
        return None;
    }
    let status = manager_status(world, nodes[0])?;
    let has_all = status.reports.len() == world.layout.nodes.len();
    (has_all && status.has_quorum && status.leaving.is_empty()).then_some(status)
}

/// Starts the daemons, and waits until all nodes are members and `holds` has been true for some `seconds`.
fn await_status(world: &mut World, seconds: u64, holds: fn(&Status) -> bool) -> Option<Box<Status>> {
    let mut held_s = 0;
    for _ in 0..SETTLE_S_MAX {
        world.boot_after_fencing(&Vec::from_iter(0..world.machine_count()));
        world.run_for(S);
        match whole_status(world) {
            Some(status) if holds(&status) && held_s + 1 == seconds => return Some(status),
            Some(status) if holds(&status) => held_s += 1,
            _ => held_s = 0,
        }
    }
    world.fault.get_or_insert(format!("the transition has not ended {SETTLE_S_MAX} s after the last fault"));
    None
}

fn settle(world: &mut World) -> Option<Box<Status>> {
    await_status(world, IDLE_S, |status| !status.is_in_transition)
}

fn check_final_state(world: &World, status: &Status) -> Result<(), String> {
    let is_active = |id: &str| change_instances(world, |all| !all.nodes(id, Level::Started).is_empty());
    let configuration = world.workload.site.configuration();
    for (name, report) in &status.reports {
        for (id, instance) in report.iter().filter(|(id, _)| *id != FENCE_DEVICE) {
            let real = change_instances(world, |instances| instances.level(name, id));
            if instance.condition == Condition::Good && instance.level != real {
                return Err(format!("{name} reports {id} as {:?}, but it is {real:?}", instance.level));
            }
        }
    }
    for id in configuration.primitives().map(|primitive| &primitive.id) {
        if id != FENCE_DEVICE && !is_active(id) && !status.obstacles.contains_key(id) {
            return Err(format!("{id} does not run, and no reason is given"));
        }
    }
    if configuration.primitive("extra").is_none() && is_active("extra") {
        return Err("a deleted primitive is still active".to_owned());
    }
    Ok(())
}
