//! A GlusterFS volume: the real client, healer and bricks on a simulated clock, network and disks (docs/gluster-simulation.md).
//!
//! A seed chooses a `shape`. Several clients run a `workload` on the same few names while `faults` strike between and inside calls. Every
//! result is checked against the `history` of what was acknowledged. Then the faults stop, and the volume is healed and checked at `rest`.

#[cfg(test)]
mod cases;
mod disk;
mod faults;
mod history;
mod mount;
mod port;
mod replicas;
mod rest;
mod shape;
mod stage;
mod story;
mod workload;
mod world;
mod xattrs;

use crate::{Outcome, caught};

/// In nanoseconds, the unit of all times here.
const MS: u64 = 1_000_000;
const S: u64 = 1000 * MS;

/// Runs one seed; with `tracing` it prints what happens.
pub fn run(seed: u64, tracing: bool) -> Outcome {
    play(&world::Shared::new(shape::Shape::new(seed), seed, tracing), stage::Stage::storm)
}

/// Boots a world, lets a `course` happen in it, and checks it at rest.
fn play(shared: &world::Shared, course: impl FnOnce(&mut stage::Stage)) -> Outcome {
    let fault = caught(|| stage::Stage::new(shared).run(course));
    let mut world = shared.lock();
    let fault = fault.map(|fault| format!("{fault} [{}]", world.shape));
    let outcome =
        Outcome { fault, trace_hash: world.trace_hash, events: world.events, requests: world.calls };
    // Tasks refer to the world, and may use it when they are dropped.
    let tasks = std::mem::take(&mut world.spawned);
    drop(world);
    drop(tasks);
    outcome
}
