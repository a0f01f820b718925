//! Record marking (RFC 5531, section 11): messages in a stream of bytes.

use crate::Malformed;

/// The marker before each fragment: its length, and in the highest bit whether it is the last one.
pub const MARK_BYTES: usize = 4;

/// The longest record that upstream's transport takes (`rpc_transport_reqinfo`, 1 GiB) is far beyond what its clients send:
/// 128 KiB of a write, 1 MiB with their options, and a dictionary beside it.
pub const RECORD_BYTES_MAX: usize = 16 << 20;

const LAST: u32 = 1 << 31;

/// The length of the fragment behind a marker, and whether the record ends with it.
///
/// # Errors
/// If the record that has `so_far` bytes already would get too long.
pub fn unmark(mark: [u8; MARK_BYTES], so_far: usize) -> Result<(usize, bool), Malformed> {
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

/// The marker of a record of one fragment.
pub const fn mark(length: usize) -> [u8; MARK_BYTES] {
    (length as u32 | LAST).to_be_bytes()
}
