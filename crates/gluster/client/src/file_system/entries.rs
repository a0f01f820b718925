//! The operations of a [`FileSystem`] on names.

use std::sync::Arc;
use std::time::Duration;

use gluster_format::Gfid;
use gluster_format::brick::ANONYMOUS_INODE_DIR_PREFIX;
use gluster_format::dict::Dict;
use gluster_format::iatt::Iatt;
use gluster_format::open_flags::OpenFlags;
use gluster_format::rpc::Caller;

use super::FileSystem;
use crate::volume::{Expected, Retries};
use crate::{Errno, Handle, HeldInode, Inode, Result};

impl FileSystem {
    /// Resolves `name` in `parent`. On a sharded volume `/.shard` fails with EPERM.
    pub async fn lookup(
        &self,
        caller: &Caller<'_>,
        parent: &Inode,
        name: &[u8],
    ) -> Result<(Arc<Inode>, Iatt)> {
        // Self-heal keeps files there whose own directories would have denied access.
        if parent.gfid == gluster_format::ROOT && name.starts_with(ANONYMOUS_INODE_DIR_PREFIX.as_bytes()) {
            return Err(Errno::PERM);
        }
        self.gate.lookup(caller, parent, name).await.inspect(|(_, found)| self.note_seen(found))
    }

    /// Like [`Self::lookup`], and keeps the inode usable for at least [`HOLD_PERIOD`](crate::HOLD_PERIOD), even if
    /// it is removed: a regular file by all operations, and any inode by [`Self::held_inode`].
    pub async fn lookup_and_hold(
        &self,
        caller: &Caller<'_>,
        parent: &Inode,
        name: &[u8],
    ) -> Result<(Arc<Inode>, Iatt)> {
        let mut retries = Retries::default();
        loop {
            let (inode, attributes) = self.lookup(caller, parent, name).await?;
            let held = Box::pin(self.holds.take(&inode, &attributes)).await;
            // Any other error is for the operation that follows to report. A file in split-brain still has a name.
            let is_removed = matches!(held, Err(Errno::NOENT | Errno::STALE));
            if !is_removed || !retries.allows_another(Some(inode.gfid)) {
                return Ok((inode, attributes));
            }
        }
    }

    pub fn held_inode(&self, gfid: &Gfid) -> Option<HeldInode> {
        self.holds.find(gfid)
    }

    /// Creates and opens a regular file. Without `O_EXCL`, opens an existing one.
    pub async fn create(
        &self,
        caller: &Caller<'_>,
        parent: &Inode,
        name: &[u8],
        flags: OpenFlags,
        mode: (u32, u32),
    ) -> Result<(Arc<Handle>, Iatt)> {
        match &self.sharding {
            Some(sharding) => Box::pin(sharding.create(caller, (parent, name), flags, mode)).await,
            None => Box::pin(self.volume.create(caller, parent, name, flags, mode)).await,
        }
    }

    pub async fn mknod(
        &self,
        caller: &Caller<'_>,
        parent: &Inode,
        name: &[u8],
        dev: u64,
        mode: (u32, u32),
    ) -> Result<(Arc<Inode>, Iatt)> {
        match &self.sharding {
            Some(sharding) => Box::pin(sharding.mknod(caller, (parent, name), dev, mode)).await,
            None => Box::pin(self.volume.mknod(caller, parent, name, dev, mode, &Dict::default())).await,
        }
    }

    /// Removes the name of a non-directory. Shards are deleted in the background.
    pub async fn unlink(&self, caller: &Caller<'_>, parent: &Inode, name: &[u8]) -> Result<()> {
        self.note_removal(caller, parent);
        self.gate.drain_named(caller, &[(parent, name)]).await;
        match &self.sharding {
            Some(sharding) => Box::pin(sharding.unlink(caller, parent, name)).await,
            None => Box::pin(self.volume.unlink(caller, parent, name, Expected::Anything)).await,
        }
    }

    /// Renames `old` to `new`, each a parent and a name, replacing any existing target.
    pub async fn rename(
        &self,
        caller: &Caller<'_>,
        old: (&Inode, &[u8]),
        new: (&Inode, &[u8]),
    ) -> Result<()> {
        self.gate.drain_named(caller, &[old, new]).await;
        match &self.sharding {
            Some(sharding) => Box::pin(sharding.rename(caller, old, new)).await,
            None => Box::pin(self.volume.rename(caller, old, new, Expected::Anything)).await,
        }
    }

    pub async fn link(
        &self,
        caller: &Caller<'_>,
        inode: &Arc<Inode>,
        parent: &Inode,
        name: &[u8],
    ) -> Result<Iatt> {
        let _exclusion = self.gate.exclude(inode.gfid).await;
        let link = || self.volume.link(caller, inode, parent, name);
        match self.intact(inode).await? {
            Some(sharded) => Box::pin(sharded.with_size(link())).await,
            None => Box::pin(link()).await,
        }
    }

    pub async fn symlink(
        &self,
        caller: &Caller<'_>,
        parent: &Inode,
        name: &[u8],
        target: &[u8],
        umask: u32,
    ) -> Result<(Arc<Inode>, Iatt)> {
        Box::pin(self.volume.symlink(caller, parent, name, target, umask, &Dict::default())).await
    }

    pub async fn mkdir(
        &self,
        caller: &Caller<'_>,
        parent: &Inode,
        name: &[u8],
        mode: (u32, u32),
    ) -> Result<(Arc<Inode>, Iatt)> {
        Box::pin(self.volume.mkdir(caller, parent, name, mode, self.volume.transport().new_gfid())).await
    }

    pub async fn rmdir(&self, caller: &Caller<'_>, parent: &Inode, name: &[u8]) -> Result<()> {
        self.note_removal(caller, parent);
        Box::pin(self.volume.rmdir(caller, parent, name)).await
    }

    /// Removes `name` only if it still is that of `directory`. Fails with ENOENT otherwise.
    pub async fn rmdir_exactly(
        &self,
        caller: &Caller<'_>,
        parent: &Inode,
        name: &[u8],
        directory: &Inode,
    ) -> Result<()> {
        Box::pin(self.volume.rmdir_if(caller, parent, name, Some(directory.gfid))).await
    }

    fn now(&self) -> Duration {
        let (s, nsec) = self.volume.transport().now();
        Duration::new(s, nsec)
    }

    pub(super) fn note_listing(&self, caller: &Caller<'_>, directory: Gfid) {
        let parent = self.volume.cached_inode(&directory).and_then(|inode| Some(inode.name()?.0));
        self.tree_removals.lock().note_listing(caller.pid, self.now(), parent, directory);
    }

    fn note_removal(&self, caller: &Caller<'_>, parent: &Inode) {
        let top = self.tree_removals.lock().note_removal(caller.pid, self.now(), parent.gfid);
        if let Some(top) = top {
            self.volume.subvolumes().iter().for_each(|set| set.delegations().announce_tree_removal(top));
        }
    }

    pub async fn sync_directory(&self, directory: &Inode) -> Result<()> {
        self.volume.flush_directory(directory.gfid).await
    }
}
