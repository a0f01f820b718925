//! The items that `raft` 0.7 needs from rust-protobuf 2, which gets no more fixes (RUSTSEC-2024-0437). They call
//! `prost`, which other code should use directly.

#![forbid(unsafe_code)]

pub use prost::DecodeError as ProtobufError;

pub trait Message: prost::Message + Sized {
    /// The length of the encoding, by which `raft` limits a batch of entries.
    fn compute_size(&self) -> u32 {
        self.encoded_len().try_into().unwrap_or(u32::MAX)
    }

    fn merge_from_bytes(&mut self, bytes: &[u8]) -> Result<(), ProtobufError> {
        self.merge(bytes)
    }

    fn write_to_bytes(&self) -> Result<Vec<u8>, ProtobufError> {
        Ok(self.encode_to_vec())
    }
}

impl<T: prost::Message> Message for T {}
