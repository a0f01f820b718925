//! Empties `.glusterfs/landfill`.

use gluster_format::{Gfid, brick};
use rustix::fs::{AtFlags, FileType};
use rustix::io::{Errno, Result};

use crate::disk::Fd;
use crate::handle::{HandleTree, LINKS_OF_ONE_NAME, link_count};
use crate::object::Object;

/// A forced RMDIR moves the directory to this path with its contents, for later deletion.
const LANDFILL: &[u8] = b".glusterfs/landfill";

/// How often a brick process empties its landfill. Until then clients find the files in it by their gfids, which
/// delays the deletion of their shards.
pub const LANDFILL_INTERVAL: std::time::Duration = std::time::Duration::from_secs(1);

/// How many names of one directory are held in memory while it is emptied.
const BATCH: usize = 4096;

/// Stops as soon as `is_needed` holds.
pub fn clear(tree: &HandleTree, is_needed: &dyn Fn() -> bool) -> Result<()> {
    let landfill = match tree.root.fd.open_directory(LANDFILL) {
        // A full disk has had no room for it.
        Err(Errno::NOENT) => return Ok(()),
        opened => opened?,
    };
    match clear_directory(tree, &landfill, None, is_needed) {
        Err(Errno::CANCELED) => Ok(()),
        cleared => cleared,
    }
}

/// Empties a directory recursively. `parent` is its gfid, if handles of its subdirectories can refer to
/// it.
fn clear_directory(
    tree: &HandleTree,
    directory: &Fd,
    parent: Option<Gfid>,
    is_needed: &dyn Fn() -> bool,
) -> Result<()> {
    loop {
        let names = directory.names(|_| true, BATCH)?;
        names.iter().try_for_each(|name| clear_entry(tree, directory, parent, name, is_needed))?;
        if names.len() < BATCH {
            return Ok(());
        }
    }
}

fn clear_entry(
    tree: &HandleTree,
    directory: &Fd,
    parent: Option<Gfid>,
    name: &[u8],
    is_needed: &dyn Fn() -> bool,
) -> Result<()> {
    if is_needed() {
        return Err(Errno::CANCELED);
    }
    let object = Object::within(directory, name);
    let gfid = object.xattr(brick::GFID)?.and_then(|bytes| Gfid::try_from(bytes).ok());
    let stat = object.stat()?;
    // Self-heal may have recreated the gfid elsewhere. The handle then belongs to that copy.
    let has_handle = if FileType::from_raw_mode(stat.st_mode).is_dir() {
        clear_directory(tree, &directory.open_directory(name)?, gfid, is_needed)?;
        directory.unlink(name, AtFlags::REMOVEDIR)?;
        gfid.zip(parent).is_some_and(|(own, parent)| tree.points_to(&own, &parent, name))
    } else {
        directory.unlink(name, AtFlags::empty())?;
        link_count(&stat) == LINKS_OF_ONE_NAME
    };
    let Some(gfid) = gfid.filter(|_| has_handle) else { return Ok(()) };
    tree.evict(&gfid);
    match tree.remove(&gfid) {
        Err(Errno::NOENT) => Ok(()),
        other => other,
    }
}
