//! Ends all faults, repairs what the manual leaves to the administrator, and checks that the pool is then whole.

use std::fs;
use std::path::Path;

use gluster_api::snapshot::{SnapshotCommand, SnapshotSetting};
use gluster_api::{Brick, Request, Volume, VolumeState};
use threads::simulation::now_ns;

use super::copies::Copies;
use super::faults::{self, Fault};
use super::holdings::holders;
use super::machine::{self, directories_on, locate};
use super::replicas;
use super::world::World;
use crate::world::S;

/// Once all servers are back, every outcome must be decided within this time.
const DECISION_NS: u64 = 8 * S;

/// Long enough for the steps of a failed command to expire.
const CLEANUP_NS: u64 = 240 * S;

/// How long a server may refuse its own commands after a probe that has not completed.
const INVITATION_NS: u64 = 60 * S;

/// Returns false if the run cannot go on, because a check has failed or a set has lost all its disks.
pub fn restore(world: &mut World) -> bool {
    if world.fault.is_some() {
        return false;
    }
    world.trace(|| "all faults end".into());
    world.cancel_events();
    for at in 0..world.site.machines.len() {
        faults::repair(world, at);
    }
    world.run_for(world.paused_until_ns.saturating_sub(now_ns()) + DECISION_NS);
    restore_membership(world);
    eventually(world, all_agree);
    world.answers.settle();
    if world.needs_repair {
        if has_lost_a_set(world) {
            return false;
        }
        restart_bricks(world);
    }
    eventually(world, |world| processes_match(world).and_then(|()| disks_match(world)));
    for at in world.members() {
        replicas::heal_from(&world.site, at);
    }
    world.check(world.holdings.audit(&world.site, &world.site.pool()));
    world.copies = Copies::default();
    world.needs_repair = false;
    world.fault.is_none()
}

fn eventually(world: &mut World, check: impl Fn(&World) -> Result<(), String>) {
    for _ in 0..CLEANUP_NS / S {
        if world.fault.is_some() || check(world).is_ok() {
            return;
        }
        world.run_for(S);
    }
    world.check(check(world));
}

fn has_own_pool(world: &World, at: usize) -> bool {
    let manager = world.site.machine(at, |machine| machine.manager.clone());
    manager.is_some_and(|manager| manager.pool().peers.len() == 1)
}

/// Repeats a probe that has said so, and reinstalls each server that is no member.
fn restore_membership(world: &mut World) {
    let members = world.members();
    for at in 1..world.site.machines.len() {
        if !members.contains(&at) {
            if has_own_pool(world, at) {
                require_own_command(world, at);
            }
            faults::inflict(world, Fault::PowerCut, at);
            let directory = world.site.machine(at, |machine| machine.root.join("glusterd"));
            fs::remove_dir_all(directory).expect("the daemon has run");
            machine::disks().for_each(|disk| faults::inflict(world, Fault::LostDisk(disk), at));
            faults::repair(world, at);
        } else if has_own_pool(world, at) {
            world.attempt(0, Request::Probe { host: machine::name(at) });
        }
    }
}

/// Checks that a server outside the pool takes commands, even if a probe has left it waiting.
fn require_own_command(world: &mut World, at: usize) {
    let setting = SnapshotSetting::Limits { hard: Some(9), soft_percent: None };
    let request = Request::Snapshot(SnapshotCommand::Configure(setting));
    if !world.attempt(at, request.clone()) {
        world.run_for(INVITATION_NS);
        if !world.attempt(at, request) {
            world.check(Err(format!("{} is in no pool, and refuses its own commands", machine::name(at))));
        }
    }
}

fn all_agree(world: &World) -> Result<(), String> {
    let latest = world.site.pool();
    for at in world.members() {
        let manager = world.site.machine(at, |machine| machine.manager.clone());
        if manager.is_none_or(|manager| manager.pool() != latest) {
            return Err(format!("{} lacks the newest configuration", machine::name(at)));
        }
    }
    Ok(())
}

fn has_volume_id(volume: &Volume, brick: &Brick) -> bool {
    replicas::volume_id(Path::new(&brick.path)) == Some(volume.id)
}

/// Whether a set has only empty disks, and bricks that were still to be filled or healed from them.
fn has_lost_a_set(world: &World) -> bool {
    let is_empty = |brick: &Brick| !replicas::is_filled(&world.site, brick);
    let has_no_source = |volume: &Volume, set: &[Brick]| {
        let data = replicas::data_bricks(volume, set);
        data.iter().any(is_empty)
            && data.iter().all(|brick| is_empty(brick) || replicas::is_blamed_by_arbiter(volume, set, brick))
    };
    let is_lost = |volume: &Volume| {
        volume.is_redundant()
            && volume.state != VolumeState::Created
            && volume.sets().any(|set| has_no_source(volume, set))
    };
    world.site.pool().volumes.iter().any(is_lost)
}

/// Gives the bricks on new disks their directories, and starts all that are down.
fn restart_bricks(world: &mut World) {
    for volume in &world.site.pool().volumes {
        for brick in &volume.bricks {
            fs::create_dir_all(&brick.path).expect("the disk is mounted");
        }
        let start = Request::Start { volume: volume.name.clone(), force: true };
        if !world.attempt(0, start.clone()) {
            world.require(
                0,
                if volume.is_redundant() { start } else { Request::AcceptingLoss(Box::new(start)) },
            );
        }
    }
}

/// Exactly the bricks of the started volumes run.
fn processes_match(world: &World) -> Result<(), String> {
    let pool = world.site.pool();
    for at in 0..world.site.machines.len() {
        let started = pool.volumes.iter().filter(|volume| volume.state == VolumeState::Started);
        let own = started.flat_map(|volume| &volume.bricks).filter(|brick| locate(&brick.host) == at);
        let mut wanted: Vec<String> = own.map(|brick| brick.path.clone()).collect();
        let mut running = world.site.machine(at, |machine| machine.brick_paths());
        wanted.sort();
        running.sort();
        if running != wanted {
            return Err(format!("{} runs the bricks {running:?} instead of {wanted:?}", machine::name(at)));
        }
    }
    Ok(())
}

/// Every brick has its volume's id, and no failed command or deleted snapshot has left a directory.
fn disks_match(world: &World) -> Result<(), String> {
    for volume in &world.site.pool().volumes {
        // A copy gets the id when it starts.
        let is_due = |brick: &&Brick| volume.state == VolumeState::Started || !brick.is_copy();
        if let Some(brick) = volume.bricks.iter().filter(is_due).find(|brick| !has_volume_id(volume, brick)) {
            return Err(format!("{brick} lacks the id of volume {}", volume.name));
        }
    }
    let pool = world.site.pool();
    let is_named =
        |path: &Path| holders(&pool).flat_map(|it| &it.bricks).any(|it| path == Path::new(&it.path));
    for at in world.members() {
        let points = machine::disks().map(|disk| world.site.machine(at, |machine| machine.mount_point(disk)));
        let mut found = points.flat_map(|point| directories_on(&point));
        if let Some(stray) = found.find(|path| !world.known_bricks.contains(path) && !is_named(path)) {
            return Err(format!("a failed command or a deleted snapshot has left {}", stray.display()));
        }
    }
    Ok(())
}
