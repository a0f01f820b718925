//! Episodes in which the healthy nodes must go on while others are sick or dead.

use cluster_api::membership::Request;
use cluster_conf::DLM_PORT;
use cluster_node::{Daemon, RECORD_FORMAT};

use super::administrator::{configure, expect_service, stop_daemon};
use super::plan::Fencing;
use super::{World, others};
use crate::hosts::faults::isolate;
use crate::hosts::requests::tell_membership;
use crate::hosts::{CLUSTER_PORT, DiskFault, Filter, Layout};
use crate::world::S;

#[derive(Clone, Copy, Debug)]
enum Sickness {
    Dead,
    CutOff,
    Frozen,
    Crashed,
    Disk(DiskFault),
    Filtered(u16),
    OtherKey,
    OtherToken,
    StopFails,
    /// In maintenance mode, it stops its daemon at the moment when it is cut off.
    LeavesUnheard,
    /// It is upgraded while watchdog fencing is turned off, and cut off before that is turned on again.
    UpgradesUnwatched,
}

const SICKNESSES: [Sickness; 16] = [
    Sickness::Dead,
    Sickness::CutOff,
    Sickness::Frozen,
    Sickness::Crashed,
    Sickness::Disk(DiskFault::Full),
    Sickness::Disk(DiskFault::ReadOnly),
    Sickness::Disk(DiskFault::Hung),
    Sickness::Filtered(CLUSTER_PORT),
    Sickness::Filtered(CLUSTER_PORT),
    Sickness::Filtered(CLUSTER_PORT),
    Sickness::Filtered(DLM_PORT),
    Sickness::OtherKey,
    Sickness::OtherToken,
    Sickness::StopFails,
    Sickness::LeavesUnheard,
    Sickness::UpgradesUnwatched,
];

/// One node falls sick, and the database fails twice meanwhile. It must be recovered each time.
pub fn afflict_one_node(world: &mut World) {
    let sickness = world.rng.pick(&SICKNESSES);
    let plan = world.workload.plan;
    let is_about_database =
        matches!(sickness, Sickness::StopFails | Sickness::LeavesUnheard | Sickness::UpgradesUnwatched);
    let sick = world
        .workload
        .services
        .database_node()
        .filter(|_| is_about_database)
        .unwrap_or_else(|| world.random_node());
    let healthy = others(world, sick);
    world.trace(|| format!("{sick} is {sickness:?}"));
    // Of two nodes that cannot reach each other, either may be taken for the sick one.
    let is_ambiguous = healthy.len() == 1
        && matches!(
            sickness,
            Sickness::CutOff
                | Sickness::Filtered(_)
                | Sickness::LeavesUnheard
                | Sickness::UpgradesUnwatched
                | Sickness::Frozen
        );
    let required = if is_ambiguous { &[][..] } else { &healthy };
    world.workload.services.protect(required, false);
    let is_automatic = match sickness {
        Sickness::Disk(_) | Sickness::OtherKey | Sickness::OtherToken | Sickness::Crashed => true,
        Sickness::StopFails => plan.fencing == Fencing::PowerSwitch || plan.fencing == Fencing::Watchdog,
        _ => plan.survives_a_loss(&world.layout),
    };
    let fencings = world.workload.fencings;
    afflict(world, sick, sickness, healthy[0]);
    for _ in 0..2 {
        if !matches!(sickness, Sickness::StopFails | Sickness::UpgradesUnwatched) {
            world.workload.services.break_database(false);
        }
        expect_service(world, required, (!is_automatic).then_some(healthy[0]));
        let pause = world.rng.within(0, 15 * S);
        world.run_for(pause);
    }
    if matches!(sickness, Sickness::Filtered(_))
        && healthy.len() > 1
        && world.workload.fencings > fencings + 1
    {
        world.fault.get_or_insert(format!("{sick} is fenced again after it has booted"));
    }
    if matches!(sickness, Sickness::OtherKey | Sickness::OtherToken) {
        world.install(sick, &world.layout);
        stop_daemon(world, sick);
    }
}

fn afflict(world: &mut World, at: usize, sickness: Sickness, healthy: usize) {
    match sickness {
        Sickness::Dead => {
            world.kept_off.push(at);
            world.power_off(at);
        }
        Sickness::CutOff => isolate(world, at),
        Sickness::Frozen => {
            let ns = world.rng.within(10 * S, 60 * S);
            world.pause(at, ns);
        }
        Sickness::Crashed => {
            world.kill(at);
            world.boot_after(S / 10, at);
        }
        Sickness::Disk(fault) => {
            world.rack.machine(at, |machine| machine.disk_fault = Some(fault));
            let value = world.rng.below(1000);
            configure(world, healthy, &format!("property batch-limit={}", 10 + value));
        }
        Sickness::Filtered(port) => {
            let (drops_incoming, drops_outgoing) =
                world.rng.pick(&[(true, false), (false, true), (true, true)]);
            let filter =
                Filter { at, port, drops_incoming, drops_outgoing, drops_local: world.rng.chance(50) };
            world.trace(|| format!("{filter:?}"));
            world.set_filters(vec![filter]);
        }
        Sickness::OtherKey => restart_with(world, at, Layout { key: Some(200), ..world.layout.clone() }),
        Sickness::OtherToken => {
            restart_with(world, at, Layout { token_ms: world.layout.token_ms * 2, ..world.layout.clone() });
        }
        Sickness::StopFails => _ = world.workload.services.break_database(true),
        // The witness, or the fencing race, may favour either node of two, which then stays in maintenance.
        Sickness::LeavesUnheard | Sickness::UpgradesUnwatched if world.layout.nodes.len() == 2 => {
            isolate(world, at)
        }
        Sickness::UpgradesUnwatched if world.workload.plan.fencing != Fencing::Watchdog => isolate(world, at),
        Sickness::UpgradesUnwatched => {
            configure(world, healthy, "property stonith-watchdog-timeout=0");
            tell_membership(world, at, Request::Upgrade { reads_format: RECORD_FORMAT });
            world.run_for(3 * S);
            isolate(world, at);
            world.workload.services.break_database(true);
            world.run_for(6 * world.token_ns());
            configure(world, healthy, "property stonith-watchdog-timeout=-1");
        }
        Sickness::LeavesUnheard => {
            configure(world, healthy, "property maintenance-mode=true");
            isolate(world, at);
            world.rack.spawn_in_daemon(at, Daemon::leave);
            world.run_for(5 * world.token_ns());
            configure(world, healthy, "property maintenance-mode=false");
        }
    }
}

fn restart_with(world: &mut World, at: usize, layout: Layout) {
    stop_daemon(world, at);
    world.install(at, &layout);
    world.boot_after(0, at);
}

/// All machines lose power, or stop in order, and only some nodes come back.
pub fn restart_without_some_nodes(world: &mut World) {
    let survivor = world.random_node();
    let is_orderly = world.rng.chance(30);
    world.trace(|| "the whole cluster goes down".into());
    if is_orderly {
        world.layout.nodes.iter().for_each(|at| _ = world.rack.spawn_in_daemon(*at, Daemon::leave));
        world.layout.nodes.clone().into_iter().for_each(|at| stop_daemon(world, at));
    }
    (0..world.machine_count()).for_each(|at| world.power_off(at));
    let dead = Vec::from_iter(others(world, survivor).into_iter().filter(|_| world.rng.chance(50)));
    for at in (0..world.machine_count()).filter(|at| !dead.contains(at)) {
        let delay = world.rng.within(0, 3 * S);
        world.boot_after(delay, at);
    }
    let layout = &world.layout;
    let alive = Vec::from_iter(layout.nodes.iter().copied().filter(|at| !dead.contains(at)));
    let has_majority = alive.len() * 2 > layout.nodes.len() + usize::from(layout.witness.is_some());
    let fences_unseen = [Fencing::PowerSwitch, Fencing::Disabled].contains(&world.workload.plan.fencing);
    let is_automatic = dead.is_empty() || has_majority && fences_unseen && layout.waits_for_all.is_none();
    world.kept_off = dead;
    expect_service(world, &alive, (!is_automatic).then_some(survivor));
}
