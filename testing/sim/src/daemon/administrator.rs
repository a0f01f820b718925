//! Waits for the resources to run, and does what `lockstep status` advises if they do not.

use cluster_api::{fencing, membership};
use cluster_cib::{Element, crm};
use cluster_manager_api::Request;
use cluster_node::Daemon;
use conf::Sources;
use observe::{Condition, Severity};

use super::{World, others};
use crate::hosts::faults::heal_network;
use crate::hosts::requests::{manager_status, tell, tell_membership};
use crate::hosts::{Layout, WITNESS_AT, node_name};
use crate::world::{MS, S};

/// With the tokens, this covers an exclusion, a watchdog, a slow fence device, and a mount that times out.
const RECOVERY_NS: u64 = 70 * S;
const RECOVERY_TOKENS: u64 = 20;

/// How long an administrator watches before following advice.
const PATIENCE_NS: u64 = 20 * S;

const ADVICE_ROUNDS: usize = 3;

const POLL_NS: u64 = 250 * MS;

fn bound(world: &World) -> u64 {
    RECOVERY_NS + RECOVERY_TOKENS * world.token_ns()
}

/// Runs until all resources work. Returns what still does not after `ns`.
fn await_service(world: &mut World, nodes: &[usize], ns: u64) -> Option<String> {
    let since = world.time();
    let end = world.time() + ns;
    let locks_since = world.workload.plan.has_lock_users.then_some(since);
    loop {
        let nodes = Vec::from_iter(nodes.iter().copied().filter(|at| !world.kept_off.contains(at)));
        let outage = world.workload.services.outage(&world.rack, &nodes, locks_since)?;
        if world.time() >= end || world.fault.is_some() {
            return Some(outage);
        }
        world.run_for(POLL_NS);
    }
}

/// Fails the run unless all resources soon work, with the clones on each of `nodes`. Unless that must happen by itself, the advice
/// of the node `adviser` is followed.
pub fn expect_service(world: &mut World, nodes: &[usize], adviser: Option<usize>) {
    let patience = adviser.map_or(bound(world), |_| PATIENCE_NS + 5 * world.token_ns());
    let mut outage = await_service(world, nodes, patience);
    let mut followed = Vec::new();
    for at in std::iter::repeat_n(adviser, ADVICE_ROUNDS).flatten() {
        if outage.is_some() && world.fault.is_none() {
            // A node that is sick without the others noticing says so itself.
            let mut advisers = std::iter::once(at).chain(others(world, at));
            advisers.any(|at| follow_advice(world, at, &mut followed));
            outage = await_service(world, nodes, bound(world));
        }
    }
    if let Some(outage) = outage {
        let when = if adviser.is_some() { "after the advised commands" } else { "without an administrator" };
        fail(world, format!("{when}, {outage}"));
    }
}

/// Adds each node's conditions.
pub fn fail(world: &mut World, mut why: String) {
    for at in world.layout.nodes.clone() {
        if world.pause_left(at).is_none() {
            for (name, Condition { code, reason, .. }) in conditions(world, at) {
                why += &format!("\n  {at}: {name} {code}: {reason}");
            }
        }
    }
    world.fault.get_or_insert(why);
}

/// Each with the name of its subject.
fn conditions(world: &mut World, at: usize) -> Vec<(String, Condition)> {
    let subjects = world.ask(at, Daemon::report).unwrap_or_default().into_iter();
    subjects
        .flat_map(|subject| subject.conditions.into_iter().map(move |own| (subject.name.clone(), own)))
        .collect()
}

fn machine_named(name: &str) -> usize {
    name.trim_start_matches('n').parse().expect("the advice names a node")
}

/// Runs the commands of the first condition that names any which changes something, unless they have been `followed`.
/// Returns whether there was one.
fn follow_advice(world: &mut World, at: usize, followed: &mut Vec<String>) -> bool {
    let mut all = conditions(world, at);
    all.retain(|(_, condition)| !followed.contains(&condition.action));
    all.sort_by_key(|(_, condition)| std::cmp::Reverse(condition.severity));
    for (name, Condition { code, item, action, .. }) in all {
        let mut has_acted = false;
        for command in action.split('`').skip(1).step_by(2) {
            let words = Vec::from_iter(command.split(' '));
            let announce =
                |world: &World| world.trace(|| format!("for {code}, the administrator runs `{command}`"));
            match words[..] {
                ["lockstep", "cluster", "confirm-off", ref nodes @ ..] => {
                    announce(world);
                    confirm_off(world, at, &Vec::from_iter(nodes.iter().copied().map(machine_named)));
                }
                ["corosync-quorumtool", "-e", votes] => {
                    announce(world);
                    let request =
                        membership::Request::ExpectVotes(votes.parse().expect("the advice names a number"));
                    tell_membership(world, at, request);
                }
                ["crm", "resource", "cleanup", ..] => {
                    announce(world);
                    if code == "resource-blocked" {
                        world.workload.services.stop_by_hand(&name, machine_named(&item));
                    }
                    tell(world, at, Request::CleanUp { resource: Some(name.clone()), node: None });
                }
                ["systemctl", "restart", "corosync"] if code == "cluster-node-unconnected" => {
                    announce(world);
                    let sick = machine_named(&item);
                    stop_daemon(world, sick);
                    world.boot_after(0, sick);
                }
                _ => continue,
            }
            has_acted = true;
        }
        if has_acted {
            followed.push(action);
            return true;
        }
    }
    false
}

/// An honest administrator turns the nodes off first.
pub fn confirm_off(world: &mut World, at: usize, nodes: &[usize]) {
    for &node in nodes {
        world.kept_off.push(node);
        world.power_off(node);
    }
    nodes.iter().for_each(|node| _ = tell_membership(world, at, membership::Request::Fenced(*node as u32)));
    world.run_for(POLL_NS);
}

/// Like `crm configure`. The change must be accepted.
pub fn configure(world: &mut World, at: usize, statement: &str) {
    world.trace(|| format!("crm configure {statement}"));
    let Some(status) = manager_status(world, at) else {
        return fail(world, format!("{at} gives no status"));
    };
    let mut cib = Element::parse(&status.cib).expect("the CIB is valid");
    let mut sources = Sources::new();
    let file = sources.add("change".as_ref(), statement.to_owned()).expect("the text is small");
    crm::update(&mut cib, crm::read(&sources, file).expect("the syntax is right")).expect("ids are unique");
    let epoch = cib.get("epoch").and_then(|epoch| epoch.parse().ok()).unwrap_or_default();
    if let Some(why) = tell(world, at, Request::Configure { epoch, cib: cib.to_string() }) {
        fail(world, format!("`{statement}` is refused: {why}"));
    }
}

/// Like `systemctl stop corosync`, which must end.
pub fn stop_daemon(world: &mut World, at: usize) {
    world.trace(|| format!("the daemon of {at} is told to stop"));
    if world.rack.spawn_in_daemon(at, Daemon::leave)
        && !world.run_until(3 * bound(world), |world| !world.has_daemon(at))
    {
        fail(world, format!("the daemon of {at} does not stop"));
    }
}

/// Copies the cluster's configuration to all machines.
pub fn distribute(world: &mut World, layout: Layout) {
    world.trace(|| format!("all machines get {layout:?}"));
    (0..world.machine_count()).for_each(|at| world.install(at, &layout));
    world.layout = layout;
}

pub fn restart_witness(world: &mut World) {
    world.kill(WITNESS_AT);
    world.boot_after(0, WITNESS_AT);
}

/// Ends all faults and starts all nodes. With no command but `crm resource cleanup`, all must then become healthy.
pub fn restore(world: &mut World) {
    world.trace(|| "all faults have ended".into());
    world.workload.services.protect(&[], false);
    heal_network(world);
    world.set_filters(Vec::new());
    world.rack.power_switch.with(|switch| switch.failure_percent = 0);
    world.rack.quorum_disk_stall_ns.with(|stall| *stall = 0);
    world.kept_off.clear();
    let nodes = world.layout.nodes.clone();
    let end = world.time() + 2 * bound(world);
    while world.fault.is_none() {
        for at in 0..world.machine_count() {
            world.rack.machine(at, |machine| machine.disk_fault = None);
            world.boot_after(0, at);
        }
        world.run_for(world.token_ns() + S);
        let outage = await_service(world, &nodes, 3 * S);
        let fencing = is_fencing(world).then(|| "a node is still being fenced".to_owned());
        let Some(trouble) = clean_up(world).or(outage).or(fencing) else { return };
        if world.time() > end {
            fail(world, format!("all faults have ended, but {trouble}"));
        }
    }
}

fn is_fencing(world: &mut World) -> bool {
    let history = || membership::Request::Fencing(fencing::Request::History { is_refreshed: false });
    let nodes = world.layout.nodes.clone();
    let has_pending = |at| match world.ask(at, move |daemon| daemon.handle_membership_request(history())) {
        Some(membership::Reply::Fencing(fencing::Reply::History(events))) => {
            events.iter().any(|event| event.state == fencing::EventState::Pending)
        }
        _ => false,
    };
    nodes.into_iter().any(has_pending) || world.rack.is_fencing()
}

/// Cleans up the failures of resources. Returns a condition that some node has, if any.
fn clean_up(world: &mut World) -> Option<String> {
    let mut trouble = None;
    for at in world.layout.nodes.clone() {
        if !world.has_daemon(at) {
            return Some(format!("{} has no daemon", node_name(at)));
        }
        for (name, Condition { code, item, severity, .. }) in conditions(world, at) {
            if item == node_name(at) && ["resource-failed", "resource-blocked"].contains(&code.as_str()) {
                if code == "resource-blocked" {
                    world.workload.services.stop_by_hand(&name, at);
                }
                tell(world, at, Request::CleanUp { resource: Some(name), node: Some(item) });
            }
            if severity > Severity::Info && code != "cluster-link-down" {
                trouble = Some(format!("{at} reports {code}"));
            }
        }
    }
    trouble
}
