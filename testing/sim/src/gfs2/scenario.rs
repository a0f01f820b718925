//! One seeded run: nodes mount the file system, suffer random faults, and must all unmount cleanly once the
//! faults end.

use std::sync::Arc;

use cluster_api::dlm::admin::{Reply, Request};
use cluster_conf::DLM_PORT;
use cluster_node::Daemon;

use super::link::{Command, DiskFault, Link};
use super::mount::LOCKSPACE;
use super::workload::Kind;
use super::{World, audit};
use crate::hosts::faults::{
    cut_one_link, cut_one_way, heal_network, packet_loss, partition, pause, power_cut, power_cut_all,
    random_machine,
};
use crate::world::{MS, S};

/// A function that injects one fault into the simulated cluster.
type Step = fn(&mut World);

const STEPS: [Step; 26] = [
    cut_writer,
    cut_writer,
    cut_writer,
    cut_writer,
    cut_writer,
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
    kill_daemon,
    kill_mount,
    kill_mount,
    fail_disk,
    fail_disk,
    unmount,
    unmount,
    remount,
    remount,
    break_connections,
    break_connections,
];

/// How long the simulated cluster may take to converge, finish all work and unmount, in multiples of the
/// membership's token timeout (Corosync's `token`). It is multiplied by the node count, because journals are
/// recovered one after another.
const SETTLE_TOKENS: u64 = 60;

/// The time that workers get for their last calls, in addition.
const SETTLE_CALLS_NS: u64 = 120 * S;

/// The pause that a mount makes between two resource groups when it scans for unlinked inodes.
const SCAN_INTERVAL_NS: u64 = 100 * MS;

/// The number of resource groups that a file system has at most, apart from those of the journals.
const GROUPS_MAX: u64 = 10;

/// Boots the simulated GFS2 cluster and injects random faults. Any invariant violation is left in
/// `world.fault`.
pub fn run(world: &mut World) {
    world.trace(|| format!("{:?}", world.workload.site.plan));
    for at in 0..world.machine_count() {
        let delay = if world.rng.chance(70) { 0 } else { world.rng.within(0, 3 * S) };
        world.boot_after(delay, at);
    }
    world.layout.nodes.clone().into_iter().for_each(|at| world.mount_after(0, at));
    let token = world.token_ns();
    let failure_percent = world.rng.pick(&[0, 0, 60]);
    world.rack.power_switch.with(|switch| switch.failure_percent = failure_percent);
    world.rack.quorum_disk_stall_ns.with(|stall| *stall = 4 * token);
    if world.rng.chance(15) {
        run_into_recovery(world, token);
        inject(world);
    }
    world.run_until(3 * token, |_| false);
    for _ in 0..world.rng.within(1, 5) {
        begin_round(world);
        if world.workload.site.plan.kinds.contains(&Kind::Freeze) && world.rng.chance(50) {
            world.run_until(token, |world| world.workload.site.freezer.with(|freezer| freezer.is_some()));
        } else {
            run_events(world, token);
        }
        inject(world);
        if world.rng.chance(35) {
            run_into_recovery(world, token);
            inject(world);
        }
        let pause = world.rng.within(0, 3 * token);
        world.run_until(pause, |_| false);
        if world.rng.chance(40) {
            heal_network(world);
        }
    }
    if world.fault.is_none() {
        settle(world, token);
    }
}

/// Splits the network a few times, each time for long enough that one side takes over the other's locks.
pub fn run_partitions(world: &mut World) {
    (0..world.machine_count()).for_each(|at| world.boot_after(0, at));
    world.layout.nodes.clone().into_iter().for_each(|at| world.mount_after(0, at));
    let token = world.token_ns();
    for _ in 0..3 {
        world.run_until(6 * token, |_| false);
        partition(world);
        begin_round(world);
        world.run_until(6 * token, |_| false);
        heal_network(world);
    }
}

fn inject(world: &mut World) {
    if world.fault.is_none() {
        let restarts = world.workload.site.plan.has_restarts && world.rng.chance(50);
        let step = if restarts { kill_servers } else { world.rng.pick(&STEPS) };
        step(world);
        world.apply_pauses();
    }
}

/// Makes the workers of all nodes start a few calls at once.
fn begin_round(world: &mut World) {
    world.workload.site.progress.with(|progress| progress.round += 1);
    world.workload.links().for_each(|link| link.changed.notify_all());
}

/// Runs a random number of events. Unlike a random time, this usually ends while the nodes are busy.
fn run_events(world: &mut World, token: u64) {
    let bound = world.rng.pick(&[100, 600, 3000]);
    let end = world.events + world.rng.below(bound);
    world.run_until(token, |world| world.events >= end);
}

/// Runs until shortly after a mount was told to recover journals.
fn run_into_recovery(world: &mut World, token: u64) {
    let recoveries = world.workload.recoveries;
    let mounts = world.workload.started_mounts;
    let waits_for_mount = world.rng.chance(30);
    world.run_until(4 * token, |world| {
        world.workload.recoveries > recoveries || waits_for_mount && world.workload.started_mounts > mounts
    });
    let bound = world.rng.pick(&[50, 400]);
    let end = world.events + world.rng.below(bound);
    world.run_until(token, |world| world.events >= end);
}

/// Kills a random machine's cluster daemon, and restarts it after a delay.
fn kill_daemon(world: &mut World) {
    let at = random_machine(world);
    world.kill(at);
    let delay = world.rng.pick(&[10 * MS, S]);
    world.boot_after(delay, at);
}

/// Cuts a node's power just after one of the next disk writes, which is usually in the middle of a commit, a
/// checkpoint or a journal's recovery.
fn cut_writer(world: &mut World) {
    let at = run_until_write(world);
    world.power_off(at);
    let delay = world.rng.pick(&[10 * MS, S]);
    world.boot_after(delay, at);
}

/// Runs until one of the next disk writes has completed, and returns the node that made it.
fn run_until_write(world: &mut World) -> usize {
    let bound = world.rng.pick(&[4, 20]);
    let writes = world.workload.site.progress().writes + 1 + world.rng.below(bound);
    let token = world.token_ns();
    world.run_until(token, |world| world.workload.site.progress().writes >= writes);
    world.workload.site.progress().last_writer
}

fn random_node(world: &mut World) -> usize {
    world.rng.within(1, world.machine_count() as u64) as usize
}

/// Kills a random node's mount without a clean unmount.
fn kill_mount(world: &mut World) {
    let at = random_node(world);
    world.end_mount(at, false);
}

/// Makes a random mount get I/O errors, so that it withdraws.
fn fail_disk(world: &mut World) {
    let at = random_node(world);
    let fault = world.rng.pick(&[DiskFault::NextWrite, DiskFault::AllRequests]);
    world.workload.mounts[at].iter().for_each(|mount| mount.link.set_disk_fault(Some(fault)));
}

/// Kills a few FUSE servers in a row: often one that has just written, or one that is resuming.
fn kill_servers(world: &mut World) {
    let token = world.token_ns();
    let mut at = random_node(world);
    loop {
        if world.rng.chance(40) {
            at = run_until_write(world);
        }
        world.kill_server(at);
        if world.rng.chance(50) {
            return;
        }
        if world.rng.chance(30) {
            at = random_node(world);
        }
        run_events(world, token);
    }
}

/// Unmounts a random node cleanly. It mounts again later.
fn unmount(world: &mut World) {
    give(world, Command::Unmount);
}

fn remount(world: &mut World) {
    give(world, Command::Remount);
}

fn give(world: &mut World, command: Command) {
    let at = random_node(world);
    if let Some(mount) = &world.workload.mounts[at] {
        world.workload.site.trace(&mount.link, || format!("is told to {command:?}"));
        mount.link.give(command);
    }
}

/// Breaks a random node's DLM connections, losing the packets in flight.
fn break_connections(world: &mut World) {
    let at = random_machine(world);
    world.sever(at, DLM_PORT);
}

/// Ends all simulated faults, then checks that every node finishes its calls and unmounts, leaving a consistent
/// disk.
fn settle(world: &mut World, token: u64) {
    heal_network(world);
    world.rack.power_switch.with(|switch| switch.failure_percent = 0);
    (0..world.machine_count()).for_each(|at| world.boot_after(0, at));
    world.workload.links().for_each(|link| link.set_disk_fault(None));
    world.workload.links().filter(|link| link.has_disk_error()).for_each(|link| link.give(Command::Unmount));
    world.workload.site.progress.with(|progress| progress.is_finishing = true);
    begin_round(world);
    let deadline = world.time() + SETTLE_TOKENS * token * world.layout.nodes.len() as u64 + SETTLE_CALLS_NS;
    let mut finished = Ok(false);
    while finished == Ok(false) && world.fault.is_none() {
        finished = finish(world, token, deadline);
    }
    if world.fault.is_some() {
        return;
    }
    if let Err(why) = finished {
        trace_state(world);
        let tasks = world.scheduler.describe(None);
        world.fault = Some(format!("all faults have ended, but {why}:\n{tasks}"));
    } else if let Err(damage) = audit::check(&world.workload.site) {
        world.fault = Some(format!("the disk is wrong after the last unmount: {}", damage.0));
    }
}

/// Lets all nodes mount, finish their calls and unmount. Returns false if a mount failed meanwhile, which a
/// late effect of a fault or a slow witness disk can cause.
fn finish(world: &mut World, token: u64, deadline: u64) -> Result<bool, String> {
    world.workload.is_unmounting = false;
    for at in world.layout.nodes.clone() {
        world.mount_after(0, at);
    }
    let nodes = world.layout.nodes.len();
    // Silence for this long shows that the scans for unlinked inodes have ended.
    let silence_ns = (nodes as u64 + GROUPS_MAX) * SCAN_INTERVAL_NS;
    wait(world, token, deadline, "the nodes do not finish their calls", |world| {
        let is_ready = |link: &&Link| link.is_idle() && link.is_healthy() && !link.has_command();
        let is_silent = world.time() > world.workload.site.progress().last_request_ns + silence_ns;
        is_silent && world.workload.links().filter(is_ready).count() == nodes
    })?;
    let failed_mounts = world.workload.failed_mounts;
    world.workload.is_unmounting = true;
    for at in world.layout.nodes.clone() {
        let link: Option<Arc<Link>> = world.workload.mounts[at].as_ref().map(|mount| Arc::clone(&mount.link));
        link.into_iter().for_each(|link| link.give(Command::Unmount));
        let stagger_ns = world.rng.pick(&[0, 0, MS, 50 * MS]);
        world.run_until(stagger_ns, |_| false);
    }
    wait(world, token, deadline, "the nodes do not finish unmounting", |world| {
        world.workload.links().count() == 0
    })?;
    for at in world.layout.nodes.clone() {
        while world.ask(at, Daemon::has_idle_lock_manager) == Some(false) {
            let now = world.time();
            wait(world, token, deadline, "a lock manager still has state", |world| {
                world.time() > now + token
            })?;
        }
    }
    Ok(world.workload.failed_mounts == failed_mounts)
}

fn wait(
    world: &mut World,
    token: u64,
    deadline: u64,
    why: &str,
    is_done: impl Fn(&World) -> bool,
) -> Result<(), String> {
    while world.fault.is_none() && !is_done(world) {
        if world.time() > deadline {
            return Err(why.to_owned());
        }
        world.run_until(token / 4, |_| false);
    }
    Ok(())
}

/// Prints the tasks' stacks and the nodes' locks to the trace, for diagnosing a hang.
fn trace_state(world: &mut World) {
    world.trace(|| format!("the tasks:\n{}", world.scheduler.describe(Some("crates/gfs2/fs/src/"))));
    for at in world.layout.nodes.clone() {
        let status = world.ask(at, |daemon| daemon.handle_lock_request(Request::Status));
        world.trace(|| format!("{at}: {status:?}"));
        let locks =
            world.ask(at, |daemon| daemon.handle_lock_request(Request::Resources(LOCKSPACE.to_owned())));
        let Some(Reply::Resources(resources)) = locks else { continue };
        for resource in resources {
            let name = String::from_utf8_lossy(&resource.name);
            let master = resource.master;
            world.trace(|| format!("{at}: {name}, master {master:?}: {:?}", resource.locks));
        }
    }
}
