//! The first server is cut off and founds a new pool with `--force-new-pool`. Then the others return, still with their
//! majority.

use gluster_api::{BrickSpec, Request, Response, Volume};

use super::faults::{self, Fault};
use super::machine::{self, locate};
use super::world::World;
use crate::world::S;

/// The former pool must have heard of the new one within this time of the reunion.
const NOTICE_NS: u64 = 20 * S;

/// The pool must be healthy. Afterwards all its servers have been probed.
pub fn play(world: &mut World) {
    let others = Vec::from_iter(world.members().into_iter().filter(|at| *at != 0));
    if !world.members().contains(&0) || world.site.pool().protocol() == 0 {
        return;
    }
    faults::inflict(world, Fault::Isolation, 0);
    world.refound(0);
    for volume in world.site.pool().volumes.iter().filter(|volume| volume.is_redundant()) {
        replace_a_lost_brick(world, volume);
    }
    faults::repair(world, 0);
    world.run_for(NOTICE_NS);
    for &at in &others {
        let fenced = check_fenced(world, at);
        world.check(fenced);
    }
    for at in others {
        world.require(0, Request::Probe { host: machine::name(at) });
    }
    move_given_up_bricks_aside(world);
}

/// A bypassed brick stays stopped if it has changes that were given up, until its directory is replaced.
fn move_given_up_bricks_aside(world: &mut World) {
    let pool = world.site.pool();
    for volume in &pool.volumes {
        for brick in &volume.bricks {
            if pool.bypasses.iter().any(|bypass| bypass.is_of(volume, brick)) && !world.site.is_running(brick)
            {
                let name = format!("given-up-{}", world.next_serial());
                let aside = world.site.machine(locate(&brick.host), |machine| machine.root.join(name));
                world.check(world.holdings.audit(&world.site, &pool));
                std::fs::rename(&brick.path, aside).expect("the disk is mounted");
                world.holdings.record(&world.site, &pool);
                world.needs_repair = true;
            }
        }
    }
}

fn replace_a_lost_brick(world: &mut World, volume: &Volume) {
    let Some(old) = volume.bricks.iter().find(|brick| locate(&brick.host) != 0) else { return };
    let name = format!("refounded-{}", world.next_serial());
    let path = world.site.machine(0, |machine| machine.mount_point(1).join(name)).display().to_string();
    let new = BrickSpec { host: machine::name(0), path };
    let replace = Request::ReplaceBrick { volume: volume.name.clone(), old: old.into(), new };
    let answer = world.ask(0, Request::AcceptingLoss(Box::new(replace)));
    // A new brick cannot start while no other replica can be reached.
    world.needs_repair |=
        matches!(answer, Some(Response::Done { remark: Some(text) }) if text.contains("are not running"));
}

/// A server of the former pool starts no volume, and runs no brick that the new pool lacks.
fn check_fenced(world: &mut World, at: usize) -> Result<(), String> {
    let pool = world.site.pool();
    for volume in &pool.volumes {
        if world.attempt(at, Request::Start { volume: volume.name.clone(), force: true }) {
            return Err(format!("{} accepts a change in the former pool", machine::name(at)));
        }
    }
    let is_kept = |path: &String| pool.volumes.iter().flat_map(|it| &it.bricks).any(|it| it.path == *path);
    match world.site.machine(at, |machine| machine.brick_paths()).into_iter().find(|path| !is_kept(path)) {
        Some(path) => Err(format!("the former pool still runs {path}")),
        None => Ok(()),
    }
}
