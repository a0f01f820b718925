//! The operations that write-behind adds to a [`FileSystem`].

use std::sync::Arc;

use gluster_format::Gfid;
use gluster_format::iatt::Iatt;
use gluster_format::rpc::Caller;

use super::FileSystem;
use crate::{Buffer, Errno, Handle, Inode, SetAttributes, WriteFailure, write_behind};

impl FileSystem {
    /// Like [`Self::write`], but may return before the bricks have the data. The times and the block count in the result
    /// are then outdated.
    ///
    /// # Errors
    /// Those of [`Self::write`], possibly for an earlier write.
    pub async fn write_buffered(
        &self,
        caller: &Caller<'_>,
        handle: &Arc<Handle>,
        offset: u64,
        bytes: &[u8],
    ) -> Result<Iatt, Errno> {
        match self.write_behind.write(caller, handle, offset, bytes).await? {
            Some(expected) => Ok(expected),
            None => Box::pin(self.write(caller, handle, offset, bytes)).await,
        }
    }

    /// Buffers a change of attributes behind the caller's writes, and returns an estimate of the result, which must not be
    /// cached. Returns `None` if [`Self::set_attributes`] has to make the change.
    pub fn buffer_attributes(
        &self,
        caller: &Caller<'_>,
        inode: &Arc<Inode>,
        changes: &SetAttributes,
    ) -> Option<Iatt> {
        self.write_behind.set_attributes(caller, inode, changes)
    }

    /// Flushes all buffered changes and buffers no more, before a graph switch or an upgrade.
    pub async fn stop_buffering(&self) {
        self.write_behind.stop().await;
    }

    pub fn resume_buffering(&self) {
        self.write_behind.resume();
    }

    /// Completes the changes that a dead process had buffered, before any other operation. The caller must report the
    /// failures once it has reopened that process's files.
    pub async fn replay(&self, inherited: Vec<Box<dyn Buffer>>) -> Vec<Arc<WriteFailure>> {
        write_behind::replay(&self.volume, inherited).await
    }

    /// Looks a name up again if it belongs to a file that had buffered changes at the start.
    pub(super) async fn lookup_drained(
        &self,
        caller: &Caller<'_>,
        parent: &Inode,
        name: &[u8],
    ) -> Result<(Arc<Inode>, Iatt), Errno> {
        let mut buffered: Vec<Gfid> = self.write_behind.buffered_files();
        loop {
            let found: (Arc<Inode>, Iatt) = self.volume.lookup(caller, parent, name).await?;
            let Some(at) = buffered.iter().position(|gfid| *gfid == found.0.gfid) else { return Ok(found) };
            self.write_behind.drain(buffered.swap_remove(at)).await;
        }
    }

    /// Flushes the files that have these names. The operation that follows reports any error of the lookups.
    pub(super) async fn drain_named(&self, caller: &Caller<'_>, names: &[(&Inode, &[u8])]) {
        for (parent, name) in names.iter().filter(|_| !self.write_behind.buffered_files().is_empty()) {
            let _ = Box::pin(self.lookup_drained(caller, parent, name)).await;
        }
    }
}
