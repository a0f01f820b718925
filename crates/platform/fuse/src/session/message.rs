//! The buffer of one received request.

use block::Buffer;
use bytes::Bytes;

use super::WRITE_HEADROOM_BYTES;
use crate::abi::{InitFlags, opcode};
use crate::request::{Malformed, Request, Unique, header};
use crate::store::StoredRequest;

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
    /// If the session stores its requests, the request is here instead of in `buffer`.
    stored: Option<Box<StoredRequest>>,
    /// After [`Self::share`], the request is here instead of in `buffer`.
    shared: Option<Bytes>,
}

/// The owner of a shared request's memory.
struct SharedMessage(Message);

impl AsRef<[u8]> for SharedMessage {
    fn as_ref(&self) -> &[u8] {
        self.0.bytes()
    }
}

/// Keeps a request for a successor. Drop it only after the reply has been sent.
#[derive(Debug)]
pub struct Receipt {
    _stored: Option<Box<StoredRequest>>,
}

impl Message {
    pub(crate) fn new(buffer: Buffer, headroom: usize, len: usize, flags: InitFlags) -> Self {
        Self { buffer, headroom, len, flags, stored: None, shared: None }
    }

    pub(crate) fn stored(request: StoredRequest, flags: InitFlags) -> Self {
        let empty = Self::new(Buffer::new(0), WRITE_HEADROOM_BYTES, request.bytes().len(), flags);
        Self { stored: Some(Box::new(request)), ..empty }
    }

    /// Whether the request comes from a predecessor's store. The kernel does not know it as resent.
    pub(crate) fn is_inherited(&self) -> bool {
        self.stored.as_ref().is_some_and(|stored| stored.is_inherited())
    }

    fn bytes(&self) -> &[u8] {
        match (&self.stored, &self.shared) {
            (Some(stored), _) => stored.bytes(),
            (None, Some(shared)) => shared,
            (None, None) => &self.buffer.with_headroom(self.headroom)[..self.len],
        }
    }

    /// Lets the request's memory outlive its reply. A stored request cannot, because a successor would execute it again.
    pub(crate) fn share(&mut self) {
        if self.stored.is_none() && self.shared.is_none() {
            let empty = Self::new(Buffer::new(0), self.headroom, self.len, self.flags);
            let whole = std::mem::replace(self, empty);
            self.shared = Some(Bytes::from_owner(SharedMessage(whole)));
        }
    }

    /// Decodes the request.
    ///
    /// # Errors
    /// If it is malformed. Its [`unique`](Self::unique) can still be answered with EIO.
    pub fn request(&self) -> Result<Request<'_>, Malformed> {
        Ok(Request { buffer: self.shared.as_ref(), ..Request::parse(self.bytes(), self.flags)? })
    }

    /// The request's id, or `None` if even the header is incomplete.
    pub fn unique(&self) -> Option<Unique> {
        header(self.bytes()).map(|header| Unique(header.unique))
    }

    pub(crate) fn is_forget(&self) -> bool {
        header(self.bytes())
            .is_some_and(|header| matches!(header.opcode, opcode::FORGET | opcode::BATCH_FORGET))
    }

    /// Takes the page-aligned data of a WRITE. For other requests, it is whatever follows the headroom.
    pub fn into_payload(self) -> Buffer {
        self.into_parts().0
    }

    /// Like [`into_payload`](Self::into_payload), for a session that is to be handed over. A stored payload is copied.
    pub fn into_parts(mut self) -> (Buffer, Receipt) {
        match &self.stored {
            Some(stored) => {
                self.buffer = Buffer::copy_of(stored.bytes().get(self.headroom..).unwrap_or_default())
            }
            None => self.buffer.set_len(self.len.saturating_sub(self.headroom)),
        }
        (self.buffer, Receipt { _stored: self.stored })
    }
}
