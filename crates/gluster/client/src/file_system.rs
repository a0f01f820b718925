//! The top of the client's stack of layers: what a mount calls.

mod buffering;
mod entries;

use std::ops::Deref;
use std::sync::Arc;

use gluster_format::ROOT;
use gluster_format::fop::LockRange;
use gluster_format::iatt::Iatt;
use gluster_format::lease::SHARD_XATTR_PREFIX;
use gluster_format::rpc::Caller;

use crate::deferral::{ALL, Deferral};
use crate::open_flags::O_WRONLY;
use crate::quick_read::QuickRead;
use crate::shard::{ShardedFile, Sharding};
use crate::shard_names::SHARD_DIRECTORY;
use crate::volume::{ChangeOptions, DataChange, DataTarget};
use crate::write_behind::WriteBehind;
use crate::{
    Allocation, DirEntry, DirStream, Errno, Graph, Handle, Inode, ReadBytes, Resources, SetAttributes,
    TranslatorState, Volume,
};

pub use buffering::inodes_to_reclaim;

/// Setting this xattr on a directory removes it with everything below it.
const REMOVE_TREE: &[u8] = b"glusterfs.dht.nuke";

/// A volume as applications see it, whether or not it is sharded.
///
/// It has a method for each operation that sharding, write-behind or prefetching changes. All others are the
/// [`Volume`]'s, to which it dereferences.
///
/// Self-heal and rebalance use the `Volume` alone, where shards are ordinary files.
pub struct FileSystem {
    volume: Arc<Volume>,
    sharding: Option<Arc<Sharding>>,
    write_behind: Arc<WriteBehind>,
    deferral: Arc<Deferral>,
    quick_read: Option<QuickRead>,
}

impl Deref for FileSystem {
    type Target = Volume;

    fn deref(&self) -> &Volume {
        &self.volume
    }
}

// The sharding layer's futures are boxed, so that they do not enlarge those of an unsharded volume.
impl FileSystem {
    /// Puts the layers that `graph` has above DHT on top of `volume`, which was built from the same graph.
    pub fn new(graph: &Graph, volume: Arc<Volume>, resources: &Resources) -> Self {
        let spawner = &resources.spawner;
        let sharding = graph
            .shard
            .clone()
            .map(|options| Arc::new(Sharding::new(Arc::clone(&volume), options, spawner.clone())));
        volume.enable_background_heals();
        // A delegation covers one copy of one inode, which neither shards nor fragments are.
        let writes_behind = graph.writes_behind && !graph.is_sharded() && !graph.is_dispersed();
        let write_behind = WriteBehind::new(Arc::clone(&volume), writes_behind, resources);
        let quick_read = (graph.prefetches_files && !graph.is_sharded())
            .then(|| QuickRead::new(Arc::clone(&volume), spawner.clone()));
        let deferral = Deferral::new(Arc::clone(&volume), writes_behind, resources);
        Self { volume, sharding, write_behind, deferral, quick_read }
    }

    /// The sharding layer's section of a statedump.
    pub fn sharding_state(&self) -> Option<TranslatorState> {
        self.sharding.as_deref().map(Sharding::state)
    }

    /// The number of cached inodes that applications never see: shards and their directories.
    pub fn internal_inodes(&self) -> usize {
        self.sharding.as_deref().map_or(0, Sharding::cached_inodes)
    }

    async fn file<'a>(&'a self, target: DataTarget<'a>) -> Result<Option<ShardedFile<'a>>, Errno> {
        let Some(sharding) = &self.sharding else { return Ok(None) };
        sharding.file(target).await
    }

    async fn open_file<'a>(&'a self, handle: &'a Handle) -> Result<Option<ShardedFile<'a>>, Errno> {
        self.file((&handle.inode, Some(handle))).await
    }

    async fn intact<'a>(&'a self, inode: &'a Arc<Inode>) -> Result<Option<ShardedFile<'a>>, Errno> {
        let Some(sharding) = &self.sharding else { return Ok(None) };
        sharding.intact_file(inode).await
    }

    /// Remembers the order in which applications see files, for prefetching.
    fn note_seen(&self, attributes: &Iatt) {
        self.quick_read.iter().for_each(|it| it.note_seen(attributes));
        self.write_behind.note_seen(attributes);
    }

    async fn settle(&self, handle: &Handle) {
        if let Some(sharding) = &self.sharding {
            Box::pin(sharding.settle(&handle.inode)).await;
        }
    }

    /// Opens a file.
    ///
    /// # Errors
    /// Those of [`Volume::open`].
    pub async fn open(
        &self,
        caller: &Caller<'_>,
        inode: Arc<Inode>,
        flags: u32,
    ) -> Result<Arc<Handle>, Errno> {
        let _exclusion = self.exclude(inode.gfid).await;
        match &self.sharding {
            Some(sharding) => Box::pin(sharding.open(caller, inode, flags)).await,
            None => self.volume.open(caller, inode, flags).await,
        }
    }

    /// Reopens a file that a dead process had open, and reclaims its POSIX locks.
    ///
    /// # Errors
    /// Those of [`Volume::reclaim`].
    pub async fn reclaim(
        &self,
        inode: Arc<Inode>,
        flags: u32,
        locks: &[LockRange<'static>],
    ) -> Result<Arc<Handle>, Errno> {
        match &self.sharding {
            Some(sharding) => Box::pin(sharding.reclaim(inode, flags, locks)).await,
            None => self.volume.reclaim(inode, flags, locks).await,
        }
    }

    /// Reads an inode's attributes.
    ///
    /// # Errors
    /// Those of [`Volume::attributes`].
    pub async fn attributes(&self, caller: &Caller<'_>, inode: &Arc<Inode>) -> Result<Iatt, Errno> {
        if let Some(known) = self.deferral.attributes(inode.gfid).await {
            return Ok(known);
        }
        self.write_behind.drain(inode.gfid).await;
        match self.intact(inode).await? {
            Some(sharded) => Box::pin(sharded.attributes()).await,
            None => self.volume.attributes(caller, inode).await,
        }
    }

    /// Changes an inode's mode, owner or times, and returns the new attributes.
    ///
    /// # Errors
    /// Those of [`Volume::set_attributes`].
    pub async fn set_attributes(
        &self,
        caller: &Caller<'_>,
        inode: &Arc<Inode>,
        changes: &SetAttributes,
    ) -> Result<Iatt, Errno> {
        if let Some(changed) = self.deferral.set_attributes(caller, inode, changes).await {
            return Ok(changed);
        }
        let _exclusion = self.exclude(inode.gfid).await;
        match self.intact(inode).await? {
            Some(sharded) => Box::pin(sharded.set_attributes(caller, changes)).await,
            None => self.volume.set_attributes(caller, inode, changes).await,
        }
    }

    /// Sets the size of a file that need not be open, and returns the new attributes.
    ///
    /// # Errors
    /// Those of [`Volume::truncate`], and EIO if the file is damaged.
    pub async fn truncate(&self, caller: &Caller<'_>, inode: &Arc<Inode>, size: u64) -> Result<Iatt, Errno> {
        let _exclusion = self.exclude(inode.gfid).await;
        match self.file((inode, None)).await? {
            Some(file) => Box::pin(file.truncate(caller, size)).await,
            None => self.volume.truncate(caller, inode, size).await,
        }
    }

    /// Sets the size of an open file, and returns the new attributes.
    ///
    /// # Errors
    /// Those of [`Volume::truncate_open`], and EIO if the file is damaged.
    pub async fn truncate_open(
        &self,
        caller: &Caller<'_>,
        handle: &Handle,
        size: u64,
    ) -> Result<Iatt, Errno> {
        let _exclusion = self.exclude(handle.inode.gfid).await;
        match self.open_file(handle).await? {
            Some(file) => Box::pin(file.truncate(caller, size)).await,
            None => self.volume.truncate_open(caller, handle, size).await,
        }
    }

    /// Reads `size` bytes at `offset`, or fewer at the end of the file.
    ///
    /// # Errors
    /// Those of [`Volume::read`], and EIO if the file is damaged.
    pub async fn read(
        &self,
        caller: &Caller<'_>,
        handle: &Handle,
        offset: u64,
        size: u32,
    ) -> Result<ReadBytes, Errno> {
        self.drain(handle.inode.gfid).await;
        if let Some(quick_read) = self.quick_read.as_ref().filter(|_| !handle.has_lost_locks())
            && let Some(read) = quick_read.read(&handle.inode, offset, size).await
        {
            return Ok(read);
        }
        match self.open_file(handle).await? {
            Some(file) => Box::pin(file.read(caller, offset, size)).await,
            None => self.volume.read(caller, handle, offset, size).await,
        }
    }

    /// Writes `bytes` at `offset`, and returns the file's new attributes.
    ///
    /// # Errors
    /// Those of [`Volume::write`], and EIO if the file is damaged.
    pub async fn write(
        &self,
        caller: &Caller<'_>,
        handle: &Handle,
        offset: u64,
        bytes: &[u8],
    ) -> Result<Iatt, Errno> {
        let _exclusion = self.exclude(handle.inode.gfid).await;
        handle.writer.check_write()?;
        match self.open_file(handle).await? {
            Some(file) => Box::pin(file.write(caller, offset, bytes)).await,
            None => self.volume.write(caller, handle, offset, bytes).await,
        }
    }

    /// Like `write`, but without the alignment that `O_DIRECT` requires of `handle`.
    ///
    /// # Errors
    /// Those of [`Self::write`].
    pub async fn write_unaligned(
        &self,
        caller: &Caller<'_>,
        handle: &Handle,
        offset: u64,
        bytes: &[u8],
    ) -> Result<Iatt, Errno> {
        handle.writer.check_write()?;
        self.volume.check_locks(handle).await?;
        if let Ok(ordinary) = self.open(caller, Arc::clone(&handle.inode), O_WRONLY).await {
            let written = self.write(caller, &ordinary, offset, bytes).await;
            self.release(&ordinary).await;
            return written;
        }
        // The file may be deleted, or the caller squashed. Anonymous descriptors are only the second choice, because
        // bricks refuse them once their reserve is reached.
        let _exclusion = self.exclude(handle.inode.gfid).await;
        let target = (&handle.inode, None);
        let written = match self.file(target).await? {
            Some(file) => Box::pin(file.write(caller, offset, bytes)).await,
            None => {
                let change = DataChange::Write { offset, bytes };
                self.volume
                    .change_data(caller, target, change, ChangeOptions::default())
                    .await
                    .map(|it| it.post)
            }
        };
        self.release_eager_lock(handle).await;
        written
    }

    /// Completes an append that a dead process had begun. Returns false if it has had no effect.
    ///
    /// # Errors
    /// Those of [`Volume::finish_append`], and EIO if the file is damaged.
    pub async fn finish_append(&self, handle: &Handle, offset: u64, bytes: &[u8]) -> Result<bool, Errno> {
        let _exclusion = self.exclude(handle.inode.gfid).await;
        match self.open_file(handle).await? {
            Some(file) => Box::pin(file.finish_append(offset, bytes)).await,
            None => self.volume.finish_append(handle, offset, bytes).await,
        }
    }

    /// Allocates, deallocates or zeroes a byte range, as fallocate(2) does.
    ///
    /// # Errors
    /// Those of [`Volume::allocate`], and EIO if the file is damaged.
    pub async fn allocate(
        &self,
        caller: &Caller<'_>,
        handle: &Handle,
        what: Allocation,
        range: (u64, u64),
    ) -> Result<(), Errno> {
        let _exclusion = self.exclude(handle.inode.gfid).await;
        match self.open_file(handle).await? {
            Some(file) => Box::pin(file.allocate(caller, what, range)).await,
            None => self.volume.allocate(caller, handle, what, range).await,
        }
    }

    /// Finds the next data or hole at or after `offset`.
    ///
    /// # Errors
    /// Those of [`Volume::seek`], and EIO if the file is damaged.
    pub async fn seek(
        &self,
        caller: &Caller<'_>,
        handle: &Handle,
        offset: u64,
        finds_hole: bool,
    ) -> Result<u64, Errno> {
        self.drain(handle.inode.gfid).await;
        match self.open_file(handle).await? {
            Some(file) => Box::pin(file.seek(caller, offset, finds_hole)).await,
            None => self.volume.seek(caller, handle, offset, finds_hole).await,
        }
    }

    /// Makes a file's completed writes durable.
    ///
    /// # Errors
    /// Those of [`Volume::fsync`], and EIO if the file is damaged.
    pub async fn fsync(&self, caller: &Caller<'_>, handle: &Handle, data_only: bool) -> Result<(), Errno> {
        self.drain(handle.inode.gfid).await;
        let synced = match self.open_file(handle).await? {
            Some(file) => Box::pin(file.fsync(caller, data_only)).await,
            None => self.volume.fsync(caller, handle, data_only).await,
        };
        handle.writer.take_failure().and(synced)
    }

    /// Handles close(2).
    ///
    /// # Errors
    /// Those of [`Volume::flush`].
    pub async fn flush(&self, caller: &Caller<'_>, handle: &Handle) -> Result<(), Errno> {
        self.deferral.close(handle).await;
        self.write_behind.close(handle).await;
        self.settle(handle).await;
        self.volume.flush(caller, handle).await.and(handle.writer.check_close())
    }

    /// Ends the transactions that this client keeps open on a file, before a graph switch or an upgrade.
    pub async fn release_eager_lock(&self, handle: &Handle) {
        self.settle(handle).await;
        self.volume.release_eager_lock(handle).await;
    }

    /// Prepares for a change of bricks, while no operation runs: leaves nothing buffered and no transaction open, and
    /// nothing open or locked on only some bricks. [`Self::resume_buffering`] undoes the first.
    pub async fn quiesce(&self) {
        self.stop_buffering().await;
        for handle in self.volume.open_files() {
            self.release_eager_lock(&handle).await;
        }
        // Their timers would otherwise act on this graph's bricks after the switch.
        for inode in self.volume.possibly_unsettled() {
            if let Some(sharding) = &self.sharding {
                Box::pin(sharding.quiesce(&inode)).await;
            }
            self.volume.release_eager_lock_of(&inode).await;
        }
        self.volume.spread_open_files().await;
        self.volume.release_eager_locks().await;
    }

    /// Gives the volume what GlusterFS's client needs to read the file. Call it before each write.
    ///
    /// # Errors
    /// If the file is sharded, and `/.shard` is missing and cannot be created.
    pub async fn prepare_write(&self, handle: &Handle) -> Result<(), Errno> {
        let Some(sharding) = &self.sharding else { return Ok(()) };
        match Box::pin(sharding.ensure_directory()).await {
            Err(errno) if self.open_file(handle).await?.is_some() => Err(errno),
            // The file is older than the volume's sharding.
            _ => Ok(()),
        }
    }

    /// Closes an open file on the bricks.
    pub async fn release(&self, handle: &Handle) {
        self.deferral.close(handle).await;
        self.write_behind.close(handle).await;
        handle.writer.release();
        match &self.sharding {
            Some(sharding) => Box::pin(sharding.release(handle)).await,
            None => self.volume.release(handle).await,
        }
    }

    /// Reads one xattr, or all if `name` is empty.
    ///
    /// # Errors
    /// Those of [`Volume::xattrs`].
    pub async fn xattrs(
        &self,
        caller: &Caller<'_>,
        inode: &Inode,
        name: &[u8],
    ) -> Result<Vec<(Vec<u8>, Vec<u8>)>, Errno> {
        self.await_deferred(inode).await;
        // A buffered change may alter an ACL or remove capabilities, but adds no xattr. The kernel asks for the
        // capabilities before writes, and must not wait if there are none.
        if self.write_behind.is_buffered(&inode.gfid) {
            Box::pin(self.volume.xattrs(caller, inode, name)).await?;
            self.write_behind.drain(inode.gfid).await;
        }
        self.volume.xattrs(caller, inode, name).await
    }

    /// Sets an xattr, or removes it if `value` is `None`.
    ///
    /// # Errors
    /// Those of [`Volume::set_xattr`].
    pub async fn set_xattr(
        &self,
        caller: &Caller<'_>,
        inode: &Inode,
        name: &[u8],
        value: Option<&[u8]>,
        flags: u32,
    ) -> Result<(), Errno> {
        let _exclusion = self.exclude(if name == REMOVE_TREE { ALL } else { inode.gfid }).await;
        if inode.is_directory() {
            // Bricks do not delegate a directory that has an ACL.
            self.volume.end_write_delegation(inode.gfid);
        }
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

    /// Opens a directory stream.
    ///
    /// # Errors
    /// ENOTDIR if the inode is not a directory.
    pub fn open_dir(&self, directory: Arc<Inode>) -> Result<DirStream, Errno> {
        let has_shards = self.sharding.is_some() && directory.gfid == ROOT;
        let listing = self.volume.open_dir(directory)?;
        Ok(if has_shards { listing.hiding(SHARD_DIRECTORY.name) } else { listing })
    }

    /// Lists entries as [`Volume::read_dir`] does, and remembers their order for prefetching.
    ///
    /// # Errors
    /// Those of [`Volume::read_dir`].
    pub async fn read_dir(
        &self,
        caller: &Caller<'_>,
        listing: &DirStream,
        number: u64,
        mut take: impl FnMut(u64, &DirEntry) -> bool,
    ) -> Result<bool, Errno> {
        self.deferral.drain(listing.directory()).await;
        let note = |number: u64, entry: &DirEntry| {
            if entry.is_leased {
                self.note_seen(&entry.attributes);
            }
            take(number, entry)
        };
        self.volume.read_dir(caller, listing, number, note).await
    }

    /// The inode and attributes of a listed entry, if they can be trusted without a lookup.
    pub fn resolve_entry(&self, named: &DirEntry) -> Option<(Arc<Inode>, Iatt)> {
        let inode = self.volume.inode_of_entry(named)?;
        if self.write_behind.is_buffered(&inode.gfid) {
            return None;
        }
        let attributes = match &self.sharding {
            Some(sharding) => sharding.attributes_of_entry(&inode, named)?,
            None => named.attributes.clone(),
        };
        Some((inode, attributes))
    }
}
