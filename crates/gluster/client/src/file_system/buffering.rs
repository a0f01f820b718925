//! The operations that write-behind and deferral add to a [`FileSystem`].

use std::sync::Arc;

use futures_util::future::join;
use gluster_format::Gfid;
use gluster_format::deferral::Header;
use gluster_format::iatt::Iatt;
use gluster_format::rpc::Caller;
use gluster_format::write_delegation::BufferHeader;
use gluster_format::xdr::{Reader, Xdr};

use super::FileSystem;
use crate::deferral::{ALL, pinned_by};
use crate::inode::WriteFailure;
use crate::{Buffer, Errno, Handle, Inode, SetAttributes, deferral, write_behind};

/// Keeps an inode's changes from being buffered or deferred until it is dropped.
pub(super) type Exclusion<'a> = (deferral::Exclusion<'a>, write_behind::Exclusion<'a>);

impl FileSystem {
    /// Waits until the bricks have the inode's acknowledged changes, before an operation that changes it.
    pub(super) async fn exclude(&self, gfid: Gfid) -> Exclusion<'_> {
        (self.deferral.exclude(gfid).await, self.write_behind.exclude(gfid).await)
    }

    /// Like [`Self::exclude`], before an operation that only reads.
    pub(super) async fn drain(&self, gfid: Gfid) {
        self.deferral.drain(gfid).await;
        self.write_behind.drain(gfid).await;
    }

    /// Waits until the bricks have an inode and its entries. This must precede a call of the [`crate::Volume`] about them.
    pub async fn await_deferred(&self, inode: &Inode) {
        self.deferral.drain(inode.gfid).await;
    }

    /// Like [`Self::await_deferred`], for all inodes.
    pub async fn await_all_deferred(&self) {
        self.deferral.drain(ALL).await;
    }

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
        if let Some(file) = self.deferral.write(caller, handle, offset, bytes) {
            return Ok(file);
        }
        self.await_deferred(&handle.inode).await;
        match self.write_behind.write(caller, handle, offset, bytes).await? {
            Some(expected) => Ok(expected),
            None => Box::pin(self.write(caller, handle, offset, bytes)).await,
        }
    }

    /// Buffers a change of attributes if possible, and returns an estimate of the result, which must not be
    /// cached. Returns `None` if [`Self::set_attributes`] has to make the change.
    pub fn buffer_attributes(
        &self,
        caller: &Caller<'_>,
        inode: &Arc<Inode>,
        changes: &SetAttributes,
    ) -> Option<Iatt> {
        (!self.deferral.is_pending(&inode.gfid))
            .then(|| self.write_behind.set_attributes(caller, inode, changes))?
    }

    /// Flushes all buffered changes and buffers no more, before a graph switch, an upgrade or an unmount.
    pub async fn stop_buffering(&self) {
        join(self.deferral.stop(), self.write_behind.stop()).await;
        self.volume.subvolumes().iter().for_each(|set| set.end_write_delegations());
    }

    pub fn resume_buffering(&self) {
        self.write_behind.resume();
        self.deferral.resume();
    }

    /// Completes the changes that a dead process had buffered, before any other operation. The caller must report the
    /// failures once it has reopened that process's files.
    pub async fn replay(&self, mut inherited: Vec<Box<dyn Buffer>>) -> Vec<Arc<WriteFailure>> {
        join(self.deferral.replay(&mut inherited), write_behind::replay(&self.volume, inherited)).await.1
    }

    /// Looks a name up again if it belongs to an inode that may have had buffered changes at the start.
    pub(super) async fn lookup_drained(
        &self,
        caller: &Caller<'_>,
        parent: &Inode,
        name: &[u8],
    ) -> Result<(Arc<Inode>, Iatt), Errno> {
        if let Some(known) = self.deferral.lookup(parent.gfid, name).await {
            return known;
        }
        let was_deferring = self.deferral.is_pending(&ALL);
        let mut buffered = self.write_behind.buffered_files();
        loop {
            let found = Box::pin(self.volume.lookup(caller, parent, name)).await?;
            if was_deferring && found.0.is_directory() {
                return Box::pin(self.attributes(caller, &found.0)).await.map(|current| (found.0, current));
            }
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

/// The inodes whose write delegations are needed to replay a buffer of a dead process.
pub fn inodes_to_reclaim(bytes: &[u8]) -> Vec<Gfid> {
    match Header::read(&mut Reader::new(bytes)) {
        Ok(header) => pinned_by(&header).collect(),
        Err(_) => BufferHeader::read(&mut Reader::new(bytes)).iter().map(|header| header.gfid).collect(),
    }
}
