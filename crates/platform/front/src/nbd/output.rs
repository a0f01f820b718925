//! The send queue of an NBD connection.

use std::collections::VecDeque;
use std::io::{self, IoSlice};
use std::os::fd::AsFd;

use block::Buffer;
use rustix::io::Errno;
use rustix::net::{SendAncillaryBuffer, SendFlags, sendmsg};

/// Maximum number of buffers in one sendmsg(2).
const PARTS_MAX: usize = 32;

#[derive(Debug)]
enum Part {
    Bytes(Vec<u8>),
    Data(Buffer),
}

impl Part {
    fn bytes(&self) -> &[u8] {
        match self {
            Self::Bytes(bytes) => bytes,
            Self::Data(buffer) => buffer,
        }
    }
}

/// A queue of reply bytes. Read data stays in its original buffer to avoid a copy.
#[derive(Debug, Default)]
pub(super) struct Output {
    parts: VecDeque<Part>,
    /// Number of bytes of the first queued buffer that have already been sent.
    sent: usize,
    bytes: usize,
}

impl Output {
    pub(super) fn is_empty(&self) -> bool {
        self.parts.is_empty()
    }

    /// Number of unsent bytes.
    pub(super) fn len(&self) -> usize {
        self.bytes - self.sent
    }

    pub(super) fn push(&mut self, bytes: &[u8]) {
        self.bytes += bytes.len();
        match self.parts.back_mut() {
            Some(Part::Bytes(last)) => last.extend_from_slice(bytes),
            _ if bytes.is_empty() => {}
            _ => self.parts.push_back(Part::Bytes(bytes.to_vec())),
        }
    }

    pub(super) fn push_data(&mut self, data: Buffer) {
        self.bytes += data.len();
        self.parts.push_back(Part::Data(data));
    }

    /// Sends as much as the socket accepts without blocking.
    ///
    /// A full socket is not an error.
    pub(super) fn send(&mut self, socket: impl AsFd) -> io::Result<()> {
        while !self.parts.is_empty() {
            let mut slices = [IoSlice::new(&[]); PARTS_MAX];
            let mut used = 0;
            for (slice, part) in slices.iter_mut().zip(&self.parts) {
                *slice = IoSlice::new(&part.bytes()[if used == 0 { self.sent } else { 0 }..]);
                used += 1;
            }
            let flags = SendFlags::NOSIGNAL | SendFlags::DONTWAIT;
            match sendmsg(&socket, &slices[..used], &mut SendAncillaryBuffer::default(), flags) {
                Ok(sent) => self.advance(sent),
                Err(Errno::AGAIN) => break,
                Err(Errno::INTR) => {}
                Err(why) => return Err(why.into()),
            }
        }
        Ok(())
    }

    fn advance(&mut self, sent: usize) {
        self.sent += sent;
        while let Some(first) = self.parts.front() {
            let length = first.bytes().len();
            if self.sent < length {
                break;
            }
            self.sent -= length;
            self.bytes -= length;
            self.parts.pop_front();
        }
    }
}
