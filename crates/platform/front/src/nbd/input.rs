//! The read-ahead buffer of an NBD connection, which lets one system call receive many small commands.

use std::io::{self, IoSliceMut};
use std::os::fd::AsFd;

/// Size of the read-ahead buffer.
const AHEAD_BYTES_MAX: usize = 64 << 10;

/// From this payload size on, an NBD client is expected to send more large payloads. Those are read directly
/// into their own buffers instead of being copied from the read-ahead buffer.
const LONG_PAYLOAD_BYTES: usize = 16 << 10;

/// The read-ahead buffer of an NBD connection: bytes that have been received but not yet parsed.
#[derive(Debug)]
pub(super) struct Input {
    bytes: Box<[u8]>,
    start: usize,
    end: usize,
    /// How many bytes one read from the NBD socket may fetch beyond the payload of the current command.
    read_ahead: usize,
}

impl Input {
    pub(super) fn new() -> Self {
        Self { bytes: vec![0; AHEAD_BYTES_MAX].into(), start: 0, end: 0, read_ahead: AHEAD_BYTES_MAX }
    }

    /// Sets how far the next read from the NBD socket may go beyond a payload of `payload_bytes`. After a
    /// large payload it fetches only the next command's header of `head_bytes`, so that another large payload
    /// need not be copied.
    pub(super) fn expect(&mut self, payload_bytes: usize, head_bytes: usize) {
        self.read_ahead = if payload_bytes < LONG_PAYLOAD_BYTES { AHEAD_BYTES_MAX } else { head_bytes };
    }

    /// Reads into `payload` and then into the read-ahead buffer, which must hold no part of that payload.
    /// Returns the number of payload bytes read, and whether the read filled all the space offered.
    ///
    /// # Errors
    /// `UnexpectedEof` if the client has closed the socket; otherwise from readv(2).
    pub(super) fn read(&mut self, socket: impl AsFd, payload: &mut [u8]) -> io::Result<(usize, bool)> {
        self.bytes.copy_within(self.start..self.end, 0);
        self.end -= self.start;
        self.start = 0;
        let payload_bytes = payload.len();
        let ahead = &mut self.bytes[self.end..];
        let reach = self.read_ahead.min(ahead.len());
        let mut places = [IoSliceMut::new(payload), IoSliceMut::new(&mut ahead[..reach])];
        let count = rustix::io::readv(socket, &mut places)?;
        if count == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        self.end += count.saturating_sub(payload_bytes);
        Ok((count.min(payload_bytes), count == payload_bytes + reach))
    }

    /// The buffered bytes that have not been consumed.
    pub(super) fn buffered(&self) -> &[u8] {
        &self.bytes[self.start..self.end]
    }

    /// Marks the first `bytes` buffered bytes as consumed.
    pub(super) fn consume(&mut self, bytes: usize) {
        self.start += bytes;
    }
}
