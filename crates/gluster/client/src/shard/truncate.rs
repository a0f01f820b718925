//! Truncates a sharded file, and removes the data that lies beyond its size.

use std::ops::Range;

use futures_util::future::join_all;
use gluster_format::iatt::Iatt;
use gluster_format::rpc::Caller;

use super::ShardedFile;
use super::file::SizeLock;
use super::format::Geometry;
use super::shards::{BlockOperation, PARALLEL_MAX, Removed, all};
use super::state::Delayed;
use super::write::{BlockChange, range_at};
use crate::volume::DataTarget;
use crate::{Result, SetAttributes, Volume};

/// Finds the length of a block's longest copy.
struct Measure;

impl BlockOperation for Measure {
    type Output = u64;

    async fn run(&self, volume: &Volume, _: &Caller<'_>, target: DataTarget<'_>) -> Result<u64> {
        Ok(volume.inspect_file(target.0).await?.longest)
    }
}

impl ShardedFile<'_> {
    pub async fn truncate(&self, caller: &Caller<'_>, size: u64) -> Result<Iatt> {
        range_at(size, 0)?;
        loop {
            let mut locked = self.lock().await?;
            let at = self.inode.subvolume();
            let old = locked.base.geometry;
            let done = self.resize(caller, &mut locked, size).await;
            if size < old.size
                && !old.shards().is_empty()
                && !self.volume.has_excluded_others(&locked.lock, self.inode)
            {
                // Another client may have compared the marker with the old size, and removed it.
                Box::pin(self.sharding.mark_after_lost_lock(self.inode, old)).await;
            }
            // Cutting the base file has changed its times, and the kernel caches the attributes that are returned.
            if let Ok(base) = self.base().await {
                locked.base = base;
            }
            let attributes = self.unlock(locked, done).await?;
            if self.inode.subvolume() == at || attributes.size == size {
                return Ok(attributes);
            }
        }
    }

    async fn resize(&self, caller: &Caller<'_>, locked: &mut SizeLock<'_>, size: u64) -> Result<()> {
        let at = self.inode.subvolume();
        self.state.delay(Delayed { blocks: 0, mtime: Some(self.now()) });
        Box::pin(self.sharding.outdate_unseen_shards()).await?;
        if size > locked.base.geometry.size {
            self.cut_leftovers(caller, locked).await?;
            self.grow(locked, size).await?;
            // A replica that has just reconnected may have recorded a larger size.
            if size == locked.base.geometry.size {
                return Ok(());
            }
        }
        // The size lock does not migrate with the file, so another client may have added shards since.
        let has_stayed = || self.inode.subvolume() == at;
        let seen = locked.base.geometry.size;
        if size == seen && size >= self.hint.block_size {
            // Under a lease no other call would reach the base file's bricks, which may just have lost this size.
            let touch = SetAttributes { mtime: Some(self.now()), ..SetAttributes::default() };
            Box::pin(self.volume.set_attributes(&Caller::default(), self.inode, &touch)).await?;
        }
        self.discard_beyond(caller, locked, size).await?;
        self.store_size(&mut locked.base, |old| if has_stayed() && old <= seen { size } else { old }).await?;
        if has_stayed() && locked.base.geometry.size > seen {
            // A replica that has just reconnected records a larger size, which leads to more shards.
            Box::pin(self.discard_beyond(caller, locked, size)).await?;
            self.store_size(&mut locked.base, |old| if has_stayed() { size } else { old }).await?;
        }
        Ok(())
    }

    /// Removes the data between `size` and the end of the file.
    async fn discard_beyond(&self, caller: &Caller<'_>, locked: &SizeLock<'_>, size: u64) -> Result<()> {
        let old = locked.base.geometry;
        let beyond = size.div_ceil(old.block_size).max(1)..old.shards().end;
        if !beyond.is_empty() {
            Box::pin(self.discard_shards(caller, locked, beyond)).await?;
        }
        let index = size / old.block_size;
        let length = size % old.block_size;
        if index == 0 || length > 0 {
            self.change_block(caller, index, BlockChange::cutting(length, &locked.lock)).await?;
        }
        self.volume.check_file_lock(&locked.lock)
    }

    /// Removes the shards with indices in `range`. One that needs healing is only emptied, and a marker leads the
    /// background task to it.
    async fn discard_shards(
        &self,
        caller: &Caller<'_>,
        locked: &SizeLock<'_>,
        range: Range<u64>,
    ) -> Result<()> {
        self.state.note_removals();
        let epoch = self.volume.transport().epoch();
        let Removed { blocks, kept, .. } =
            self.sharding.remove_healed_shards(self.inode.gfid, range, &locked.lock).await?;
        self.state.delay(Delayed { blocks: (blocks as i64).wrapping_neg(), mtime: None });
        // A disconnected brick may have a shard whose creation was interrupted.
        if kept.is_empty() && self.volume.health().has_had_all_bricks_since(epoch) {
            return Ok(());
        }
        self.sharding.mark(self.inode, locked.base.geometry).await?;
        self.sharding.wake_deleter();
        for batch in kept.chunks(PARALLEL_MAX) {
            let empty =
                |index: &u64| self.change_block(caller, *index, BlockChange::cutting(0, &locked.lock));
            all(join_all(batch.iter().map(empty)).await)?;
        }
        Ok(())
    }

    /// Cuts off what a failed write has left beyond the size, before the file grows over it. Such data can only be
    /// in the block in which the file ends.
    pub(super) async fn cut_leftovers(&self, caller: &Caller<'_>, locked: &mut SizeLock<'_>) -> Result<()> {
        loop {
            let Geometry { size, block_size, .. } = locked.base.geometry;
            let index = size / block_size;
            let length = size % block_size;
            let longest: u64 = match index {
                0 => locked.base.inspection.longest,
                _ => self.on_block(caller, index, &Measure).await?.map_or(0, |(_, longest)| longest),
            };
            if longest > length {
                self.count_cut(locked).await?;
                // Counting reads the size again. It differs if a replica has returned, or if the file has migrated
                // away from another client's size lock.
                if locked.base.geometry.size != size {
                    continue;
                }
                self.change_block(caller, index, BlockChange::cutting(length, &locked.lock)).await?;
            }
            return self.volume.check_file_lock(&locked.lock);
        }
    }
}
