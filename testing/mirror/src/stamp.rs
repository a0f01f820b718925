//! Self-describing test blocks that identify the write that produced them.
//!
//! The first 24 bytes are a magic number, the block number and the stamp; the rest is derived from the last
//! two. A misplaced or torn block can therefore be detected.

use fastrand::Rng;

/// Size of a test block, whose contents identify the write that produced it.
pub const BLOCK_BYTES: usize = 4096;

const MAGIC: u64 = u64::from_le_bytes(*b"stampedB");

/// What a test found in a disk block: zeroes, one complete test write, or a torn write.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Found {
    /// The block holds only zeroes, so no test write has reached it.
    Nothing,
    /// The block holds one complete test write, which this number (its stamp) identifies.
    Stamp(u64),
    /// The disk block holds neither zeroes nor one complete test write: it is torn, belongs at another
    /// address, or is otherwise corrupt.
    Torn,
}

/// Fills `bytes` with a verifiable test pattern derived from the block's number and from `stamp`, the number
/// that identifies this write.
///
/// # Panics
/// If `bytes` is not exactly one block long.
pub fn fill(bytes: &mut [u8], block: u64, stamp: u64) {
    assert_eq!(bytes.len(), BLOCK_BYTES);
    Rng::with_seed(block.rotate_left(32) ^ stamp).fill(bytes);
    for (at, value) in [MAGIC, block, stamp].into_iter().enumerate() {
        bytes[at * 8..at * 8 + 8].copy_from_slice(&value.to_le_bytes());
    }
}

/// Determines whether `bytes`, read from block number `block` of a test disk, hold zeroes, one complete test
/// write, or a torn write.
pub fn find(bytes: &[u8], block: u64) -> Found {
    if bytes.iter().all(|&byte| byte == 0) {
        return Found::Nothing;
    }
    let Some(stamp) = bytes.get(16..24).and_then(|field| field.try_into().ok()).map(u64::from_le_bytes)
    else {
        return Found::Torn;
    };
    let mut whole = vec![0; BLOCK_BYTES];
    fill(&mut whole, block, stamp);
    if whole == bytes { Found::Stamp(stamp) } else { Found::Torn }
}

#[cfg(test)]
mod tests {
    use super::{BLOCK_BYTES, Found, fill, find};

    #[test]
    fn only_a_whole_block_in_its_place_has_a_stamp() {
        let mut bytes = vec![0; BLOCK_BYTES];
        assert_eq!(find(&bytes, 7), Found::Nothing);
        fill(&mut bytes, 7, 42);
        assert_eq!(find(&bytes, 7), Found::Stamp(42));
        assert_eq!(find(&bytes, 8), Found::Torn, "from elsewhere");
        let mut later = bytes.clone();
        fill(&mut later, 7, 43);
        bytes[BLOCK_BYTES / 2..].copy_from_slice(&later[BLOCK_BYTES / 2..]);
        assert_eq!(find(&bytes, 7), Found::Torn, "two halves");
    }
}
