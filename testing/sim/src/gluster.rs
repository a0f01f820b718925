//! Deterministic simulation of a GlusterFS volume: the real client, self-heal, rebalance and bricks on a
//! simulated clock, network and disks (docs/dev/gluster-simulation.md).
//!
//! A seed selects a `shape`. Several clients run a `workload` on the same few names while `faults` are
//! injected between and inside calls. Every result is checked against the `history` of acknowledged
//! operations. Then the faults stop, and the volume is healed and verified (`final_checks`).

mod administrator;
mod bitrot;
mod blocks;
#[cfg(test)]
mod cases;
mod disk;
mod faults;
mod final_checks;
mod fragments;
mod gate;
mod generator;
mod geo;
mod history;
mod locks;
mod membership;
mod mount;
mod path_walk;
mod replicas;
mod runner;
mod script;
mod shape;
mod shards;
mod snapshots;
mod stripes;
mod trace;
mod transport;
mod workload;
mod world;
mod write_buffers;
mod xattrs;

use crate::{Outcome, catch_panic};

/// One millisecond in nanoseconds, the unit of all simulated times.
const MS: u64 = 1_000_000;
const S: u64 = 1000 * MS;

/// Runs one GlusterFS simulation, whose volume, workload and faults are derived from `seed`. With `tracing`,
/// prints every call and fault.
pub fn run(seed: u64, tracing: bool) -> Outcome {
    simulate(
        &world::SharedWorld::new(shape::Shape::new(seed), seed, tracing),
        runner::Runner::run_random_workload,
    )
}

/// Runs the script that `seed` generates. With `tracing`, a script that fails is shortened first.
pub fn run_generated_script(seed: u64, tracing: bool) -> Outcome {
    let (shape, mut steps) = generator::generate(seed);
    let shrinks = tracing && script::run(&shape, &steps.join("; "), seed, false).0.fault.is_some();
    let timing = if shrinks { script::shrink(&shape, &mut steps, seed) } else { seed };
    let text = steps.join("; ");
    let (outcome, _) = script::run(&shape, &text, timing, tracing);
    Outcome { fault: outcome.fault.map(|fault| format!("{fault} in: {text}")), ..outcome }
}

/// Boots the simulated volume, runs the given scenario on it, and performs the final checks.
fn simulate(shared: &world::SharedWorld, scenario: impl FnOnce(&mut runner::Runner)) -> Outcome {
    let fault = catch_panic(|| runner::Runner::new(shared).run(scenario));
    let mut world = shared.lock();
    let fault = fault.map(|fault| format!("{fault} [{}]", world.shape));
    let outcome =
        Outcome { fault, trace_hash: world.trace_hash, events: world.events, requests: world.calls };
    // Drop tasks outside the lock: they refer to the world, and their destructors may use it.
    let tasks = std::mem::take(&mut world.spawned);
    drop(world);
    drop(tasks);
    outcome
}
