//! The content of a simulated disk. A sector of application data is stored as its stamp, any other sector as
//! bytes.
//!
//! Stamps take a thirtieth of the space of the bytes, so a disk fits into the CPU cache and writes are cheap.

use std::rc::Rc;

use crate::drbd::stamp::{self, SECTOR};

/// The content of one sector of a simulated disk.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Sector {
    /// The sector holds the workload's test pattern for the write with this identifying number.
    Stamp(u64),
    /// Sector content that is not the workload's test pattern, such as metadata.
    Bytes(Rc<[u8; SECTOR]>),
}

impl Sector {
    /// Classifies `bytes` as the workload's test pattern for sector number `sector`, or as other content.
    fn of(bytes: &[u8; SECTOR], sector: u64) -> Self {
        stamp::of(bytes, sector).map_or_else(|| Self::Bytes(Rc::new(*bytes)), Self::Stamp)
    }

    /// Returns the number of the write whose test pattern the sector holds, or `None` for other content.
    pub fn stamp(&self) -> Option<u64> {
        match self {
            Self::Stamp(stamp) => Some(*stamp),
            Self::Bytes(_) => None,
        }
    }

    /// Returns a hash of the simulated disk's content, which is compared to check that a seed replays
    /// identically.
    pub fn hash(&self) -> u64 {
        match self {
            Self::Stamp(stamp) => *stamp,
            Self::Bytes(bytes) => bytes.as_chunks().0.iter().fold(1, |hash: u64, word| {
                (hash ^ u64::from_le_bytes(*word)).wrapping_mul(0x0000_0100_0000_01b3)
            }),
        }
    }
}

/// The data of one write to a simulated disk.
#[derive(Debug)]
pub enum Content {
    /// Consecutive sectors that hold the test pattern of one write: the write's identifying number, and the
    /// sector count.
    Run(u64, usize),
    /// The data of a write that is not one uniform test pattern, stored sector by sector.
    Sectors(Vec<Sector>),
}

impl Content {
    /// Converts the bytes of a write that starts at `first_sector` to the simulated disk's compact
    /// representation.
    pub fn of(bytes: &[u8], first_sector: u64) -> Self {
        let (sectors, rest) = bytes.as_chunks();
        assert!(rest.is_empty(), "whole sectors are written, not {} bytes", bytes.len());
        let mut numbered = (first_sector..).zip(sectors);
        let first = sectors.first().and_then(|bytes| stamp::of(bytes, first_sector));
        match first {
            Some(first) if numbered.all(|(sector, bytes)| stamp::of(bytes, sector) == Some(first)) => {
                Self::Run(first, sectors.len())
            }
            _ => Self::Sectors(
                (first_sector..).zip(sectors).map(|(sector, bytes)| Sector::of(bytes, sector)).collect(),
            ),
        }
    }

    /// Returns the length of the write's data in sectors.
    pub fn len(&self) -> usize {
        match self {
            Self::Run(_, len) => *len,
            Self::Sectors(sectors) => sectors.len(),
        }
    }

    /// Returns the data that this write to a simulated disk carries for its sector number `index`, counted
    /// from the start of the write.
    pub fn sector(&self, index: usize) -> Sector {
        match self {
            Self::Run(stamp, _) => Sector::Stamp(*stamp),
            Self::Sectors(sectors) => sectors[index].clone(),
        }
    }
}

/// The content of all sectors of a simulated disk.
#[derive(Clone, Debug)]
pub struct Image(Vec<Sector>);

impl Image {
    /// Creates a zeroed image of `bytes` bytes.
    pub fn new(bytes: usize) -> Self {
        Self(vec![Sector::Stamp(0); bytes / SECTOR])
    }

    pub fn sectors(&self) -> &[Sector] {
        &self.0
    }

    /// Reads the simulated disk into `bytes`, starting at the byte offset `offset`.
    pub fn read(&self, offset: u64, bytes: &mut [u8]) {
        let first = offset as usize / SECTOR;
        for (number, to) in (first..).zip(bytes.as_chunks_mut::<SECTOR>().0) {
            match &self.0[number] {
                Sector::Stamp(stamp) => stamp::fill(to, *stamp, number as u64),
                Sector::Bytes(bytes) => to.copy_from_slice(&bytes[..]),
            }
        }
    }

    /// Overwrites the sectors from `first` on.
    pub fn write(&mut self, first: usize, content: &Content) {
        let target = &mut self.0[first..first + content.len()];
        match content {
            Content::Run(stamp, _) => target.fill(Sector::Stamp(*stamp)),
            Content::Sectors(sectors) => target.clone_from_slice(sectors),
        }
    }

    pub fn write_sector(&mut self, number: usize, sector: Sector) {
        self.0[number] = sector;
    }
}

#[cfg(test)]
mod tests {
    use super::{Content, Image, SECTOR, stamp};

    /// Covers the workload's test patterns, zeroes, corrupt sectors, and patterns that belong to another
    /// sector.
    #[test]
    fn an_image_returns_what_was_written() {
        let mut bytes = vec![0; 6 * SECTOR];
        stamp::fill(&mut bytes[..2 * SECTOR], 7, 3);
        stamp::fill(&mut bytes[3 * SECTOR..4 * SECTOR], 7, 3);
        stamp::fill(&mut bytes[4 * SECTOR..], 8, 7);
        bytes[5 * SECTOR + 77] ^= 1;
        for range in [0..6, 0..2, 2..3, 3..4, 4..6] {
            let bytes = &bytes[range.start * SECTOR..range.end * SECTOR];
            let mut image = Image::new(16 * SECTOR);
            let first = 3 + range.start;
            image.write(first, &Content::of(bytes, first as u64));
            let mut found = vec![1; bytes.len()];
            image.read((first * SECTOR) as u64, &mut found);
            assert!(found == bytes, "sectors {range:?}");
        }
    }
}
