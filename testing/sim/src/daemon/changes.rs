//! Episodes in which the administrator changes a healthy cluster, which must cause no outage.

use cluster_api::membership::Request;
use cluster_manager_api::{self as manager, Adjustment};
use cluster_node::RECORD_FORMAT;

use super::administrator::{
    configure, confirm_off, distribute, expect_service, fail, restart_witness, stop_daemon,
};
use super::plan::Fencing;
use super::{World, others};
use crate::hosts::requests::{membership_status, tell, tell_membership};
use crate::hosts::{Layout, WitnessKind, node_name};
use crate::world::S;

const CHANGES: [fn(&mut World); 10] = [
    reload_token,
    reload_key,
    reload_links,
    add_node,
    remove_node,
    restart_each_node,
    upgrade_each_node,
    restart_in_maintenance,
    put_in_standby,
    fence_on_request,
];

pub fn make_one(world: &mut World) {
    let change = world.rng.pick(&CHANGES);
    change(world);
    let nodes = world.layout.nodes.clone();
    expect_service(world, &nodes, None);
    world.run_for(5 * world.token_ns());
}

/// From now on, no resource may stop on any node.
fn freeze(world: &mut World) {
    world.workload.services.protect(&world.layout.nodes, true);
}

/// Follows docs/cluster-changes.md.
fn reload(world: &mut World, at: usize, layout: Layout) {
    let needs_disk = world.layout.witness == Some(WitnessKind::Disk)
        && !world.kept_off.is_empty()
        && world.layout.nodes.len() <= 3;
    distribute(world, layout);
    // The survivor's renewal may overwrite the new record.
    for _ in 0..3 {
        if !needs_disk || !has_lease(world, at) {
            break;
        }
        world.format_quorum_disk();
        world.run_for(world.token_ns() * 11 / 10);
    }
    if let Some(why) = tell_membership(world, at, Request::Reload) {
        fail(world, format!("the reload is refused: {why}"));
    }
    world.layout.nodes.clone().into_iter().for_each(|node| world.boot_after(0, node));
    renew_witness(world);
}

fn has_lease(world: &mut World, at: usize) -> bool {
    membership_status(world, at).is_some_and(|status| status.write_lease_ms.is_some())
}

fn renew_witness(world: &mut World) {
    match world.layout.witness {
        Some(WitnessKind::Machine) => restart_witness(world),
        Some(WitnessKind::Disk) => {
            let nodes = world.layout.nodes.clone();
            expect_service(world, &nodes, None);
            world.format_quorum_disk();
        }
        None => {}
    }
}

fn reload_frozen(world: &mut World, layout: Layout) {
    freeze(world);
    let at = world.random_node();
    reload(world, at, layout);
}

fn reload_token(world: &mut World) {
    let token_ms = world.rng.pick(&[500, 1000, 2000, 3000]);
    reload_frozen(world, Layout { token_ms, ..world.layout.clone() });
}

fn reload_key(world: &mut World) {
    let key = world.rng.pick(&[None, Some(2), Some(3)]);
    reload_frozen(world, Layout { key, ..world.layout.clone() });
}

fn reload_links(world: &mut World) {
    reload_frozen(world, Layout { links: 3 - world.layout.links, ..world.layout.clone() });
}

fn with_spare(world: &World, mut nodes: Vec<usize>) -> Layout {
    nodes.extend((1..world.machine_count()).find(|at| !world.layout.nodes.contains(at)));
    nodes.sort_unstable();
    Layout { nodes, ..world.layout.clone() }
}

fn add_node(world: &mut World) {
    let mut layout = with_spare(world, world.layout.nodes.clone());
    // Two nodes would have no quorum among three and a disk that gives no vote.
    layout.witness.take_if(|kind| *kind == WitnessKind::Disk && layout.nodes.len() == 3);
    reload_frozen(world, layout);
}

/// The node stops or dies, and is dropped or replaced by one with another name.
fn remove_node(world: &mut World) {
    let at = world.random_node();
    let rest = others(world, at);
    let is_dead = world.rng.chance(50);
    world.workload.services.protect(&rest, false);
    if is_dead {
        confirm_off(world, rest[0], &[at]);
    } else {
        stop_daemon(world, at);
        world.power_off(at);
        world.kept_off.push(at);
    }
    expect_service(world, &rest, Some(rest[0]));
    let is_needed = rest.len() < 2 + usize::from(world.workload.plan.fencing == Fencing::Watchdog);
    let layout = match with_spare(world, rest.clone()) {
        replaced if is_needed || world.rng.chance(50) => replaced,
        _ => Layout { nodes: rest.clone(), ..world.layout.clone() },
    };
    reload(world, rest[0], layout);
}

fn restart_each_node(world: &mut World) {
    let token_ms = world.rng.pick(&[500, 1000, 2000, 3000]);
    let nodes = world.layout.nodes.clone();
    // A quorum disk gives no vote while the settings differ, and a pair needs it during each restart.
    if world.layout.witness != Some(WitnessKind::Disk) {
        distribute(world, Layout { token_ms, ..world.layout.clone() });
    }
    for &at in &nodes {
        world.workload.services.protect(&others(world, at), false);
        stop_daemon(world, at);
        let delay = world.rng.within(0, 3 * S);
        world.boot_after(delay, at);
        expect_service(world, &nodes, None);
    }
    if world.layout.witness == Some(WitnessKind::Machine) {
        restart_witness(world);
    }
}

fn upgrade_each_node(world: &mut World) {
    freeze(world);
    for at in world.layout.nodes.clone() {
        let refusal = tell_membership(world, at, Request::Upgrade { reads_format: RECORD_FORMAT });
        // The simulated sockets of lock users cannot be inherited.
        let plan = world.workload.plan;
        let may_be_refused =
            plan.has_lock_users || plan.fencing == Fencing::Watchdog && world.layout.nodes.len() == 2;
        if let Some(why) = refusal
            && !may_be_refused
        {
            fail(world, format!("the upgrade of {at} is refused: {why}"));
        }
        world.run_for(3 * world.token_ns());
    }
}

/// A daemon restarts while the resources keep running. A shared file system would have to be unmounted first.
fn restart_in_maintenance(world: &mut World) {
    if world.workload.plan.has_lock_users {
        return;
    }
    let at = world.random_node();
    let rest = others(world, at);
    let database = world.workload.services.database_node();
    world.workload.services.protect(&rest, true);
    configure(world, at, "property maintenance-mode=true");
    stop_daemon(world, at);
    world.boot_after(0, at);
    world.run_for(10 * world.token_ns() + 3 * S);
    world.workload.services.protect(&rest, false);
    configure(world, rest[0], "property maintenance-mode=false");
    world.run_for(5 * S);
    if world.workload.services.database_node() != database {
        fail(world, "the database has moved after maintenance".to_owned());
    }
}

fn put_in_standby(world: &mut World) {
    let at = world.random_node();
    let rest = others(world, at);
    world.workload.services.protect(&rest, false);
    for is_on in [true, false] {
        if let Some(why) =
            tell(world, at, manager::Request::Adjust(Adjustment::Standby(node_name(at), is_on)))
        {
            fail(world, format!("standby is refused: {why}"));
        }
        if !world.run_until(60 * S, |world| world.rack.has_lock_manager(at) != is_on) {
            fail(world, format!("{at} ignores standby={is_on}"));
        }
        expect_service(world, &rest, None);
    }
}

fn fence_on_request(world: &mut World) {
    let at = world.random_node();
    let by = world.random_node();
    let rest = others(world, at);
    world.workload.services.protect(&rest, false);
    let refusal = tell(world, by, manager::Request::Fence { node: node_name(at) });
    let has_device = [Fencing::PowerSwitch, Fencing::Watchdog].contains(&world.workload.plan.fencing);
    if has_device && (refusal.is_some() || !world.run_until(30 * S, |world| !world.rack.is_on(at))) {
        fail(world, format!("{at} is not fenced on request: {refusal:?}"));
    }
}
