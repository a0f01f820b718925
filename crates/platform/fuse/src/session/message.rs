//! The bytes of one request.

use block::Buffer;

use crate::abi::InitFlags;
use crate::request::{Malformed, Request, Unique, header};

/// The bytes of one request.
#[derive(Debug)]
pub struct Message {
    buffer: Buffer,
    /// The request begins so many bytes before the buffer's payload. For a WRITE that is `WRITE_HEADROOM_BYTES`.
    headroom: usize,
    /// Of the whole request, in bytes.
    len: usize,
    /// What INIT agreed on: it decides some layouts.
    flags: InitFlags,
}

impl Message {
    pub(crate) fn new(buffer: Buffer, headroom: usize, len: usize, flags: InitFlags) -> Self {
        Self { buffer, headroom, len, flags }
    }

    fn bytes(&self) -> &[u8] {
        &self.buffer.with_headroom(self.headroom)[..self.len]
    }

    /// What is asked.
    ///
    /// # Errors
    /// `Malformed` where the bytes are no request; `unique` may still be answered, with EIO.
    pub fn request(&self) -> Result<Request<'_>, Malformed> {
        Request::parse(self.bytes(), self.flags)
    }

    /// The request's name, if even that much is there.
    pub fn unique(&self) -> Option<Unique> {
        header(self.bytes()).map(|header| Unique(header.unique))
    }

    /// Page-aligned memory behind the request's structure; what else it had is overwritten with it.
    pub(crate) fn payload_mut(&mut self, len: usize) -> &mut [u8] {
        self.buffer.set_len(len.min(self.buffer.capacity()));
        &mut self.buffer
    }

    /// The bytes of a WRITE, page-aligned; for other requests whatever came after their first bytes.
    pub fn into_payload(mut self) -> Buffer {
        self.buffer.set_len(self.len.saturating_sub(self.headroom));
        self.buffer
    }
}
