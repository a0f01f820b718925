//! The top of the client's stack of layers: what a mount calls.

mod entries;
mod failures;
mod lifecycle;
mod locks;
mod mirroring;
mod write;

use std::sync::Arc;

use gluster_format::fop::StatFs;
use gluster_format::iatt::Iatt;
use gluster_format::lease::SHARD_XATTR_PREFIX;
use gluster_format::open_flags::OpenFlags;
use gluster_format::rpc::Caller;
use gluster_format::{Gfid, ROOT};
use gluster_sets::shard_names::SHARD_DIRECTORY;
use parking_lot::Mutex;

use crate::gate::Gate;
use crate::holds::Holds;
use crate::quick_read::QuickRead;
use crate::shard::{Blocks, ShardedFile, Sharding};
use crate::tree_removals::TreeRemovals;
use crate::volume::DataTarget;
use crate::write_behind::Layers;
use crate::{
    DirEntry, DirStream, Errno, Graph, Handle, Health, Inode, ReadBytes, Resources, Result, SetAttributes,
    TranslatorState, Volume,
};
pub use failures::Failure;

/// Setting this xattr on a directory removes it with everything below it.
pub const REMOVE_TREE: &[u8] = b"glusterfs.dht.nuke";

/// A volume as applications see it, whether or not it is sharded. Every operation passes the gate before it reaches
/// sharding or the [`Volume`].
///
/// An operation fails with the bricks' error, with ENOTCONN without quorum, and with EIO if the inode is in split-brain
/// or damaged.
pub struct FileSystem {
    volume: Arc<Volume>,
    sharding: Option<Arc<Sharding>>,
    gate: Gate,
    quick_read: Option<QuickRead>,
    holds: Arc<Holds>,
    tree_removals: Mutex<TreeRemovals>,
}

// The sharding layer's futures are boxed, so that they do not enlarge those of an unsharded volume.
impl FileSystem {
    /// Puts the layers that `graph` has above DHT on top of `volume`, which was built from the same graph.
    pub fn new(graph: &Graph, volume: Arc<Volume>, resources: &Resources) -> Self {
        let spawner = &resources.spawner;
        let shard = |options| Arc::new(Sharding::new(Arc::clone(&volume), options, spawner.clone()));
        let sharding = graph.shard.clone().map(shard);
        volume.enable_background_heals();
        let gate =
            Gate::new(Layers::new(Arc::clone(&volume), sharding.clone()), graph.writes_behind, resources);
        let quick_read = (graph.prefetches_files && !graph.is_sharded())
            .then(|| QuickRead::new(Arc::clone(&volume), spawner.clone()));
        let holds = Holds::new(Arc::clone(&volume), spawner.clone());
        Self { volume, sharding, gate, quick_read, holds, tree_removals: Mutex::default() }
    }

    pub fn sharding_state(&self) -> Option<TranslatorState> {
        self.sharding.as_deref().map(Sharding::state)
    }

    /// The number of cached inodes that applications never see: shards and their directories.
    pub fn internal_inodes(&self) -> usize {
        self.sharding.as_deref().map_or(0, Sharding::cached_inodes)
    }

    async fn file<'a>(&'a self, target: DataTarget<'a>) -> Result<Option<ShardedFile<'a>>> {
        let Some(sharding) = &self.sharding else { return Ok(None) };
        sharding.file(target).await
    }

    async fn intact<'a>(&'a self, inode: &'a Arc<Inode>) -> Result<Option<ShardedFile<'a>>> {
        let Some(sharding) = &self.sharding else { return Ok(None) };
        sharding.intact_file(inode).await
    }

    fn note_seen(&self, attributes: &Iatt) {
        self.quick_read.iter().for_each(|it| it.note_seen(attributes));
    }

    async fn settle(&self, handle: &Handle) {
        if let Some(sharding) = &self.sharding {
            Box::pin(sharding.settle(&handle.inode)).await;
        }
    }

    pub fn health(&self) -> Health<'_> {
        self.volume.health()
    }

    pub fn is_distributed(&self) -> bool {
        self.volume.is_distributed()
    }

    /// The number of calls to bricks so far.
    pub fn brick_calls(&self) -> u64 {
        self.volume.transport().calls()
    }

    /// The root directory, which always exists. On the volume's first mount this also writes its layout.
    pub async fn root(&self, caller: &Caller<'_>) -> Result<Arc<Inode>> {
        Ok(self.volume.root(caller).await?.0)
    }

    /// Finds an inode by gfid. Fails with ESTALE if it does not exist.
    pub async fn resolve(&self, gfid: Gfid) -> Result<Arc<Inode>> {
        self.volume.resolve(gfid).await
    }

    /// Like [`Self::resolve`], by a part of the gfid, and only for an inode that has a name below `top` on Lockstep's bricks.
    pub async fn resolve_short_id(&self, id: u64, top: Gfid) -> Result<Arc<Inode>> {
        let inode = self.volume.resolve_short_id(id).await?;
        self.volume.confirm_below(inode.gfid, top).await.map(|()| inode)
    }

    pub async fn parent(&self, directory: Gfid) -> Result<Arc<Inode>> {
        self.volume.parent(directory).await
    }

    /// The volume's capacity and free space, or those of the quota on the directory `inode`.
    pub async fn statfs(&self, caller: &Caller<'_>, inode: &Inode) -> Result<StatFs> {
        self.volume.space().statfs(caller, inode).await
    }

    pub async fn read_link(&self, caller: &Caller<'_>, inode: &Inode) -> Result<Vec<u8>> {
        self.volume.read_link(caller, inode).await
    }

    /// Heals an inode's fragments, and says which bricks are good. Fails with ENODATA unless the volume is dispersed.
    pub async fn heal_fragments(&self, inode: &Inode) -> Result<String> {
        self.gate.drain(inode.gfid).await;
        self.volume.heal_fragments(inode).await
    }

    /// Stores the times of an inode from before `features.ctime` on its bricks, so that they agree afterwards.
    pub async fn store_times(&self, inode: &Inode, found: &Iatt) -> Result<()> {
        let _exclusion = self.gate.exclude(inode.gfid).await;
        self.volume.store_times(inode, found).await
    }

    pub async fn open(&self, caller: &Caller<'_>, file: Arc<Inode>, flags: OpenFlags) -> Result<Arc<Handle>> {
        let _exclusion = self.gate.exclude(file.gfid).await;
        match &self.sharding {
            Some(sharding) => Box::pin(sharding.open(caller, file, flags)).await,
            None => self.volume.open(caller, file, flags).await,
        }
    }

    pub async fn attributes(&self, caller: &Caller<'_>, inode: &Arc<Inode>) -> Result<Iatt> {
        self.gate.drain(inode.gfid).await;
        match self.intact(inode).await? {
            Some(sharded) => Box::pin(sharded.attributes()).await,
            None => self.volume.attributes(caller, inode).await,
        }
    }

    /// A file's attributes without waiting for its buffered writes, so the times and the block count may be outdated.
    /// Returns `None` for a file with shards, which its own lease does not cover, and after a buffered write has failed.
    pub async fn estimate_attributes(&self, caller: &Caller<'_>, inode: &Arc<Inode>) -> Result<Option<Iatt>> {
        let found = match self.gate.buffered_attributes(&inode.gfid) {
            Some(expected) => expected,
            None => self.attributes(caller, inode).await?,
        };
        let is_whole =
            self.sharding.is_none() || Blocks::of(inode).is_some_and(|it| it.fits_first(found.size));
        let has_failed = inode.handles().iter().any(|handle| handle.writer.check_close().is_err());
        Ok((is_whole && !has_failed).then_some(found))
    }

    pub async fn set_attributes(
        &self,
        caller: &Caller<'_>,
        inode: &Arc<Inode>,
        changes: &SetAttributes,
    ) -> Result<Iatt> {
        let _exclusion = self.gate.exclude(inode.gfid).await;
        match self.intact(inode).await? {
            Some(sharded) => Box::pin(sharded.set_attributes(caller, changes)).await,
            None => self.volume.set_attributes(caller, inode, changes).await,
        }
    }

    /// Reads `size` bytes at `offset`, or fewer at the end of the file.
    pub async fn read(
        &self,
        caller: &Caller<'_>,
        handle: &Handle,
        offset: u64,
        size: u32,
    ) -> Result<ReadBytes> {
        self.gate.drain(handle.inode.gfid).await;
        if let Some(quick_read) = self.quick_read.as_ref()
            && handle.failure().is_none()
            && let Some(read) = quick_read.read(&handle.inode, offset, size).await
        {
            return Ok(read);
        }
        match self.file(handle.target()).await? {
            Some(file) => Box::pin(file.read(caller, offset, size)).await,
            None => self.volume.read(caller, handle.target(), offset, size).await,
        }
    }

    /// Finds the next data or hole at or after `offset`.
    pub async fn seek(
        &self,
        caller: &Caller<'_>,
        handle: &Handle,
        offset: u64,
        finds_hole: bool,
    ) -> Result<u64> {
        self.gate.drain(handle.inode.gfid).await;
        match self.file(handle.target()).await? {
            Some(file) => Box::pin(file.seek(caller, offset, finds_hole)).await,
            None => self.volume.seek(caller, handle.target(), offset, finds_hole).await,
        }
    }

    pub async fn release(&self, handle: &Handle) {
        self.gate.close(handle).await;
        handle.writer.release();
        match &self.sharding {
            Some(sharding) => Box::pin(sharding.release(handle)).await,
            None => self.volume.release(handle).await,
        }
    }

    /// Reads one xattr, or all if `name` is empty.
    pub async fn xattrs(
        &self,
        caller: &Caller<'_>,
        inode: &Inode,
        name: &[u8],
    ) -> Result<Vec<(Vec<u8>, Vec<u8>)>> {
        // A buffered write may remove capabilities, but adds no xattr. The kernel asks for the
        // capabilities before writes, and must not wait if there are none.
        if self.gate.is_buffered(&inode.gfid) {
            Box::pin(self.volume.xattrs(caller, inode, name)).await?;
            self.gate.drain(inode.gfid).await;
        }
        self.volume.xattrs(caller, inode, name).await
    }

    /// Sets an xattr, or removes it if `value` is `None`.
    pub async fn set_xattr(
        &self,
        caller: &Caller<'_>,
        inode: &Inode,
        name: &[u8],
        value: Option<&[u8]>,
        flags: u32,
    ) -> Result<()> {
        let _exclusion = self.gate.exclude(inode.gfid).await;
        if self.sharding.is_some() && name.starts_with(SHARD_XATTR_PREFIX.as_bytes()) {
            return Err(Errno::PERM);
        }
        if name == REMOVE_TREE && value.is_some() {
            // The bricks would not delete the shards of the files.
            return match self.sharding {
                Some(_) => Err(Errno::OPNOTSUPP),
                None => Box::pin(self.volume.remove_tree(caller, inode)).await,
            };
        }
        self.volume.set_xattr(caller, inode, name, value, flags).await
    }

    pub fn open_dir(&self, directory: Arc<Inode>) -> Result<DirStream> {
        let has_shards = self.sharding.is_some() && directory.gfid == ROOT;
        let listing = self.volume.open_directory(directory)?;
        Ok(if has_shards { listing.hiding(SHARD_DIRECTORY.name) } else { listing })
    }

    /// Passes entries to `take`, starting at entry `number`, until it returns false or the current batch ends. Returns
    /// false at the end of the directory. A listing that lacks entries ends with ENOTCONN.
    pub async fn read_dir(
        &self,
        caller: &Caller<'_>,
        listing: &DirStream,
        number: u64,
        mut take: impl FnMut(u64, &DirEntry) -> bool,
    ) -> Result<bool> {
        if number == 0 {
            self.note_listing(caller, listing.directory());
        }
        let note = |number: u64, entry: &DirEntry| {
            if entry.is_leased {
                self.note_seen(&entry.attributes);
            }
            take(number, entry)
        };
        self.volume.read_directory(caller, listing, number, note).await
    }

    pub async fn close_dir(&self, listing: &DirStream) {
        self.volume.close_directory(listing).await;
    }

    /// The inode and attributes of a listed entry, if they can be trusted without a lookup.
    pub fn resolve_entry(&self, named: &DirEntry) -> Option<(Arc<Inode>, Iatt)> {
        let inode = self.volume.inode_of_entry(named)?;
        if self.gate.is_buffered(&inode.gfid) {
            return None;
        }
        let attributes = match &self.sharding {
            Some(sharding) => sharding.attributes_of_entry(&inode, named)?,
            None => named.attributes.clone(),
        };
        Some((inode, attributes))
    }
}
