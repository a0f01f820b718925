//! The faults that the cluster simulations inject.

use super::network::Network;
use super::{Workload, World};
use crate::world::{MS, S};

/// Picks a random machine, which may be the witness.
pub fn random_machine(world: &mut World<impl Workload>) -> usize {
    let count = world.machine_count();
    world.rng.below(count as u64) as usize
}

pub fn power_cut(world: &mut World<impl Workload>) {
    let at = random_machine(world);
    cut_power_of(world, at);
}

/// Cuts a machine's power, and boots it again after a random delay.
pub fn cut_power_of(world: &mut World<impl Workload>, at: usize) {
    world.power_off(at);
    let delay = world.rng.pick(&[10 * MS, S, 10 * S]);
    world.boot_after(delay, at);
}

/// Cuts the power of all machines, and boots each again after a random delay.
pub fn power_cut_all(world: &mut World<impl Workload>) {
    for at in 0..world.machine_count() {
        world.power_off(at);
        let delay = world.rng.within(0, 5 * S);
        world.boot_after(delay, at);
    }
}

/// Freezes a random machine, for less or more than a token timeout.
pub fn pause(world: &mut World<impl Workload>) {
    let at = random_machine(world);
    let token = world.token_ns();
    let ns = world.rng.within(token / 4, token * 4);
    world.pause(at, ns);
}

/// Splits the network into two random partitions.
pub fn partition(world: &mut World<impl Workload>) {
    let sides: Vec<bool> = (0..world.machine_count()).map(|_| world.rng.chance(50)).collect();
    world.trace(|| format!("the network is partitioned: {sides:?}"));
    world.change_network(|network| {
        for from in 0..sides.len() {
            (0..sides.len()).filter(|to| sides[from] != sides[*to]).for_each(|to| network.cut(from, to));
        }
    });
}

/// Drops all packets from, or all packets to, one random machine.
pub fn cut_one_way(world: &mut World<impl Workload>) {
    let at = random_machine(world);
    let leaves = world.rng.chance(50);
    let count = world.machine_count();
    world.trace(|| format!("nothing {} {at}", if leaves { "leaves" } else { "reaches" }));
    world.change_network(|network| {
        (0..count).for_each(|other| if leaves { network.cut(at, other) } else { network.cut(other, at) });
    });
}

/// Cuts the link between two random machines, which both still reach all others.
pub fn cut_one_link(world: &mut World<impl Workload>) {
    let a = random_machine(world);
    let b = random_machine(world);
    world.trace(|| format!("the link between {a} and {b} is cut"));
    world.change_network(|network| {
        network.cut(a, b);
        network.cut(b, a);
    });
}

/// Cuts all links of a machine.
pub fn isolate(world: &mut World<impl Workload>, at: usize) {
    let count = world.machine_count();
    world.trace(|| format!("{at} is cut off"));
    world.change_network(|network| {
        for other in (0..count).filter(|other| *other != at) {
            network.cut(at, other);
            network.cut(other, at);
        }
    });
}

/// Makes the whole network drop 5, 30 or 60 percent of its packets.
pub fn packet_loss(world: &mut World<impl Workload>) {
    let percent = world.rng.pick(&[5, 30, 60]);
    world.change_network(|network| network.loss_percent = percent);
    world.trace(|| format!("{percent} % packet loss"));
}

pub fn heal_network(world: &mut World<impl Workload>) {
    world.trace(|| "the network is healed".into());
    world.change_network(Network::heal);
}
