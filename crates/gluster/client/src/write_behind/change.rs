//! One buffered write or change of attributes.

use std::ops::Range;
use std::sync::Arc;

use futures_util::future::join_all;
use gluster_format::Gfid;
use gluster_format::rpc::{CallTime, Caller};
use gluster_format::write_delegation::{BufferHeader, Timestamp};
use gluster_format::xdr::{Reader, Xdr};
use uuid::Uuid;

use super::Layers;
use crate::claims::overlap;
use crate::{Buffer, Errno, Handle, Inode, Result, SetAttributes, WriteFailure};

/// A smaller write gains more by waiting to be merged.
const PIPELINED_BYTES_MIN: u64 = 512 << 10;

/// What an application has asked for.
#[derive(Clone, Copy)]
pub(super) enum Operation<'a> {
    Write { offset: u64, bytes: &'a [u8] },
    SetAttributes(&'a SetAttributes),
}

impl<'a> Operation<'a> {
    pub const fn data(self) -> &'a [u8] {
        if let Self::Write { bytes, .. } = self { bytes } else { &[] }
    }
}

/// When and how a change was made. A replay after a restart does without it.
#[derive(Clone, Default)]
pub(super) struct Origin {
    pub time: Option<CallTime>,
    /// The open file to write through. Without one, anonymous descriptors are used.
    pub handle: Option<Arc<Handle>>,
    /// The write lies within the file.
    pub is_overwrite: bool,
}

/// What decides whether two changes can be in flight together.
#[derive(Clone, Debug)]
pub(super) struct Extent {
    /// `None` for a change of attributes.
    bytes: Option<Range<u64>>,
    is_overwrite: bool,
}

impl Extent {
    /// Whether the two changes can be in one batch. Writes that extend the file cannot, so that a failure leaves no hole.
    pub fn can_accompany(&self, other: &Self) -> bool {
        match (&self.bytes, &other.bytes) {
            (None, None) => true,
            (Some(own), Some(theirs)) => self.is_overwrite && other.is_overwrite && !overlap(own, theirs),
            _ => false,
        }
    }

    /// Whether this change is worth sending before `earlier` is answered. Otherwise the network would be idle while the
    /// bricks write a large one, and the bricks while it is transferred.
    pub fn can_follow(&self, earlier: &Self) -> bool {
        self.bytes.as_ref().is_some_and(|own| own.end - own.start >= PIPELINED_BYTES_MIN)
            && self.can_accompany(earlier)
    }
}

pub(super) struct Change {
    header: BufferHeader,
    header_bytes: usize,
    buffer: Box<dyn Buffer>,
    origin: Origin,
}

impl Change {
    /// Records an operation in an empty buffer that is large enough.
    pub fn new(
        mut buffer: Box<dyn Buffer>,
        (gfid, sequence): (Gfid, u64),
        operation: Operation<'_>,
        origin: Origin,
    ) -> Self {
        let (offset, SetAttributes { mode, uid, gid, atime, mtime }) = match operation {
            Operation::Write { offset, .. } => (Some(offset), SetAttributes::default()),
            Operation::SetAttributes(changes) => (None, *changes),
        };
        let [atime, mtime] = [atime, mtime].map(|time| time.map(|(s, nsec)| Timestamp { s, nsec }));
        let header = BufferHeader { gfid, sequence, offset, mode, uid, gid, atime, mtime };
        let mut encoded: Vec<u8> = Vec::with_capacity(96);
        header.write(&mut encoded);
        assert!(buffer.append([&encoded, operation.data()]), "the buffer was allocated for this data");
        Self { header, header_bytes: encoded.len(), buffer, origin }
    }

    pub fn inherit(buffer: Box<dyn Buffer>) -> Option<Self> {
        let mut from = Reader::new(buffer.bytes());
        let header = BufferHeader::read(&mut from).ok()?;
        let header_bytes = buffer.bytes().len() - from.rest().len();
        Some(Self { header, header_bytes, buffer, origin: Origin::default() })
    }

    /// The file, and the position among its changes.
    pub const fn position(&self) -> (Gfid, u64) {
        (self.header.gfid, self.header.sequence)
    }

    pub fn data(&self) -> &[u8] {
        &self.buffer.bytes()[self.header_bytes..]
    }

    fn range(&self) -> Option<Range<u64>> {
        self.header.offset.map(|offset| offset..offset.saturating_add(self.data().len() as u64))
    }

    pub fn failure(&self) -> Option<Errno> {
        self.buffer.failure()
    }

    pub fn into_buffer(self) -> Box<dyn Buffer> {
        self.buffer
    }

    /// Merges a write that continues this one, if it fits.
    pub fn extend(&mut self, operation: Operation<'_>, origin: &Origin) -> bool {
        let Operation::Write { offset, bytes } = operation else { return false };
        let is_merged = self.range().is_some_and(|it| it.end == offset) && self.buffer.append([bytes, &[]]);
        if is_merged {
            self.origin.time = origin.time;
            self.origin.is_overwrite &= origin.is_overwrite;
        }
        is_merged
    }

    pub fn extent(&self) -> Extent {
        Extent { bytes: self.range(), is_overwrite: self.origin.is_overwrite }
    }

    /// The kernel has checked the permissions, so the change is made as root.
    fn caller(&self) -> Caller<'static> {
        Caller { time: self.origin.time, ..Caller::default() }
    }

    fn attributes_after(&self, earlier: SetAttributes) -> SetAttributes {
        let BufferHeader { mode, uid, gid, atime, mtime, .. } = &self.header;
        let [atime, mtime] = [atime, mtime].map(|time| time.as_ref().map(|time| (time.s, time.nsec)));
        SetAttributes { mode: *mode, uid: *uid, gid: *gid, atime, mtime }.after(earlier)
    }
}

/// Sends a batch to the bricks, waiting for those that are briefly away.
pub(super) async fn apply(layers: &Layers, inode: &Arc<Inode>, batch: &[Change]) -> Result<()> {
    let volume = layers.volume();
    let attempt = async || match send(layers, inode, batch).await {
        // Interrupted attempts can leave every brick blamed, and the delegation keeps the self-heal daemon away.
        Err(Errno::IO) if Box::pin(volume.delegations().heal(inode)).await.is_ok() => {
            Box::pin(send(layers, inode, batch)).await
        }
        outcome => outcome,
    };
    volume.delegations().outlast_outage(attempt).await
}

/// Sends a batch's writes in parallel, or its attributes in one call.
async fn send(layers: &Layers, inode: &Arc<Inode>, batch: &[Change]) -> Result<()> {
    if let Some(last) = batch.last().filter(|last| last.range().is_none()) {
        let merged = batch.iter().fold(SetAttributes::default(), |all, it| it.attributes_after(all));
        return Box::pin(layers.volume().metadata().set_attributes(&last.caller(), inode, &merged))
            .await
            .map(drop);
    }
    let write = async |(change, offset): (&Change, u64)| {
        let target = (inode, change.origin.handle.as_deref());
        let data = change.buffer.share().slice(change.header_bytes..);
        layers.write(&change.caller(), target, offset, (&data).into()).await
    };
    join_all(batch.iter().filter_map(|it| Some(write((it, it.header.offset?))))).await.into_iter().collect()
}

/// Gives up `changes`, which belong to one file. Returns `None` if there are none.
pub(super) fn give_up(errno: Errno, changes: Vec<Change>) -> Option<Arc<WriteFailure>> {
    let (gfid, _) = changes.first()?.position();
    let bytes: usize = changes.iter().map(|change| change.data().len()).sum();
    tracing::error!(gfid = %Uuid::from_bytes(gfid), bytes, "cannot write the buffered changes of a file: {errno:?}");
    let mut buffers: Vec<Box<dyn Buffer>> = changes.into_iter().map(Change::into_buffer).collect();
    // The newest comes first, so that a replay never skips a change.
    buffers.iter_mut().rev().for_each(|buffer| buffer.set_failure(errno));
    let record = buffers.pop();
    buffers.into_iter().for_each(Buffer::discard);
    Some(WriteFailure::new(gfid, errno, record))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_write_follows_another_only_if_a_failure_leaves_no_hole() {
        let mib = |at: u64, is_overwrite| Extent { bytes: Some(at << 20..(at + 1) << 20), is_overwrite };
        assert!(mib(1, true).can_follow(&mib(0, true)));
        assert!(!mib(1, false).can_follow(&mib(0, false)));
        assert!(!mib(0, true).can_follow(&mib(0, true)));
    }
}
