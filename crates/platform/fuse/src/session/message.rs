//! The buffer of one received request.

use block::Buffer;

use crate::abi::InitFlags;
use crate::request::{Malformed, Request, Unique, header};

/// The undecoded bytes of one request, in a buffer that keeps a WRITE's payload page-aligned.
#[derive(Debug)]
pub struct Message {
    buffer: Buffer,
    /// The number of bytes of the FUSE request that lie before the page-aligned part of its buffer. For a
    /// WRITE it is `WRITE_HEADROOM_BYTES`, so that the written data is aligned.
    headroom: usize,
    /// Length of the whole FUSE request in bytes, including its header.
    len: usize,
    /// The features negotiated in FUSE's INIT. They determine the layout of some request structures.
    flags: InitFlags,
}

impl Message {
    pub(crate) fn new(buffer: Buffer, headroom: usize, len: usize, flags: InitFlags) -> Self {
        Self { buffer, headroom, len, flags }
    }

    fn bytes(&self) -> &[u8] {
        &self.buffer.with_headroom(self.headroom)[..self.len]
    }

    /// Decodes the request.
    ///
    /// # Errors
    /// If it is malformed. Its [`unique`](Self::unique) can still be answered with EIO.
    pub fn request(&self) -> Result<Request<'_>, Malformed> {
        Request::parse(self.bytes(), self.flags)
    }

    /// The request's id, or `None` if even the header is incomplete.
    pub fn unique(&self) -> Option<Unique> {
        header(self.bytes()).map(|header| Unique(header.unique))
    }

    /// Up to `len` page-aligned bytes of the buffer, for building a reply in place. Overwrites the request's
    /// payload.
    pub(crate) fn payload_mut(&mut self, len: usize) -> &mut [u8] {
        self.buffer.set_len(len.min(self.buffer.capacity()));
        &mut self.buffer
    }

    /// Takes the page-aligned data of a WRITE. For other requests, it is whatever follows the headroom.
    pub fn into_payload(mut self) -> Buffer {
        self.buffer.set_len(self.len.saturating_sub(self.headroom));
        self.buffer
    }
}
