//! Deterministic simulation of cluster membership: nodes and a witness run the real engine, on drifting
//! clocks and over a network that loses, delays and partitions.

pub(crate) mod faults;
pub(crate) mod load;
mod network;
mod node;
pub mod resources;
pub(crate) mod scenario;
pub(crate) mod world;

use crate::Outcome;
use world::World;

/// The node counts from which a simulation run draws its cluster size. Small clusters are more likely.
const SIZES: [u32; 8] = [2, 2, 2, 3, 3, 4, 5, 7];

/// The maximum drift of the simulated clocks in thousandths, which is within what the membership protocol
/// tolerates.
pub(crate) const DRIFT_PERMILLE: u64 = 5;

/// Runs the simulations of membership and of [resources] for one seed. With `tracing`, it prints every event.
pub fn run(seed: u64, tracing: bool) -> Outcome {
    let membership: Outcome = run_with_drift(seed, tracing, DRIFT_PERMILLE);
    if membership.fault.is_some() {
        return membership;
    }
    let resources: Outcome = resources::run(seed, tracing);
    Outcome {
        fault: resources.fault,
        trace_hash: membership.trace_hash ^ resources.trace_hash,
        events: membership.events + resources.events,
        requests: membership.requests + resources.requests,
    }
}

/// Runs the membership simulation for one seed, with clocks that drift by up to `drift_permille`. This may
/// exceed the drift that the protocol is designed for.
pub fn run_with_drift(seed: u64, tracing: bool, drift_permille: u64) -> Outcome {
    let mut world = World::new(seed, tracing, drift_permille, &SIZES, |_| ());
    let fault = crate::catch_panic(|| scenario::run(&mut world)).or(world.fault.take());
    Outcome { fault, trace_hash: world.trace_hash, events: world.events, requests: world.leases_granted }
}
