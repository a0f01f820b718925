//! The course of a run: random faults and changes, then a repair, and the final checks.

use cluster_controller::AbsenceState;
use cluster_manager_api::{Condition, Level, Report};

use super::world::{Event, SECOND_MS, World};

const STEPS: u64 = 8;

/// A transition that takes longer than this after the last fault counts as endless.
const SETTLE_S_MAX: u64 = 120;

const ACTIONS: [&str; 8] =
    ["start", "start", "stop", "promote", "demote", "migrate_to", "migrate_from", "monitor"];

pub fn run(world: &mut World) {
    world.trace(|| world.site.text());
    world.configure();
    for name in world.nodes.keys().cloned().collect::<Vec<String>>() {
        world.after(0, Event::Join(name));
    }
    for _ in 0..STEPS {
        // Short pauses let a step interrupt the previous one's transition.
        let pause_ms = if world.rng.chance(50) {
            world.rng.within(1, 300)
        } else {
            world.rng.within(300, 4 * SECOND_MS)
        };
        world.run_for(pause_ms);
        step(world);
    }
    world.trace(|| "repair".to_owned());
    world.agents.end_failures();
    world.site.restore();
    world.configure();
    settle(world);
    world.clean_up();
    settle(world);
    check_final_state(world);
}

fn step(world: &mut World) {
    let members = world.members();
    let name =
        members.get(world.rng.below(members.len().max(1) as u64) as usize).cloned().unwrap_or_default();
    // One node at a time is lost, so that the others keep their quorum.
    let is_whole =
        world.nodes.values().all(|node| node.session.is_some() && !node.is_leaving && !node.is_evicted);
    match world.rng.below(14) {
        0 | 1 => {
            let action = world.rng.pick(&ACTIONS);
            world.trace(|| format!("the next {action} will fail"));
            world.agents.doom(action);
        }
        2 | 3 => {
            let choice = world.rng.next();
            let broken = world.agents.break_instance(choice);
            world.trace(|| format!("{broken:?} breaks"));
        }
        4 if is_whole => {
            world.trace(|| format!("{name} loses power"));
            world.power_off(&name);
            world.after(SECOND_MS, Event::Lose(name));
        }
        5 | 6 if is_whole => {
            world.trace(|| format!("{name} is cut off"));
            world.disconnect(&name);
            world.after(SECOND_MS, Event::Lose(name.clone()));
            // It returns unfenced if the fencing takes longer.
            let return_ms = world.rng.within(SECOND_MS + 1, 4 * SECOND_MS);
            world.after(return_ms, Event::Join(name));
        }
        7 if is_whole => {
            world.trace(|| format!("{name} reconnects"));
            world.reconnect(&name);
        }
        8 if is_whole => shut_down(world, name),
        9 => {
            world.trace(|| "cleanup".to_owned());
            world.clean_up();
        }
        _ => {
            let change = world.site.change(&mut world.rng);
            world.trace(|| change);
            world.configure();
        }
    }
}

/// A node leaves once its resources are gone. If they stay, as in maintenance, the shutdown is called off.
fn shut_down(world: &mut World, name: String) {
    world.trace(|| format!("{name} shuts down"));
    world.node(&name).is_leaving = true;
    world.send_report(&name);
    for _ in 0..100 {
        world.run_for(50);
        let is_empty = |report: Report| {
            report.values().all(|own| own.at_most() == Level::Stopped && own.running.is_none())
        };
        let node = world.node(&name);
        if node.is_leaving && node.executor.as_ref().is_some_and(|executor| is_empty(executor.report())) {
            world.disconnect(&name);
            world.node(&name).executor = None;
            world.node(&name).is_leaving = false;
            world.absences.insert(name.clone(), AbsenceState::Left);
            world.install_view();
            return world.after(2 * SECOND_MS, Event::Join(name));
        }
    }
    world.node(&name).is_leaving = false;
    world.send_report(&name);
}

/// Waits until all nodes are members, and the controller has been idle for longer than any monitor's interval.
fn settle(world: &mut World) {
    let mut idle_s: u64 = 0;
    for _ in 0..SETTLE_S_MAX {
        world.run_for(SECOND_MS);
        let is_whole = world.absences.is_empty() && world.nodes.values().all(|node| node.session.is_some());
        idle_s = if is_whole && !world.controller.is_in_transition() { idle_s + 1 } else { 0 };
        if idle_s > 3 {
            return;
        }
    }
    world.fail(format!("the transition has not ended {SETTLE_S_MAX} s after the last fault"));
}

fn check_final_state(world: &mut World) {
    let mut faults: Vec<String> = Vec::new();
    for (name, node) in &world.nodes {
        for (id, instance) in node.executor.iter().flat_map(|executor| executor.report()) {
            let real = world.agents.level(name, &id);
            if instance.condition == Condition::Good && instance.level != real {
                faults.push(format!("{name} reports {id} as {:?}, but it is {real:?}", instance.level));
            }
        }
    }
    for primitive in world.configuration.primitives() {
        let is_active = !world.agents.nodes(&primitive.id, Level::Started).is_empty();
        if !is_active && !world.controller.obstacles().contains_key(&primitive.id) {
            faults.push(format!("{} does not run, and no reason is given", primitive.id));
        }
    }
    if world.configuration.primitive("extra").is_none()
        && !world.agents.nodes("extra", Level::Started).is_empty()
    {
        faults.push("a deleted primitive is still active".to_owned());
    }
    faults.into_iter().for_each(|why| world.fail(why));
}
