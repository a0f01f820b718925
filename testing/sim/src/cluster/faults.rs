//! The faults that the cluster simulations inject.

use cluster_engine::Event;

use super::load::Workload;
use super::world::{World, WorldEvent};
use crate::world::{MS, S};

/// Picks a random machine, which may be the witness.
pub fn random_machine<L: Workload>(world: &mut World<L>) -> usize {
    world.rng.below(world.machines.len() as u64) as usize
}

/// Restarts a random machine after a random delay. Sometimes the node leaves cleanly first.
pub fn restart<L: Workload>(world: &mut World<L>) {
    let at = random_machine(world);
    if world.rng.chance(20) {
        world.trace(|| format!("{at} leaves"));
        world.drive_node(at, Event::Leave);
    }
    cut(world, at);
}

/// Cuts a random machine's power, and boots it again after a random delay.
pub fn power_cut<L: Workload>(world: &mut World<L>) {
    let at = random_machine(world);
    cut(world, at);
}

fn cut<L: Workload>(world: &mut World<L>, at: usize) {
    world.power_off(at);
    let delay = world.rng.pick(&[10 * MS, S, 10 * S]);
    world.schedule(delay, WorldEvent::Boots { at });
}

/// Cuts the power of all machines, and boots each again after a random delay.
pub fn power_cut_all<L: Workload>(world: &mut World<L>) {
    for at in 0..world.machines.len() {
        world.power_off(at);
        let delay = world.rng.within(0, 5 * S);
        world.schedule(delay, WorldEvent::Boots { at });
    }
}

/// Freezes a random machine, for less or more than a token timeout.
pub fn pause<L: Workload>(world: &mut World<L>) {
    let at = random_machine(world);
    let token = world.config.token.as_nanos() as u64;
    let ns = world.rng.within(token / 4, token * 4);
    world.pause(at, ns);
}

/// Splits the network into two random partitions.
pub fn partition<L: Workload>(world: &mut World<L>) {
    let sides: Vec<bool> = world.machines.iter().map(|_| world.rng.chance(50)).collect();
    world.trace(|| format!("the network is partitioned: {sides:?}"));
    for from in 0..sides.len() {
        for to in (0..sides.len()).filter(|to| sides[from] != sides[*to]) {
            world.network.cut(from, to);
        }
    }
}

/// Drops all packets from, or all packets to, one random machine.
pub fn cut_one_way<L: Workload>(world: &mut World<L>) {
    let (at, leaves) = (random_machine(world), world.rng.chance(50));
    world.trace(|| format!("nothing {} {at}", if leaves { "leaves" } else { "reaches" }));
    for other in 0..world.machines.len() {
        let (from, to) = if leaves { (at, other) } else { (other, at) };
        world.network.cut(from, to);
    }
}

/// Cuts the link between two random machines, which both still reach all others.
pub fn cut_one_link<L: Workload>(world: &mut World<L>) {
    let (a, b) = (random_machine(world), random_machine(world));
    world.trace(|| format!("the link between {a} and {b} is cut"));
    world.network.cut(a, b);
    world.network.cut(b, a);
}

/// Makes the whole network drop 5, 30 or 60 percent of its packets.
pub fn packet_loss<L: Workload>(world: &mut World<L>) {
    world.network.loss_percent = world.rng.pick(&[5, 30, 60]);
    let percent = world.network.loss_percent;
    world.trace(|| format!("{percent} % packet loss"));
}
