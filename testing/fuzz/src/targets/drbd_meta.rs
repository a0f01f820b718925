//! Fuzzes the decoder of the DRBD meta-data superblock.

use drbd_format::meta::{SUPER_BLOCK_BYTES, SuperBlock};

/// Fuzz target: decodes the input as a DRBD meta-data superblock, both as given and padded to a full block.
/// An accepted block must be unchanged by encoding and decoding it again.
pub fn run(input: &[u8]) {
    let mut block = [0; SUPER_BLOCK_BYTES];
    let length = input.len().min(SUPER_BLOCK_BYTES);
    block[..length].copy_from_slice(&input[..length]);
    let _ = SuperBlock::decode(input);
    if let Ok(read) = SuperBlock::decode(&block) {
        assert_eq!(SuperBlock::decode(&read.encode()).as_ref(), Ok(&read));
    }
}
