//! What a graph switch, a restart and an unmount need of a [`FileSystem`].

use std::sync::Arc;

use gluster_format::Gfid;
use gluster_format::fop::LockRange;
use gluster_format::open_flags::OpenFlags;

use super::FileSystem;
use crate::{Buffer, Handle, Inode, Result, WriteFailure};

impl FileSystem {
    /// Flushes all buffered changes, buffers no more and ends all holds, before a graph switch, an upgrade or an unmount.
    pub async fn stop_buffering(&self) {
        self.gate.stop().await;
        self.holds.release_all().await;
    }

    pub fn resume_buffering(&self) {
        self.gate.resume();
    }

    pub fn resume_deletions(&self) {
        self.sharding.iter().for_each(|sharding| sharding.resume_deleter());
    }

    /// Ends the transactions that this client keeps open on a file, before a graph switch or an upgrade.
    pub async fn release_eager_lock(&self, handle: &Handle) {
        self.settle(handle).await;
        self.volume.release_eager_lock(handle).await;
    }

    /// Prepares for a change of bricks, while no operation runs: leaves nothing buffered and no transaction open, and
    /// nothing open or locked on only some bricks. [`Self::resume_buffering`] and [`Self::resume_deletions`] end that.
    pub async fn quiesce(&self) {
        self.stop_buffering().await;
        if let Some(sharding) = &self.sharding {
            sharding.pause_deleter().await;
        }
        for handle in self.volume.open_files() {
            self.release_eager_lock(&handle).await;
        }
        // Their timers would otherwise act on this graph's bricks after the switch.
        for inode in self.volume.possibly_unsettled() {
            if let Some(sharding) = &self.sharding {
                Box::pin(sharding.quiesce(&inode)).await;
            }
            self.volume.finish_writes(&inode).await;
        }
        self.volume.spread_open_files().await;
        self.volume.release_eager_locks().await;
    }

    /// Releases the eager locks that outlast open files, before the process exits.
    pub async fn release_eager_locks(&self) {
        self.volume.release_eager_locks().await;
    }

    /// Carries an inode over from the previous graph, which buffers nothing. Returns `None` if its subvolume was
    /// removed; it must then be looked up.
    pub fn adopt(&self, before: &Self, inode: &Inode) -> Option<Arc<Inode>> {
        self.volume.adopt_inode(&before.volume, inode)
    }

    /// Carries an open file and its POSIX locks over from the previous graph. Fails with ESTALE if it has been removed.
    pub async fn adopt_open(&self, before: &Self, old: &Handle) -> Result<Arc<Handle>> {
        self.volume.adopt_open_file(&before.volume, old).await
    }

    /// Completes the changes that a dead process had buffered, before any other operation. The caller must report the
    /// failures once it has reopened that process's files.
    pub async fn replay(&self, inherited: Vec<Box<dyn Buffer>>) -> Vec<Arc<WriteFailure>> {
        self.gate.replay(inherited).await
    }

    /// Reopens a file that a dead process had open, and reclaims its POSIX locks.
    pub async fn reclaim(
        &self,
        inode: Arc<Inode>,
        flags: OpenFlags,
        locks: &[LockRange<'static>],
    ) -> Result<Arc<Handle>> {
        match &self.sharding {
            Some(sharding) => Box::pin(sharding.reclaim(inode, flags, locks)).await,
            None => self.volume.reclaim_handle(inode, flags, locks).await,
        }
    }

    /// Completes an append that a dead process had begun. Returns false if it has had no effect.
    pub async fn finish_append(&self, handle: &Handle, offset: u64, bytes: &[u8]) -> Result<bool> {
        let _exclusion = self.gate.exclude(handle.inode.gfid).await;
        match self.file(handle.target()).await? {
            Some(file) => Box::pin(file.finish_append(offset, bytes)).await,
            None => self.volume.finish_append(handle, offset, bytes).await,
        }
    }

    /// Completes a rename that a dead process had begun. Returns false if it has had no effect. `is_known` says whether
    /// an inode may be the source, as opposed to one that another client has put there since.
    pub async fn finish_rename(
        &self,
        old: (&Inode, &[u8]),
        new: (&Inode, &[u8]),
        is_known: impl Fn(&Gfid) -> bool,
    ) -> Result<bool> {
        self.volume.finish_rename(old, new, is_known).await
    }
}
