//! Reads a file's data from its subvolume.

use std::sync::Arc;

use gluster_format::Gfid;
use gluster_format::fop::{Read, ReadLink, ReadReply, Request, Seek, SeekOffset, Target};
use gluster_format::rpc::Caller;

use super::Volume;
use crate::replicate::TransactionType;
use crate::{Handle, Inode, Result};

/// A file, and the open file through which to reach it. Without one, anonymous descriptors are used.
pub(crate) type DataTarget<'a> = (&'a Arc<Inode>, Option<&'a Handle>);

/// The file data that a brick returned for a READ. It stays in the RPC reply's buffer to avoid a copy.
#[derive(Debug)]
pub struct ReadBytes {
    buffer: Vec<u8>,
    start: usize,
    length: usize,
    other_inodes: Vec<Gfid>,
}

impl ReadBytes {
    pub fn bytes(&self) -> &[u8] {
        &self.buffer[self.start..][..self.length]
    }

    /// The inodes, apart from the file itself, that the bytes depend on. A cached copy of the bytes is outdated
    /// when one of them changes.
    pub fn other_inodes(&self) -> &[Gfid] {
        &self.other_inodes
    }

    pub(crate) const fn new(buffer: Vec<u8>) -> Self {
        Self { start: 0, length: buffer.len(), buffer, other_inodes: Vec::new() }
    }

    /// Keeps at most the first `length` bytes, and records what they depend on.
    pub(crate) fn finish(self, length: usize, other_inodes: Vec<Gfid>) -> Self {
        Self { length: self.length.min(length), other_inodes, ..self }
    }
}

impl Volume {
    pub(crate) async fn read(
        &self,
        caller: &Caller<'_>,
        (inode, handle): DataTarget<'_>,
        offset: u64,
        size: u32,
    ) -> Result<ReadBytes> {
        let read = async |at: usize| {
            let fds = self.fds_on(at, handle).await?;
            let request = |member: usize| {
                Request::Read(Read { gfid: inode.gfid, fd: fds[member], offset, size, ..Read::default() })
            };
            let answer =
                self.subvolumes[fds.subvolume].read(inode, caller, TransactionType::Data, request).await?;
            let (reply, payload) = answer.decode::<ReadReply<'_>>()?;
            let start = answer.record.len() - payload.len();
            let length = payload.len().min(reply.size.min(size) as usize);
            let seen = reply.attributes;
            Ok((ReadBytes { buffer: answer.record, start, length, other_inodes: Vec::new() }, Some(seen)))
        };
        self.at_current_location(inode, read).await
    }

    pub(crate) async fn seek(
        &self,
        caller: &Caller<'_>,
        (inode, handle): DataTarget<'_>,
        offset: u64,
        finds_hole: bool,
    ) -> Result<u64> {
        let seek = async |at: usize| {
            let fds = self.fds_on(at, handle).await?;
            let request = |member: usize| {
                let gfid = inode.gfid;
                let fd = fds[member];
                let what = finds_hole.into();
                Request::Seek(Seek { gfid, fd, offset, what, ..Seek::default() })
            };
            let answer =
                self.subvolumes[fds.subvolume].read(inode, caller, TransactionType::Data, request).await?;
            Ok((answer.body::<SeekOffset>()?.offset, None))
        };
        self.at_current_location(inode, seek).await
    }

    pub(crate) async fn read_link(&self, caller: &Caller<'_>, inode: &Inode) -> Result<Vec<u8>> {
        let request = |_| Request::ReadLink(ReadLink { gfid: inode.gfid, size: 4096, ..ReadLink::default() });
        let read = async |at: usize| {
            let answer = self.subvolumes[at].read(inode, caller, TransactionType::Metadata, request).await?;
            Ok((answer.body::<Target<'_>>()?.path.into_owned(), None))
        };
        self.at_current_location(inode, read).await
    }
}
