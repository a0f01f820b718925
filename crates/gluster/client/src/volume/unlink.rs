//! Removes the name of a non-directory.

use futures_util::future::join;
use gluster_format::Gfid;
use gluster_format::dict::Dict;
use gluster_format::rpc::Caller;
use gluster_sets::errno::optional;
use gluster_sets::keys::ONLY_LINK_FILE;
use gluster_sets::operation::Removal;

use super::Volume;
use super::lookup::ATTEMPTS_MAX;
use super::rename::HashedEntry;
use super::{CTIME, Expected, PARENT_TIMES};
use crate::{Errno, Inode, Result};

impl Volume {
    /// Also removes the link file. Fails with EAGAIN unless the name refers to the `expected` inode.
    pub(crate) async fn unlink(
        &self,
        caller: &Caller<'_>,
        parent: &Inode,
        name: &[u8],
        expected: Expected,
    ) -> Result<()> {
        for _ in 0..ATTEMPTS_MAX {
            let (inode, found) = self.lookup(caller, parent, name).await?;
            expected.check(Some(&inode))?;
            if inode.is_directory() {
                return Err(Errno::ISDIR);
            }
            let layout = self.layout(caller, parent).await?;
            // Upstream's bricks delay an UNLINK while another client has the inode locked
            // (`pl_inode_remove_prepare`). A rename locks the inode before the name, so unlink must use the
            // same order.
            let may_wait = self.is_distributed() && !self.subvolumes[inode.subvolume()].has_leases();
            let mut pinned = None;
            if may_wait || layout.is_migrating() {
                pinned = optional(Box::pin(self.pin_file(&inode, None)).await)?;
                if pinned.is_none() {
                    continue;
                }
            }
            let hashed = if self.confirms_names(expected) { layout.hashed_subvolume(name) } else { None };
            let removed = self.unlink_found(caller, &inode, (parent.gfid, name), hashed).await;
            self.unpin_file(pinned);
            if removed == Err(Errno::AGAIN) {
                self.newer_layout(caller, parent, &layout).await?;
            } else if removed? {
                inode.note_unlink(found.nlink);
                return Ok(());
            }
        }
        Err(Errno::STALE)
    }

    /// Unlinks `inode` under the namespace lock, which keeps it from interleaving with a multi-step rename.
    /// Returns false if the name now belongs to another file, and fails with EAGAIN if it now hashes
    /// elsewhere. Without a `hashed` subvolume, takes no lock.
    async fn unlink_found(
        &self,
        caller: &Caller<'_>,
        inode: &Inode,
        (parent, name): (Gfid, &[u8]),
        hashed: Option<usize>,
    ) -> Result<bool> {
        let volume = self;
        volume.keep_open(caller, inode).await?;
        let cached = inode.subvolume();
        self.subvolumes[cached].healer().prepare_removal(inode, false).await?;
        let remove = self.unlink_on(caller, cached, parent, name, Dict::default());
        let Some(hashed) = hashed else { return remove.await.map(|()| true) };
        let locked = async {
            let entry = HashedEntry { parent, name, hashed };
            let file = volume.inode_on(cached, inode.gfid);
            let (is_current, has_name) =
                join(volume.confirm_layout(&entry), file.has_name(parent, name)).await;
            if !is_current.and(has_name)? {
                return Ok(false);
            }
            remove.await?;
            if hashed != cached {
                // If this fails, the next lookup removes it.
                let _ = volume.inode_on(hashed, inode.gfid).unlink(parent, name, &[ONLY_LINK_FILE]).await;
            }
            Ok(true)
        };
        volume.namespace().with_name(hashed, (parent, name), locked).await
    }

    pub(super) async fn unlink_on(
        &self,
        caller: &Caller<'_>,
        at: usize,
        parent: Gfid,
        name: &[u8],
        xdata: Dict<'static>,
    ) -> Result<()> {
        let caller = self.with_timestamp(caller, CTIME | PARENT_TIMES);
        self.subvolumes[at].unlink(&caller, &Removal::new((parent, name), xdata)).await
    }

    pub(super) async fn unlink_if_present(
        &self,
        caller: &Caller<'_>,
        at: usize,
        entry: &HashedEntry<'_>,
        xdata: Dict<'static>,
    ) -> Result<()> {
        optional(self.unlink_on(caller, at, entry.parent, entry.name, xdata).await).map(drop)
    }
}
