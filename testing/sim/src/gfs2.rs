//! Deterministic simulation of a shared file system: the real membership, lock manager and `gfs2-fs`, on a
//! disk in memory. The file system's threads are tasks of a seeded scheduler.

mod audit;
mod cells;
mod connection;
mod coordinator;
mod daemon;
mod disk;
mod fsck;
mod history;
mod image;
mod link;
mod locks;
mod mount;
mod plan;
mod processes;
mod scenario;
mod shared;
mod site;
mod stack;
mod template;
mod workload;

use std::io;
use std::path::Path;

use crate::Outcome;
use crate::cluster::{DRIFT_PERMILLE, world};
use crate::rng::Rng;
use stack::Stack;

type World = world::World<Stack>;

/// The node counts from which a simulation run draws its cluster size. Small clusters are more likely.
const SIZES: [u32; 16] = [2, 2, 2, 2, 2, 2, 2, 2, 3, 3, 3, 3, 3, 3, 4, 5];

/// Makes an occasional simulation run use a large cluster: one seed in `LARGE.0` draws its node count from
/// `LARGE.1`.
const LARGE: (u64, [u32; 4]) = (500, [6, 8, 12, 16]);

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
    let (outcome, world): (Outcome, World) = simulate(seed, tracing, DRIFT_PERMILLE, scenario::run);
    world.workload.site.disk.with(|disk| disk.image().save(path)).map(|()| outcome)
}

fn simulate(seed: u64, tracing: bool, drift_permille: u64, scenario: fn(&mut World)) -> (Outcome, World) {
    let build = |machines| Stack::new(machines, Rng::new(seed, 30), tracing);
    let sizes = if seed % LARGE.0 == LARGE.0 - 1 { &LARGE.1[..] } else { &SIZES };
    let mut world = World::new(seed, tracing, drift_permille, sizes, build);
    let fault = crate::catch_panic(|| scenario(&mut world)).or(world.fault.take());
    let requests: u64 = world.workload.site.progress().calls;
    (Outcome { fault, trace_hash: world.trace_hash, events: world.events, requests }, world)
}
