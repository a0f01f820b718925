//! Takes the steps of the procedures that the drills share: commands become requests, and the rest acts on the models.

use gluster_api::rebalance::{RebalanceMode, RemovalStep, TaskStatus, aggregate};
use gluster_api::snapshot::SnapshotCommand;
use gluster_api::{BrickSpec, Request, Response, Volume};
use procedures::volume::{Brick, State, Step};

use super::faults::{self, Fault};
use super::machine::{self, Machine, locate};
use super::replicas;
use super::world::World;
use crate::world::S;

/// The procedures' names for the machines.
const SERVERS: [&str; 5] = ["a", "b", "c", "d", "e"];

pub fn server(at: usize) -> &'static str {
    SERVERS[at]
}

pub fn position(server: &str) -> usize {
    SERVERS.iter().position(|own| *own == server).expect("the procedures know no other server")
}

fn root_of(world: &World, at: usize) -> String {
    world.site.machine(at, |machine| machine.root.display().to_string())
}

pub fn spec(world: &World, brick: &Brick) -> BrickSpec {
    let at = position(brick.server);
    BrickSpec { host: machine::name(at), path: root_of(world, at) + &brick.path }
}

pub fn specs(world: &World, bricks: &[Brick]) -> Vec<BrickSpec> {
    bricks.iter().map(|brick| spec(world, brick)).collect()
}

/// The newest configuration as the procedures see it.
pub fn state(world: &World, volume: Option<&Volume>) -> State {
    let brick = |brick: &gluster_api::Brick| {
        let at = locate(&brick.host);
        Brick { server: server(at), path: brick.path[root_of(world, at).len()..].to_owned() }
    };
    let pool = world.site.pool();
    let snapshots = volume.into_iter().flat_map(|volume| pool.snapshots_of(&volume.name));
    let mut snapshots: Vec<String> = snapshots.map(|snapshot| snapshot.name.clone()).collect();
    snapshots.sort();
    State {
        servers: world.members().into_iter().map(server).collect(),
        bricks: volume.into_iter().flat_map(|volume| &volume.bricks).map(brick).collect(),
        set_size: volume.map_or(1, |volume| volume.geometry.set_size()),
        snapshots,
    }
}

/// The request of a step that is a command.
pub fn request(world: &World, volume: &str, step: &Step) -> Option<Request> {
    let name = || volume.to_owned();
    let add = |replicas, bricks| Request::AddBricks {
        volume: name(),
        replicas,
        has_arbiter: false,
        bricks: specs(world, bricks),
        force: false,
    };
    let remove = |replicas, bricks, step| Request::RemoveBricks {
        volume: name(),
        bricks: specs(world, bricks),
        replicas,
        step,
    };
    Some(match step {
        Step::Start => Request::Start { volume: name(), force: false },
        Step::Stop => Request::Stop { volume: name(), force: false },
        Step::AddSet(bricks) => add(None, bricks),
        Step::AddReplicas(count, bricks) => add(Some(*count as u32), bricks),
        Step::StartRebalance => Request::StartRebalance { volume: name(), mode: RebalanceMode::Migrate },
        Step::StartRemoval(bricks) => remove(None, bricks, RemovalStep::Start),
        Step::CommitRemoval(bricks) => remove(None, bricks, RemovalStep::Commit),
        Step::RemoveReplicas(count, bricks) => remove(Some(*count as u32), bricks, RemovalStep::Force),
        Step::ReplaceBrick { old, new } => {
            Request::ReplaceBrick { volume: name(), old: spec(world, old), new: spec(world, new) }
        }
        Step::StartReset(brick) => Request::ResetBrick { volume: name(), brick: spec(world, brick) },
        Step::CommitReset { brick, accepts_loss } => {
            let brick = spec(world, brick);
            let commit = Request::CommitBrick { volume: name(), old: brick.clone(), new: brick, force: true };
            if *accepts_loss { Request::AcceptingLoss(Box::new(commit)) } else { commit }
        }
        Step::CreateSnapshot(snapshot) => Request::Snapshot(SnapshotCommand::Create {
            name: snapshot.clone(),
            volume: name(),
            adds_time: false,
            description: None,
        }),
        Step::RestoreSnapshot(name) => {
            Request::Snapshot(SnapshotCommand::Restore { name: name.clone(), force: false })
        }
        Step::DeleteSnapshot(name) => Request::Snapshot(SnapshotCommand::Delete { name: name.clone() }),
        _ => return None,
    })
}

/// Takes a step that has no [`request`]. Returns whether it has succeeded, which a wait must within `timeout_s`.
pub fn perform(world: &mut World, volume: &str, step: &Step, timeout_s: u64) -> bool {
    world.trace(|| format!("{step:?}"));
    match *step {
        Step::AwaitRebalance | Step::AwaitRemoval(_) => {
            return wait(world, timeout_s, |world| {
                let answer = world.ask(0, Request::Task { volume: volume.to_owned() });
                matches!(answer, Some(Response::Task(nodes)) if aggregate(&nodes).status == TaskStatus::Completed)
            });
        }
        Step::AwaitHeal => {
            return wait(world, timeout_s, |world| {
                world.ask(0, Request::Heal { volume: volume.to_owned(), is_full: false });
                world.site.volume(volume).is_some_and(|volume| replicas::is_healed(&world.site, &volume))
            });
        }
        Step::AwaitPeers => {
            return wait(
                world,
                timeout_s,
                |world| matches!(world.ask(0, Request::Peers), Some(Response::Peers(all)) if all.iter().all(|it| it.is_connected)),
            );
        }
        Step::AwaitWrites => world.write(false),
        Step::PowerCycle(server) => {
            faults::inflict(world, Fault::PowerCut, position(server));
            world.site.machine(position(server), |machine| machine.is_off = false);
            world.site.network_changed.notify_all();
            mount(world, server);
        }
        Step::StartGlusterd(server) => {
            let at = position(server);
            world.boot(at);
            return wait(world, timeout_s, |world| {
                world.site.machine(at, |machine| machine.manager.is_some())
            });
        }
        Step::SwapDisk(server, disk) => {
            let at = position(server);
            if !world.site.machine(at, |machine| machine.users_of(disk).is_empty()) {
                return false;
            }
            faults::inflict(world, Fault::LostDisk(disk), at);
        }
        Step::MountDisks(server) => mount(world, server),
        Step::Partition(server, _) => faults::inflict(world, Fault::Isolation, position(server)),
        // The simulation has one release.
        Step::Install(_) | Step::Upgrade(_) | Step::UpgradeBricks(_) => {}
        _ => unreachable!("{step:?} is a command, or changes the next step"),
    }
    true
}

fn mount(world: &mut World, server: &str) {
    let mounted = world.site.machine(position(server), Machine::mount);
    world.check(mounted);
}

fn wait(world: &mut World, timeout_s: u64, is_done: impl Fn(&mut World) -> bool) -> bool {
    (0..timeout_s).any(|_| {
        world.run_for(S);
        world.fault.is_some() || is_done(world)
    })
}
