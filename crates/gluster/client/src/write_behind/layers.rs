//! [`Layers`]: what write-behind needs of the layers below it, whether or not a file is sharded or dispersed.

use std::ops::Range;
use std::sync::Arc;

use gluster_format::iatt::Iatt;
use gluster_format::rpc::Caller;
use gluster_sets::delegations::Delegations;
use gluster_sets::operation::DataChange;
use gluster_sets::subvolume::Subvolume;

use crate::shard::{Blocks, Sharding};
use crate::volume::DataTarget;
use crate::{Inode, Payload, Result, Volume};

#[derive(Clone)]
pub(crate) struct Layers {
    volume: Arc<Volume>,
    sharding: Option<Arc<Sharding>>,
}

impl Layers {
    pub const fn new(volume: Arc<Volume>, sharding: Option<Arc<Sharding>>) -> Self {
        Self { volume, sharding }
    }

    pub const fn volume(&self) -> &Arc<Volume> {
        &self.volume
    }

    /// Whether appends gain by being sent together. Those to a sharded file take the size lock, in any order.
    pub(super) const fn can_pipeline(&self) -> bool {
        self.sharding.is_none()
    }

    pub async fn lookup(
        &self,
        caller: &Caller<'_>,
        parent: &Inode,
        name: &[u8],
    ) -> Result<(Arc<Inode>, Iatt)> {
        match &self.sharding {
            Some(sharding) => Box::pin(sharding.lookup(caller, parent, name)).await,
            None => self.volume.lookup(caller, parent, name).await,
        }
    }

    pub(super) fn subvolume(&self, inode: &Inode) -> &Subvolume {
        &self.volume.subvolumes()[inode.subvolume()]
    }

    pub(super) fn delegations(&self, inode: &Inode) -> &Delegations {
        self.subvolume(inode).delegations()
    }

    /// Returns `None` if it is not known how the file is stored.
    fn blocks(&self, inode: &Inode) -> Option<Blocks> {
        self.sharding.as_ref().map_or(Some(Blocks::ONE), |_| Blocks::of(inode))
    }

    /// Whether the inode's own delegation keeps other clients away from `bytes` of a file of `size` bytes.
    pub(super) fn is_covered(&self, inode: &Inode, size: u64, bytes: &Range<u64>) -> bool {
        self.blocks(inode).is_some_and(|blocks| blocks.may_buffer(size, bytes))
    }

    /// Whether a write at `offset` appends to a shard, whose WRITE cannot request the base file's delegation.
    pub(super) fn appends_to_shard(&self, inode: &Inode, offset: u64) -> bool {
        self.sharding.is_some() && Blocks::ends_in_shard_at(inode, offset)
    }

    /// Pins a file's delegations, and returns its attributes as applications see them.
    pub(super) fn pin(&self, inode: &Inode) -> Option<Iatt> {
        let is_sharded = self.blocks(inode)? != Blocks::ONE;
        let file = self.subvolume(inode).pin(inode.gfid)?;
        let size: Option<u64> = if is_sharded { file.sharded_size } else { Some(file.attributes.size) };
        if size.is_none() {
            self.delegations(inode).unpin(&inode.gfid);
        }
        Some(Iatt { size: size?, ..file.attributes })
    }

    pub(super) async fn write(
        &self,
        caller: &Caller<'_>,
        target: DataTarget<'_>,
        offset: u64,
        bytes: Payload<'_>,
    ) -> Result<()> {
        if let Some(sharding) = &self.sharding
            && let Some(file) = sharding.file(target).await?
        {
            return Box::pin(file.write_buffered(caller, offset, bytes)).await;
        }
        self.volume.apply_data_change(caller, target, DataChange::Write { offset, bytes }).await.map(drop)
    }

    /// Ends the transactions on a file that no descriptor will close.
    pub(super) async fn finish_writes(&self, inode: &Arc<Inode>) {
        if let Some(sharding) = &self.sharding {
            Box::pin(sharding.settle(inode)).await;
        }
        self.volume.finish_writes(inode).await;
    }
}
