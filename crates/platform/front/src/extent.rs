//! Validation of client requests, which must cover whole sectors within the device.

use units::{SECTOR_BYTES, SectorRange};

/// Whether clients may write.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Access {
    /// Writes, discards and zeroing are refused.
    ReadOnly,
    ReadWrite,
}

/// Why a client's offset and length are not a valid range of the device.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum BadExtent {
    /// The range is empty or not aligned to sectors.
    Misaligned,
    /// The range extends beyond the end of the device.
    OutOfRange,
}

/// Converts a byte offset and length to a sector range, checking it against the device's `size_bytes`.
pub(crate) fn sectors(offset: u64, length: u64, size_bytes: u64) -> Result<SectorRange, BadExtent> {
    if length == 0 || !offset.is_multiple_of(SECTOR_BYTES) || !length.is_multiple_of(SECTOR_BYTES) {
        return Err(BadExtent::Misaligned);
    }
    if offset.checked_add(length).is_none_or(|end| end > size_bytes) {
        return Err(BadExtent::OutOfRange);
    }
    Ok(SectorRange::new(offset / SECTOR_BYTES, length / SECTOR_BYTES))
}
