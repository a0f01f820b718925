//! The procedures of docs/gluster-bricks.md, gluster-rebalance.md and gluster-snapshots.md, and a pool's faults.
//!
//! The order in which a procedure draws random numbers is part of what a seed means.

mod step;

use fastrand::Rng;

use crate::{Fault, Sequence, pick};
pub use step::{Brick, Step};

/// The pool of a seed's sequence. The administrator works on the first server.
pub const SERVERS: &[&str] = &["a", "b", "c"];

/// The machine that mounts the volume.
pub const CLIENT: &str = "w";

/// How many disks each server has. They are numbered from 1.
pub const DISKS: u8 = 2;

pub const FAULTS: &[Fault] = &[Fault::Crash, Fault::Reboot, Fault::LostDisk, Fault::Partition, Fault::Stall];

/// Returns a procedure's steps for the present state of a volume, or none if it does not apply.
pub type Procedure = fn(&mut Planner<'_>) -> Vec<Step>;

pub const PROCEDURES: &[(&str, Procedure)] = &[
    ("grow", grow),
    ("shrink", shrink),
    ("replace-brick", replace_brick),
    ("replace-disk", replace_any_disk),
    ("change-replicas", change_replica_count),
    ("restore", restore),
    (RETIRE_DISKS, retire_disks),
    ("restart", restart),
    ("upgrade", upgrade),
];

const RETIRE_DISKS: &str = "retire-disks";

/// A volume as its pool describes it.
#[derive(Clone, Debug)]
pub struct State {
    /// The pool's servers. The administrator works on the first.
    pub servers: Vec<&'static str>,
    /// In the order of their sets.
    pub bricks: Vec<Brick>,
    pub set_size: usize,
    /// The names of its snapshots, sorted.
    pub snapshots: Vec<String>,
}

/// What a procedure chooses its bricks, disks and names from.
pub struct Planner<'a> {
    pub state: &'a State,
    /// How many names of bricks and snapshots have been used.
    pub name_count: &'a mut usize,
    pub rng: &'a mut Rng,
}

pub fn sequence(seed: u64) -> Sequence {
    Sequence::draw(seed, &Vec::from_iter(PROCEDURES.iter().map(|(name, _)| *name)), FAULTS)
}

/// Whether a procedure may be refused even on healthy storage, because it asks for something harmful.
pub fn may_be_refused(procedure: &str) -> bool {
    procedure == RETIRE_DISKS
}

/// Whether a command was refused because the disk has the last copy of a snapshot, which earlier procedures can bring about.
pub fn protects_snapshot(refusal: &str) -> bool {
    refusal.contains("has the last copy of files in these snapshots")
}

/// The one replica set with which a sequence begins.
pub fn first_set(rng: &mut Rng) -> Vec<Brick> {
    let servers = &SERVERS[..pick(&[2, 3], rng)];
    servers.iter().map(|server| Brick { server, path: "/disk1/brick".into() }).collect()
}

/// The steps that inject a fault into a pool of [`SERVERS`].
pub fn inject(fault: Fault, rng: &mut Rng) -> Vec<Step> {
    let server = pick(SERVERS, rng);
    match fault {
        Fault::Crash => vec![Step::PowerCycle(server)],
        Fault::Reboot => vec![Step::PowerCycle(server), Step::StartGlusterd(server)],
        Fault::LostDisk => lose_disk(server, rng.u8(1..=DISKS)),
        Fault::Partition => {
            let others = SERVERS.iter().chain([&CLIENT]).filter(|other| **other != server);
            others.map(|other| Step::Partition(server, other)).collect()
        }
        Fault::Stall => vec![Step::Stall(&SERVERS[1..])],
    }
}

/// The steps after which a server runs again, with a blank disk in the place of `disk`.
pub fn lose_disk(server: &'static str, disk: u8) -> Vec<Step> {
    vec![
        Step::PowerCycle(server),
        Step::SwapDisk(server, disk),
        Step::MountDisks(server),
        Step::StartGlusterd(server),
    ]
}

/// Replaces a disk while its server is off. Bricks without replicas give up their files.
pub fn replace_disk(state: &State, server: &'static str, disk: u8) -> Vec<Step> {
    let bricks =
        state.bricks.iter().filter(|brick| brick.server == server && brick.is_on_disk(disk)).cloned();
    let mut steps: Vec<Step> = bricks.clone().map(Step::StartReset).collect();
    steps.extend(lose_disk(server, disk));
    steps.push(Step::AwaitPeers);
    steps.extend(bricks.map(|brick| Step::CommitReset { brick, accepts_loss: state.set_size == 1 }));
    steps
}

/// The steps that restore a snapshot, or undo a restore.
pub fn restore_snapshot(name: &str) -> Vec<Step> {
    vec![Step::Stop, Step::RestoreSnapshot(name.to_owned()), Step::Start]
}

impl Planner<'_> {
    pub fn new_name(&mut self, stem: &str) -> String {
        *self.name_count += 1;
        format!("{stem}{}", self.name_count)
    }

    /// A new brick on any disk of a server.
    pub fn new_brick(&mut self, server: &'static str) -> Brick {
        let disk = self.rng.u8(1..=DISKS);
        self.new_brick_on(server, disk)
    }

    fn new_brick_on(&mut self, server: &'static str, disk: u8) -> Brick {
        Brick { server, path: format!("/disk{disk}/{}", self.new_name("brick")) }
    }

    /// New bricks, each on another server.
    pub fn new_set(&mut self, size: usize) -> Vec<Brick> {
        let mut servers = self.state.servers.clone();
        self.rng.shuffle(&mut servers);
        servers.into_iter().take(size).map(|server| self.new_brick(server)).collect()
    }

    fn any_set(&mut self) -> Vec<Brick> {
        pick(&Vec::from_iter(self.state.bricks.chunks(self.state.set_size)), self.rng).to_vec()
    }
}

fn move_brick(old: &Brick, new: Brick) -> [Step; 2] {
    [Step::ReplaceBrick { old: old.clone(), new }, Step::AwaitHeal]
}

fn grow(planner: &mut Planner<'_>) -> Vec<Step> {
    vec![Step::AddSet(planner.new_set(planner.state.set_size)), Step::StartRebalance, Step::AwaitRebalance]
}

/// Removes a set. A volume with only one gets another first.
fn shrink(planner: &mut Planner<'_>) -> Vec<Step> {
    let leaving = planner.any_set();
    let mut steps = Vec::new();
    if leaving == planner.state.bricks {
        steps.push(Step::AddSet(planner.new_set(leaving.len())));
    }
    steps.extend(
        [Step::StartRemoval, Step::AwaitRemoval, Step::CommitRemoval].map(|step| step(leaving.clone())),
    );
    steps
}

/// Moves two bricks of one set in turn, so that a skipped wait puts the last copy at stake.
fn replace_brick(planner: &mut Planner<'_>) -> Vec<Step> {
    let mut set = planner.any_set();
    planner.rng.shuffle(&mut set);
    set.iter().take(2).flat_map(|brick| move_brick(brick, planner.new_brick(brick.server))).collect()
}

fn replace_any_disk(planner: &mut Planner<'_>) -> Vec<Step> {
    let state = planner.state;
    // The administrator's own server stays up, so that its commands can be judged.
    let elsewhere: Vec<&Brick> =
        state.bricks.iter().filter(|brick| brick.server != state.servers[0]).collect();
    if elsewhere.is_empty() {
        return Vec::new();
    }
    let brick = pick(&elsewhere, planner.rng);
    let disk = if brick.is_on_disk(1) { 1 } else { 2 };
    [replace_disk(state, brick.server, disk), vec![Step::AwaitHeal]].concat()
}

/// Adds a replica and removes one, or the reverse if there are three. Another brick leaves than the one that came.
fn change_replica_count(planner: &mut Planner<'_>) -> Vec<Step> {
    let state = planner.state;
    let mut leaving = Vec::new();
    let mut coming = Vec::new();
    for set in state.bricks.chunks(state.set_size) {
        let brick = pick(set, planner.rng);
        let unused = state.servers.iter().find(|server| set.iter().all(|brick| brick.server != **server));
        coming.push(planner.new_brick(unused.unwrap_or(&brick.server)));
        leaving.push(brick);
    }
    let lower = state.set_size.min(2);
    let add = Step::AddReplicas(lower + 1, coming);
    let remove = Step::RemoveReplicas(lower, leaving);
    if state.set_size == lower {
        vec![add, Step::AwaitHeal, remove]
    } else {
        vec![remove, add, Step::AwaitHeal]
    }
}

/// Restores a snapshot, and then deletes one by name.
fn restore(planner: &mut Planner<'_>) -> Vec<Step> {
    let name = planner.new_name("snapshot");
    let mut steps = vec![Step::CreateSnapshot(name.clone()), Step::AwaitWrites];
    steps.extend(restore_snapshot(&name));
    if !planner.state.snapshots.is_empty() {
        steps.push(Step::DeleteSnapshot(pick(&planner.state.snapshots, planner.rng)));
    }
    steps
}

/// Takes a snapshot, moves all bricks to the second disks, scraps the first ones, and then restores the snapshot.
fn retire_disks(planner: &mut Planner<'_>) -> Vec<Step> {
    let state = planner.state;
    let mut moves = Vec::new();
    for brick in state.bricks.iter().filter(|brick| brick.is_on_disk(1)) {
        moves.extend(move_brick(brick, planner.new_brick_on(brick.server, 2)));
    }
    for server in &state.servers {
        moves.extend([Step::SwapDisk(server, 1), Step::MountDisks(server)]);
    }
    let name = planner.new_name("snapshot");
    [vec![Step::CreateSnapshot(name.clone())], moves, restore_snapshot(&name)].concat()
}

fn restart(_: &mut Planner<'_>) -> Vec<Step> {
    vec![Step::Stop, Step::Start]
}

fn upgrade(planner: &mut Planner<'_>) -> Vec<Step> {
    let server = pick(&planner.state.servers, planner.rng);
    vec![
        Step::Install(CLIENT),
        Step::Upgrade(CLIENT),
        Step::Install(server),
        Step::Upgrade(server),
        Step::UpgradeBricks(server),
        Step::AwaitHeal,
    ]
}
