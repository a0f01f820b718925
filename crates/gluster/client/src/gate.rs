//! The gate before write-behind. Every operation of a mount on a file passes it, and is either acknowledged from a
//! buffer or waits until the bricks have the file's acknowledged writes.

use std::sync::Arc;

use futures_util::future::join_all;
use gluster_format::Gfid;
use gluster_format::iatt::Iatt;
use gluster_format::rpc::Caller;

use crate::admission::{Admission, Exclusion};
use crate::write_behind::{Layers, WriteBehind};
use crate::{Buffer, Handle, Inode, Resources, Result, WriteFailure, write_behind};

pub(crate) struct Gate {
    layers: Layers,
    admission: Arc<Admission>,
    write_behind: Arc<WriteBehind>,
}

impl Gate {
    pub fn new(layers: Layers, buffers: bool, resources: &Resources) -> Self {
        let admission = Arc::<Admission>::default();
        let write_behind = WriteBehind::new(layers.clone(), Arc::clone(&admission), buffers, resources);
        Self { layers, admission, write_behind }
    }

    /// Waits until the bricks have the file's acknowledged writes, before an operation that changes it.
    pub async fn exclude(&self, file: Gfid) -> Exclusion<'_> {
        let exclusion = self.admission.exclude(file);
        self.write_behind.flush_now(file).await;
        debug_assert!(!self.is_buffered(&file), "excluded but buffered");
        exclusion
    }

    /// Like [`Self::exclude`], before an operation that only reads.
    pub async fn drain(&self, file: Gfid) {
        // Without the exclusion, a steady writer would start a new queue before the waiter runs.
        drop(self.exclude(file).await);
    }

    /// Flushes the files that have these names. The operation that follows reports any error of the lookups.
    pub async fn drain_named(&self, caller: &Caller<'_>, names: &[(&Inode, &[u8])]) {
        for (parent, name) in names {
            if !self.write_behind.buffered_files().is_empty() {
                let _ = Box::pin(self.lookup(caller, parent, name)).await;
            }
        }
    }

    /// Flushes everything, returns the delegations, and buffers nothing until [`Self::resume`].
    pub async fn stop(&self) {
        self.admission.set_stopped(true);
        join_all(self.write_behind.buffered_files().into_iter().map(|file| self.drain(file))).await;
        self.layers.volume().delegations().end_all();
    }

    pub fn resume(&self) {
        self.admission.set_stopped(false);
    }

    pub async fn replay(&self, inherited: Vec<Box<dyn Buffer>>) -> Vec<Arc<WriteFailure>> {
        write_behind::replay(&self.layers, inherited).await
    }

    /// Flushes what close(2) must be able to report the loss of, and gives a writer's delegation up.
    pub async fn close(&self, handle: &Handle) {
        if handle.is_writable() {
            self.drain(handle.inode.gfid).await;
            self.write_behind.end_writing(handle);
        }
    }

    pub fn is_buffered(&self, file: &Gfid) -> bool {
        self.write_behind.is_buffered(file)
    }

    /// A file's attributes as its buffered writes will leave them, if it has any.
    pub fn buffered_attributes(&self, file: &Gfid) -> Option<Iatt> {
        self.write_behind.attributes(file)
    }

    /// Buffers a write if possible, and returns the file's expected attributes.
    pub async fn write(
        &self,
        caller: &Caller<'_>,
        handle: &Arc<Handle>,
        offset: u64,
        bytes: &[u8],
    ) -> Result<Option<Iatt>> {
        self.write_behind.write(caller, handle, offset, bytes).await
    }

    /// Looks a name up, and does so again if its inode may have had buffered writes at the start.
    pub async fn lookup(
        &self,
        caller: &Caller<'_>,
        parent: &Inode,
        name: &[u8],
    ) -> Result<(Arc<Inode>, Iatt)> {
        let mut buffered = self.write_behind.buffered_files();
        loop {
            let (inode, attributes) = Box::pin(self.layers.lookup(caller, parent, name)).await?;
            match buffered.iter().position(|gfid| *gfid == inode.gfid) {
                Some(at) => self.drain(buffered.swap_remove(at)).await,
                None => return Ok((inode, attributes)),
            }
        }
    }
}
