//! Fuzzes DRBD's run-length bitmap decoder. The input holds the bitmap size, the encoding, and the code.

use drbd_format::bitmap::Bitmap;

/// The maximum bitmap size in bits, which covers a 1 GiB device.
const BITS_MAX: u64 = 1 << 18;

/// Fuzz target: decodes the input as a run-length encoded DRBD bitmap, and checks that encoding and decoding
/// that bitmap again gives the same bits.
pub fn run(input: &[u8]) {
    let Some((&[low, high, encoding], code)) = input.split_first_chunk() else { return };
    let bits = u64::from(u16::from_be_bytes([high, low])) * 5 % BITS_MAX;
    let mut bitmap = Bitmap::new(bits);
    let _ = bitmap.or_runs(0, encoding, code);
    assert!(bitmap.count() <= bits);
    let mut again = Bitmap::new(bits);
    let mut from = 0;
    while let Some(part) = bitmap.encode_runs(from, 4096) {
        assert_eq!(again.or_runs(from, part.encoding, &part.code), Ok(part.next_bit));
        assert!(part.next_bit > from, "no progress at bit {from} of {bits}");
        from = part.next_bit;
    }
    // Compare whole words: comparing bits would take a hundred times as long as the code under test.
    let words = from / 64;
    let bytes = |bitmap: &Bitmap| bitmap.words_bytes(0, words as usize * 8);
    assert!(bytes(&again) == bytes(&bitmap), "a word below bit {from} of {bits}");
    for bit in words * 64..from {
        assert_eq!(again.is_set(bit), bitmap.is_set(bit), "bit {bit} of {bits}");
    }
}
