//! The gate before write-behind and deferral. Every operation of a mount passes it, and is either acknowledged from a
//! buffer or waits until the bricks have the acknowledged changes on which it depends.
//!
//! *Invariant:* an inode's deferred operations reach the bricks before its buffered writes.

use std::sync::Arc;

use futures_util::future::{join, join_all};
use gluster_format::Gfid;
use gluster_format::deferral::Header;
use gluster_format::iatt::Iatt;
use gluster_format::rpc::Caller;
use gluster_format::write_delegation::BufferHeader;
use gluster_format::xdr::{Reader, Xdr};

use crate::admission::{ALL, Admission, Exclusion};
use crate::deferral::{Deferral, Record, pinned_by};
use crate::write_behind::{Layers, WriteBehind};
use crate::{Buffer, Handle, Inode, Resources, Result, SetAttributes, WriteFailure, write_behind};

pub(crate) struct Gate {
    layers: Layers,
    admission: Arc<Admission>,
    deferral: Arc<Deferral>,
    write_behind: Arc<WriteBehind>,
}

impl Gate {
    pub fn new(layers: Layers, buffers: bool, resources: &Resources) -> Self {
        let admission = Arc::<Admission>::default();
        // A deferred operation creates or removes one inode in one call.
        let defers = buffers && layers.stores_whole_files();
        Self {
            deferral: Deferral::new(Arc::clone(layers.volume()), Arc::clone(&admission), defers, resources),
            write_behind: WriteBehind::new(layers.clone(), Arc::clone(&admission), buffers, resources),
            layers,
            admission,
        }
    }

    /// Offers to defer an operation. If it declines, the operation needs [`Self::exclude`].
    pub const fn deferral(&self) -> &Arc<Deferral> {
        &self.deferral
    }

    /// Waits until the bricks have the inode's acknowledged changes, before an operation that changes it.
    pub async fn exclude(&self, gfid: Gfid) -> Exclusion<'_> {
        let exclusion = self.admission.exclude(gfid);
        self.deferral.drain(gfid).await;
        self.deferral.forget_view(&gfid);
        self.write_behind.flush_now(gfid).await;
        debug_assert!(!self.deferral.is_pending(&gfid) && !self.is_buffered(&gfid), "excluded but buffered");
        exclusion
    }

    /// Like [`Self::exclude`], before an operation that only reads.
    pub async fn drain(&self, gfid: Gfid) {
        self.drain_deferred(gfid).await;
        self.drain_writes(gfid).await;
    }

    /// Waits until the bricks have an inode and its entries, but not necessarily its data.
    pub async fn drain_deferred(&self, gfid: Gfid) {
        self.deferral.drain(gfid).await;
    }

    pub async fn drain_writes(&self, file: Gfid) {
        // A steady writer would otherwise start a new queue before the waiter runs.
        let _exclusion = self.admission.exclude(file);
        self.write_behind.flush_now(file).await;
    }

    /// Flushes the files that have these names. The operation that follows reports any error of the lookups.
    pub async fn drain_named(&self, caller: &Caller<'_>, names: &[(&Inode, &[u8])]) {
        for (parent, name) in names.iter().filter(|_| !self.write_behind.buffered_files().is_empty()) {
            let _ = Box::pin(self.lookup(caller, parent, name)).await;
        }
    }

    /// Flushes everything, returns the delegations, and buffers nothing until [`Self::resume`].
    pub async fn stop(&self) {
        self.admission.set_stopped(true);
        let files = self.write_behind.buffered_files().into_iter().map(|file| self.drain_writes(file));
        join(self.exclude(ALL), join_all(files)).await;
        self.layers.volume().delegations().end_all();
    }

    pub fn resume(&self) {
        self.admission.set_stopped(false);
    }

    pub async fn replay(&self, mut inherited: Vec<Box<dyn Buffer>>) -> Vec<Arc<WriteFailure>> {
        let records = Record::inherit(&mut inherited);
        join(self.deferral.replay(records), write_behind::replay(&self.layers, inherited)).await.1
    }

    /// Flushes what close(2) must be able to report the loss of, and gives a writer's delegation up.
    pub async fn close(&self, handle: &Handle) {
        self.deferral.close(handle).await;
        if handle.is_writable() {
            self.drain_writes(handle.inode.gfid).await;
            self.write_behind.end_writing(handle);
        }
    }

    pub fn is_buffered(&self, file: &Gfid) -> bool {
        self.write_behind.is_buffered(file)
    }

    /// A file's attributes as its buffered changes will leave them, if it has any.
    pub fn buffered_attributes(&self, file: &Gfid) -> Option<Iatt> {
        self.write_behind.attributes(file)
    }

    /// Remembers the order in which applications see files, to request their delegations ahead.
    pub fn note_seen(&self, attributes: &Iatt) {
        self.write_behind.note_seen(attributes);
    }

    /// Buffers a write if possible, and returns the file's expected attributes.
    pub async fn write(
        &self,
        caller: &Caller<'_>,
        handle: &Arc<Handle>,
        offset: u64,
        bytes: &[u8],
    ) -> Result<Option<Iatt>> {
        if let Some(file) = self.deferral.write(caller, handle, offset, bytes) {
            return Ok(Some(file));
        }
        self.drain_deferred(handle.inode.gfid).await;
        self.write_behind.write(caller, handle, offset, bytes).await
    }

    pub fn buffer_attributes(
        &self,
        caller: &Caller<'_>,
        inode: &Arc<Inode>,
        changes: &SetAttributes,
    ) -> Option<Iatt> {
        (!self.deferral.is_pending(&inode.gfid))
            .then(|| self.write_behind.set_attributes(caller, inode, changes))?
    }

    /// An inode's attributes, if they are known. Otherwise the bricks have them when this returns.
    pub async fn attributes(&self, gfid: Gfid) -> Option<Iatt> {
        let known = self.deferral.attributes(&gfid);
        if known.is_none() {
            self.drain(gfid).await;
        }
        known
    }

    /// Looks a name up, and does so again if its inode may have had buffered changes at the start.
    pub async fn lookup(
        &self,
        caller: &Caller<'_>,
        parent: &Inode,
        name: &[u8],
    ) -> Result<(Arc<Inode>, Iatt)> {
        if let Some(known) = self.deferral.lookup(parent.gfid, name).await {
            return known;
        }
        let was_deferring = self.deferral.is_pending(&ALL);
        let mut buffered = self.write_behind.buffered_files();
        loop {
            let (inode, attributes) = Box::pin(self.layers.lookup(caller, parent, name)).await?;
            if was_deferring && inode.is_directory() {
                let current = match self.attributes(inode.gfid).await {
                    Some(known) => known,
                    None => Box::pin(self.layers.volume().metadata().attributes(caller, &inode)).await?,
                };
                return Ok((inode, current));
            }
            match buffered.iter().position(|gfid| *gfid == inode.gfid) {
                Some(at) => self.drain_writes(buffered.swap_remove(at)).await,
                None => return Ok((inode, attributes)),
            }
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
