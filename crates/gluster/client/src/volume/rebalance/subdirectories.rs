//! Finds a directory's subdirectories with READDIR, so that `fix-layout` does not read the inode of every file.

use std::collections::BTreeSet;

use gluster_format::Gfid;

use crate::operation::Loc;
use crate::subvolume::Subvolume;
use crate::volume::Volume;
use crate::volume::entry_ops::is_directory;
use crate::volume::listing::{Cursor, DT_DIR, DirEntry};
use crate::volume::subvolume_inode::dht_caller;
use crate::{Inode, Result};

/// The `d_type` of every entry on a file system that stores none, such as XFS with `ftype=0`.
const DT_UNKNOWN: u32 = 0;

/// Names of directories with their gfids. The gfid is zero where a lookup did not show it.
type Subdirectories = BTreeSet<(Vec<u8>, Gfid)>;

impl Volume {
    /// Adds the subdirectories that `directory` has on subvolume `at` to `known`, unless their names are there.
    pub(super) async fn add_subdirectories(
        &self,
        directory: &Inode,
        at: usize,
        known: &mut Subdirectories,
    ) -> Result<()> {
        let mut cursor = Cursor::names_on(at);
        let list = async {
            while let Some(batch) = self.fetch_batch(&dht_caller(), directory, &mut cursor).await? {
                let may_be_directory =
                    |it: &DirEntry| matches!(it.kind, DT_DIR | DT_UNKNOWN) && !it.is_private();
                for entry in batch.into_iter().filter(may_be_directory) {
                    add(&self.subvolumes[at], directory.gfid, entry.name, known).await;
                }
            }
            Ok(())
        };
        list.await.inspect_err(|_| self.close_cursor(&mut cursor))
    }
}

async fn add(subvolume: &Subvolume, parent: Gfid, name: Vec<u8>, known: &mut Subdirectories) {
    if known.range((name.clone(), Gfid::default())..).next().is_some_and(|(other, _)| *other == name) {
        return;
    }
    match subvolume.lookup(&dht_caller(), Loc::Name(parent, &name)).await {
        Ok(found) => known.extend(is_directory(&found.attributes).then_some((name, found.attributes.gfid))),
        // The crawl looks the name up again, and reports any error with its path.
        Err(_) => known.extend([(name, Gfid::default())]),
    }
}
