//! Heals the xattrs of a directory on subvolumes that were down when they changed (`dht_dir_xattr_heal`).
//!
//! The value of `trusted.glusterfs.dht.mds` counts the changes that some subvolume has missed.

use gluster_format::Gfid;
use gluster_format::iatt::Iatt;
use gluster_sets::errno::optional;
use gluster_sets::layout::{Layout, MDS};
use gluster_sets::operation::LookupResult;

use super::Volume;
use super::layouts::replicate_from_mds;
use super::subvolume_inode::Xattrs;
use crate::Result;

impl Volume {
    /// Records on the MDS, subvolume `mds`, that another subvolume has missed a change of the xattrs.
    pub(super) async fn count_missed_xattr_change(&self, mds: usize, gfid: Gfid) -> Result<()> {
        self.inode_on(mds, gfid).add_to_counter(MDS, 1).await
    }

    /// Copies the xattrs from the MDS if it has counted missed changes. `found` is a lookup on all subvolumes.
    pub(super) async fn heal_directory_xattrs(&self, found: &[Result<LookupResult>], layout: &Layout) {
        let Some((mds, Ok(model))) = layout.mds.map(|at| (at, &found[at])) else { return };
        if let Some(missed) = model.missed_xattr_changes.filter(|missed| *missed != 0) {
            // The next lookup tries again.
            let _ = Box::pin(self.copy_xattrs_from(mds, model.attributes.gfid, missed)).await;
        }
    }

    async fn copy_xattrs_from(&self, mds: usize, gfid: Gfid, missed: i32) -> Result<()> {
        let apply = async |_: &Iatt, xattrs: &Xattrs| {
            for at in (0..self.subvolumes.len()).filter(|at| *at != mds) {
                optional(self.inode_on(at, gfid).replace_xattrs(xattrs).await)?;
            }
            Ok(())
        };
        if replicate_from_mds(self.inode_on(mds, gfid), apply).await? {
            // A change that was missed meanwhile stays counted.
            self.inode_on(mds, gfid).add_to_counter(MDS, missed.wrapping_neg()).await?;
        }
        Ok(())
    }
}
