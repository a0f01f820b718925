//! One seeded run: the cluster boots, suffers random faults, and must converge once they end.

use cluster_engine::Event;

use super::faults::{
    Faulty, cut_one_link, cut_one_way, cut_power_of, heal_network, packet_loss, partition, pause,
    power_cut_all, random_machine,
};
use super::world::{World, WorldEvent, format_view};
use crate::world::S;

/// A function that injects one fault into the simulated cluster.
pub type Step = fn(&mut World);

pub const STEPS: [Step; 10] = [
    restart,
    restart,
    power_cut_all,
    pause,
    pause,
    partition,
    partition,
    cut_one_way,
    cut_one_link,
    packet_loss,
];

/// Restarts a random machine after a random delay. Sometimes the node leaves cleanly first.
fn restart(world: &mut World) {
    let at = random_machine(world);
    if world.rng.chance(20) {
        world.trace(|| format!("{at} leaves"));
        world.drive_node(at, Event::Leave);
    }
    cut_power_of(world, at);
}

/// Boots the simulated cluster and injects random faults to test membership. Any invariant violation is left
/// in `world.fault`.
pub fn run(world: &mut World, steps: &[Step]) {
    for at in 0..world.machines.len() {
        let delay = if world.rng.chance(70) { 0 } else { world.rng.within(0, 10 * S) };
        world.schedule(delay, WorldEvent::Boots { at });
    }
    world.run_for(2 * S);
    for _ in 0..world.rng.within(2, 12) {
        let step = world.rng.pick(steps);
        step(world);
        let token = world.config.token.as_nanos() as u64;
        let pause = world.rng.within(0, 4 * token);
        world.run_for(pause);
        if world.rng.chance(40) {
            heal_network(world);
        }
        if world.rng.chance(30) {
            let at = world.rng.below(world.machines.len() as u64) as usize;
            world.schedule(0, WorldEvent::Boots { at });
        }
    }
    if world.fault.is_none() {
        settle(world);
    }
}

/// How many token timeouts the simulated cluster may take to converge after all faults have ended. Two nodes
/// that gave up on each other retry after about ten.
pub const SETTLE_TOKENS: u64 = 20;

/// Ends all faults: heals the network, disables fencing and boots all machines. Frozen machines resume by
/// themselves.
fn heal_all(world: &mut World) {
    world.trace(|| "all faults have ended".into());
    world.network.heal();
    world.fencing_ns = None;
    for at in 0..world.machines.len() {
        world.schedule(0, WorldEvent::Boots { at });
    }
}

/// Ends all simulated faults, then checks that all nodes reach one membership view with write leases and stay
/// in it.
pub fn settle(world: &mut World) {
    heal_all(world);
    let token = world.config.token.as_nanos() as u64;
    for _ in 0..SETTLE_TOKENS {
        world.run_for(token);
        if unsettled(world).is_none() {
            break;
        }
    }
    let unsettled_at_first = unsettled(world);
    world.run_for(3 * token);
    let why = unsettled_at_first
        .or_else(|| unsettled(world).map(|why| format!("the cluster is not stable: {why}")));
    world.fault = world.fault.take().or(why.map(|why| format!("all faults have ended, but {why}")));
}

/// Describes why the simulated cluster has not converged. Returns `None` if all nodes are members of the same
/// membership view and may write in it.
fn unsettled(world: &World) -> Option<String> {
    let nodes = || world.nodes().map(|at| &world.machines[at]);
    let views: Vec<_> = nodes().filter_map(|machine| machine.node()).map(|node| node.view()).collect();
    let is_whole = views.len() == world.nodes().len()
        && views.iter().all(|view| *view == views[0] && view.members.len() == views.len());
    if !is_whole {
        return Some(format!(
            "the views are {}",
            views.into_iter().map(format_view).collect::<Vec<_>>().join(", ")
        ));
    }
    let may_not = world.nodes().find(|at| world.machines[*at].writes_in() != Some(views[0]));
    may_not.map(|at| format!("{at} may not write"))
}
