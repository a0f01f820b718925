//! Lists one subvolume's copy of a directory for a rebalance, which sees link files too.

use std::collections::BTreeSet;

use gluster_client::rebalance::dht_caller;
use gluster_format::Gfid;
use gluster_sets::inode::{DIRECTORY, kind};
use gluster_sets::operation::{DT_DIR, ListedEntry, Loc, is_private_name};
use gluster_sets::subvolume::Subvolume;
use gluster_sets::{Inode, Result};

/// The `d_type` of every entry on a file system that stores none, such as XFS with `ftype=0`.
const DT_UNKNOWN: u32 = 0;

/// Names of directories with their gfids. The gfid is zero where a lookup did not show it.
pub type Subdirectories = BTreeSet<(Vec<u8>, Gfid)>;

/// Passes the entries to `visit`, one batch at a time, until that fails. With `is_bare` they may lack attributes.
pub async fn for_each_batch(
    subvolume: &Subvolume,
    directory: &Inode,
    is_bare: bool,
    mut visit: impl AsyncFnMut(Vec<ListedEntry>) -> Result<()>,
) -> Result<()> {
    let caller = &dht_caller();
    let mut open = subvolume.open_directory(caller, directory).await?;
    let list = async {
        loop {
            let mut entries = subvolume.read_directory(caller, &mut open, is_bare).await?;
            if entries.is_empty() {
                return Ok(());
            }
            entries.retain(|entry| !is_private_name(&entry.name));
            visit(entries).await?;
        }
    };
    let listed = list.await;
    subvolume.close_directory(open);
    listed
}

/// Adds the subdirectories that `directory` has on a subvolume to `known`, unless their names are there. It lists names
/// alone, so that `fix-layout` does not read the inode of every file.
pub async fn add_subdirectories(
    subvolume: &Subvolume,
    directory: &Inode,
    known: &mut Subdirectories,
) -> Result<()> {
    let add_batch = async |entries: Vec<ListedEntry>| {
        for entry in entries.into_iter().filter(|entry| matches!(entry.kind, DT_DIR | DT_UNKNOWN)) {
            add(subvolume, directory.gfid, entry.name, known).await;
        }
        Ok(())
    };
    for_each_batch(subvolume, directory, true, add_batch).await
}

async fn add(subvolume: &Subvolume, parent: Gfid, name: Vec<u8>, known: &mut Subdirectories) {
    if known.range((name.clone(), Gfid::default())..).next().is_some_and(|(other, _)| *other == name) {
        return;
    }
    let gfid = match subvolume.lookup(&dht_caller(), Loc::Name(parent, &name)).await {
        Ok(found) if kind(found.attributes.mode) == DIRECTORY => found.attributes.gfid,
        Ok(_) => return,
        // The crawl looks the name up again, and reports any error with its path.
        Err(_) => Gfid::default(),
    };
    known.insert((name, gfid));
}
