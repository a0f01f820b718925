//! Finds inodes from what a file handle of the kernel holds, for NFS servers and open_by_handle_at(2).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures_util::future::join_all;
use gluster_format::rpc::Caller;
use gluster_format::{Gfid, ROOT, brick};
use gluster_sets::errno::{ensure, optional};
use gluster_sets::healer_client::HealerClient;

use super::DEPTH_MAX;
use super::Volume;
use crate::{Errno, Inode, Result};

impl Volume {
    fn brick_numbers(&self) -> impl Iterator<Item = usize> {
        self.subvolumes.iter().flat_map(|subvolume| subvolume.brick_numbers())
    }

    /// Finds an inode that has a name by its [`brick::short_id`]. Fails with ESTALE if there is none, or only on
    /// GlusterFS's bricks, and with ENOTCONN if it may be on a subvolume of which too few bricks have answered.
    pub(crate) async fn resolve_short_id(&self, id: u64) -> Result<Arc<Inode>> {
        let key = &brick::short_id_key(id);
        let ask = async |number| (number, HealerClient::new(&self.transport, number).xattr(ROOT, key).await);
        let replies = BTreeMap::from_iter(join_all(self.brick_numbers().map(ask)).await);
        let gfids = replies.values().flatten().flat_map(|value| value.as_chunks().0);
        for gfid in gfids.filter(|gfid| brick::short_id(gfid) == id).collect::<BTreeSet<&Gfid>>() {
            if let Some(inode) = optional(self.resolve(*gfid).await)?.filter(|inode| !inode.is_unlinked()) {
                return Ok(inode);
            }
        }
        // A brick that does not offer the attribute to this client never will.
        let has_answered =
            |number| matches!(replies.get(&number), Some(Ok(_) | Err(Errno::NODATA | Errno::OPNOTSUPP)));
        let is_certain = self.subvolumes.iter().all(|subvolume| subvolume.is_served_by(has_answered));
        Err(if is_certain { Errno::STALE } else { Errno::NOTCONN })
    }

    /// A directory in which an inode has a name. Fails with ESTALE for the root.
    pub(crate) async fn parent(&self, gfid: Gfid) -> Result<Arc<Inode>> {
        ensure(gfid != ROOT, Errno::STALE)?;
        for number in self.brick_numbers() {
            let brick = HealerClient::new(&self.transport, number);
            let Some((parent, name)) = brick.locate(gfid, |_| false).await else { continue };
            let Some(parent) = optional(self.resolve(parent).await)? else { continue };
            // The brick may have missed a rename.
            let named = optional(self.lookup(&Caller::default(), &parent, &name).await)?;
            if named.is_some_and(|(inode, _)| inode.gfid == gfid) {
                return Ok(parent);
            }
        }
        // A directory that exists has a path, so only a brick's error or a concurrent rename has hidden that.
        let inode = self.resolve(gfid).await?;
        let may_have_name = inode.is_directory() || self.health().has_subvolume_down();
        Err(if may_have_name && !inode.is_unlinked() { Errno::NOTCONN } else { Errno::STALE })
    }

    /// Fails with ESTALE unless an inode is `top`, or has a name below it.
    pub(crate) async fn confirm_below(&self, mut gfid: Gfid, top: Gfid) -> Result<()> {
        for _ in 0..DEPTH_MAX {
            if top == ROOT || gfid == top {
                return Ok(());
            }
            gfid = self.parent(gfid).await?.gfid;
        }
        Err(Errno::STALE)
    }
}
