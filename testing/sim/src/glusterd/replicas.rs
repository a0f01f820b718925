//! Models of what clients, self-heal and rebalance do to the bricks' directories, which the daemon then inspects.
//!
//! Files are empty, and are never changed or deleted. All blame is in the changelogs of the bricks' roots.

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::path::Path;

use gluster_api::rebalance::{NodeState, TaskStatus};
use gluster_api::{Brick, Volume};
use gluster_format::ROOT;
use gluster_format::brick::{VOLUME_ID, handle};
use rustix::fs::XattrFlags;
use uuid::Uuid;

use super::machine::{Program, Site, locate, names_in};

/// A changelog whose entry counter is set.
const PENDING: [u8; 12] = [0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1];

pub fn volume_id(directory: &Path) -> Option<Uuid> {
    let mut bytes = [0; 16];
    rustix::fs::getxattr(directory, VOLUME_ID, &mut bytes).ok().map(|_| Uuid::from_bytes(bytes))
}

/// Creates the root's handle, by which a directory is known to have been served.
pub fn initialize(directory: &Path) -> io::Result<()> {
    let link = directory.join(handle(&ROOT));
    fs::create_dir_all(link.parent().expect("a handle has a directory"))?;
    if link.is_symlink() { Ok(()) } else { std::os::unix::fs::symlink("../../..", link) }
}

fn changelog_key(brick: &Brick) -> String {
    format!("trusted.afr.{}", brick.id)
}

fn blames(witness: &Brick, accused: &Brick) -> bool {
    rustix::fs::getxattr(&witness.path, changelog_key(accused), &mut [0; 12]).is_ok()
}

/// Whether the brick has been served, and does not wait to be filled.
pub fn is_filled(brick: &Brick) -> bool {
    Path::new(&brick.path).join(handle(&ROOT)).is_symlink() && !blames(brick, brick)
}

fn blame(witness: &Brick, accused: &Brick) {
    let stored = rustix::fs::setxattr(&witness.path, changelog_key(accused), &PENDING, XattrFlags::empty());
    stored.expect("a running brick has a directory");
}

fn create(brick: &Brick, name: &str) {
    fs::write(Path::new(&brick.path).join(name), "").expect("a running brick has a directory");
}

/// The bricks of a set that clients can use, if they have quorum and one of them is not blamed.
fn quorum_of<'a>(site: &Site, set: &'a [Brick]) -> Option<Vec<&'a Brick>> {
    let serving: Vec<&Brick> = set.iter().filter(|brick| site.is_serving(brick)).collect();
    let has_source = serving.iter().any(|brick| !serving.iter().any(|witness| blames(witness, brick)));
    let is_quorate = set.len() <= 2 || 2 * serving.len() > set.len();
    (is_quorate && has_source).then_some(serving)
}

/// Creates a file as a client would. Returns whether that was possible.
pub fn write(site: &Site, set: &[Brick], name: &str) -> bool {
    let Some(serving) = quorum_of(site, set) else { return false };
    for brick in &serving {
        create(brick, name);
        for absent in set.iter().filter(|other| !serving.contains(other)) {
            blame(brick, absent);
        }
    }
    true
}

/// Merges the directories of the serving bricks, if one of them is blamed.
fn heal(site: &Site, set: &[Brick]) {
    let serving: Vec<&Brick> = set.iter().filter(|brick| site.is_serving(brick)).collect();
    let is_blamed = |brick: &Brick| serving.iter().any(|witness| blames(witness, brick));
    let has_filled = serving.iter().any(|brick| !blames(brick, brick));
    if !has_filled || serving.len() < 2 || !serving.iter().any(|brick| is_blamed(brick)) {
        return;
    }
    let names: BTreeSet<String> = serving.iter().flat_map(|brick| names_in(Path::new(&brick.path))).collect();
    let stale: Vec<&Brick> =
        set.iter().filter(|brick| !serving.contains(brick) && is_blamed(brick)).collect();
    for brick in &serving {
        names.iter().for_each(|name| create(brick, name));
        stale.iter().for_each(|absent| blame(brick, absent));
        for healed in &serving {
            let _ = rustix::fs::removexattr(&brick.path, changelog_key(healed));
        }
    }
}

/// One crawl of a server's self-heal daemon.
pub fn heal_from(site: &Site, at: usize) {
    for volume in &site.pool().volumes {
        for set in volume.sets().filter(|set| set.iter().any(|brick| locate(&brick.host) == at)) {
            heal(site, set);
        }
    }
}

/// `glfsheal empty-brick`: the serving replicas blame the brick. Returns whether there are any.
pub fn record_empty(site: &Site, volume: &str, name: &str) -> bool {
    let Some(volume) = site.volume(volume) else { return false };
    let Some(empty) = volume.bricks.iter().find(|brick| brick.to_string() == name) else { return false };
    let set = volume.sets().filter(|set| set.contains(empty)).flatten();
    let witnesses: Vec<&Brick> = set.filter(|brick| *brick != empty && site.is_serving(brick)).collect();
    witnesses.iter().for_each(|witness| blame(witness, empty));
    !witnesses.is_empty()
}

/// Moves all files off the decommissioned bricks. Returns false if it must wait for a brick.
fn migrate(site: &Site, volume: &Volume) -> bool {
    let Some(target) = volume.sets().find(|set| !volume.is_decommissioned(&set[0])) else { return false };
    if !volume.bricks.iter().all(|brick| site.is_serving(brick)) {
        return false;
    }
    for brick in volume.bricks.iter().filter(|brick| volume.is_decommissioned(brick)) {
        for name in names_in(Path::new(&brick.path)) {
            if !write(site, target, &name) {
                return false;
            }
            fs::remove_file(Path::new(&brick.path).join(name)).expect("the file was listed");
        }
    }
    true
}

/// Lets a server's rebalance processes finish, if they can.
pub fn rebalance_from(site: &Site, at: usize) {
    for (pid, (program, _)) in site.machine(at, |machine| machine.programs.clone()) {
        let Program::Rebalance { state_file } = program else { continue };
        let state = NodeState::read(&fs::read_to_string(&state_file).unwrap_or_default());
        let pool = site.pool();
        let volume = pool.volumes.iter().find(|it| it.task.as_ref().is_some_and(|task| task.id == state.id));
        if volume.is_some_and(|volume| migrate(site, volume)) {
            let finished = NodeState { status: TaskStatus::Completed, ..state };
            fs::write(&state_file, finished.store().to_string()).expect("the file was read");
            site.machine(at, |machine| machine.programs.remove(&pid));
        }
    }
}
