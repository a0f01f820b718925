//! Resource management with a random configuration, while agents fail, nodes are lost, and an administrator makes changes.
//!
//! The agents check at every call that nothing is active twice, and that groups and orders are respected. At the
//! end, the transition must have ended, and each resource must be active or have a stated reason not to be.

mod agents;
mod instances;
mod scenario;
mod site;

use std::convert::Infallible;
use std::sync::Arc;

use crate::Outcome;
use crate::hosts::{self, DRIFT_PERMILLE, Layout, Setup, Workload, node_name};
use crate::rng::Rng;
use agents::CheckedAgents;
use site::Site;

type World = hosts::World<Resources>;

const SIZES: [usize; 5] = [2, 2, 3, 3, 4];

struct Resources {
    site: Site,
    agents: Arc<CheckedAgents>,
    has_false_fencing: bool,
}

impl Workload for Resources {
    type Event = Infallible;

    fn handle(_: &mut World, event: Infallible) {
        match event {}
    }

    fn after_step(_: &mut World) {}

    fn daemon_stopped(world: &mut World, at: usize, is_off: bool) {
        if is_off && !world.workload.has_false_fencing {
            world.workload.agents.instances.with(|instances| instances.power_off(&node_name(at)));
        }
    }

    fn fenced(_: &mut World, _: usize, _: Option<usize>) {}
}

pub fn run(seed: u64, tracing: bool) -> Outcome {
    simulate(seed, tracing, false)
}

/// The same, but resources go on running on a machine that counts as off. This shows that the checks work.
pub fn run_with_false_fencing(seed: u64) -> Outcome {
    simulate(seed, false, true)
}

fn simulate(seed: u64, tracing: bool, has_false_fencing: bool) -> Outcome {
    let mut rng = Rng::new(seed, 40);
    let nodes = rng.pick(&SIZES);
    let layout = Layout::draw(nodes, &mut rng);
    let site = Site::draw(&Vec::from_iter(layout.nodes.iter().copied().map(node_name)), &mut rng);
    let agents = Arc::new(CheckedAgents::new(&site));
    let setup = Setup {
        layout,
        machines: nodes + 1,
        configuration: site.text(),
        agents: agents.clone(),
        watchdog_timeout: None,
        drift_permille: DRIFT_PERMILLE,
        timing: hosts::draw_timing(&mut rng),
    };
    let mut world = World::new(seed, tracing, setup, Resources { site, agents, has_false_fencing });
    let fault = world.play(scenario::run);
    let requests = world.workload.agents.calls();
    Outcome { fault, trace_hash: world.trace_hash, events: world.events, requests }
}
