//! Deterministic simulation of resource management. The real scheduler, controller and executors run over
//! simulated agents, while agents fail, nodes are lost, and an administrator changes the configuration.
//!
//! The agents check at every call that nothing is active twice, and that groups and orders are respected. At the
//! end, the transition must have ended, and each resource must be active or have a stated reason not to be.

mod agents;
mod faults;
mod site;
mod world;

use crate::Outcome;
use world::World;

pub fn run(seed: u64, tracing: bool) -> Outcome {
    run_with(seed, tracing, true)
}

/// Without `holds`, the coordinator does not wait for a lost node's fencing, which the checks must detect.
pub fn run_with(seed: u64, tracing: bool, holds: bool) -> Outcome {
    let mut world = World::new(seed, tracing, holds);
    let panicked = crate::catch_panic(|| faults::run(&mut world));
    let outcome = world.outcome();
    Outcome { fault: panicked.or(outcome.fault), ..outcome }
}
