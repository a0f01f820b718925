//! Record marking (RFC 5531, section 11): the framing of RPC messages on a byte stream.

use crate::Malformed;

/// Size of the mark before each fragment. The mark holds the fragment's length; its top bit flags the
/// record's last fragment.
pub const MARK_BYTES: usize = 4;

/// The longest accepted record. Upstream accepts 1 GiB, but its clients send far less: a write of 128 KiB (1
/// MiB with tuning) and a dictionary.
pub const RECORD_BYTES_MAX: usize = 16 << 20;

const LAST: u32 = 1 << 31;

/// Decodes a record mark into the fragment's length and whether it is the last fragment.
///
/// # Errors
/// If the fragment and the `so_far` bytes before it exceed [`RECORD_BYTES_MAX`].
pub fn decode_mark(mark: [u8; MARK_BYTES], so_far: usize) -> Result<(usize, bool), Malformed> {
    let mark = u32::from_be_bytes(mark);
    let length = (mark & !LAST) as usize;
    if so_far + length > RECORD_BYTES_MAX {
        return Err(Malformed {
            place: "record",
            field: "length",
            found: (so_far + length).to_string(),
            expected: "16 MiB at most",
        });
    }
    Ok((length, mark & LAST != 0))
}

/// Encodes the mark for a record that consists of one fragment of `length` bytes.
pub const fn mark(length: usize) -> [u8; MARK_BYTES] {
    (length as u32 | LAST).to_be_bytes()
}
