//! The faults that the cluster simulations inject.

use super::network::Network;
use crate::rng::Rng;
use crate::world::{MS, S};

/// Machines and the network between them. The first machine is the witness's.
pub trait Faulty {
    fn rng(&mut self) -> &mut Rng;

    fn machine_count(&self) -> usize;

    fn token_ns(&self) -> u64;

    /// Prints a line with the simulation time, if tracing is on.
    fn trace(&self, what: impl FnOnce() -> String);

    fn change_network(&mut self, change: impl FnOnce(&mut Network));

    fn power_off(&mut self, at: usize);

    fn boot_after(&mut self, in_ns: u64, at: usize);

    /// Freezes a machine. Its clock keeps running.
    fn pause(&mut self, at: usize, ns: u64);
}

/// Picks a random machine, which may be the witness.
pub fn random_machine(world: &mut impl Faulty) -> usize {
    let count = world.machine_count();
    world.rng().below(count as u64) as usize
}

pub fn power_cut(world: &mut impl Faulty) {
    let at = random_machine(world);
    cut_power_of(world, at);
}

/// Cuts a machine's power, and boots it again after a random delay.
pub fn cut_power_of(world: &mut impl Faulty, at: usize) {
    world.power_off(at);
    let delay = world.rng().pick(&[10 * MS, S, 10 * S]);
    world.boot_after(delay, at);
}

/// Cuts the power of all machines, and boots each again after a random delay.
pub fn power_cut_all(world: &mut impl Faulty) {
    for at in 0..world.machine_count() {
        world.power_off(at);
        let delay = world.rng().within(0, 5 * S);
        world.boot_after(delay, at);
    }
}

/// Freezes a random machine, for less or more than a token timeout.
pub fn pause(world: &mut impl Faulty) {
    let at = random_machine(world);
    let token = world.token_ns();
    let ns = world.rng().within(token / 4, token * 4);
    world.pause(at, ns);
}

/// Splits the network into two random partitions.
pub fn partition(world: &mut impl Faulty) {
    let sides: Vec<bool> = (0..world.machine_count()).map(|_| world.rng().chance(50)).collect();
    world.trace(|| format!("the network is partitioned: {sides:?}"));
    world.change_network(|network| {
        for from in 0..sides.len() {
            (0..sides.len()).filter(|to| sides[from] != sides[*to]).for_each(|to| network.cut(from, to));
        }
    });
}

/// Drops all packets from, or all packets to, one random machine.
pub fn cut_one_way(world: &mut impl Faulty) {
    let at = random_machine(world);
    let leaves = world.rng().chance(50);
    let count = world.machine_count();
    world.trace(|| format!("nothing {} {at}", if leaves { "leaves" } else { "reaches" }));
    world.change_network(|network| {
        (0..count).for_each(|other| if leaves { network.cut(at, other) } else { network.cut(other, at) });
    });
}

/// Cuts the link between two random machines, which both still reach all others.
pub fn cut_one_link(world: &mut impl Faulty) {
    let a = random_machine(world);
    let b = random_machine(world);
    world.trace(|| format!("the link between {a} and {b} is cut"));
    world.change_network(|network| {
        network.cut(a, b);
        network.cut(b, a);
    });
}

/// Makes the whole network drop 5, 30 or 60 percent of its packets.
pub fn packet_loss(world: &mut impl Faulty) {
    let percent = world.rng().pick(&[5, 30, 60]);
    world.change_network(|network| network.loss_percent = percent);
    world.trace(|| format!("{percent} % packet loss"));
}

pub fn heal_network(world: &mut impl Faulty) {
    world.trace(|| "the network is healed".into());
    world.change_network(Network::heal);
}
