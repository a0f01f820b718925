//! Deterministic simulation of cluster membership: nodes and a witness run the real engine, on drifting
//! clocks and over a network that loses, delays and partitions.

mod changes;
pub(crate) mod faults;
pub(crate) mod network;
mod node;
pub mod resources;
mod scenario;
mod world;

use crate::Outcome;
use world::World;

/// The node counts from which a simulation run draws its cluster size. Small clusters are more likely.
const SIZES: [u32; 8] = [2, 2, 2, 3, 3, 4, 5, 7];

/// The maximum drift of the simulated clocks in thousandths, which is within what the membership protocol
/// tolerates.
pub(crate) const DRIFT_PERMILLE: u64 = 5;

/// Runs the simulations of membership, of changing settings and of [resources] for one seed. With `tracing`, it prints every event.
pub fn run(seed: u64, tracing: bool) -> Outcome {
    let membership = run_with_drift(seed, tracing, DRIFT_PERMILLE);
    let changes =
        |seed, tracing| run_scenario(World::new(seed, tracing, DRIFT_PERMILLE, &SIZES), changes::run);
    let parts: [fn(u64, bool) -> Outcome; 2] = [changes, resources::run];
    parts.into_iter().fold(membership, |before, part| {
        if before.fault.is_some() {
            return before;
        }
        let next = part(seed, tracing);
        Outcome {
            fault: next.fault,
            trace_hash: before.trace_hash ^ next.trace_hash,
            events: before.events + next.events,
            requests: before.requests + next.requests,
        }
    })
}

/// Runs the membership simulation for one seed, with clocks that drift by up to `drift_permille`. This may
/// exceed the drift that the protocol is designed for.
pub fn run_with_drift(seed: u64, tracing: bool, drift_permille: u64) -> Outcome {
    run_scenario(World::new(seed, tracing, drift_permille, &SIZES), |world| {
        scenario::run(world, &scenario::STEPS)
    })
}

fn run_scenario(mut world: World, scenario: fn(&mut World)) -> Outcome {
    let fault = crate::catch_panic(|| scenario(&mut world)).or(world.fault.take());
    Outcome { fault, trace_hash: world.trace_hash, events: world.events, requests: world.leases_granted }
}
