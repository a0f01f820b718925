//! fsync and close of a sharded file, and the delayed update of its base file.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join, join_all};
use gluster_format::iatt::replaces_mtime;
use gluster_format::rpc::Caller;
use gluster_sets::operation::DataChange;
use gluster_sets::shard_names::SHARD_DIRECTORY;

use super::format::Geometry;
use super::shards::{PARALLEL_MAX, all};
use super::state::{Delayed, FileState, Storage, Unsynced};
use super::write::BlockChange;
use super::{ShardedFile, Sharding};
use crate::{Errno, Inode, Result, SetAttributes};

/// How long the base file's block count and mtime may lag behind writes to shards.
const UPDATE_DELAY: Duration = Duration::from_secs(1);

impl Sharding {
    /// Stores a file's delayed changes and releases the eager locks on its shards, as close(2) requires.
    pub async fn settle(self: &Arc<Self>, inode: &Arc<Inode>) {
        let Some(Storage::Sharded(hint)) = FileState::existing(inode).map(FileState::storage) else { return };
        let file = self.file_with((inode, None), hint);
        join(file.release_shards(), file.store_delayed()).await;
    }

    /// Settles a file before a graph switch. The next graph shares the file's state, which this one's timer must not store.
    pub async fn quiesce(self: &Arc<Self>, inode: &Arc<Inode>) {
        self.settle(inode).await;
        FileState::existing(inode).inspect(|state| state.cancel_timer());
    }

    async fn store_later(self: Arc<Self>, inode: Arc<Inode>, hint: Geometry, timer: u64) {
        let _ = self.volume.transport().sleep(UPDATE_DELAY).await;
        if FileState::of(&inode).note_timer_expired(timer) {
            self.file_with((&inode, None), hint).store_delayed().await;
        }
    }
}

impl ShardedFile<'_> {
    /// Releases the eager locks on the shards that this client has written.
    async fn release_shards(&self) {
        let cached = |index: u64| self.sharding.cache.lock().peek(self.inode.gfid, index);
        let shards: Vec<Arc<Inode>> = self.state.take_written().into_iter().filter_map(cached).collect();
        for batch in shards.chunks(PARALLEL_MAX) {
            join_all(batch.iter().map(|shard| self.volume.finish_writes(shard))).await;
        }
    }

    /// Releases this client's eager locks on the file's blocks while others are changing its size. The holder of
    /// the size lock would otherwise wait for them to time out, since no further write here shows it waiting.
    pub(super) async fn release_if_contended(&self) {
        if self.state.is_contended(self.volume.transport().now().0) {
            Box::pin(join(self.release_shards(), self.volume.finish_writes(self.inode))).await;
        }
    }

    pub(super) fn start_timer(&self) {
        if let Some(timer) = self.state.request_timer() {
            let sharding = Arc::clone(self.sharding);
            let inode = Arc::clone(self.inode);
            let hint = self.hint;
            self.sharding.spawner.spawn(move || sharding.store_later(inode, hint, timer));
        }
    }

    /// Stores the block count and mtime. After a failure they are stored with the next change.
    pub(super) async fn store_delayed(&self) {
        if self.state.delayed() == Delayed::default() {
            return;
        }
        let store = async {
            let _turn = self.state.updating.lock().await;
            let mut base = self.base().await?;
            let delayed = self.state.delayed();
            if delayed.blocks != 0 {
                self.store_size(&mut base, |size| size).await?;
            }
            let it = &base.inspection.attributes;
            let is_newer = |time| replaces_mtime(time, (it.mtime, it.mtime_nsec), (it.ctime, it.ctime_nsec));
            if delayed.mtime.is_some_and(is_newer) && it.nlink > 0 {
                let changes = SetAttributes { mtime: delayed.mtime, ..SetAttributes::default() };
                self.volume.set_attributes(&Caller::default(), self.inode, &changes).await?;
            }
            self.state.note_stored(Delayed { blocks: 0, ..delayed });
            Ok::<(), Errno>(())
        };
        if let Err(errno) = Box::pin(store).await {
            tracing::debug!(?errno, "cannot update the block count and mtime of a sharded file");
        }
    }

    /// Makes the base file durable, and the shards that this client has changed since its last fsync. The first fsync
    /// of a file that this process has not created flushes all shards.
    pub async fn fsync(&self, caller: &Caller<'_>, data_only: bool) -> Result<()> {
        let _turn = self.state.syncing.lock().await;
        let base = async {
            if !data_only {
                self.store_delayed().await;
            }
            self.sync_base_if_changed(caller).await
        };
        let (base, shards) = join(base, self.sync_shards(self.state.take_unsynced(), data_only)).await;
        base.and(shards.inspect_err(|_| self.state.note_sync_failed()))
    }

    /// Most writes to a disk image leave the base file alone. Another client's change counts too, because this client's
    /// writes may depend on the size that it has stored.
    async fn sync_base_if_changed(&self, caller: &Caller<'_>) -> Result<()> {
        let mut watch =
            self.state.take_base_flush().filter(|watch| self.volume.is_unchanged(self.inode, *watch));
        if watch.is_none() {
            watch = self.volume.watch_file(self.inode);
            self.sync_base(caller).await?;
        } else if let Some(handle) = self.handle {
            self.volume.check_locks(handle).await?;
        }
        self.state.note_base_flushed(watch);
        Ok(())
    }

    /// A replica that misses the flush is blamed for data only, but a power cut could also take its size. It is
    /// therefore blamed for metadata first.
    async fn sync_base(&self, caller: &Caller<'_>) -> Result<()> {
        // The size is an xattr, which fdatasync(2) would leave out.
        let sync = BlockChange::if_present(DataChange::Sync { data_only: false });
        loop {
            let epoch = self.volume.transport().epoch();
            if self.state.has_resized() && !self.volume.health().has_had_all_bricks_since(epoch) {
                let _turn = self.state.updating.lock().await;
                let mut base = Box::pin(self.base()).await?;
                if !base.inspection.xattrs.is_complete() {
                    Box::pin(self.store_size(&mut base, |size| size)).await?;
                }
            }
            self.on_block(caller, 0, &sync).await?;
            if !self.state.has_resized() || self.volume.transport().epoch() == epoch {
                return Ok(());
            }
        }
    }

    async fn sync_shards(&self, unsynced: Unsynced, data_only: bool) -> Result<()> {
        let indices: Vec<u64> = if unsynced.is_tracked {
            unsynced.shards.into_iter().collect()
        } else {
            self.sharding.candidates(self.inode.gfid, self.base().await?.geometry.shards()).await?
        };
        let root = &Caller::default();
        let sync = &BlockChange::if_present(DataChange::Sync { data_only });
        for batch in indices.chunks(PARALLEL_MAX) {
            all(join_all(batch.iter().map(|index| self.on_block(root, *index, sync))).await)?;
        }
        if (unsynced.has_removals || !unsynced.is_tracked)
            && let Some(directory) = self.sharding.directory(SHARD_DIRECTORY, false).await?
        {
            self.volume.flush_directory(directory.gfid).await?;
        }
        Ok(())
    }
}
