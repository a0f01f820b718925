//! The data that comes with a write request.

use std::io;
use std::ops::Range;
use std::os::fd::BorrowedFd;

/// Data that can reach a disk without passing through this process's memory.
pub trait LentData {
    fn size_bytes(&self) -> usize;

    /// Returns whether `part` has been written to `disk` at `offset`. Otherwise any of it may have been.
    fn write_to(&self, disk: BorrowedFd<'_>, offset: u64, part: Range<usize>) -> bool;

    /// All of the data, copied into memory at the first call.
    ///
    /// # Errors
    /// If it cannot be copied.
    fn bytes(&self) -> io::Result<&[u8]>;
}

#[derive(Clone, Copy)]
pub enum Payload<'a> {
    Memory(&'a [u8]),
    Lent(&'a dyn LentData),
}

impl<'a> Payload<'a> {
    pub(crate) fn len(self) -> usize {
        match self {
            Self::Memory(bytes) => bytes.len(),
            Self::Lent(data) => data.size_bytes(),
        }
    }

    pub(crate) fn bytes(self) -> io::Result<&'a [u8]> {
        match self {
            Self::Memory(bytes) => Ok(bytes),
            Self::Lent(data) => data.bytes(),
        }
    }
}

impl<'a> From<&'a [u8]> for Payload<'a> {
    fn from(bytes: &'a [u8]) -> Self {
        Self::Memory(bytes)
    }
}
