//! One seeded run: nodes mount the file system, suffer random faults, and must all unmount cleanly once the
//! faults end.

use super::World;
use super::stack::Event;
use crate::cluster::faults::{everybody, loss, one_cable, one_way, partition, pause, power_cut, somebody};
use crate::cluster::scenario::mend;
use crate::cluster::world::Happening;
use crate::world::{MS, S};

/// Injects one fault.
type Step = fn(&mut World);

const STEPS: [Step; 15] = [
    power_cut,
    power_cut,
    everybody,
    pause,
    pause,
    partition,
    partition,
    one_way,
    one_cable,
    loss,
    kill_daemon,
    kill_mount,
    unmount,
    hang_up,
    hang_up,
];

/// The token timeouts allowed for converging, finishing all work and unmounting. It applies for each node,
/// because journals are recovered one after another.
const PATIENCE_TOKENS: u64 = 60;

/// Runs the scenario. Any violation is left in `world.fault`.
pub fn run(world: &mut World) {
    for at in 0..world.machines.len() {
        let delay = if world.rng.chance(70) { 0 } else { world.rng.within(0, 3 * S) };
        world.plan(delay, Happening::Boots { at });
    }
    let token = world.config.token.as_nanos() as u64;
    world.run_for(3 * token);
    for _ in 0..world.rng.within(1, 5) {
        let step = world.rng.pick(&STEPS);
        step(world);
        let pause = world.rng.within(0, 3 * token);
        world.run_for(pause);
        if world.rng.chance(40) {
            world.note(|| "the network is healed".into());
            world.network.heal();
        }
    }
    if world.fault.is_none() {
        settle(world, token);
    }
}

/// Kills a random machine's cluster daemon, and restarts it after a delay.
fn kill_daemon(world: &mut World) {
    let at = somebody(world);
    world.kill(at);
    let delay = world.rng.pick(&[10 * MS, S]);
    world.plan(delay, Happening::Boots { at });
}

/// Kills a random node's mount without a clean unmount.
fn kill_mount(world: &mut World) {
    let at = somebody(world);
    if let Some(number) = world.load.mounts[at].as_ref().map(|mount| mount.number) {
        world.unmount(at, number);
    }
}

/// Unmounts a random node cleanly. It mounts again later.
fn unmount(world: &mut World) {
    let at = somebody(world);
    if let Some(number) = world.load.mounts[at].as_ref().map(|mount| mount.number) {
        world.note(|| format!("{at} is to unmount"));
        world.mount(at, number, |mount| mount.end());
    }
}

/// Breaks a random node's DLM connections, losing the packets in flight.
fn hang_up(world: &mut World) {
    let at = somebody(world);
    world.note(|| format!("{at} loses its connections"));
    let connections = world.load.daemons[at].as_ref().map(|daemon| daemon.connections.clone());
    connections.into_iter().flatten().for_each(|connection| world.disconnect(&connection));
}

/// Ends all faults, then checks that every node gets every lock and unmounts, leaving a consistent disk.
fn settle(world: &mut World, token: u64) {
    mend(world);
    world.load.ends = true;
    for at in world.nodes() {
        world.load.has_ended[at] = false;
        if let Some(number) = world.load.mounts[at].as_ref().map(|mount| mount.number) {
            world.mount(at, number, |mount| mount.end());
        } else {
            world.plan(0, Happening::Load(Event::Mounts { at }));
        }
    }
    for _ in 0..PATIENCE_TOKENS * world.nodes().len() as u64 {
        world.run_for(token);
        if world.fault.is_some() || unsettled(world).is_none() {
            break;
        }
    }
    if unsettled(world).is_some() {
        world.nodes().for_each(|at| tell(world, at));
    }
    let why = unsettled(world).or_else(|| world.load.disk.disorder());
    world.fault = world.fault.take().or(why.map(|why| format!("all faults have ended, but {why}")));
}

/// Describes a node that has not unmounted or still has DLM state, if there is one.
fn unsettled(world: &World) -> Option<String> {
    let busy = world.nodes().find(|at| !world.load.has_ended[*at]);
    if let Some(at) = busy {
        return Some(format!("{at} does not finish unmounting"));
    }
    let daemons = || world.nodes().filter_map(|at| Some((at, world.load.daemons[at].as_ref()?)));
    let left = daemons().find(|(_, daemon)| !daemon.manager.is_over());
    left.map(|(at, _)| format!("the lock manager of {at} still has state"))
}

/// Prints a node's mount and lock state to the trace, for diagnosing a hang.
fn tell(world: &World, at: usize) {
    let Some(daemon) = &world.load.daemons[at] else { return };
    world.note(|| format!("{at}: {:?}", world.load.mounts[at]));
    world.note(|| format!("{at}: {:?}", daemon.manager.status()));
    for resource in daemon.manager.resources("gfs2").unwrap_or_default() {
        let (name, master) = (String::from_utf8_lossy(&resource.name), resource.master);
        world.note(|| format!("{at}: {name}, master {master:?}: {:?}", resource.locks));
    }
    let unheard: Vec<_> = daemon.manager.unheard().collect();
    world.note(|| format!("{at} waits for ACKs from {unheard:?}"));
}
