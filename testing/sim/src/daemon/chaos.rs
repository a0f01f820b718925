//! An episode of overlapping faults and commands, during which only safety is checked.

use cluster_conf::DLM_PORT;
use cluster_manager_api::Request;
use cluster_node::Daemon;

use super::World;
use crate::hosts::faults::{
    cut_one_link, cut_one_way, heal_network, packet_loss, partition, pause, power_cut, power_cut_all,
};
use crate::hosts::{CLUSTER_PORT, DiskFault, Filter, node_name};
use crate::world::{MS, S};

const STEPS: [fn(&mut World); 18] = [
    power_cut,
    power_cut,
    power_cut_all,
    pause,
    pause,
    partition,
    partition,
    cut_one_way,
    cut_one_link,
    packet_loss,
    crash_daemon,
    restart_daemon,
    fail_disk,
    filter_port,
    break_connections,
    break_database,
    break_devices,
    request_fencing,
];

pub fn run(world: &mut World) {
    world.trace(|| "faults begin".into());
    for _ in 0..world.rng.within(2, 8) {
        let step = world.rng.pick(&STEPS);
        step(world);
        let longest = world.rng.pick(&[50 * MS, 2 * world.token_ns(), 4 * world.token_ns() + 10 * S]);
        let pause = world.rng.below(longest);
        world.run_for(pause);
        if world.rng.chance(30) {
            heal_network(world);
        }
    }
}

fn crash_daemon(world: &mut World) {
    let at = world.random_node();
    let delay = world.rng.pick(&[100 * MS, 5 * S]);
    world.kill(at);
    world.boot_after(delay, at);
}

fn restart_daemon(world: &mut World) {
    let at = world.random_node();
    world.trace(|| format!("the daemon of {at} is told to stop"));
    world.rack.spawn_in_daemon(at, Daemon::leave);
    world.boot_after(10 * S, at);
}

fn fail_disk(world: &mut World) {
    let at = world.rng.below(world.machine_count() as u64) as usize;
    let fault = world.rng.pick(&[DiskFault::Full, DiskFault::ReadOnly, DiskFault::Hung]);
    world.trace(|| format!("the disk of {at} is {fault:?}"));
    world.rack.machine(at, |machine| machine.disk_fault = Some(fault));
}

fn filter_port(world: &mut World) {
    let at = world.random_node();
    let port = world.rng.pick(&[CLUSTER_PORT, DLM_PORT]);
    let [drops_incoming, drops_outgoing, drops_local] = [70, 70, 50].map(|percent| world.rng.chance(percent));
    let filter = Filter { at, port, drops_incoming, drops_outgoing, drops_local };
    world.trace(|| format!("{filter:?}"));
    world.set_filters(vec![filter]);
}

fn break_connections(world: &mut World) {
    let at = world.random_node();
    let port = world.rng.pick(&[CLUSTER_PORT, DLM_PORT]);
    world.sever(at, port);
}

fn break_database(world: &mut World) {
    let resists_stop = world.rng.chance(40);
    let at = world.workload.services.break_database(resists_stop);
    world.trace(|| format!("the database breaks on {at:?}; its stop fails: {resists_stop}"));
}

fn break_devices(world: &mut World) {
    world.trace(|| "the power switch and the quorum disk become unreliable".into());
    let failure_percent = world.rng.pick(&[60, 100]);
    let stall_ns = 4 * world.token_ns();
    world.rack.power_switch.with(|switch| switch.failure_percent = failure_percent);
    world.rack.quorum_disk_stall_ns.with(|stall| *stall = stall_ns);
}

fn request_fencing(world: &mut World) {
    let at = world.random_node();
    let by = world.random_node();
    world.trace(|| format!("{by} is told to fence {at}"));
    world.rack.spawn_in_daemon(by, move |daemon| {
        _ = daemon.handle_resource_request(Request::Fence { node: node_name(at) })
    });
}
