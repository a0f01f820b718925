//! One run: the cluster boots, suffers random faults and changes, and must converge once they end.

use cluster_api::membership::Request;
use cluster_node::{Daemon, RECORD_FORMAT};

use super::World;
use crate::hosts::faults::{
    cut_one_link, cut_one_way, heal_network, isolate, packet_loss, partition, pause, power_cut,
    power_cut_all, random_machine,
};
use crate::hosts::requests::{membership_status, tell_membership};
use crate::hosts::{Layout, WITNESS_AT, WitnessKind};
use crate::rng::Rng;
use crate::world::S;

type Step = fn(&mut World);

const NETWORK_FAULTS: [Step; 7] =
    [pause, pause, partition, partition, cut_one_way, cut_one_link, packet_loss];

const RESTARTS: [Step; 4] = [power_cut, power_cut, restart_daemon, power_cut_all];

/// With the tokens, this covers the fencing and the boot of nodes, and two nodes that have given up on each other.
const SETTLE_NS: u64 = 70 * S;
const SETTLE_TOKENS: u64 = 20;

/// What happens in a run, beside faults of the network.
///
/// A restarted node has forgotten the other nodes' rules. It is then for start-up fencing to keep two quorums apart, so
/// only runs in which the rules stay have restarts.
#[derive(Clone, Copy, Debug)]
pub enum Course {
    Restarts,
    /// Also changes of the token and upgrades. At the end, some nodes are lost.
    Maintenance,
    LastManStanding,
    ChangingVotes,
}

impl Course {
    /// Also chooses the settings that go with the course.
    pub fn draw(layout: &mut Layout, rng: &mut Rng) -> Self {
        if layout.witness.is_none() {
            layout.tie_breaker = rng.pick(&[None, None, Some("lowest"), Some("highest")]);
        }
        // A quorum disk gives no vote while the settings differ from its own.
        if layout.witness == Some(WitnessKind::Disk) {
            return Self::Restarts;
        }
        match rng.below(5) {
            0 | 1 => Self::Restarts,
            2 => Self::Maintenance,
            3 if layout.witness.is_none() && !layout.is_pair() => {
                layout.standing_window_ms = Some(layout.token_ms * rng.pick(&[0, 1, 3]));
                Self::LastManStanding
            }
            _ => Self::ChangingVotes,
        }
    }

    /// Whether nodes may restart, as they also do when they are fenced.
    pub const fn allows_restarts(self) -> bool {
        matches!(self, Self::Restarts | Self::Maintenance)
    }

    pub fn run(self, world: &mut World) {
        for at in 0..world.machine_count() {
            let delay = if world.rng.chance(70) { 0 } else { world.rng.within(0, 10 * S) };
            world.boot_after(delay, at);
        }
        let own_steps: Vec<Step> = match self {
            Self::Restarts => RESTARTS.to_vec(),
            Self::Maintenance => [&RESTARTS[..], &[change_token, change_token, upgrade, upgrade]].concat(),
            Self::LastManStanding => vec![isolate_one; 5],
            Self::ChangingVotes => vec![change_token, change_votes, change_votes, change_votes],
        };
        if self.allows_restarts() {
            world.run_for(2 * S);
        } else {
            settle(world);
        }
        inject(world, &[&NETWORK_FAULTS[..], &own_steps].concat());
        settle(world);
        if let Self::Maintenance = self {
            lose_nodes(world);
            settle(world);
        }
    }
}

fn inject(world: &mut World, steps: &[Step]) {
    let failure_percent = world.rng.pick(&[0, 0, 60]);
    world.rack.power_switch.with(|switch| switch.failure_percent = failure_percent);
    let stall_ns = 4 * world.token_ns();
    world.rack.quorum_disk_stall_ns.with(|stall| *stall = stall_ns);
    for _ in 0..world.rng.within(2, 12) {
        let step = world.rng.pick(steps);
        step(world);
        let pause = world.rng.within(0, 4 * world.token_ns());
        world.run_for(pause);
        if world.rng.chance(40) {
            heal_network(world);
        }
    }
}

fn restart_daemon(world: &mut World) {
    let at = world.random_node();
    world.trace(|| format!("the daemon of {at} is told to stop"));
    if world.rack.spawn_in_daemon(at, Daemon::leave) {
        world.workload.note_leaving(at);
    }
    let delay = world.rng.pick(&[S, 10 * S]);
    world.boot_after(delay, at);
}

fn isolate_one(world: &mut World) {
    let at = random_machine(world);
    isolate(world, at);
}

/// Makes a request without waiting for the answer, so that other faults can interrupt it.
fn request_at_random_node(world: &mut World, request: Request) {
    let at = world.random_node();
    world.trace(|| format!("{at} gets the request {request:?}"));
    world.rack.spawn_in_daemon(at, move |daemon| drop(daemon.handle_membership_request(request)));
}

fn upgrade(world: &mut World) {
    request_at_random_node(world, Request::Upgrade { reads_format: RECORD_FORMAT });
}

/// Gives all machines the layout's corosync.conf, and reloads it in one partition. The others keep their settings.
fn reload(world: &mut World) {
    world.trace(|| format!("all machines get {:?}", world.layout));
    (0..world.machine_count()).for_each(|at| world.install(at, &world.layout));
    request_at_random_node(world, Request::Reload);
    if world.rng.chance(50) {
        restart_witness(world);
    }
}

fn restart_witness(world: &mut World) {
    world.kill(WITNESS_AT);
    world.boot_after(0, WITNESS_AT);
}

fn change_token(world: &mut World) {
    world.layout.token_ms = world.rng.pick(&[500, 1000, 3000]);
    reload(world);
}

fn change_votes(world: &mut World) {
    let at = world.random_node();
    let votes = world.rng.pick(&[1, 2, 9]);
    world.layout.votes.insert(at, votes);
    reload(world);
}

/// Turns some nodes off, and perhaps restarts the rest. Those must get write leases once the administrator has confirmed
/// that the others are off.
fn lose_nodes(world: &mut World) {
    // A machine may have a boot pending.
    world.run_for(10 * S);
    let restarts = world.rng.chance(50);
    let (survivors, lost): (Vec<usize>, Vec<usize>) =
        world.layout.nodes.iter().partition(|_| world.rng.chance(60));
    let Some(&first) = survivors.first() else { return };
    for at in world.layout.nodes.clone() {
        if restarts || lost.contains(&at) {
            world.power_off(at);
        }
    }
    world.kept_off.clone_from(&lost);
    await_agreement(world, &survivors, |world| {
        for at in &lost {
            tell_membership(world, first, Request::Fenced(*at as u32));
        }
    });
}

/// Ends all faults. All nodes must then reach one view with write leases, and stay in it.
fn settle(world: &mut World) {
    world.trace(|| "all faults have ended".into());
    heal_network(world);
    world.rack.power_switch.with(|switch| switch.failure_percent = 0);
    world.rack.quorum_disk_stall_ns.with(|stall| *stall = 0);
    world.kept_off.clear();
    let nodes = world.layout.nodes.clone();
    await_agreement(world, &nodes, |_| {});
}

/// Starts the daemons of `nodes`, and fails the run unless they soon agree for three tokens. `assist` is called whenever
/// they do not.
fn await_agreement(world: &mut World, nodes: &[usize], assist: impl Fn(&mut World)) {
    let end = world.time() + SETTLE_NS + SETTLE_TOKENS * world.token_ns();
    let mut agreed_tokens = 0;
    while world.fault.is_none() && agreed_tokens <= 3 {
        world.boot_after_fencing(&[nodes, &[WITNESS_AT]].concat());
        world.run_for(world.token_ns());
        match disagreement(world, nodes) {
            None => agreed_tokens += 1,
            Some(why) if world.time() > end => {
                world.fault.get_or_insert(format!("{nodes:?} are healthy, but {why}"));
            }
            Some(_) => {
                agreed_tokens = 0;
                assist(world);
            }
        }
    }
}

/// `None` if exactly `nodes` are the members of one view, and all may write in it.
fn disagreement(world: &mut World, nodes: &[usize]) -> Option<String> {
    if world.rack.is_fencing() {
        return Some("a node is still being fenced".into());
    }
    let mut first_view = None;
    for &at in nodes {
        let Some(status) = membership_status(world, at) else { return Some(format!("{at} has no daemon")) };
        let members = status.nodes.iter().filter(|node| node.is_member).map(|node| node.id as usize);
        let members = Vec::from_iter(members);
        if members != nodes || *first_view.get_or_insert(status.view) != status.view {
            return Some(format!("{at} is in view {:?} with {members:?}", status.view));
        }
        if status.write_lease_ms.is_none() {
            return Some(format!("{at} may not write"));
        }
    }
    None
}
