//! Quantities shared by several layers: sectors, sector ranges and points in time.
//!
//! They are plain values: the crate does no I/O and reads no clock.

#![forbid(unsafe_code)]

mod time;

use serde::{Deserialize, Serialize};

pub use time::Instant;

/// The size of a sector in all interfaces, regardless of a disk's logical block size.
pub const SECTOR_BYTES: u64 = 512;

/// A contiguous range of sectors on one device.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize)]
pub struct SectorRange {
    /// First sector.
    pub start: u64,
    /// Number of sectors.
    pub count: u64,
}

impl SectorRange {
    /// The range of `count` sectors that begins at `start`.
    pub const fn new(start: u64, count: u64) -> Self {
        Self { start, count }
    }

    /// The first sector after the range.
    pub const fn end(self) -> u64 {
        self.start + self.count
    }

    /// Length in bytes.
    pub const fn bytes(self) -> u64 {
        self.count * SECTOR_BYTES
    }

    /// The byte offset of the range's start.
    pub const fn byte_offset(self) -> u64 {
        self.start * SECTOR_BYTES
    }

    /// Whether the two ranges share at least one sector.
    pub const fn overlaps(self, other: Self) -> bool {
        self.start < other.end() && other.start < self.end()
    }
}
