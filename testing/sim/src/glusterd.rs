//! Deterministic simulation of a pool of `glusterd`s under an administrator who follows the manual, makes mistakes, and
//! meets faults. A seed plays a few episodes, each of which begins with a healthy pool, and must end with one.
//!
//! A seed that selects a drill on a volume plays that drill's sequence. The others play variations of its procedures.

mod answers;
mod barrier;
mod copies;
mod drill;
mod faults;
mod holdings;
mod host;
mod machine;
mod network;
mod recovery;
mod refounding;
mod replicas;
mod steps;
mod variations;
mod world;

use gluster_api::Request;
use procedures::{Kind, Sequence};

use crate::Outcome;
use crate::rng::Rng;
use crate::world::{MS, S};
use variations::Action;
use world::{Event, World};

/// A defect that is put into the administrator's tools, to show that the checks find it.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Defect {
    /// An unknown outcome is reported as a refusal.
    DoubtIsRefusal,
    /// Every command secretly gets `--accept-data-loss`.
    LossIsAccepted,
}

/// Runs the simulation for one seed. With `tracing`, it prints every command and fault, and the daemons' logs.
pub fn run(seed: u64, tracing: bool) -> Outcome {
    simulate(seed, drill_of(seed), tracing, None)
}

pub fn run_with_defect(seed: u64, defect: Defect) -> Outcome {
    simulate(seed, drill_of(seed), false, Some(defect))
}

/// Plays a drill that no seed has drawn.
pub fn run_drill(sequence: Sequence) -> Outcome {
    simulate(sequence.seed, Some(sequence), false, None)
}

fn drill_of(seed: u64) -> Option<Sequence> {
    (Kind::of_seed(seed) == Kind::Volume).then(|| procedures::volume::sequence(seed))
}

fn simulate(seed: u64, drill: Option<Sequence>, tracing: bool, defect: Option<Defect>) -> Outcome {
    let is_drill = drill.is_some();
    let sizes: &[u64] = if is_drill { &[procedures::volume::SERVERS.len() as u64] } else { &[3, 3, 4, 4, 5] };
    let mut world = match World::new(seed, sizes, tracing, defect) {
        Ok(world) => world,
        Err(error) => {
            let fault = format!("this simulation needs root, and trusted xattrs in /dev/shm: {error}");
            return Outcome { fault: Some(fault), trace_hash: 0, events: 0, requests: 0 };
        }
    };
    let play = || {
        let machines = world.site.machines.len();
        let members = if is_drill { machines } else { world.rng.within(2, machines as u64 + 1) as usize };
        found_pool(&mut world, members);
        match &drill {
            _ if world.fault.is_some() => {}
            Some(sequence) => drill::play(&mut world, sequence),
            None => play_variations(&mut world),
        }
    };
    let fault = crate::catch_panic(play).or(world.fault.take());
    Outcome { fault, trace_hash: world.trace_hash, events: world.events, requests: world.answers.successes() }
}

fn play_variations(world: &mut World) {
    for request in variations::create(world) {
        world.require(0, request);
    }
    if world.fault.is_some() {
        return;
    }
    for _ in 0..world.rng.within(1, 4) {
        let fault_percent = world.rng.pick(&[0, 15, 40]);
        for _ in 0..world.rng.within(2, 7) {
            let procedure = variations::choose(world);
            let own = variations::draw(world, procedure);
            let other = variations::choose(world);
            let rival = match world.rng.below(6) {
                0 => variations::draw(world, procedure),
                1 => variations::draw(world, other),
                _ => Vec::new(),
            };
            follow(world, own, rival, fault_percent);
        }
        if !recovery::restore(world) {
            return;
        }
    }
    if world.rng.chance(25) {
        refounding::play(world);
        recovery::restore(world);
    }
}

fn found_pool(world: &mut World, members: usize) {
    for at in 0..world.site.machines.len() {
        world.boot(at);
    }
    world.run_for(S);
    for at in 1..members {
        world.require(0, Request::Probe { host: machine::name(at) });
    }
    world.schedule(0, Event::Background);
}

/// Takes the steps of two administrators in pairs, so that their commands overlap.
fn follow(world: &mut World, own: Vec<Action>, rival: Vec<Action>, fault_percent: u64) {
    let mut rival = rival.into_iter();
    for step in own {
        if world.fault.is_some() {
            return;
        }
        if matches!(step, Action::Command(_)) && world.rng.chance(fault_percent) {
            faults::aim(world);
        }
        variations::take(world, step);
        if let Some(step) = rival.next() {
            let delay_ns = short_delay(&mut world.rng, world.site.latency_ns);
            world.run_for(delay_ns);
            variations::take(world, step);
        }
        world.await_answers();
        let pause_ns = world.rng.pick(&[0, 0, 100 * MS, S, 3 * S]);
        world.run_for(pause_ns);
    }
}

/// A time within which a command is at some step. Each power of two is equally likely.
fn short_delay(rng: &mut Rng, latency_ns: u64) -> u64 {
    let limit_ns = latency_ns << rng.within(1, 8);
    rng.within(limit_ns / 2, limit_ns)
}
