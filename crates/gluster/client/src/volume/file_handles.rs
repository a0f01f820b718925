//! Finds inodes from what a file handle of the kernel holds, for NFS servers and open_by_handle_at(2).

use std::collections::BTreeSet;
use std::sync::Arc;

use futures_util::future::join_all;
use gluster_format::rpc::Caller;
use gluster_format::{Gfid, ROOT, brick};

use super::{DEPTH_MAX, Resolver};
use crate::errno::optional;
use crate::healer_client::HealerClient;
use crate::{Errno, Inode, Result};

impl Resolver<'_> {
    fn bricks(self) -> impl Iterator<Item = HealerClient> {
        let numbers = self.subvolumes.iter().flat_map(|subvolume| subvolume.brick_numbers());
        numbers.map(|number| HealerClient::new(&self.volume.transport, number))
    }

    /// Finds an inode that has a name by its [`brick::short_id`]. Fails with ESTALE if there is none, or only on
    /// GlusterFS's bricks, and with ENOTCONN if it may be on a subvolume that is down.
    pub async fn resolve_short_id(self, id: u64) -> Result<Arc<Inode>> {
        let key = &brick::short_id_key(id);
        let replies = join_all(self.bricks().map(async |brick| brick.xattr(ROOT, key).await)).await;
        let gfids = replies.iter().flatten().flat_map(|value| value.as_chunks().0);
        for gfid in gfids.filter(|gfid| brick::short_id(gfid) == id).collect::<BTreeSet<&Gfid>>() {
            if let Some(inode) = optional(self.resolve(*gfid).await)?.filter(|inode| !inode.is_unlinked()) {
                return Ok(inode);
            }
        }
        Err(self.absence())
    }

    fn absence(self) -> Errno {
        if self.volume.health().has_subvolume_down() { Errno::NOTCONN } else { Errno::STALE }
    }

    /// A directory in which an inode has a name. Fails with ESTALE for the root.
    pub async fn parent(self, gfid: Gfid) -> Result<Arc<Inode>> {
        for brick in self.bricks() {
            let Some((parent, name)) = brick.locate(gfid, |_| false).await else { continue };
            let Some(parent) = optional(self.resolve(parent).await)? else { continue };
            // The brick may have missed a rename.
            let named = optional(self.lookup(&Caller::default(), &parent, &name).await)?;
            if named.is_some_and(|(inode, _)| inode.gfid == gfid) {
                return Ok(parent);
            }
        }
        Err(self.absence())
    }

    /// Fails with ESTALE unless an inode is `top`, or has a name below it.
    pub async fn confirm_below(self, mut gfid: Gfid, top: Gfid) -> Result<()> {
        for _ in 0..DEPTH_MAX {
            if top == ROOT || gfid == top {
                return Ok(());
            }
            gfid = self.parent(gfid).await?.gfid;
        }
        Err(Errno::STALE)
    }
}
