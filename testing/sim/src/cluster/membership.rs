//! Membership and write leases in a cluster without resources, while faults occur and its settings change.

mod leases;
mod scenario;

use std::sync::Arc;

use crate::Outcome;
use crate::hosts::{self, DRIFT_PERMILLE, Layout, NoAgents, Setup};
use crate::rng::Rng;
use leases::Leases;
use scenario::Course;

type World = hosts::World<Leases>;

/// The node counts from which a run draws its cluster size. Small clusters are more likely.
const SIZES: [usize; 8] = [2, 2, 2, 3, 3, 4, 5, 7];

pub fn run(seed: u64, tracing: bool) -> Outcome {
    run_with_drift(seed, tracing, DRIFT_PERMILLE)
}

/// The same with clocks that drift by up to `drift_permille`, which may be more than the protocol is designed for.
pub fn run_with_drift(seed: u64, tracing: bool, drift_permille: u64) -> Outcome {
    let mut rng = Rng::new(seed, 21);
    let nodes = rng.pick(&SIZES);
    let mut layout = Layout::draw(nodes, &mut rng);
    let course = Course::draw(&mut layout, &mut rng);
    let has_fencing = course.allows_restarts() && rng.chance(50);
    let fencing =
        if has_fencing { "primitive power stonith:fence_sim" } else { "property stonith-enabled=false" };
    let setup = Setup {
        layout,
        machines: nodes + 1,
        configuration: format!("property dc-deadtime=5s\n{fencing}"),
        agents: Arc::new(NoAgents),
        watchdog_timeout: None,
        drift_permille,
        timing: hosts::draw_timing(&mut rng),
    };
    let mut world = World::new(seed, tracing, setup, Leases::new(nodes + 1));
    world.trace(|| format!("{course:?}, {fencing}"));
    let fault = world.play(|world| course.run(world));
    Outcome { fault, trace_hash: world.trace_hash, events: world.events, requests: world.workload.renewals }
}
