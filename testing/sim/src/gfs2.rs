//! Deterministic simulation of a shared file system: the real membership and lock manager, under model mounts
//! that use locks, journals and a shared disk as GFS2 does.

mod check;
mod connection;
mod coordinator;
mod daemon;
mod disk;
mod mount;
mod scenario;
mod stack;

use crate::Outcome;
use crate::cluster::{DRIFT_PERMILLE, world};
use crate::rng::Rng;
use stack::Stack;

type World = world::World<Stack>;

/// The node counts from which a simulation run draws its cluster size. Small clusters are more likely.
const SIZES: [u32; 12] = [2, 2, 2, 2, 3, 3, 3, 3, 4, 4, 5, 5];

/// Makes an occasional simulation run use a large cluster: one seed in `LARGE.0` draws its node count from
/// `LARGE.1`.
const LARGE: (u64, [u32; 4]) = (100, [6, 8, 12, 16]);

/// Runs the simulation for one seed. With `tracing`, it prints every event.
pub fn run(seed: u64, tracing: bool) -> Outcome {
    run_with_drift(seed, tracing, DRIFT_PERMILLE)
}

/// Runs the GFS2 simulation for one seed, with clocks that drift by up to `drift_permille`. This may exceed
/// the drift that the membership protocol is designed for.
pub fn run_with_drift(seed: u64, tracing: bool, drift_permille: u64) -> Outcome {
    let build = |machines| Stack::new(machines, Rng::new(seed, 30));
    let sizes = if seed % LARGE.0 == LARGE.0 - 1 { &LARGE.1[..] } else { &SIZES };
    let mut world = World::new(seed, tracing, drift_permille, sizes, build);
    let fault = crate::catch_panic(|| scenario::run(&mut world)).or(world.fault.take());
    Outcome {
        fault,
        trace_hash: world.trace_hash,
        events: world.events,
        requests: world.workload.operations_done,
    }
}
