//! Runs in which the machines' settings, or the votes that count, change while faults occur.

use std::time::Duration;

use cluster_engine::{Config, Event};
use cluster_format::TieBreaker;

use super::faults::{cut_one_link, cut_one_way, packet_loss, partition, pause, random_machine};
use super::scenario::{self, STEPS, Step};
use super::world::{World, WorldEvent};
use crate::world::S;

const NETWORK_FAULTS: [Step; 5] = [pause, partition, cut_one_way, cut_one_link, packet_loss];

/// A restarted node has forgotten the other nodes' rules. It is then for start-up fencing, which is not part of the
/// protocol, to keep two quorums apart. So only runs in which the rules stay have restarts.
pub fn run(world: &mut World<()>) {
    // A witness disk gives no vote while the settings differ from its own.
    world.disk = None;
    let has_witness = world.config.rule.witness_votes > 0;
    let tie_breaker = world.rng.pick(&[None, Some(TieBreaker::Lowest), Some(TieBreaker::Highest)]);
    world.config.rule.tie_breaker = tie_breaker.filter(|_| !has_witness);
    let kind = world.rng.below(3);
    if kind == 0 {
        return scenario::run(world, &[&STEPS[..], &[change_token as Step; 6]].concat());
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

fn isolate(world: &mut World<()>) {
    let at = random_machine(world);
    world.trace(|| format!("{at} is cut off"));
    for other in 0..world.machines.len() {
        world.network.cut(at, other);
        world.network.cut(other, at);
    }
}

/// Edits one machine's settings. A node reloads them, and a witness takes them up when it restarts.
fn change(world: &mut World<()>, edit: impl FnOnce(&mut Config)) {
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
fn change_token(world: &mut World<()>) {
    let token = (world.config.token / world.rng.pick(&[1, 2, 5])).max(Duration::from_millis(300));
    change(world, |config| (config.token, config.heartbeat_interval) = (token, token / 10));
}

fn change_votes(world: &mut World<()>) {
    let (node, votes) = (world.rng.within(1, world.machines.len() as u64) as u32, world.rng.pick(&[1, 2, 9]));
    change(world, |config| _ = config.rule.votes.insert(node, votes));
}
