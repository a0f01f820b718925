//! The operations that change a file's data or make it durable. A write goes on through `gate.rs` and
//! `write_behind.rs`, or through `shard/write.rs`, to `volume/write.rs`.

use std::sync::Arc;

use gluster_format::iatt::Iatt;
use gluster_format::open_flags::O_WRONLY;
use gluster_format::rpc::Caller;
use gluster_sets::operation::DataChange;

use super::FileSystem;
use crate::volume::DataTarget;
use crate::{Allocation, Handle, Inode, Payload, Result};

impl FileSystem {
    /// Like [`Self::write`], but may return before the bricks have the data, and with the error of an earlier write. The
    /// times and the block count in the result are then outdated.
    pub async fn write_buffered(
        &self,
        caller: &Caller<'_>,
        handle: &Arc<Handle>,
        offset: u64,
        bytes: Payload<'_>,
    ) -> Result<Iatt> {
        match self.gate.write(caller, handle, offset, &bytes).await? {
            Some(expected) => Ok(expected),
            None => Box::pin(self.write(caller, handle, offset, bytes)).await,
        }
    }

    pub async fn write(
        &self,
        caller: &Caller<'_>,
        handle: &Handle,
        offset: u64,
        bytes: Payload<'_>,
    ) -> Result<Iatt> {
        let _exclusion = self.gate.exclude(handle.inode.gfid).await;
        handle.writer.check_write()?;
        match self.file(handle.target()).await? {
            Some(file) => Box::pin(file.write(caller, offset, bytes)).await,
            None => self.volume.write(caller, handle, offset, bytes).await,
        }
    }

    /// Like `write`, but without the alignment that `O_DIRECT` requires of `handle`.
    pub async fn write_unaligned(
        &self,
        caller: &Caller<'_>,
        handle: &Handle,
        offset: u64,
        bytes: Payload<'_>,
    ) -> Result<Iatt> {
        handle.writer.check_write()?;
        self.volume.check_locks(handle).await?;
        if let Ok(ordinary) = self.open(caller, Arc::clone(&handle.inode), O_WRONLY).await {
            let written = self.write(caller, &ordinary, offset, bytes).await;
            self.release(&ordinary).await;
            return written;
        }
        // The file may be deleted, or the caller squashed. Anonymous descriptors are only the second choice, because
        // bricks refuse them once their reserve is reached.
        let _exclusion = self.gate.exclude(handle.inode.gfid).await;
        let target = (&handle.inode, None);
        let written = match self.file(target).await? {
            Some(file) => Box::pin(file.write(caller, offset, bytes)).await,
            None => self.volume.apply_data_change(caller, target, DataChange::Write { offset, bytes }).await,
        };
        self.release_eager_lock(handle).await;
        written
    }

    /// Gives the volume what GlusterFS's client needs to read the file. Call it before each write.
    pub async fn prepare_write(&self, handle: &Handle) -> Result<()> {
        let Some(sharding) = &self.sharding else { return Ok(()) };
        match Box::pin(sharding.ensure_directory()).await {
            Err(errno) if self.file(handle.target()).await?.is_some() => Err(errno),
            // The file is older than the volume's sharding.
            _ => Ok(()),
        }
    }

    pub async fn truncate(&self, caller: &Caller<'_>, inode: &Arc<Inode>, size: u64) -> Result<Iatt> {
        self.truncate_target(caller, (inode, None), size).await
    }

    pub async fn truncate_open(&self, caller: &Caller<'_>, handle: &Handle, size: u64) -> Result<Iatt> {
        self.truncate_target(caller, handle.target(), size).await
    }

    async fn truncate_target(&self, caller: &Caller<'_>, target: DataTarget<'_>, size: u64) -> Result<Iatt> {
        let _exclusion = self.gate.exclude(target.0.gfid).await;
        match self.file(target).await? {
            Some(file) => Box::pin(file.truncate(caller, size)).await,
            None => self.volume.apply_data_change(caller, target, DataChange::Truncate(size)).await,
        }
    }

    pub async fn allocate(
        &self,
        caller: &Caller<'_>,
        handle: &Handle,
        what: Allocation,
        range: (u64, u64),
    ) -> Result<()> {
        let _exclusion = self.gate.exclude(handle.inode.gfid).await;
        match self.file(handle.target()).await? {
            Some(file) => Box::pin(file.allocate(caller, what, range)).await,
            None => self.volume.allocate(caller, handle, what, range).await,
        }
    }

    pub async fn fsync(&self, caller: &Caller<'_>, handle: &Handle, data_only: bool) -> Result<()> {
        self.gate.drain(handle.inode.gfid).await;
        let sync = DataChange::Sync { data_only };
        let synced = match self.file(handle.target()).await? {
            Some(file) => Box::pin(file.fsync(caller, data_only)).await,
            None => self.volume.apply_data_change(caller, handle.target(), sync).await.map(drop),
        };
        handle.writer.take_failure().and(synced)
    }

    pub async fn flush(&self, caller: &Caller<'_>, handle: &Handle) -> Result<()> {
        self.gate.close(handle).await;
        self.settle(handle).await;
        self.volume.flush(caller, handle).await.and(handle.writer.check_close())
    }
}
