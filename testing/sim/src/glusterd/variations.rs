//! Goes beyond the drills: their procedures on any volume and with other options, and procedures that they lack.

use gluster_api::rebalance::RemovalStep;
use gluster_api::snapshot::SnapshotCommand;
use gluster_api::{Brick, BrickSpec, Geometry, Request, Volume};
use procedures::volume::{self, Planner, Step};
use procedures::{Mistake, pick};

use super::faults::{self, Fault};
use super::machine::{self, locate};
use super::steps;
use super::world::World;
use crate::world::S;

const VOLUMES: [&str; 2] = ["data", "web"];

#[derive(Clone, Debug)]
pub enum Action {
    Command(Request),
    /// A step on this volume that is no command.
    Step(String, Step),
    /// A brick dies, and the others of its set get writes that it lacks.
    MissWrites(Brick),
    /// A client that has an old layout writes to bricks that are being removed.
    LateWrite,
    /// A server is cut off during the next command. Other faults strike only members of the pool.
    CutOff(usize),
}

/// Starts an action. A command runs on any server of the pool.
pub fn take(world: &mut World, action: Action) {
    match action {
        Action::Command(request) => {
            let at = world.rng.pick(&world.members());
            world.issue(at, request);
        }
        Action::Step(volume, step) => {
            let timeout_s = world.rng.pick(&[0, 6, 6]);
            steps::perform(world, &volume, &step, timeout_s);
        }
        Action::MissWrites(brick) => {
            world.trace(|| format!("{brick} dies"));
            world.site.machine(locate(&brick.host), |it| {
                it.pid_of(&brick.path).map(|pid| it.programs.remove(&pid))
            });
            world.needs_repair = true;
            world.write(false);
        }
        // Mounts are paused during a commit, and the simulation has none.
        Action::LateWrite => world.write(!world.answers.has_doubt()),
        Action::CutOff(at) => faults::strike(world, Fault::Isolation, &[at], 45 * S),
    }
}

#[derive(Clone, Copy)]
pub enum Procedure {
    OnVolume(volume::Procedure),
    OnPool(fn(&mut World, &Volume) -> Vec<Request>),
}

/// Beside those of the drills.
const PROCEDURES: [Procedure; 9] = [
    Procedure::OnVolume(|it| vec![Step::CreateSnapshot(it.new_name("snapshot"))]),
    Procedure::OnVolume(restore_any),
    Procedure::OnVolume(restore_and_undo),
    Procedure::OnVolume(|it| any_snapshot(it).into_iter().map(Step::DeleteSnapshot).collect()),
    Procedure::OnPool(set_options),
    Procedure::OnPool(delete),
    Procedure::OnPool(add_server),
    Procedure::OnPool(retire_server),
    Procedure::OnPool(add_replica),
];

pub fn choose(world: &mut World) -> Procedure {
    if world.rng.chance(60) {
        Procedure::OnVolume(world.rng.pick(volume::PROCEDURES).1)
    } else {
        world.rng.pick(&PROCEDURES)
    }
}

/// Plans a procedure for the newest configuration, with any number of mistakes.
pub fn draw(world: &mut World, procedure: Procedure) -> Vec<Action> {
    let volume = world.site.volume(world.rng.pick(&[VOLUMES[0], VOLUMES[0], VOLUMES[0], VOLUMES[1]]));
    let mut actions = Vec::new();
    match (volume, procedure) {
        (None, _) => actions.extend(create(world).map(Action::Command)),
        (Some(volume), Procedure::OnPool(procedure)) => {
            for request in procedure(world, &volume) {
                actions.extend(vary(world, &volume, request));
            }
        }
        (Some(volume), Procedure::OnVolume(procedure)) => {
            for step in plan(world, Some(&volume), procedure) {
                match steps::request(world, &volume.name, &step) {
                    Some(request) => actions.extend(vary(world, &volume, request)),
                    None => actions.push(Action::Step(volume.name.clone(), step)),
                }
            }
        }
    }
    while world.rng.chance(25) {
        let (mistake, position) = Mistake::draw(&mut fastrand::Rng::with_seed(world.rng.next()));
        mistake.apply(position, &mut actions);
    }
    actions
}

fn plan<T>(world: &mut World, volume: Option<&Volume>, act: impl FnOnce(&mut Planner<'_>) -> T) -> T {
    let state = steps::state(world, volume);
    let mut rng = fastrand::Rng::with_seed(world.rng.next());
    act(&mut Planner { state: &state, name_count: &mut world.name_count, rng: &mut rng })
}

/// Gives a command other options, or something to refuse.
fn vary(world: &mut World, volume: &Volume, request: Request) -> Vec<Action> {
    let mut request = match request {
        Request::AcceptingLoss(plain) if world.rng.chance(50) => *plain,
        other => other,
    };
    if let Request::Start { force, .. }
    | Request::Stop { force, .. }
    | Request::AddBricks { force, .. }
    | Request::CommitBrick { force, .. }
    | Request::Snapshot(SnapshotCommand::Restore { force, .. }) = &mut request
    {
        *force = world.rng.chance(40);
    }
    let named = match &request {
        Request::Probe { host } if world.rng.chance(50) => {
            return vec![Action::CutOff(locate(host)), Action::Command(request)];
        }
        Request::RemoveBricks { volume, bricks, step: RemovalStep::Commit, .. } => {
            return end_removal(world, volume, bricks);
        }
        Request::RemoveBricks { bricks, replicas: Some(_), .. } => bricks.first(),
        Request::ReplaceBrick { old, .. } | Request::ResetBrick { brick: old, .. } => Some(old),
        Request::AddBricks { replicas: Some(_), .. } | Request::Snapshot(SnapshotCommand::Create { .. }) => {
            None
        }
        _ => return vec![Action::Command(request)],
    };
    let is_at_stake =
        |set: &&[Brick]| named.is_none_or(|named| set.iter().any(|brick| *named == brick.into()));
    let at_stake: Vec<&Brick> = volume.sets().filter(is_at_stake).flatten().collect();
    let mut actions = Vec::new();
    if !at_stake.is_empty() && world.rng.chance(30) {
        actions.push(Action::MissWrites(world.rng.pick(&at_stake).clone()));
    }
    let is_loss_accepted = world.rng.chance(5);
    actions.push(Action::Command(if is_loss_accepted {
        Request::AcceptingLoss(Box::new(request))
    } else {
        request
    }));
    actions
}

fn end_removal(world: &mut World, volume: &str, bricks: &[BrickSpec]) -> Vec<Action> {
    let remove = |step| {
        Action::Command(Request::RemoveBricks {
            volume: volume.to_owned(),
            bricks: bricks.to_vec(),
            replicas: None,
            step,
        })
    };
    let mut actions = Vec::from_iter(world.rng.chance(30).then_some(Action::LateWrite));
    actions.push(remove(world.rng.pick(&[RemovalStep::Commit, RemovalStep::Commit, RemovalStep::Force])));
    actions.push(remove(RemovalStep::Stop));
    actions
}

fn any_snapshot(planner: &mut Planner<'_>) -> Option<String> {
    let snapshots = &planner.state.snapshots;
    (!snapshots.is_empty()).then(|| pick(snapshots, planner.rng))
}

/// Restores a snapshot or undo point, whatever has happened to the volume since.
fn restore_any(planner: &mut Planner<'_>) -> Vec<Step> {
    any_snapshot(planner).map_or_else(Vec::new, |name| volume::restore_snapshot(&name))
}

fn restore_and_undo(planner: &mut Planner<'_>) -> Vec<Step> {
    let undo = volume::restore_snapshot(&format!("before-restore-{}-1", VOLUMES[0]));
    [restore_any(planner), vec![Step::AwaitWrites], undo].concat()
}

fn new_brick(world: &mut World, at: usize) -> BrickSpec {
    let brick = plan(world, None, |planner| planner.new_brick(steps::server(at)));
    steps::spec(world, &brick)
}

/// A new brick for a set, on a server that the set does not use, if there is one.
fn new_replica(world: &mut World, set: &[Brick]) -> BrickSpec {
    let mut servers = world.members();
    if servers.iter().any(|at| set.iter().all(|brick| locate(&brick.host) != *at)) {
        servers.retain(|at| set.iter().all(|brick| locate(&brick.host) != *at));
    }
    let at = world.rng.pick(&servers);
    new_brick(world, at)
}

pub fn create(world: &mut World) -> [Request; 2] {
    let name = VOLUMES.into_iter().find(|name| world.site.volume(name).is_none()).unwrap_or(VOLUMES[0]);
    let size = world.rng.pick(&[1, 2, 2, 3, 3]).min(world.members().len());
    let sets = 0..world.rng.within(1, 3);
    let bricks: Vec<_> = plan(world, None, |planner| sets.flat_map(|_| planner.new_set(size)).collect());
    let geometry =
        Geometry::Replicated { replicas: size as u32, has_arbiter: size == 3 && world.rng.chance(40) };
    [
        Request::Create {
            volume: name.into(),
            geometry,
            bricks: steps::specs(world, &bricks),
            force: world.rng.chance(30),
        },
        Request::Start { volume: name.into(), force: false },
    ]
}

fn set_options(world: &mut World, volume: &Volume) -> Vec<Request> {
    let set = |_| {
        let options = vec![("network.ping-timeout".into(), (world.next_serial() % 1000).to_string())];
        Request::Set { volume: volume.name.clone(), options }
    };
    (0..3).map(set).collect()
}

fn delete(_: &mut World, volume: &Volume) -> Vec<Request> {
    let name = &volume.name;
    vec![Request::Stop { volume: name.clone(), force: false }, Request::Delete { volume: name.clone() }]
}

fn add_server(world: &mut World, volume: &Volume) -> Vec<Request> {
    let members = world.members();
    let at = (0..world.site.machines.len()).find(|at| !members.contains(at)).unwrap_or(1);
    let old = world.rng.pick(&Vec::from_iter(&volume.bricks)).into();
    vec![
        Request::Probe { host: machine::name(at) },
        Request::ReplaceBrick { volume: volume.name.clone(), old, new: new_brick(world, at) },
    ]
}

/// Moves all bricks off a server, and detaches it. The founder stays, because the checks know the pool by it.
fn retire_server(world: &mut World, _: &Volume) -> Vec<Request> {
    let at = world.rng.within(1, world.site.machines.len() as u64) as usize;
    let mut requests = Vec::new();
    for volume in &world.site.pool().volumes {
        for set in volume.sets() {
            for old in set.iter().filter(|brick| locate(&brick.host) == at) {
                let new = new_replica(world, set);
                requests.push(Request::ReplaceBrick { volume: volume.name.clone(), old: old.into(), new });
            }
        }
    }
    requests.push(Request::Detach { host: machine::name(at), force: world.rng.chance(50) });
    requests
}

/// Adds a replica that stays. A third one may be an arbiter.
fn add_replica(world: &mut World, volume: &Volume) -> Vec<Request> {
    let replicas = (volume.geometry.replicas() + 1).min(3);
    let bricks = volume.sets().map(|set| new_replica(world, set)).collect();
    let has_arbiter = replicas == 3 && world.rng.chance(50);
    vec![Request::AddBricks {
        volume: volume.name.clone(),
        replicas: Some(replicas),
        has_arbiter,
        bricks,
        force: false,
    }]
}
