//! Models of what clients, self-heal and rebalance do to the bricks' directories, which the daemon then inspects.
//!
//! Files are empty, and are never changed or deleted. All blame is in the changelogs of the bricks' roots. An
//! arbiter has each name with a prefix, so that it never counts as a copy.

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use gluster_api::rebalance::{NodeState, TaskStatus};
use gluster_api::{Brick, Volume};
use gluster_format::ROOT;
use gluster_format::brick::{GFID, VOLUME_ID, handle};
use rustix::fs::XattrFlags;
use uuid::Uuid;

use super::machine::{Program, Site, locate, names_in};

/// A changelog whose entry counter is set.
const PENDING: [u8; 12] = [0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1];

const ARBITER_PREFIX: char = '~';

/// The files of which a directory has a copy.
pub fn files_in(directory: &Path) -> impl Iterator<Item = String> + use<> {
    names_in(directory).into_iter().filter(|name| !name.starts_with(ARBITER_PREFIX))
}

/// The files of which one of these bricks has a copy on its disk, mounted or not.
pub fn files_of<'a>(site: &Site, bricks: impl IntoIterator<Item = &'a Brick>) -> BTreeSet<String> {
    bricks.into_iter().flat_map(|brick| files_in(&site.directory_of(brick))).collect()
}

/// The bricks of a set without its arbiter.
pub fn data_bricks<'a>(volume: &Volume, set: &'a [Brick]) -> &'a [Brick] {
    &set[..set.len() - usize::from(volume.geometry.has_arbiter())]
}

pub fn volume_id(directory: &Path) -> Option<Uuid> {
    let mut bytes = [0; 16];
    rustix::fs::getxattr(directory, VOLUME_ID, &mut bytes).ok().map(|_| Uuid::from_bytes(bytes))
}

/// Creates the root's gfid and handle, by which a directory is known to have been served.
pub fn initialize(directory: &Path) -> io::Result<()> {
    rustix::fs::setxattr(directory, GFID, &ROOT, XattrFlags::empty())?;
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
pub fn is_filled(site: &Site, brick: &Brick) -> bool {
    let brick = &Brick { path: site.directory_of(brick).display().to_string(), ..brick.clone() };
    Path::new(&brick.path).join(handle(&ROOT)).is_symlink() && !blames(brick, brick)
}

/// Whether the set's arbiter knows that the data brick is stale.
pub fn is_blamed_by_arbiter(volume: &Volume, set: &[Brick], brick: &Brick) -> bool {
    volume.geometry.has_arbiter() && set.last().is_some_and(|arbiter| blames(arbiter, brick))
}

/// Whether all bricks of a volume serve, and none blames another.
pub fn is_healed(site: &Site, volume: &Volume) -> bool {
    let is_clean = |set: &[Brick]| set.iter().all(|witness| set.iter().all(|other| !blames(witness, other)));
    volume.bricks.iter().all(|brick| site.is_serving(brick)) && volume.sets().all(is_clean)
}

/// The root's entry in the brick's heal index.
fn index_entry(brick: &Brick) -> PathBuf {
    Path::new(&brick.path).join(".glusterfs/indices/xattrop").join(Uuid::from_bytes(ROOT).to_string())
}

fn blame(witness: &Brick, accused: &Brick) {
    let stored = rustix::fs::setxattr(&witness.path, changelog_key(accused), &PENDING, XattrFlags::empty());
    stored.expect("a running brick has a directory");
    let entry = index_entry(witness);
    let indexed =
        fs::create_dir_all(entry.parent().expect("it has a directory")).and_then(|()| fs::write(entry, ""));
    indexed.expect("a running brick has a directory");
}

fn create(data: &[Brick], brick: &Brick, name: &str) {
    let name = if data.contains(brick) { name.to_owned() } else { format!("{ARBITER_PREFIX}{name}") };
    fs::write(Path::new(&brick.path).join(name), "").expect("a running brick has a directory");
}

/// The bricks of a set that clients and self-heal can change now.
fn serving_of<'a>(site: &Site, set: &'a [Brick]) -> Vec<&'a Brick> {
    let is_held = set.iter().any(|brick| site.is_held(brick));
    set.iter().filter(|brick| !is_held && site.is_serving(brick)).collect()
}

/// Creates a file as a client would, if the serving bricks have quorum and one with data is not blamed. Returns
/// whether that was possible.
pub fn write(site: &Site, volume: &Volume, set: &[Brick], name: &str) -> bool {
    let serving = serving_of(site, set);
    let data = data_bricks(volume, set);
    let is_source =
        |brick: &Brick| serving.contains(&brick) && !serving.iter().any(|witness| blames(witness, brick));
    let is_quorate = set.len() <= 2 || 2 * serving.len() > set.len();
    if !is_quorate || !data.iter().any(is_source) {
        return false;
    }
    for brick in &serving {
        create(data, brick, name);
        for absent in set.iter().filter(|other| !serving.contains(other)) {
            blame(brick, absent);
        }
    }
    true
}

/// Merges the directories of the serving bricks, if one of them is blamed.
fn heal(site: &Site, volume: &Volume, set: &[Brick]) {
    let serving = serving_of(site, set);
    let data = data_bricks(volume, set);
    let is_blamed = |brick: &Brick| serving.iter().any(|witness| blames(witness, brick));
    let has_filled = serving.iter().any(|brick| data.contains(brick) && !blames(brick, brick));
    // An arbiter cannot supply what the other data brick lacks.
    let lacks_source = volume.geometry.has_arbiter()
        && data.iter().all(|brick| !serving.contains(&brick) || is_blamed(brick))
        && serving.len() < set.len();
    if !has_filled || lacks_source || serving.len() < 2 || !serving.iter().any(|brick| is_blamed(brick)) {
        return;
    }
    let names = files_of(site, serving.iter().copied());
    let stale: Vec<&Brick> =
        set.iter().filter(|brick| !serving.contains(brick) && is_blamed(brick)).collect();
    for brick in &serving {
        names.iter().for_each(|name| create(data, brick, name));
        let _ = fs::remove_file(index_entry(brick));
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
            heal(site, volume, set);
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
    if !volume.bricks.iter().all(|brick| site.is_serving(brick) && !site.is_held(brick)) {
        return false;
    }
    for brick in volume.bricks.iter().filter(|brick| volume.is_decommissioned(brick)) {
        for name in names_in(Path::new(&brick.path)) {
            if !name.starts_with(ARBITER_PREFIX) && !write(site, volume, target, &name) {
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
