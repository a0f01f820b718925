//! The script of a DRBD run: the initial setup, a random sequence of steps, and the final checks.

use drbd_engine::event::AdminCommand;
use drbd_format::names::ConnectionState as C;

use crate::drbd::steps::{bad_sector, commands, disks, network, power, split_brain, two_primaries, verify};
use crate::drbd::world::{VOLUME, World};

/// A fault or an administrative action that the DRBD simulation can apply to its pair of nodes.
#[derive(Clone, Copy)]
pub struct Step {
    /// The name under which this fault or administrative action appears in the simulation's trace.
    pub name: &'static str,
    pub run: fn(&mut World),
}

/// Lets the simulated workload run for a while without injecting a fault.
const WORK: Step = Step { name: "work", run: World::pause };

/// The faults and administrative actions that a simulation run picks from, with equal probability.
const STEPS: [Step; 19] = [
    WORK,
    commands::SWAP,
    commands::DISCONNECT,
    commands::DETACH,
    commands::PAUSE_SYNC,
    commands::INVALIDATE,
    verify::VERIFY,
    network::PARTITION,
    network::ONE_WAY,
    network::RESET,
    network::HALF_OPEN,
    network::LOST_ACCEPT,
    network::LAG,
    power::CUT_PRIMARY,
    power::CUT_SECONDARY,
    power::CUT_BOTH,
    power::KILL,
    disks::IO_ERROR,
    split_brain::SPLIT_BRAIN,
];

/// Runs one DRBD simulation from the initial setup through random faults to the final checks. The first
/// failed check is left in `world.fault`.
pub fn run(world: &mut World) {
    world.begin();
    let steps = world.rng.within(2, 9);
    run_random_steps(world, steps);
    if world.fault.is_none() && world.can_restart_primaries() && world.rng.chance(30) {
        world.note(|| "== worker restarts under two primaries".to_owned());
        world.restart_primaries();
        world.settle();
        world.inspect();
    }
    // This step needs a healthy pair, which few of the random steps leave.
    if world.fault.is_none() && !world.is_spared && world.rng.chance(25) {
        run_step(world, bad_sector::BAD_SECTOR);
        let steps = world.rng.below(3);
        run_random_steps(world, steps);
    }
}

/// Runs `count` random steps, repairs the pair, and runs the final checks.
fn run_random_steps(world: &mut World, count: u64) {
    world.handlers_refuse = true;
    for _ in 0..count {
        if world.fault.is_some() {
            return;
        }
        let two = world.plan.net.allow_two_primaries && world.rng.chance(40);
        let step = if two { two_primaries::TWO_PRIMARIES } else { world.rng.pick(&STEPS) };
        run_step(world, step);
    }
    if world.fault.is_none() {
        world.note(|| "== the end".to_owned());
        world.settle();
        world.inspect();
    }
}

fn run_step(world: &mut World, step: Step) {
    world.note(|| format!("== {}", step.name));
    world.ensure_primary();
    world.pause();
    world.stir();
    (step.run)(world);
    if world.handler_rng.chance(20) && !world.plan.net.allow_two_primaries {
        world.suspend_io();
    }
    if world.rng.chance(40) {
        world.repair();
    }
}

impl World {
    /// Sets up a DRBD simulation: creates metadata on both nodes' disks, connects the nodes, and runs
    /// `primary --force` on one.
    fn begin(&mut self) {
        let first = self.rng.below(2) as usize;
        for node in [first, 1 - first] {
            self.create_md(node);
            self.up(node);
            if self.rng.chance(50) {
                self.pause();
            }
        }
        if let Some((node, per_10000)) = self.plan.failing {
            self.nodes[node].disk.failures.per_10000 = per_10000;
        }
        let timeout = self.sync_timeout();
        let connected = |w: &Self| w.nodes.iter().all(|n| n.connection() == C::Connected);
        if self.plan.failing.is_none() && !self.run_until(timeout, connected) {
            return self.stuck("the first connection");
        }
        let primary = self.rng.below(2) as usize;
        if self.plan.skips_first_sync {
            self.run_command(primary, AdminCommand::NewCurrentUuid { volume: VOLUME, clear_bitmap: true });
        }
        if !self.promote(primary, true) && self.plan.failing.is_none() {
            return self.stuck("primary --force");
        }
        self.start_work(primary);
        if self.rng.chance(70) && !self.run_until(timeout, |w| w.was_in_sync) && self.plan.failing.is_none() {
            self.stuck("the first sync");
        }
    }
}
