//! The procedures of the manual, and the mistakes that an administrator makes in them.

use gluster_api::rebalance::{RebalanceMode, RemovalStep};
use gluster_api::{Brick, BrickSpec, Geometry, Request, Volume};

use super::faults::{self, Fault};
use super::machine::{self, Machine, Program, locate};
use super::world::World;
use crate::world::S;

const VOLUMES: [&str; 2] = ["data", "web"];

#[derive(Clone, Debug)]
pub enum Step {
    Command(Request),
    /// Unmounts a server's disk, and puts in a new one.
    SwapDisk(usize),
    Mount(usize),
    /// A brick dies, and the others of its set get writes that it lacks.
    MissWrites(Brick),
    /// A client that has an old layout writes to bricks that are being removed.
    LateWrite,
    /// Gives a rebalance the time to finish.
    Wait,
}

/// Starts a step. A command runs on any server of the pool.
pub fn take(world: &mut World, step: Step) {
    if !matches!(step, Step::Command(_)) {
        world.trace(|| format!("{step:?}"));
    }
    match step {
        Step::Command(request) => {
            let at = world.rng.pick(&world.members());
            world.issue(at, request);
        }
        Step::SwapDisk(at) => faults::inflict(world, Fault::LostDisk, at),
        Step::Mount(at) => {
            let mounted = world.site.machine(at, Machine::mount);
            world.check(mounted);
        }
        Step::MissWrites(brick) => {
            let is_it =
                |program: &Program| matches!(program, Program::Brick { path, .. } if *path == brick.path);
            world
                .site
                .machine(locate(&brick.host), |it| it.programs.retain(|_, (program, _)| !is_it(program)));
            world.needs_repair = true;
            world.write(false);
        }
        // Mounts are paused during a commit, and the simulation has none.
        Step::LateWrite => world.write(!world.answers.has_doubt()),
        Step::Wait => world.run_for(6 * S),
    }
}

pub fn choose(world: &mut World) -> Procedure {
    world.rng.pick(&PROCEDURES)
}

/// Plans a procedure for the newest configuration. A step may be skipped or repeated, or change places with the next.
pub fn draw(world: &mut World, procedure: Procedure) -> Vec<Step> {
    let volume = world.site.volume(world.rng.pick(&[VOLUMES[0], VOLUMES[0], VOLUMES[0], VOLUMES[1]]));
    let mut steps = match volume {
        Some(volume) => procedure(world, &volume),
        None => create(world),
    };
    while !steps.is_empty() && world.rng.chance(25) {
        let index = world.rng.below(steps.len() as u64) as usize;
        match world.rng.below(3) {
            0 => drop(steps.remove(index)),
            1 => steps.insert(index, steps[index].clone()),
            _ => steps.swap(index, index.saturating_sub(1)),
        }
    }
    steps
}

pub type Procedure = fn(&mut World, &Volume) -> Vec<Step>;

const PROCEDURES: [Procedure; 14] = [
    set_options,
    restart,
    delete,
    add_server,
    retire_server,
    add_subvolume,
    remove_subvolume,
    remove_subvolume,
    add_replica,
    remove_replica,
    replace_brick,
    replace_brick,
    replace_disk,
    replace_disk,
];

fn commands(requests: impl IntoIterator<Item = Request>) -> Vec<Step> {
    requests.into_iter().map(Step::Command).collect()
}

fn new_brick(world: &mut World, at: usize) -> BrickSpec {
    let name = format!("b{}", world.next_serial());
    let path = world.site.machine(at, |machine| machine.mount_point().join(name));
    BrickSpec { host: machine::name(at), path: path.display().to_string() }
}

/// New bricks on consecutive servers of the pool.
fn new_set(world: &mut World, count: usize) -> Vec<BrickSpec> {
    let members = world.members();
    let first = world.rng.below(members.len() as u64) as usize;
    (0..count).map(|index| new_brick(world, members[(first + index) % members.len()])).collect()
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

fn any_of<'a, T>(world: &mut World, all: &'a [T]) -> &'a T {
    &all[world.rng.below(all.len() as u64) as usize]
}

fn any_set<'a>(world: &mut World, volume: &'a Volume) -> &'a [Brick] {
    let sets: Vec<&[Brick]> = volume.sets().collect();
    world.rng.pick(&sets)
}

/// Often lets one brick of the set fall behind first, so that the command has something to refuse.
fn at_risk(world: &mut World, set: &[Brick], request: Request) -> Vec<Step> {
    let mut steps = Vec::new();
    if world.rng.chance(40) {
        steps.push(Step::MissWrites(any_of(world, set).clone()));
    }
    let is_loss_accepted = world.rng.chance(5);
    steps.push(Step::Command(if is_loss_accepted {
        Request::AcceptingLoss(Box::new(request))
    } else {
        request
    }));
    steps
}

pub fn create(world: &mut World) -> Vec<Step> {
    let name = VOLUMES.into_iter().find(|name| world.site.volume(name).is_none()).unwrap_or(VOLUMES[0]);
    let replicas = world.rng.pick(&[1, 2, 2, 3, 3]).min(world.members().len());
    let bricks = (0..world.rng.within(1, 3)).flat_map(|_| new_set(world, replicas)).collect();
    let geometry = Geometry::replicated(replicas as u32);
    commands([
        Request::Create { volume: name.into(), geometry, bricks, force: world.rng.chance(30) },
        Request::Start { volume: name.into(), force: false },
    ])
}

fn set_options(world: &mut World, volume: &Volume) -> Vec<Step> {
    let set = |_| {
        let options = vec![("network.ping-timeout".into(), (world.next_serial() % 1000).to_string())];
        Request::Set { volume: volume.name.clone(), options }
    };
    commands((0..3).map(set))
}

fn restart(world: &mut World, volume: &Volume) -> Vec<Step> {
    commands([
        Request::Stop { volume: volume.name.clone(), force: world.rng.chance(20) },
        Request::Start { volume: volume.name.clone(), force: world.rng.chance(40) },
    ])
}

fn delete(_: &mut World, volume: &Volume) -> Vec<Step> {
    let name = &volume.name;
    commands([Request::Stop { volume: name.clone(), force: false }, Request::Delete { volume: name.clone() }])
}

fn add_server(world: &mut World, volume: &Volume) -> Vec<Step> {
    let members = world.members();
    let at = (0..world.site.machines.len()).find(|at| !members.contains(at)).unwrap_or(1);
    let old = any_of(world, &volume.bricks).into();
    commands([
        Request::Probe { host: machine::name(at) },
        Request::ReplaceBrick { volume: volume.name.clone(), old, new: new_brick(world, at) },
    ])
}

/// Moves all bricks off a server, and detaches it. The founder stays, because the checks know the pool by it.
fn retire_server(world: &mut World, _: &Volume) -> Vec<Step> {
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
    requests.push(Request::Detach { host: machine::name(at), force: world.rng.chance(30) });
    commands(requests)
}

fn add_subvolume(world: &mut World, volume: &Volume) -> Vec<Step> {
    let bricks = new_set(world, volume.geometry.set_size());
    let force = world.rng.chance(30);
    commands([
        Request::AddBricks { volume: volume.name.clone(), replicas: None, has_arbiter: false, bricks, force },
        Request::StartRebalance { volume: volume.name.clone(), mode: RebalanceMode::Force },
    ])
}

fn remove_subvolume(world: &mut World, volume: &Volume) -> Vec<Step> {
    let bricks: Vec<BrickSpec> = any_set(world, volume).iter().map(BrickSpec::from).collect();
    let remove = |step| {
        Step::Command(Request::RemoveBricks {
            volume: volume.name.clone(),
            bricks: bricks.clone(),
            replicas: None,
            step,
        })
    };
    let mut steps = vec![remove(RemovalStep::Start), Step::Wait];
    if world.rng.chance(30) {
        steps.push(Step::LateWrite);
    }
    steps.push(remove(world.rng.pick(&[RemovalStep::Commit, RemovalStep::Commit, RemovalStep::Force])));
    steps.push(remove(RemovalStep::Stop));
    steps
}

fn add_replica(world: &mut World, volume: &Volume) -> Vec<Step> {
    if volume.geometry.replicas() > 2 {
        return remove_replica(world, volume);
    }
    let bricks = volume.sets().map(|set| new_replica(world, set)).collect();
    let replicas = Some(volume.geometry.replicas() + 1);
    let force = world.rng.chance(30);
    let request =
        Request::AddBricks { volume: volume.name.clone(), replicas, has_arbiter: false, bricks, force };
    let set = any_set(world, volume);
    at_risk(world, set, request)
}

fn remove_replica(world: &mut World, volume: &Volume) -> Vec<Step> {
    if volume.geometry.replicas() < 2 {
        return add_replica(world, volume);
    }
    let bricks = volume.sets().map(|set| any_of(world, set).into()).collect();
    let replicas = Some(volume.geometry.replicas() - 1);
    let request =
        Request::RemoveBricks { volume: volume.name.clone(), bricks, replicas, step: RemovalStep::Force };
    let set = any_set(world, volume);
    at_risk(world, set, request)
}

fn replace_brick(world: &mut World, volume: &Volume) -> Vec<Step> {
    let set = any_set(world, volume);
    let old = any_of(world, set).into();
    let request = Request::ReplaceBrick { volume: volume.name.clone(), old, new: new_replica(world, set) };
    at_risk(world, set, request)
}

fn replace_disk(world: &mut World, volume: &Volume) -> Vec<Step> {
    let set = any_set(world, volume);
    let brick: BrickSpec = any_of(world, set).into();
    let at = locate(&brick.host);
    let mut steps =
        at_risk(world, set, Request::ResetBrick { volume: volume.name.clone(), brick: brick.clone() });
    let force = world.rng.chance(50);
    let commit = Request::CommitBrick { volume: volume.name.clone(), old: brick.clone(), new: brick, force };
    steps.extend([Step::SwapDisk(at), Step::Mount(at), Step::Command(commit)]);
    steps
}
