//! The contents of simulated files: a few blocks, each of which shows the operation that wrote it.

use super::history::{Id, NOTHING};
use crate::rng::Rng;

pub const BLOCKS: u32 = 3;

/// The size of the smallest block, which holds only the operation's number.
pub const NUMBER_BYTES: u32 = size_of::<Id>() as u32;

/// The value of a block that no operation has written.
pub const GARBAGE: Id = Id::MAX;

/// The block that operation `writer` writes: its number, and then bytes that depend on it.
pub fn contents(writer: Id, block_bytes: u32) -> Vec<u8> {
    let mut bytes: Vec<u8> = vec![0; block_bytes as usize];
    if writer != NOTHING {
        let (number, rest) = bytes.split_at_mut(NUMBER_BYTES as usize);
        number.copy_from_slice(&writer.to_be_bytes());
        Rng::new(writer.into(), 0).fill(rest);
    }
    bytes
}

/// The number with which `bytes` begin.
pub fn number(bytes: &[u8]) -> Id {
    bytes.first_chunk().map_or(NOTHING, |bytes| Id::from_be_bytes(*bytes))
}

/// The operation that wrote block `at` of a file.
pub fn writer(file: &[u8], at: u32, block_bytes: u32) -> Id {
    let Some(block) = file.chunks_exact(block_bytes as usize).nth(at as usize) else { return NOTHING };
    Some(number(block)).filter(|writer| contents(*writer, block_bytes) == block).unwrap_or(GARBAGE)
}
