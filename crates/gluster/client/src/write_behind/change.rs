//! One buffered write.

use std::ops::Range;
use std::sync::Arc;

use futures_util::future::join_all;
use gluster_format::Gfid;
use gluster_format::rpc::{CallTime, Caller};
use gluster_format::write_delegation::BufferHeader;
use gluster_format::xdr::{Reader, Xdr};
use gluster_sets::claims::overlap;
use uuid::Uuid;

use super::Layers;
use crate::{Buffer, Errno, Handle, Inode, Result, WriteFailure};

/// A smaller write gains more by waiting to be merged.
const PIPELINED_BYTES_MIN: u64 = 512 << 10;

/// What an application has asked for.
#[derive(Clone, Copy)]
pub(super) struct Write<'a> {
    pub offset: u64,
    pub bytes: &'a [u8],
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
    bytes: Range<u64>,
    is_overwrite: bool,
}

impl Extent {
    /// Whether the two changes can be in one batch. Writes that extend the file cannot, so that a failure leaves no hole.
    pub fn can_accompany(&self, other: &Self) -> bool {
        self.is_overwrite && other.is_overwrite && !overlap(&self.bytes, &other.bytes)
    }

    /// Whether this change is worth sending before `earlier` is answered. Otherwise the network would be idle while the
    /// bricks write a large one, and the bricks while it is transferred.
    pub fn can_follow(&self, earlier: &Self) -> bool {
        self.bytes.end - self.bytes.start >= PIPELINED_BYTES_MIN && self.can_accompany(earlier)
    }
}

pub(super) struct Change {
    header: BufferHeader,
    header_bytes: usize,
    buffer: Box<dyn Buffer>,
    origin: Origin,
}

impl Change {
    /// Records a write in an empty buffer that is large enough.
    pub fn new(
        mut buffer: Box<dyn Buffer>,
        (gfid, sequence): (Gfid, u64),
        write: Write<'_>,
        origin: Origin,
    ) -> Self {
        let header = BufferHeader {
            gfid,
            sequence,
            kind: BufferHeader::WRITE,
            offset: write.offset,
            reserved: [0; _],
        };
        let mut encoded: Vec<u8> = Vec::with_capacity(96);
        header.write(&mut encoded);
        assert!(buffer.append([&encoded, write.bytes]), "the buffer was allocated for this data");
        Self { header, header_bytes: encoded.len(), buffer, origin }
    }

    /// Discards a buffer that holds no write.
    pub fn inherit(buffer: Box<dyn Buffer>) -> Option<Self> {
        let Some((header, header_bytes)) = read_header(buffer.bytes()) else {
            // A process that dies right after an allocation leaves an empty buffer.
            if let Some(gfid) = buffer.bytes().first_chunk() {
                tracing::error!(gfid = %Uuid::from_bytes(*gfid), "cannot complete an operation that release 0.3.0 has deferred");
            }
            buffer.discard();
            return None;
        };
        Some(Self { header, header_bytes, buffer, origin: Origin::default() })
    }

    /// The file, and the position among its changes.
    pub const fn position(&self) -> (Gfid, u64) {
        (self.header.gfid, self.header.sequence)
    }

    pub fn data(&self) -> &[u8] {
        &self.buffer.bytes()[self.header_bytes..]
    }

    fn range(&self) -> Range<u64> {
        self.header.offset..self.header.offset.saturating_add(self.data().len() as u64)
    }

    pub fn failure(&self) -> Option<Errno> {
        self.buffer.failure()
    }

    pub fn into_buffer(self) -> Box<dyn Buffer> {
        self.buffer
    }

    /// Merges a write that continues this one, if it fits.
    pub fn extend(&mut self, write: Write<'_>, origin: &Origin) -> bool {
        let is_merged = self.range().end == write.offset && self.buffer.append([write.bytes, &[]]);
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
}

/// The header of a buffered write, and its length.
fn read_header(bytes: &[u8]) -> Option<(BufferHeader, usize)> {
    let mut from = Reader::new(bytes);
    let header = BufferHeader::read(&mut from).ok()?;
    (header.kind == BufferHeader::WRITE).then_some((header, bytes.len() - from.rest().len()))
}

/// The file whose write delegation is needed to replay a buffer of a dead process.
pub fn file_to_reclaim(bytes: &[u8]) -> Option<Gfid> {
    read_header(bytes).map(|(header, _)| header.gfid)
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

/// Sends a batch's writes in parallel.
async fn send(layers: &Layers, inode: &Arc<Inode>, batch: &[Change]) -> Result<()> {
    let write = async |change: &Change| {
        let target = (inode, change.origin.handle.as_deref());
        let data = change.buffer.share().slice(change.header_bytes..);
        layers.write(&change.caller(), target, change.header.offset, (&data).into()).await
    };
    join_all(batch.iter().map(write)).await.into_iter().collect()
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
    fn only_the_writes_of_release_0_3_0_are_replayed() {
        let buffer = |kind: u32| {
            [&[7; 16][..], &[0; 8], &kind.to_be_bytes(), &9_u64.to_be_bytes(), &[0; 20], b"data"].concat()
        };
        let (header, length) = read_header(&buffer(1)).unwrap();
        assert_eq!((header.gfid, header.offset, &buffer(1)[length..]), ([7; 16], 9, &b"data"[..]));
        assert!([0, 2, 6].iter().all(|kind| file_to_reclaim(&buffer(*kind)).is_none()));
    }

    #[test]
    fn a_large_write_follows_another_only_if_a_failure_leaves_no_hole() {
        let mib = |at: u64, is_overwrite| Extent { bytes: at << 20..(at + 1) << 20, is_overwrite };
        assert!(mib(1, true).can_follow(&mib(0, true)));
        assert!(!mib(1, false).can_follow(&mib(0, false)));
        assert!(!mib(0, true).can_follow(&mib(0, true)));
    }
}
