//! The faults of a server, and their ends.

use threads::simulation::now_ns;

use super::machine::{self, Program};
use super::short_delay;
use super::world::{Event, World};
use crate::world::S;

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Fault {
    Isolation,
    /// The server receives, and what it sends is held up.
    Muteness,
    /// The daemon stalls for this many nanoseconds.
    Pause(u64),
    DaemonCrash,
    PowerCut,
    /// One brick process is killed.
    BrickCrash,
    Unmount(u8),
    /// The disk is replaced by an empty one, which is not mounted yet.
    LostDisk(u8),
}

/// Schedules a fault for some step of the next command. It strikes one server, or all but one.
pub fn aim(world: &mut World) {
    let duration_ns = world.rng.pick(&[S, 5 * S, 15 * S, 45 * S]);
    let passing =
        [Fault::Isolation, Fault::Muteness, Fault::Pause(duration_ns), Fault::DaemonCrash, Fault::PowerCut];
    let mut victims = world.members();
    let chosen = world.rng.pick(&victims);
    let disk = world.rng.pick(&Vec::from_iter(machine::disks()));
    let fault = match world.rng.below(10) {
        0..2 => world.rng.pick(&[Fault::BrickCrash, Fault::Unmount(disk), Fault::LostDisk(disk)]),
        _ => world.rng.pick(&passing),
    };
    let strikes_others = passing.contains(&fault) && world.rng.chance(30);
    victims.retain(|at| (*at == chosen) != strikes_others);
    strike(world, fault, &victims, duration_ns);
}

/// Schedules a fault of these servers for some step of the next command, and its end.
pub fn strike(world: &mut World, fault: Fault, victims: &[usize], duration_ns: u64) {
    let delay_ns = short_delay(&mut world.rng, world.site.latency_ns);
    for &at in victims {
        world.schedule(delay_ns, Event::Fault(fault, at));
        world.schedule(delay_ns + duration_ns, Event::Repair(at));
    }
}

pub fn inflict(world: &mut World, fault: Fault, at: usize) {
    world.trace(|| format!("{}: {fault:?}", machine::name(at)));
    if fault != Fault::BrickCrash {
        world.copies.has_failed(at);
    }
    world.needs_repair |= matches!(fault, Fault::BrickCrash | Fault::Unmount(_) | Fault::LostDisk(_));
    let site = world.site.clone();
    match fault {
        Fault::Isolation => site.machine(at, |machine| (machine.is_deaf, machine.is_mute) = (true, true)),
        Fault::Muteness => site.machine(at, |machine| machine.is_mute = true),
        Fault::Pause(ns) => {
            if let Some(process) = site.machine(at, |machine| machine.process) {
                world.scheduler.pause(process, now_ns() + ns);
                world.paused_until_ns = world.paused_until_ns.max(now_ns() + ns);
            }
        }
        Fault::DaemonCrash => world.kill_daemon(at),
        Fault::PowerCut => {
            world.kill_daemon(at);
            site.machine(at, |machine| {
                machine.is_off = true;
                machine.programs.clear();
            });
        }
        Fault::BrickCrash => site.machine(at, |machine| {
            let bricks =
                machine.programs.iter().filter(|(_, (program, _))| matches!(program, Program::Brick { .. }));
            let pids: Vec<u32> = bricks.map(|(pid, _)| *pid).collect();
            if !pids.is_empty() {
                machine.programs.remove(&world.rng.pick(&pids));
            }
        }),
        Fault::Unmount(disk) => {
            // The daemon cannot remove what a failed command has left on a disk that is away.
            world.known_bricks.extend(site.machine(at, |it| machine::directories_on(&it.mount_point(disk))));
            site.machine(at, |machine| machine.unmount(disk));
        }
        Fault::LostDisk(disk) => {
            let pool = site.pool();
            let audit = world.holdings.audit(&site, &pool);
            world.check(audit);
            world.copies.loses_disk(&site, &site.machine(at, |machine| machine.disk(disk)));
            site.machine(at, |machine| machine.swap_disk(disk));
            world.holdings.record(&site, &pool);
        }
    }
}

/// Mounts the disks, restores the network and the power, and starts the daemon. Dead bricks stay dead, and a
/// pause ends by itself.
pub fn repair(world: &mut World, at: usize) {
    world.trace(|| format!("{}: repaired", machine::name(at)));
    let mounted = world.site.machine(at, |machine| {
        machine.is_deaf = false;
        machine.is_mute = false;
        machine.mount()
    });
    world.check(mounted);
    world.boot(at);
}
