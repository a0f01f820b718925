//! Compares all directory entries with all inodes, in memory that does not grow with their number.
//!
//! Each entry adds a hash of what it says about its inode, and the inode subtracts the same hash once for each link. So
//! the sum for a range of addresses is zero if all its entries and link counts are right.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::ops::Range;

use gfs2_format::Inum;

/// The number of addresses that share a sum. A repair holds the entries of this many inodes for each wrong one.
const RANGE_BLOCKS: u64 = 1024;

/// What an inode and each of its entries must agree on.
#[derive(Clone, Copy, Hash)]
pub(crate) struct Link {
    pub inum: Inum,
    pub kind: u16,
    /// Only for a directory.
    pub parent: Option<Inum>,
}

pub(crate) struct Ledger {
    /// The last is for all addresses beyond the file system.
    sums: Vec<u64>,
}

impl Ledger {
    pub fn new(blocks: u64) -> Self {
        Self { sums: vec![0; blocks.div_ceil(RANGE_BLOCKS) as usize + 1] }
    }

    fn index(&self, addr: u64) -> usize {
        (addr / RANGE_BLOCKS).min(self.sums.len() as u64 - 1) as usize
    }

    fn add(&mut self, link: Link, times: u64) {
        let mut hasher = DefaultHasher::new();
        let index = self.index(link.inum.addr.get());
        link.hash(&mut hasher);
        self.sums[index] = self.sums[index].wrapping_add(hasher.finish().wrapping_mul(times));
    }

    pub fn add_entry(&mut self, link: Link) {
        self.add(link, 1);
    }

    pub fn add_inode(&mut self, link: Link, entries: u32) {
        self.add(link, u64::from(entries).wrapping_neg());
    }

    pub fn is_suspect(&self, addr: u64) -> bool {
        self.sums[self.index(addr)] != 0
    }

    /// The ranges in which something is wrong.
    pub fn suspects(&self) -> impl Iterator<Item = Range<u64>> {
        let wrong = (0..).zip(&self.sums).filter(|(_, sum)| **sum != 0);
        wrong.map(|(index, _): (u64, _)| index * RANGE_BLOCKS..(index + 1) * RANGE_BLOCKS)
    }

    pub fn is_balanced(&self) -> bool {
        self.suspects().next().is_none()
    }
}
