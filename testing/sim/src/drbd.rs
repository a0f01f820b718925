//! Deterministic simulation of a DRBD pair: the real engine, driver and codec, on a simulated network and disks.

mod administrator;
mod check;
mod disk;
mod image;
mod lifecycle;
mod model;
mod network;
mod node;
mod plan;
mod ports;
mod scenario;
mod settle;
mod stamp;
mod steps;
mod traffic;
mod workload;
mod world;

use crate::{Outcome, catch_panic};

/// Runs the simulation for one seed. With `tracing`, prints every step.
pub fn run(seed: u64, tracing: bool) -> Outcome {
    let mut world = world::World::new(seed, tracing);
    let panicked = catch_panic(|| scenario::run(&mut world));
    let fault = panicked.or_else(|| world.fault.take().map(|(check, why)| format!("{check}: {why}")));
    Outcome {
        fault,
        trace_hash: world.trace_hash(),
        events: world.events,
        requests: world.work.acked + world.work.reads,
    }
}
