//! Deterministic test data. Each byte depends on a stamp and on its file offset, so misplaced data is
//! detected.

/// Fills `into` with the deterministic test data that the seed `stamp` generates for a file, starting at file
/// offset `offset`.
pub fn fill(stamp: u64, offset: u64, into: &mut [u8]) {
    let mut word = [0; 8];
    for (index, byte) in into.iter_mut().enumerate() {
        let at = offset + index as u64;
        if index == 0 || at.is_multiple_of(8) {
            word = mix(stamp ^ (at / 8).wrapping_mul(0x9e37_79b9_7f4a_7c15)).to_le_bytes();
        }
        *byte = word[(at % 8) as usize];
    }
}

/// Returns the first `length` bytes of the deterministic test data that the seed `stamp` generates.
pub fn bytes(stamp: u64, length: usize) -> Vec<u8> {
    let mut bytes = vec![0; length];
    fill(stamp, 0, &mut bytes);
    bytes
}

/// The finalizer of the SplitMix64 generator.
fn mix(mut x: u64) -> u64 {
    x = (x ^ (x >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    x = (x ^ (x >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    x ^ (x >> 31)
}

#[cfg(test)]
mod tests {
    use super::{bytes, fill};

    #[test]
    fn a_part_is_the_same_as_in_the_whole() {
        let whole = bytes(7, 100);
        for start in 0..20 {
            let mut part = [0; 33];
            fill(7, start, &mut part);
            assert_eq!(part, whole[start as usize..start as usize + 33], "from {start}");
        }
        assert_ne!(whole, bytes(8, 100));
    }
}
