//! Prepares a volume for a rebalance, and finds the directories that it visits.

use std::sync::Arc;

use gluster_format::{Gfid, ROOT};
use gluster_sets::errno::ensure;
use gluster_sets::layout::VOLUME_COMMIT;
use gluster_sets::operation::Loc;

use crate::volume::Volume;
use crate::volume::subvolume_inode::dht_caller;
use crate::{Errno, Inode, Result};

impl Volume {
    /// Whether `remove-brick` is emptying subvolume `at`.
    pub fn is_decommissioned(&self, at: usize) -> bool {
        self.options.is_decommissioned[at]
    }

    /// Makes this client a rebalance process, and gives the volume a new commit hash, which no layout has yet.
    pub async fn begin_rebalance(&self, commit_hash: u32) -> Result<()> {
        self.subvolumes.iter().for_each(|subvolume| subvolume.lock_as_internal_client(dht_caller().pid));
        // `remove-brick` leaves layouts uncommitted. It renumbers subvolumes, so upstream's client then
        // replaces link files. With a committed layout a concurrent lookup would miss the file, and a shard
        // would read as zeros.
        let is_removal = self.options.is_decommissioned.contains(&true);
        let commit = format!("{}\0", commit_hash ^ u32::from(is_removal));
        for at in 0..self.subvolumes.len() {
            self.inode_on(at, ROOT).strict().set_xattr(VOLUME_COMMIT, commit.as_bytes()).await?;
        }
        Ok(())
    }

    /// Looks up the root directory on all subvolumes.
    pub async fn visit_root(&self) -> Result<Arc<Inode>> {
        Ok(self.root(&dht_caller()).await?.0)
    }

    /// Looks up a subdirectory that a listing has shown with this gfid, and creates it on the subvolumes that lack it.
    /// Fails with ENOENT if the name no longer belongs to a directory.
    pub async fn visit_subdirectory(&self, parent: &Inode, name: &[u8], gfid: Gfid) -> Result<Arc<Inode>> {
        let caller = &dht_caller();
        let (directory, _) = match self.lookup_directory(caller, Loc::Name(parent.gfid, name), gfid).await {
            // The directory has been replaced, or lacks its gfid on some subvolume.
            Err(Errno::AGAIN | Errno::NODATA) => Box::pin(self.lookup_strictly(caller, parent, name)).await?,
            found => found?,
        };
        ensure(directory.is_directory(), Errno::NOENT).map(|()| directory)
    }
}
