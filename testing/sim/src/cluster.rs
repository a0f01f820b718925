//! Two simulations of the real cluster daemon, each with a narrow subject and many settings: its [membership] and its
//! management of [resources].

pub mod membership;
pub mod resources;

use crate::Outcome;

/// Runs both simulations for one seed. With `tracing`, it prints every event and the daemons' logs.
pub fn run(seed: u64, tracing: bool) -> Outcome {
    let first = membership::run(seed, tracing);
    if first.fault.is_some() {
        return first;
    }
    let second = resources::run(seed, tracing);
    Outcome {
        fault: second.fault,
        trace_hash: first.trace_hash ^ second.trace_hash,
        events: first.events + second.events,
        requests: first.requests + second.requests,
    }
}
