//! The data that follows a request.

use std::ops::{Deref, Range};

use bytes::Bytes;

/// The data of a call, with the buffer that it is part of if connections can keep that until they have sent it.
#[derive(Clone, Copy, Debug, Default)]
pub struct Payload<'a> {
    bytes: &'a [u8],
    buffer: Option<&'a Bytes>,
}

impl<'a> Payload<'a> {
    /// `bytes` must lie within `buffer`.
    pub const fn within(bytes: &'a [u8], buffer: Option<&'a Bytes>) -> Self {
        Self { bytes, buffer }
    }

    pub const fn bytes(self) -> &'a [u8] {
        self.bytes
    }

    #[must_use]
    pub fn part(self, range: Range<usize>) -> Self {
        Self { bytes: &self.bytes[range], ..self }
    }

    /// The data in a form that can outlive the call. It is copied only if it has no buffer.
    pub fn share(self) -> Bytes {
        self.buffer.map_or_else(|| Bytes::copy_from_slice(self.bytes), |buffer| buffer.slice_ref(self.bytes))
    }
}

impl Deref for Payload<'_> {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        self.bytes
    }
}

impl<'a> From<&'a Bytes> for Payload<'a> {
    fn from(buffer: &'a Bytes) -> Self {
        Self::within(buffer, Some(buffer))
    }
}

impl<'a> From<&'a [u8]> for Payload<'a> {
    fn from(bytes: &'a [u8]) -> Self {
        Self::within(bytes, None)
    }
}

impl<'a> From<&'a [u8; 0]> for Payload<'a> {
    fn from(_: &'a [u8; 0]) -> Self {
        Self::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_part_of_a_buffer_is_shared_without_a_copy() {
        let buffer = Bytes::from(b"abcdef".to_vec());
        let shared = Payload::from(&buffer).part(1..5).part(1..3).share();
        assert_eq!((&*shared, shared.as_ptr()), (&b"cd"[..], buffer[2..].as_ptr()));
        assert_eq!(Payload::from(&buffer[..]).part(2..4).share(), shared);
    }
}
