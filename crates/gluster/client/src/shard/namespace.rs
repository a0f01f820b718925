//! Operations on the names of a sharded volume: lookup, create, open, unlink and rename.

use std::sync::Arc;

use gluster_format::ROOT;
use gluster_format::fop::LockRange;
use gluster_format::iatt::Iatt;
use gluster_format::open_flags::{CREATION_FLAGS, O_APPEND, O_TRUNC, OpenFlags};
use gluster_format::rpc::Caller;
use gluster_sets::errno::optional;
use gluster_sets::inode::{FILE, Handle, Inode};
use gluster_sets::operation::DataChange;
use gluster_sets::shard_names::{MARKER_DIRECTORY, SHARD_DIRECTORY};

use super::Sharding;
use super::format::{FILE_SIZE_MAX, Geometry};
use super::state::{FileState, Storage};
use crate::volume::{Expected, Retries, create_or_open};
use crate::{DirEntry, Errno, Result};

/// How often an unlink restarts because another client has changed its name.
const ATTEMPTS_MAX: usize = 16;

impl Sharding {
    /// Fails with EPERM for `/.shard`, as upstream does. The kernel looks a name up before any other use.
    pub async fn lookup(
        self: &Arc<Self>,
        caller: &Caller<'_>,
        parent: &Inode,
        name: &[u8],
    ) -> Result<(Arc<Inode>, Iatt)> {
        if parent.gfid == ROOT && name == SHARD_DIRECTORY.name {
            return Err(Errno::PERM);
        }
        self.start_deleter();
        let (inode, mut attributes) = self.volume.lookup(caller, parent, name).await?;
        let path = || format!("{}/{}", self.volume.describe_directory(parent.gfid), name.escape_ascii());
        if inode.kind == FILE
            && let Storage::Sharded(geometry) = self.learn(&inode, &inode.requested_xattrs(), path)
        {
            inode.set_name(parent.gfid, name);
            attributes = FileState::of(&inode).attributes(attributes, &geometry);
        }
        Ok((inode, attributes))
    }

    /// The attributes of a listed entry, unless only a lookup can tell. They come from one replica, so nothing
    /// is learned from them.
    pub fn attributes_of_entry(&self, inode: &Inode, named: &DirEntry) -> Option<Iatt> {
        let attributes = named.attributes.clone();
        if inode.kind != FILE {
            return Some(attributes);
        }
        if named.is_leased {
            return None;
        }
        match self.decode(&named.requested).ok()? {
            Some(geometry) => Some(FileState::of(inode).attributes(attributes, &geometry)),
            None => Some(attributes),
        }
    }

    pub async fn create(
        self: &Arc<Self>,
        caller: &Caller<'_>,
        (parent, name): (&Inode, &[u8]),
        flags: OpenFlags,
        mode: (u32, u32),
    ) -> Result<(Arc<Handle>, Iatt)> {
        let geometry = Geometry::new(self.options.block_size, 0);
        let xdata = &geometry.xdata();
        let create = || async move {
            let (handle, attributes) =
                self.volume.create_new(caller, parent, name, flags & !O_APPEND, mode, xdata).await?;
            handle.withhold_flags(flags & O_APPEND);
            handle.inode.set_name(parent.gfid, name);
            FileState::of(&handle.inode).note_created(geometry);
            Ok((handle, Iatt { blocks: 0, ..attributes }))
        };
        let open = || async move {
            let name = self.volume.explicit_placement(name).map_or(name, |(name, _)| name);
            let (inode, mut attributes) = self.lookup(caller, parent, name).await?;
            if flags.intersects(O_TRUNC) {
                attributes = match self.file((&inode, None)).await? {
                    Some(file) => file.truncate(caller, 0).await?,
                    None => {
                        self.volume.apply_data_change(caller, (&inode, None), DataChange::Truncate(0)).await?
                    }
                };
            }
            Ok((self.open(caller, inode, flags & !CREATION_FLAGS).await?, attributes))
        };
        create_or_open(flags, create, open).await
    }

    pub async fn mknod(
        &self,
        caller: &Caller<'_>,
        (parent, name): (&Inode, &[u8]),
        dev: u64,
        mode: (u32, u32),
    ) -> Result<(Arc<Inode>, Iatt)> {
        // Upstream gives special files the xattrs too.
        let geometry = Geometry::new(self.options.block_size, 0);
        let (inode, attributes) =
            self.volume.mknod(caller, parent, name, dev, mode, &geometry.xdata()).await?;
        inode.set_name(parent.gfid, name);
        FileState::of(&inode).note_created(geometry);
        Ok((inode, attributes))
    }

    /// A sharded file is opened on the bricks without `O_APPEND`, which would apply to its first block.
    pub async fn open(
        self: &Arc<Self>,
        caller: &Caller<'_>,
        inode: Arc<Inode>,
        flags: OpenFlags,
    ) -> Result<Arc<Handle>> {
        let Some(file) = self.file((&inode, None)).await? else {
            return self.volume.open(caller, inode, flags).await;
        };
        file.state.note_opened();
        let handle = self.volume.open(caller, Arc::clone(&inode), flags & !(O_APPEND | O_TRUNC)).await?;
        handle.withhold_flags(flags & O_APPEND);
        if flags.intersects(O_TRUNC)
            && let Err(errno) = Box::pin(file.truncate(caller, 0)).await
        {
            self.volume.release(&handle).await;
            return Err(errno);
        }
        Ok(handle)
    }

    pub async fn reclaim(
        self: &Arc<Self>,
        inode: Arc<Inode>,
        flags: OpenFlags,
        locks: &[LockRange<'static>],
    ) -> Result<Arc<Handle>> {
        let withheld = self.file((&inode, None)).await?.map_or(OpenFlags::NONE, |_| flags & O_APPEND);
        let handle = self.volume.reclaim_handle(inode, flags & !withheld, locks).await?;
        handle.withhold_flags(withheld);
        Ok(handle)
    }

    /// Upstream's client can replace a file that has grown since its rename looked it up. The writer then has to
    /// create the marker.
    async fn mark_if_replaced(self: &Arc<Self>, handle: &Handle) -> Result<()> {
        let state = FileState::of(&handle.inode);
        let Storage::Sharded(hint) = state.storage() else { return Ok(()) };
        if hint.shards().is_empty() || state.has_marker() || !state.has_resized() {
            return Ok(());
        }
        let base = self.file_with((&handle.inode, None), hint).base().await?;
        if base.inspection.attributes.nlink == 0 {
            self.mark(&handle.inode, base.geometry).await?;
        }
        Ok(())
    }

    pub async fn release(self: &Arc<Self>, handle: &Handle) {
        self.settle(&handle.inode).await;
        if let Err(errno) = self.mark_if_replaced(handle).await {
            tracing::debug!(?errno, "cannot check whether a closed file has been removed");
        }
        self.volume.release(handle).await;
        if FileState::of(&handle.inode).has_marker() {
            self.wake_deleter();
        }
    }

    pub async fn unlink(self: &Arc<Self>, caller: &Caller<'_>, parent: &Inode, name: &[u8]) -> Result<()> {
        for _ in 0..ATTEMPTS_MAX {
            let (inode, _) = self.lookup(caller, parent, name).await?;
            let unlink = self.volume.unlink(caller, parent, name, Expected::Exactly(Some(inode.gfid)));
            match self.remove_name(&inode, parent, Box::pin(unlink)).await {
                Err(Errno::AGAIN) => {}
                done => return done,
            }
        }
        Err(Errno::STALE)
    }

    pub async fn rename(
        self: &Arc<Self>,
        caller: &Caller<'_>,
        old: (&Inode, &[u8]),
        new: (&Inode, &[u8]),
    ) -> Result<()> {
        let mut retries = Retries::default();
        let mut seen = None;
        while retries.allows_another(seen) {
            let target = optional(self.lookup(caller, new.0, new.1).await)?.map(|found| found.0);
            seen = target.as_ref().map(|target| target.gfid);
            let expected = Expected::Exactly(seen);
            let rename = Box::pin(self.volume.rename(caller, old, new, expected));
            let done = match &target {
                Some(target) => self.remove_name(target, new.0, rename).await,
                None => rename.await,
            };
            if done != Err(Errno::AGAIN) {
                return done;
            }
        }
        Err(Errno::STALE)
    }

    /// Runs `removal`, which removes a name of `inode` from `parent`, and has the shards deleted if that was the
    /// last. Fails with EAGAIN if the inode has disappeared, or the size lock was lost before the removal.
    async fn remove_name(
        self: &Arc<Self>,
        inode: &Arc<Inode>,
        parent: &Inode,
        removal: impl Future<Output = Result<()>>,
    ) -> Result<()> {
        let Some(file) = optional(self.intact_file(inode).await)?.ok_or(Errno::AGAIN)? else {
            return removal.await;
        };
        let locked = optional(file.lock().await)?.ok_or(Errno::AGAIN)?;
        let geometry = locked.base.geometry;
        // The link count is not consulted, because a rename between subvolumes raises it for a moment.
        let done = if geometry.shards().is_empty() && inode.handles().is_empty() {
            // Like upstream, create the directory before a removal needs it, when the volume may be full.
            let _ = Box::pin(self.directory(MARKER_DIRECTORY, true)).await;
            match self.volume.check_file_lock(&locked.lock) {
                Ok(()) => removal.await,
                Err(_) => return file.unlock(locked, Err(Errno::AGAIN)).await.map(drop),
            }
        } else {
            Box::pin(self.remove_with_marker(inode, geometry, parent.gfid, removal)).await
        };
        if !self.volume.has_excluded_others(&locked.lock, inode) {
            self.mark_after_lost_lock(inode, Geometry::new(geometry.block_size, FILE_SIZE_MAX)).await;
        }
        file.unlock(locked, done).await.map(drop)
    }
}
