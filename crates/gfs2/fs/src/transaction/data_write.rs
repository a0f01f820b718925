//! The writes of file data that an attempt queues. They bypass the journal.

use std::borrow::Cow;
use std::ops::Range;

/// A write of file data that bypasses the journal. A file system operation queues it, and it is performed
/// after the operation has succeeded but before its transaction commits.
#[derive(Debug)]
pub(crate) struct DataWrite {
    /// Byte offset on the device.
    pub offset: u64,
    pub source: WriteSource,
}

/// How an operation's file data goes to the device.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum WriteMode {
    Cached,
    /// Past the device's page cache.
    Direct,
}

/// The source of the bytes for a queued write of file data.
#[derive(Debug)]
pub(crate) enum WriteSource {
    Bytes(Vec<u8>),
    /// This many zero bytes.
    Zeroes(u64),
    /// A byte range of the data that came with the write request. Referring to it avoids a copy.
    Payload {
        range: Range<usize>,
        /// The blocks are new, and hold stale data until this is written.
        is_first: bool,
    },
}

impl DataWrite {
    pub fn end(&self) -> u64 {
        self.offset
            + match &self.source {
                WriteSource::Bytes(bytes) => bytes.len() as u64,
                WriteSource::Zeroes(len) => *len,
                WriteSource::Payload { range, .. } => range.len() as u64,
            }
    }
}

impl WriteSource {
    pub fn slice(&self, part: Range<u64>) -> Self {
        let start = part.start as usize;
        let end = part.end as usize;
        match self {
            Self::Bytes(bytes) => Self::Bytes(bytes[start..end].to_vec()),
            Self::Zeroes(_) => Self::Zeroes(part.end - part.start),
            Self::Payload { range, is_first } => {
                Self::Payload { range: range.start + start..range.start + end, is_first: *is_first }
            }
        }
    }

    pub fn bytes<'a>(&'a self, payload: &'a [u8]) -> Cow<'a, [u8]> {
        match self {
            Self::Bytes(bytes) => Cow::Borrowed(bytes),
            Self::Zeroes(len) => Cow::Owned(vec![0; *len as usize]),
            Self::Payload { range, .. } => Cow::Borrowed(&payload[range.clone()]),
        }
    }
}
