//! One seeded run: nodes mount the file system, suffer random faults, and must all unmount cleanly once the
//! faults end.

use super::World;
use super::stack::Event;
use crate::cluster::faults::{
    cut_one_link, cut_one_way, packet_loss, partition, pause, power_cut, power_cut_all, random_machine,
};
use crate::cluster::scenario::heal_all;
use crate::cluster::world::WorldEvent;
use crate::world::{MS, S};

/// A function that injects one fault into the simulated cluster.
type Step = fn(&mut World);

const STEPS: [Step; 15] = [
    power_cut,
    power_cut,
    power_cut_all,
    pause,
    pause,
    partition,
    partition,
    cut_one_way,
    cut_one_link,
    packet_loss,
    kill_daemon,
    kill_mount,
    unmount,
    break_connections,
    break_connections,
];

/// How long the simulated cluster may take to converge, finish all work and unmount, in multiples of the
/// membership's token timeout (Corosync's `token`). It is multiplied by the node count, because journals are
/// recovered one after another.
const SETTLE_TOKENS: u64 = 60;

/// Boots the simulated GFS2 cluster and injects random faults. Any invariant violation is left in
/// `world.fault`.
pub fn run(world: &mut World) {
    for at in 0..world.machines.len() {
        let delay = if world.rng.chance(70) { 0 } else { world.rng.within(0, 3 * S) };
        world.schedule(delay, WorldEvent::Boots { at });
    }
    let token = world.config.token.as_nanos() as u64;
    world.run_for(3 * token);
    for _ in 0..world.rng.within(1, 5) {
        let step = world.rng.pick(&STEPS);
        step(world);
        let pause = world.rng.within(0, 3 * token);
        world.run_for(pause);
        if world.rng.chance(40) {
            world.trace(|| "the network is healed".into());
            world.network.heal();
        }
    }
    if world.fault.is_none() {
        settle(world, token);
    }
}

/// Kills a random machine's cluster daemon, and restarts it after a delay.
fn kill_daemon(world: &mut World) {
    let at = random_machine(world);
    world.kill(at);
    let delay = world.rng.pick(&[10 * MS, S]);
    world.schedule(delay, WorldEvent::Boots { at });
}

/// Kills a random node's mount without a clean unmount.
fn kill_mount(world: &mut World) {
    let at = random_machine(world);
    if let Some(number) = world.workload.mounts[at].as_ref().map(|mount| mount.number) {
        world.unmount(at, number);
    }
}

/// Unmounts a random node cleanly. It mounts again later.
fn unmount(world: &mut World) {
    let at = random_machine(world);
    if let Some(number) = world.workload.mounts[at].as_ref().map(|mount| mount.number) {
        world.trace(|| format!("{at} is to unmount"));
        world.mount(at, number, |mount| mount.request_unmount());
    }
}

/// Breaks a random node's DLM connections, losing the packets in flight.
fn break_connections(world: &mut World) {
    let at = random_machine(world);
    world.trace(|| format!("{at} loses its connections"));
    let connections = world.workload.daemons[at].as_ref().map(|daemon| daemon.connections.clone());
    connections.into_iter().flatten().for_each(|connection| world.disconnect(&connection));
}

/// Ends all simulated faults, then checks that every node gets every lock and unmounts, leaving a consistent
/// disk.
fn settle(world: &mut World, token: u64) {
    heal_all(world);
    world.workload.is_finishing = true;
    for at in world.nodes() {
        world.workload.has_finished[at] = false;
        if let Some(number) = world.workload.mounts[at].as_ref().map(|mount| mount.number) {
            world.mount(at, number, |mount| mount.request_unmount());
        } else {
            world.schedule(0, WorldEvent::Workload(Event::Mounts { at }));
        }
    }
    for _ in 0..SETTLE_TOKENS * world.nodes().len() as u64 {
        world.run_for(token);
        if world.fault.is_some() || unsettled(world).is_none() {
            break;
        }
    }
    if unsettled(world).is_some() {
        world.nodes().for_each(|at| trace_state(world, at));
    }
    let why = unsettled(world).or_else(|| world.workload.disk.inconsistency());
    world.fault = world.fault.take().or(why.map(|why| format!("all faults have ended, but {why}")));
}

/// Describes a simulated node that has not unmounted or still has DLM state, if there is one.
fn unsettled(world: &World) -> Option<String> {
    let busy = world.nodes().find(|at| !world.workload.has_finished[*at]);
    if let Some(at) = busy {
        return Some(format!("{at} does not finish unmounting"));
    }
    let daemons = || world.nodes().filter_map(|at| Some((at, world.workload.daemons[at].as_ref()?)));
    let left = daemons().find(|(_, daemon)| !daemon.manager.is_idle());
    left.map(|(at, _)| format!("the lock manager of {at} still has state"))
}

/// Prints a node's mount and lock state to the trace, for diagnosing a hang.
fn trace_state(world: &World, at: usize) {
    let Some(daemon) = &world.workload.daemons[at] else { return };
    world.trace(|| format!("{at}: {:?}", world.workload.mounts[at]));
    world.trace(|| format!("{at}: {:?}", daemon.manager.status()));
    for resource in daemon.manager.resources("gfs2").unwrap_or_default() {
        let (name, master) = (String::from_utf8_lossy(&resource.name), resource.master);
        world.trace(|| format!("{at}: {name}, master {master:?}: {:?}", resource.locks));
    }
    let unacked: Vec<_> = daemon.manager.nodes_with_unacked().collect();
    world.trace(|| format!("{at} waits for ACKs from {unacked:?}"));
}
