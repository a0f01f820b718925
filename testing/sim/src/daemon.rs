//! Deterministic simulation of the whole cluster daemon, with its threads, disk, fencer and lock manager. A seed plays a few
//! episodes, each of which begins with a healthy cluster, and must end with one.

mod administrator;
mod changes;
mod chaos;
mod lock_user;
mod plan;
mod services;
mod sickness;

use std::sync::Arc;

use crate::Outcome;
use crate::hosts::{self, DRIFT_PERMILLE, Layout, Setup, Workload};
use crate::rng::Rng;
use plan::{Fencing, Plan};
use services::Services;

type World = hosts::World<Site>;

const SIZES: [usize; 8] = [2, 2, 2, 3, 3, 3, 4, 5];

const EPISODES: [fn(&mut World); 8] = [
    sickness::afflict_one_node,
    sickness::afflict_one_node,
    sickness::afflict_one_node,
    sickness::restart_without_some_nodes,
    changes::make_one,
    changes::make_one,
    chaos::run,
    chaos::run,
];

struct Site {
    plan: Plan,
    services: Arc<Services>,
    fencings: u64,
}

impl Workload for Site {
    type Event = std::convert::Infallible;

    fn handle(_: &mut World, event: Self::Event) {
        match event {}
    }

    fn after_step(_: &mut World) {}

    fn daemon_stopped(world: &mut World, at: usize, is_off: bool) {
        if is_off {
            world.workload.services.power_off(at);
        }
    }

    fn fenced(world: &mut World, at: usize, by: Option<usize>) {
        world.workload.fencings += 1;
        if world.workload.services.is_protected(at) {
            let by = by.map_or("its watchdog".to_owned(), |by| by.to_string());
            world.fault.get_or_insert(format!("the healthy node {at} is fenced by {by}"));
        }
    }
}

/// Runs the simulation for one seed. With `tracing`, it prints every event and the daemons' logs.
pub fn run(seed: u64, tracing: bool) -> Outcome {
    simulate(seed, tracing, false)
}

/// The same, but resources go on running on a machine that counts as off. This shows that the checks work.
pub fn run_with_false_fencing(seed: u64) -> Outcome {
    simulate(seed, false, true)
}

fn simulate(seed: u64, tracing: bool, has_false_fencing: bool) -> Outcome {
    let mut rng = Rng::new(seed, 50);
    let nodes = rng.pick(&SIZES);
    let layout = Layout::draw(nodes, &mut rng);
    let plan = Plan::draw(&layout, &mut rng);
    let services = Arc::new(Services::new(plan.fencing != Fencing::Disabled, has_false_fencing));
    let setup = Setup {
        layout,
        // One is the witness's, and one is spare.
        machines: nodes + 2,
        configuration: plan.configuration(),
        agents: services.clone(),
        watchdog_timeout: plan.watchdog_timeout,
        drift_permille: DRIFT_PERMILLE,
        timing: hosts::draw_timing(&mut rng),
    };
    let mut world = World::new(seed, tracing, setup, Site { plan, services, fencings: 0 });
    world.trace(|| format!("{plan:?}"));
    let fault = world.play(play);
    Outcome {
        fault,
        trace_hash: world.trace_hash,
        events: world.events,
        requests: world.workload.services.calls(),
    }
}

fn play(world: &mut World) {
    administrator::restore(world);
    for _ in 0..world.rng.within(1, 4) {
        if world.fault.is_none() {
            let episode = world.rng.pick(&EPISODES);
            episode(world);
            administrator::restore(world);
        }
    }
}

/// The configured nodes apart from one.
fn others(world: &World, at: usize) -> Vec<usize> {
    world.layout.nodes.iter().copied().filter(|other| *other != at).collect()
}
