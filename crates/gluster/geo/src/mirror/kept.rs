//! Keeps `.lockstep-geo-kept` apart from the names that are replicated.
//!
//! *Invariant:* the session changes nothing that is below that directory. But it finds inodes by their gfids, and the primary
//! can have those of kept ones. So a directory gives up such inodes before it is kept. If the primary gets one back later, as
//! when a restore is undone, the inode is *released*: a copy with another gfid takes its place.

use std::cell::RefCell;
use std::sync::Arc;

use gluster_client::{Errno, Inode};
use gluster_format::Gfid;
use gluster_format::rpc::Caller;

use super::Mirror;
use super::aside::Aside;
use super::contents::{Changes, Original};
use super::inodes::Mirrored;
use super::metadata::is_file;
use super::versions::unfinished_name;
use crate::error::{During, Result, Step};
use crate::paths::{KEPT, Location, paths_of};
use crate::volumes::Found;

/// A directory, and a name in it.
type KeptName = (Arc<Inode>, Vec<u8>);

impl Mirror<'_> {
    /// Must precede the move of a directory to `.lockstep-geo-kept`. Parks all below it that has a place on the primary.
    pub(super) async fn park_shared(&self, top: &Arc<Inode>) -> Result<()> {
        let waiting = RefCell::new(vec![Arc::clone(top)]);
        let next = || waiting.borrow_mut().pop();
        while let Some(directory) = next() {
            let sort = async |name: &Vec<u8>, (inode, _): Found| {
                if self.is_replicated(inode.gfid).await? {
                    self.move_aside(Aside::Parked, &directory, name, inode.gfid).await?;
                } else if inode.is_directory() {
                    waiting.borrow_mut().push(inode);
                }
                Ok(())
            };
            self.visit_all(&directory, sort).await?;
        }
        Ok(())
    }

    /// Whether the primary has the inode, and may have it under a name that is replicated.
    async fn is_replicated(&self, gfid: Gfid) -> Result<bool> {
        Ok(matches!(self.locate_original(gfid).await?, Some(Location::Public(_) | Location::Unknown)))
    }

    /// Asks once in a batch, so that a secondary without kept files is spared a call for each inode.
    async fn has_kept(&self) -> Result<bool, Errno> {
        if self.has_kept.get().is_none() {
            let secondary = self.volumes.secondary;
            let root = secondary.root(&Caller::default()).await?;
            let exists = self.volumes.lookup(secondary, &root, KEPT).await?.is_some();
            // Another job may have created the directory meanwhile.
            self.has_kept.update(|known| known.or(Some(exists)));
        }
        Ok(self.has_kept.get() == Some(true))
    }

    async fn kept_names(&self, inode: &Inode) -> Result<Vec<KeptName>, Errno> {
        let volumes = self.volumes;
        let mut names = Vec::new();
        if !self.has_kept().await? {
            return Ok(names);
        }
        let paths = volumes.if_present(paths_of(volumes.secondary, inode)).await?.unwrap_or_default();
        for path in paths.iter().filter(|path| path.first().is_some_and(|top| top == KEPT)) {
            names.extend(self.confirm_name(path, inode.gfid).await?);
        }
        Ok(names)
    }

    /// The bricks' paths may be outdated.
    async fn confirm_name(&self, path: &[Vec<u8>], gfid: Gfid) -> Result<Option<KeptName>, Errno> {
        let volumes = self.volumes;
        let Some((name, ancestors)) = path.split_last() else { return Ok(None) };
        let mut parent = volumes.secondary.root(&Caller::default()).await?;
        for ancestor in ancestors {
            match volumes.lookup(volumes.secondary, &parent, ancestor).await? {
                Some((directory, _)) if directory.is_directory() => parent = directory,
                _ => return Ok(None),
            }
        }
        let found = volumes.lookup(volumes.secondary, &parent, name).await?;
        Ok(found.filter(|(inode, _)| inode.gfid == gfid).map(|_| (parent, name.clone())))
    }

    pub(super) async fn is_kept(&self, inode: &Inode) -> Result<bool, Errno> {
        Ok(!self.kept_names(inode).await?.is_empty())
    }

    async fn is_kept_file(&self, file: Gfid) -> Result<bool, Errno> {
        if !self.has_kept().await? {
            return Ok(false);
        }
        let Some(inode) = self.volumes.find(self.volumes.secondary, file).await? else { return Ok(false) };
        self.is_kept(&inode).await
    }

    /// Must precede any change of `copy`. Returns a result if the inode is to stay as it is.
    pub(super) async fn protect_inode(
        &self,
        original: &Original<'_>,
        copy: &Found,
    ) -> Result<Option<Mirrored>> {
        let (inode, found) = copy;
        if inode.is_directory() {
            // It is released when it gets its name.
            return Ok(self.is_kept(inode).await?.then_some(Mirrored::Missing));
        }
        if self.comparison.is_none() && !self.has_kept().await? {
            return Ok(None);
        }
        // A file that the primary keeps for itself is not worth a second copy, unless its contents have changed.
        let needs_release = async |file: Gfid| -> Result<bool> {
            if self.is_replicated(file).await? {
                return Ok(true);
            }
            let whole = Changes::starting_at(0);
            Ok(is_file(found)
                && (found.size != original.attributes.size || self.differs(original, copy, &whole).await?))
        };
        let bases = self.files_of_shard(inode).await?;
        for (base, _) in &bases {
            if self.is_kept_file(*base).await? && needs_release(*base).await? {
                self.release_file(*base).await?;
            }
            self.judge_sharded(*base).await?;
        }
        if bases.is_empty() {
            if self.is_kept(inode).await? {
                if !needs_release(inode.gfid).await? {
                    return Ok(Some(Mirrored::Gone));
                }
                self.release_file(inode.gfid).await?;
            }
            self.judge_sharded(inode.gfid).await?;
        }
        Ok(None)
    }

    /// Must precede any change of a name in `/.shard` that belongs to `file`. The shards of a kept file are never removed.
    pub(super) async fn protect_shard_name(&self, file: Gfid, gets_shard: bool) -> Result<()> {
        if self.is_kept_file(file).await? && (gets_shard || self.is_replicated(file).await?) {
            self.release_file(file).await?;
        }
        self.judge_sharded(file).await
    }

    /// Must precede giving the inode a name that is replicated. A directory no longer exists afterwards if it was kept.
    pub(super) async fn release(&self, gfid: Gfid) -> Result<()> {
        if !self.has_kept().await? {
            return Ok(());
        }
        match self.volumes.describe(self.volumes.secondary, gfid).await? {
            Some(directory) if directory.0.is_directory() => {
                Box::pin(self.release_directory(&directory)).await.during(Step::KeepVersion)
            }
            Some(_) => self.release_file(gfid).await,
            None => Ok(()),
        }
    }

    /// Leaves the file parked.
    async fn release_file(&self, gfid: Gfid) -> Result<()> {
        let secondary = self.volumes.secondary;
        let lock = self.file_locks.of(gfid);
        let mut is_copied = lock.lock().await;
        let Some(file) = self.volumes.describe(secondary, gfid).await? else { return Ok(()) };
        let mut pieces = Vec::new();
        for (parent, name) in self.kept_names(&file.0).await? {
            let duplicate = Box::pin(self.duplicate_whole(&file)).await.during(Step::KeepVersion)?;
            self.copy_former_path(&file.0, &duplicate.inode).await;
            self.link_aside(Aside::Parked, &file.0, &name).await?;
            secondary
                .rename(&Caller::default(), (&duplicate.parking, &duplicate.name), (&parent, &name))
                .await?;
            secondary.sync_directory(&parent).await?;
            pieces = duplicate.pieces;
            *is_copied = true;
        }
        self.witness_all(&pieces);
        Ok(())
    }

    /// The successor is filled beside the directory, so that an interruption leaves all contents kept.
    async fn release_directory(&self, directory: &Found) -> Result<()> {
        let secondary = self.volumes.secondary;
        let caller = &Caller::default();
        let inode = &directory.0;
        let Some((parent, name)) = self.kept_names(inode).await?.pop() else { return Ok(()) };
        let original = self.as_original(directory).await?;
        let unfinished = unfinished_name(inode.gfid);
        let successor = self.private_directory(&parent, &unfinished).await?;
        let hand_over = async |name: &Vec<u8>, _: Found| {
            secondary.rename(caller, (inode, name), (&successor, name)).await?;
            Ok(true)
        };
        while self.visit(inode, hand_over).await? {}
        let found = secondary.attributes(caller, &successor).await?;
        self.copy_metadata(&original, &(Arc::clone(&successor), found), false).await?;
        self.copy_former_path(inode, &successor).await;
        secondary.rename(caller, (&parent, &unfinished), (&parent, &name)).await?;
        // No record names the contents that the directory has on the primary.
        self.outcome.borrow_mut().has_met_private = true;
        Ok(secondary.sync_directory(&parent).await?)
    }
}
