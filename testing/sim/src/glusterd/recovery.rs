//! Ends all faults, repairs what the manual leaves to the administrator, and checks that the pool is then whole.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use gluster_api::{Brick, Request, Volume, VolumeState};

use super::copies::Copies;
use super::faults::{self, Fault};
use super::machine::{self, locate, names_in};
use super::replicas;
use super::world::World;
use crate::world::S;

/// Once all servers are back, every outcome must be decided within this time.
const DECISION_NS: u64 = 8 * S;

/// Long enough for the steps of a failed command to expire.
const CLEANUP_NS: u64 = 240 * S;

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
    world.run_for(DECISION_NS);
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
            faults::inflict(world, Fault::PowerCut, at);
            world.site.machine(at, |machine| {
                fs::remove_dir_all(machine.root.join("glusterd")).expect("the daemon has run");
                machine.swap_disk();
            });
            faults::repair(world, at);
        } else if has_own_pool(world, at) {
            world.attempt(0, Request::Probe { host: machine::name(at) });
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

/// Whether a set has only empty disks, and bricks that were still to be filled from them.
fn has_lost_a_set(world: &World) -> bool {
    let is_lost = |volume: &Volume| {
        volume.is_redundant()
            && volume.sets().any(|set| set.iter().all(|brick| !replicas::is_filled(brick)))
            && volume.state != VolumeState::Created
    };
    world.site.pool().volumes.iter().any(is_lost)
}

/// Gives the bricks on new disks their directories, and starts all that are down.
fn restart_bricks(world: &mut World) {
    for volume in &world.site.pool().volumes {
        for brick in &volume.bricks {
            fs::create_dir_all(&brick.path).expect("the disk is mounted");
        }
        world.require(0, Request::Start { volume: volume.name.clone(), force: true });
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

/// Every brick has its volume's id, and no failed command has left a directory.
fn disks_match(world: &World) -> Result<(), String> {
    for volume in &world.site.pool().volumes {
        if let Some(brick) = volume.bricks.iter().find(|brick| !has_volume_id(volume, brick)) {
            return Err(format!("{brick} lacks the id of volume {}", volume.name));
        }
    }
    for at in world.members() {
        let point = world.site.machine(at, |machine| machine.mount_point());
        let brick = |name: String| format!("{}:{}", machine::name(at), point.join(name).display());
        let found: BTreeSet<String> = names_in(&point).into_iter().map(brick).collect();
        if let Some(stray) = found.difference(&world.known_bricks).next() {
            return Err(format!("a failed command has left {stray}"));
        }
    }
    Ok(())
}
