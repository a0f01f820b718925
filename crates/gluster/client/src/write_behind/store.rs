//! The memory for buffered changes, which outlives the client's process.

use gluster_format::Gfid;
use gluster_format::deferral::Header;
use gluster_format::write_delegation::BufferHeader;
use gluster_format::xdr::{Reader, Xdr};

use crate::Errno;
use crate::deferral::pinned_by;

/// A bounded supply of buffers. The mount keeps them in shared memory.
pub trait BufferStore: Send + Sync {
    /// Returns an empty buffer for a header and at least `data_bytes`, or `None` if all such buffers are in use.
    fn allocate(&self, data_bytes: usize) -> Option<Box<dyn Buffer>>;
}

/// One buffered change. Each method is atomic if the process is killed. A buffer that is dropped without
/// [`Self::discard`] is left to the next process.
pub trait Buffer: Send + Sync {
    fn bytes(&self) -> &[u8];

    /// Appends both parts. Returns false, and appends nothing, if they do not fit.
    fn append(&mut self, parts: [&[u8]; 2]) -> bool;

    /// Why the change has been given up, if it has.
    fn failure(&self) -> Option<Errno>;

    fn set_failure(&mut self, errno: Errno);

    fn discard(self: Box<Self>);
}

/// Decodes a buffer's header, and returns it with its length.
pub(super) fn header(buffer: &dyn Buffer) -> Option<(BufferHeader, usize)> {
    let mut from = Reader::new(buffer.bytes());
    let header = BufferHeader::read(&mut from).ok()?;
    Some((header, buffer.bytes().len() - from.rest().len()))
}

/// The inodes whose write delegations are needed to replay a buffer of a dead process.
pub fn inodes_to_reclaim(bytes: &[u8]) -> Vec<Gfid> {
    match Header::read(&mut Reader::new(bytes)) {
        Ok(header) => pinned_by(&header).collect(),
        Err(_) => BufferHeader::read(&mut Reader::new(bytes)).iter().map(|header| header.gfid).collect(),
    }
}
