//! The data that follows the reply to a READ.

use std::io::{self, PipeReader, Read};

/// A file's data, as a copy or by reference.
#[derive(Debug)]
pub enum Payload {
    Bytes(Vec<u8>),
    /// A pipe that holds this many bytes of the page cache, and whose other end is closed.
    Pages(PipeReader, usize),
}

impl Default for Payload {
    fn default() -> Self {
        Self::Bytes(Vec::new())
    }
}

impl Payload {
    pub(crate) const fn len(&self) -> usize {
        match self {
            Self::Bytes(bytes) => bytes.len(),
            Self::Pages(_, length) => *length,
        }
    }

    /// Copies the data to the end of an encoded reply.
    pub fn append_to(self, mut reply: Vec<u8>) -> io::Result<Vec<u8>> {
        match self {
            Self::Bytes(bytes) => reply.extend(bytes),
            Self::Pages(mut pipe, _) => _ = pipe.read_to_end(&mut reply)?,
        }
        Ok(reply)
    }
}
