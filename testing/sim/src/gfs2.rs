//! Deterministic simulation of a shared file system: the real cluster daemon and `gfs2-fs`, on a
//! disk in memory. Their threads are tasks of a seeded scheduler.

mod audit;
mod cells;
mod disk;
mod fsck;
mod history;
mod image;
mod link;
mod lock_socket;
mod locks;
mod mount;
mod plan;
mod processes;
mod scenario;
mod site;
mod stack;
mod template;
mod workload;

use std::io;
use std::path::Path;
use std::sync::Arc;

use crate::Outcome;
use crate::hosts::{self, Layout, Setup};
use crate::hosts::{DRIFT_PERMILLE, NoAgents};
use crate::rng::Rng;
use stack::Stack;

type World = hosts::World<Stack>;

/// The node counts from which a simulation run draws its cluster size. Small clusters are more likely.
const SIZES: [usize; 16] = [2, 2, 2, 2, 2, 2, 2, 2, 3, 3, 3, 3, 3, 3, 4, 5];

/// Makes an occasional simulation run use a large cluster: one seed in `LARGE.0` draws its node count from
/// `LARGE.1`.
const LARGE: (u64, [usize; 4]) = (500, [6, 8, 12, 16]);

/// Runs the simulation for one seed. With `tracing`, it prints every event.
pub fn run(seed: u64, tracing: bool) -> Outcome {
    simulate(seed, tracing, DRIFT_PERMILLE, scenario::run).0
}

/// Runs only network partitions for one seed, with clocks that drift by up to `drift_permille`. This may exceed
/// the drift that the membership protocol is designed for.
pub fn run_with_drift(seed: u64, tracing: bool, drift_permille: u64) -> Outcome {
    simulate(seed, tracing, drift_permille, scenario::run_partitions).0
}

/// Runs the simulation for one seed, and writes the disk as it is at the end to the file `path`.
///
/// # Errors
/// If the file cannot be written.
pub fn run_and_save_disk(seed: u64, tracing: bool, path: &Path) -> io::Result<Outcome> {
    let (outcome, world) = simulate(seed, tracing, DRIFT_PERMILLE, scenario::run);
    world.workload.site.disk.with(|disk| disk.image().save(path)).map(|()| outcome)
}

fn simulate(seed: u64, tracing: bool, drift_permille: u64, scenario: fn(&mut World)) -> (Outcome, World) {
    let mut rng = Rng::new(seed, 29);
    let sizes = if seed % LARGE.0 == LARGE.0 - 1 { &LARGE.1[..] } else { &SIZES };
    let nodes = rng.pick(sizes);
    let stack = Stack::new(nodes, Rng::new(seed, 30), tracing);
    let fencing = rng.pick(&["property stonith-enabled=false", "primitive power stonith:fence_sim"]);
    let setup = Setup {
        layout: Layout::draw(nodes, &mut rng),
        machines: nodes + 1,
        configuration: fencing.to_owned(),
        agents: Arc::new(NoAgents),
        watchdog_timeout: None,
        drift_permille,
        timing: stack.site.plan.timing,
    };
    let mut world = World::new(seed, tracing, setup, stack);
    let fault = world.play(scenario);
    world.workload.mounts.drain(..).flatten().for_each(|mount| mount.kill(&world.scheduler));
    let requests = world.workload.site.progress().calls;
    (Outcome { fault, trace_hash: world.trace_hash, events: world.events, requests }, world)
}
