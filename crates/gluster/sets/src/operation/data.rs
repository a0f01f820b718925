//! Reads, changes and locks of a file's data.

use gluster_format::Gfid;
use gluster_format::brick::PROTECT_WRITES;
use gluster_format::dict::{Dict, Value};
use gluster_format::fop::{
    FGetXattr, INTERRUPT_LOCK, Lk, LockCommand, LockRange, ReadReply, Request, SetXattr,
};
use gluster_format::iatt::Iatt;
use gluster_format::open_flags::OpenFlags;

use crate::{Payload, RawReply, Result};

/// The xdata key that makes a brick serialize writes to a file, so that each reply shows only the effect of
/// its own write (`GLUSTERFS_WRITE_UPDATE_ATOMIC`).
const ATOMIC_UPDATE_KEY: &str = "glusterfs.write-update-atomic";

/// An operation that runs in a data transaction.
#[derive(Clone, Copy, Debug)]
pub enum DataChange<'a> {
    Write {
        offset: u64,
        bytes: Payload<'a>,
    },
    Truncate(u64),
    /// [`Allocation::ZeroRange`] ignores `keeps_size` here.
    Allocate {
        what: Allocation,
        offset: u64,
        size: u64,
    },
    Sync {
        data_only: bool,
    },
}

impl<'a> DataChange<'a> {
    pub fn payload(self) -> Payload<'a> {
        if let Self::Write { bytes, .. } = self { bytes } else { Payload::default() }
    }
}

/// The modes of fallocate(2).
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Allocation {
    /// Allocate disk space for the range.
    Allocate {
        /// `FALLOC_FL_KEEP_SIZE`: do not extend the file.
        keeps_size: bool,
    },
    /// Deallocate the range (`FALLOC_FL_PUNCH_HOLE`).
    PunchHole,
    /// Fill the range with zeros (`FALLOC_FL_ZERO_RANGE`).
    ZeroRange {
        /// `FALLOC_FL_KEEP_SIZE`: stop at the end of the file.
        keeps_size: bool,
    },
}

/// How the bricks apply a [`DataChange`].
#[derive(Clone, Copy, Debug)]
pub struct DataOptions {
    /// The flags of the open file, or `None` if the change is made by name, as by truncate(2).
    pub flags: Option<OpenFlags>,
    /// The attributes from before and after differ by nothing but this change.
    pub is_exact: bool,
}

impl DataOptions {
    pub const fn through(flags: OpenFlags) -> Self {
        Self { flags: Some(flags), is_exact: false }
    }

    pub fn open_flags(self) -> OpenFlags {
        self.flags.unwrap_or(OpenFlags::NONE)
    }

    /// Adds these options to the xdata of a write or an allocation.
    pub fn extend(self, mut xdata: Dict<'static>) -> Dict<'static> {
        if self.is_exact {
            xdata.push(ATOMIC_UPDATE_KEY.as_bytes(), Value::Uint(4));
        }
        xdata
    }
}

/// File data that has been read. It stays in the buffer of a brick's reply, or of the decoded stripes, to avoid a copy.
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

    pub const fn new(buffer: Vec<u8>) -> Self {
        Self { start: 0, length: buffer.len(), buffer, other_inodes: Vec::new() }
    }

    /// The `length` bytes of `buffer` from `start`.
    pub const fn within(buffer: Vec<u8>, start: usize, length: usize) -> Self {
        Self { buffer, start, length, other_inodes: Vec::new() }
    }

    /// Decodes a brick's reply to a READ of `size` bytes. Also returns the file's attributes.
    pub fn decode(answer: RawReply, size: u32) -> Result<(Self, Iatt)> {
        let (reply, payload) = answer.decode::<ReadReply<'_>>()?;
        let start = answer.record.len() - payload.len();
        let length = payload.len().min(reply.size.min(size) as usize);
        let attributes = reply.attributes;
        Ok((Self::within(answer.record, start, length), attributes))
    }

    /// Keeps at most the first `length` bytes, and records what they depend on.
    pub fn finish(self, length: usize, other_inodes: Vec<Gfid>) -> Self {
        Self { length: self.length.min(length), other_inodes, ..self }
    }
}

pub(crate) fn posix_lock_request<'a>(
    (gfid, fd): (Gfid, i64),
    command: LockCommand,
    range: &LockRange<'a>,
    xdata: &Dict<'a>,
) -> Request<'a> {
    let command = command as u32;
    Request::Lk(Lk { gfid, fd, command, kind: range.kind, range: range.clone(), xdata: xdata.clone() })
}

/// The request that makes a brick fail the blocked requests for a POSIX lock on `range` with EINTR.
pub(crate) fn interrupt_request((gfid, fd): (Gfid, i64), range: &LockRange<'_>) -> Request<'static> {
    let name = format!("{INTERRUPT_LOCK}{},{}-{}", range.whence, range.start, range.length);
    let name_bytes = name.len() as u32;
    Request::FGetXattr(FGetXattr {
        gfid,
        fd,
        name_bytes,
        name: name.into_bytes().into(),
        ..FGetXattr::default()
    })
}

/// The request that keeps upstream's rebalance process from overwriting clients' writes to a migration's destination.
pub(crate) fn protection_request(gfid: Gfid) -> Request<'static> {
    let values = Dict::from_iter([(PROTECT_WRITES.as_bytes(), Value::text("1"))]);
    Request::SetXattr(SetXattr { gfid, values, ..SetXattr::default() })
}
