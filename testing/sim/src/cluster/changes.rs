//! Runs in which the machines' settings, the votes that count or the daemons change while faults occur.

use std::time::Duration;

use cluster_engine::{Config, Event, Membership};
use cluster_format::{TieBreaker, WITNESS};

use super::faults::Faulty;
use super::faults::{cut_one_link, cut_one_way, packet_loss, partition, pause, power_cut, random_machine};
use super::node::Daemon;
use super::scenario::{self, STEPS, Step};
use super::world::{World, WorldEvent};
use crate::world::S;

const NETWORK_FAULTS: [Step; 5] = [pause, partition, cut_one_way, cut_one_link, packet_loss];

/// A restarted node has forgotten the other nodes' rules. It is then for start-up fencing, which is not part of the
/// protocol, to keep two quorums apart. So only runs in which the rules stay have restarts.
pub fn run(world: &mut World) {
    // A witness disk gives no vote while the settings differ from its own.
    world.disk = None;
    let has_witness = world.config.rule.witness_votes > 0;
    let tie_breaker = world.rng.pick(&[None, Some(TieBreaker::Lowest), Some(TieBreaker::Highest)]);
    world.config.rule.tie_breaker = tie_breaker.filter(|_| !has_witness);
    let kind = world.rng.below(3);
    if kind == 0 {
        scenario::run(world, &[&STEPS[..], &[change_token as Step; 4], &[upgrade as Step; 4]].concat());
        return lose_nodes(world);
    }
    world.fencing_ns = None;
    if kind == 1 && !has_witness && !world.config.rule.is_pair() {
        world.config.standing_window = Some(world.config.token * world.rng.pick(&[0, 1, 3]));
        return scenario::run(world, &[&NETWORK_FAULTS[..], &[isolate as Step; 5]].concat());
    }
    (0..world.machines.len()).for_each(|at| world.schedule(0, WorldEvent::Boots { at }));
    world.run_for(15 * S);
    scenario::run(
        world,
        &[&NETWORK_FAULTS[..], &[change_token, change_votes, change_votes, change_votes]].concat(),
    );
}

/// Replaces a daemon by its successor, which takes up to three tokens to start.
fn upgrade(world: &mut World) {
    let at = random_machine(world);
    let token = world.config.token.as_nanos() as u64;
    world.run_for(world.pause_left(at).unwrap_or_default());
    world.drive_node(at, Event::Pause(true));
    world.run_for(token / 2);
    let machine = &world.machines[at];
    let Some(checkpoint) = machine.node().and_then(|node| node.checkpoint(machine.now())) else {
        return world.drive_node(at, Event::Pause(false));
    };
    let gap = world.rng.within(1, 3 * token);
    world.pause(at, gap + 1);
    if world.rng.chance(30) {
        power_cut(world);
    }
    world.run_for(gap);
    world.trace(|| format!("{at} is upgraded"));
    let machine = &mut world.machines[at];
    if machine.node().is_some_and(|node| node.me() == checkpoint.own.from) {
        let config = machine.config.as_ref().unwrap_or(&world.config).clone();
        machine.daemon = Daemon::Node(Box::new(Membership::resume(config, machine.now(), checkpoint)));
        world.drive_node(at, Event::Timeout);
    }
}

/// Turns some nodes off for good, and perhaps restarts the rest. Those must get a write lease if they are a quorum, and
/// otherwise after the administrator's confirmation. Then all come back.
fn lose_nodes(world: &mut World) {
    if world.fault.is_some() {
        return;
    }
    // Machines that were fenced may have a boot pending.
    world.run_for(20 * S);
    let token = world.config.token.as_nanos() as u64;
    let restarts = world.rng.chance(50);
    let survivors: Vec<usize> = world.nodes().filter(|_| world.rng.chance(60)).collect();
    let Some(&first) = survivors.first() else { return };
    world.nodes().filter(|at| restarts || !survivors.contains(at)).for_each(|at| world.power_off(at));
    survivors.iter().for_each(|&at| world.schedule(0, WorldEvent::Boots { at }));
    let all_write = |world: &mut World| {
        (0..scenario::SETTLE_TOKENS / 4).any(|_| {
            world.run_for(4 * token);
            survivors.iter().all(|at| {
                world.machines[*at].writes_in().is_some_and(|view| view.members.len() == survivors.len())
            })
        })
    };
    let waits = restarts && world.config.waits_for_all && survivors.len() < world.nodes().len();
    let is_quorum =
        !waits && world.config.rule.is_quorum(survivors.iter().map(|at| *at as u32).chain([WITNESS]));
    if !is_quorum {
        world.run_for(4 * token);
        world.trace(|| format!("{first} is told that the others are off"));
        world.drive_node(first, Event::OthersOff);
    }
    if !all_write(world) {
        world.fault.get_or_insert(format!(
            "{survivors:?} are healthy and the others are off, but they may not write"
        ));
    }
    if world.fault.is_none() {
        scenario::settle(world);
    }
}

fn isolate(world: &mut World) {
    let at = random_machine(world);
    world.trace(|| format!("{at} is cut off"));
    for other in 0..world.machines.len() {
        world.network.cut(at, other);
        world.network.cut(other, at);
    }
}

/// Edits one machine's settings. A node reloads them, and a witness takes them up when it restarts.
fn change(world: &mut World, edit: impl FnOnce(&mut Config)) {
    let at = random_machine(world);
    let machine = &mut world.machines[at];
    let config = machine.config.get_or_insert_with(|| world.config.clone());
    edit(config);
    machine.saved_token = machine.saved_token.max(config.token);
    let config = config.clone();
    world.trace(|| format!("{at} now has {:?}", config.terms()));
    if world.pause_left(at).is_none() {
        world.drive_node(at, Event::Reconfigure(config));
    }
}

/// The run's timing follows the first token, so none is longer.
fn change_token(world: &mut World) {
    let token = (world.config.token / world.rng.pick(&[1, 2, 5])).max(Duration::from_millis(300));
    change(world, |config| (config.token, config.heartbeat_interval) = (token, token / 10));
}

fn change_votes(world: &mut World) {
    let node = world.rng.within(1, world.machines.len() as u64) as u32;
    let votes = world.rng.pick(&[1, 2, 9]);
    change(world, |config| _ = config.rule.votes.insert(node, votes));
}
