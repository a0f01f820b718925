//! What a client has sent and nobody has looked at yet: many short commands come in one call.

use std::io::{self, IoSliceMut};
use std::os::fd::AsFd;

/// Bytes read ahead at most.
const AHEAD_BYTES_MAX: usize = 64 << 10;

/// Who sends payloads of this length will send more of them: they are read into place, not copied there.
const LONG_PAYLOAD_BYTES: usize = 16 << 10;

/// Bytes in the order they came.
#[derive(Debug)]
pub(super) struct Input {
    bytes: Box<[u8]>,
    start: usize,
    end: usize,
    /// What one call may bring beyond the payload that it is for.
    reach: usize,
}

impl Input {
    pub(super) fn new() -> Self {
        Self { bytes: vec![0; AHEAD_BYTES_MAX].into(), start: 0, end: 0, reach: AHEAD_BYTES_MAX }
    }

    /// A payload of so many bytes comes next, and after it a head of `head_bytes`.
    pub(super) fn expect(&mut self, payload_bytes: usize, head_bytes: usize) {
        self.reach = if payload_bytes < LONG_PAYLOAD_BYTES { AHEAD_BYTES_MAX } else { head_bytes };
    }

    /// Reads into `payload`, for which nothing may wait here, and then ahead: how many bytes came, and whether they were
    /// all that could.
    ///
    /// # Errors
    /// From readv(2); `UnexpectedEof` at the end.
    pub(super) fn read(&mut self, socket: impl AsFd, payload: &mut [u8]) -> io::Result<(usize, bool)> {
        self.bytes.copy_within(self.start..self.end, 0);
        self.end -= self.start;
        self.start = 0;
        let payload_bytes = payload.len();
        let ahead = &mut self.bytes[self.end..];
        let reach = self.reach.min(ahead.len());
        let mut places = [IoSliceMut::new(payload), IoSliceMut::new(&mut ahead[..reach])];
        let count = rustix::io::readv(socket, &mut places)?;
        if count == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        self.end += count.saturating_sub(payload_bytes);
        Ok((count.min(payload_bytes), count == payload_bytes + reach))
    }

    /// What waits.
    pub(super) fn waiting(&self) -> &[u8] {
        &self.bytes[self.start..self.end]
    }

    /// So many bytes of it are dealt with.
    pub(super) fn taken(&mut self, bytes: usize) {
        self.start += bytes;
    }
}
