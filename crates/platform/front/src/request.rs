//! The interface between a frontend and the device that it presents.

use std::io;
use std::os::fd::AsFd;

use block::Buffer;
use rustix::io::Errno;
use units::SectorRange;

/// Identifies a request within its frontend until it is completed.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct RequestId(pub u64);

/// A block operation. The frontend has checked that its range is not empty and lies within the device.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Op {
    Read(SectorRange),
    /// Writes the data that accompanies the block request to `range`.
    Write {
        range: SectorRange,
        /// Force unit access: complete only when the data is on stable storage.
        fua: bool,
    },
    /// Completes when every write that has completed so far is on stable storage.
    Flush,
    /// Declares that the range's contents are no longer needed.
    Discard(SectorRange),
    /// Makes the range read as zeroes.
    WriteZeroes {
        range: SectorRange,
        /// The device may deallocate the range.
        may_unmap: bool,
    },
}

impl Op {
    /// The length of the data that is read or written.
    pub(crate) fn data_bytes(self) -> u64 {
        match self {
            Self::Read(range) | Self::Write { range, .. } => range.bytes(),
            Self::Flush | Self::Discard(_) | Self::WriteZeroes { .. } => 0,
        }
    }
}

/// One block request from a client.
#[derive(Debug)]
pub struct Request {
    /// The id to pass to [`Frontend::complete`].
    pub id: RequestId,
    pub op: Op,
    /// The data of a write, exactly as long as its range. `None` for other operations.
    pub payload: Option<Buffer>,
}

impl Request {
    /// The memory that the request occupies until it is completed.
    pub fn buffer_bytes(&self) -> u64 {
        self.payload.as_ref().map_or(self.op.data_bytes(), |buffer| buffer.capacity() as u64)
    }
}

/// Why a request failed. Each frontend maps this to its protocol's error number.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Fault {
    /// An I/O error (`EIO`).
    Io,
    /// The device has no space left (`ENOSPC`).
    NoSpace,
    /// The device does not support the operation (`EOPNOTSUPP`).
    NotSupported,
    /// The device may not be written now (`EROFS` or `EPERM`).
    ReadOnly,
}

impl From<Fault> for Errno {
    fn from(fault: Fault) -> Self {
        match fault {
            Fault::Io => Self::IO,
            Fault::NoSpace => Self::NOSPC,
            Fault::NotSupported => Self::OPNOTSUPP,
            Fault::ReadOnly => Self::ROFS,
        }
    }
}

/// A source of block requests for one device. Its descriptor is readable whenever [`poll`](Self::poll) has
/// work, apart from a [backlog](Self::has_backlog).
pub trait Frontend: AsFd {
    /// Appends the clients' pending requests to `requests`, without blocking.
    ///
    /// # Errors
    /// Only if the whole frontend has failed. An invalid request is answered with an error to its client.
    fn poll(&mut self, requests: &mut Vec<Request>) -> io::Result<()>;

    /// Whether [`poll`](Self::poll) has requests that a previous worker left, even if the descriptor is not readable.
    fn has_backlog(&self) -> bool {
        false
    }

    /// Completes a request. For a successful read, the buffer must hold the whole range.
    fn complete(&mut self, id: RequestId, outcome: Result<Option<Buffer>, Fault>);

    /// Sends the replies that [`complete`](Self::complete) has queued. Call it once per batch, before
    /// waiting.
    fn send_replies(&mut self) {}

    /// Changes the device's size. Clients that have it open are notified if the frontend's protocol allows
    /// that.
    fn resize(&mut self, size_bytes: u64);
}
