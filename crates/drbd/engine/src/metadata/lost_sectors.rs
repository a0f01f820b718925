//! [`LostSectors`]: the sectors that a disk lacks because its sync source could not read them.

use drbd_format::meta::Extension;
use units::SectorRange;

use crate::metadata::disk::{BLOCK_SECTORS, Disk};
use crate::request::fragment::subtract_ranges;

/// No range is added to this many. The rest of the superblock's slots are for ranges that a write splits.
const ADDED_RANGES_MAX: usize = 24;

/// Returns `ranges` in ascending order, with those that touch or overlap joined.
pub(crate) fn merged(ranges: impl IntoIterator<Item = SectorRange>) -> Vec<SectorRange> {
    let mut sorted = Vec::from_iter(ranges);
    sorted.sort_unstable();
    let mut joined: Vec<SectorRange> = Vec::new();
    for range in sorted {
        match joined.last_mut() {
            Some(last) if range.start <= last.end() => last.count = last.end().max(range.end()) - last.start,
            _ => joined.push(range),
        }
    }
    joined
}

/// The sectors whose content on this disk is stale, and that no disk can supply. Reading them fails until they are
/// written, even after `primary --force`.
///
/// Invariants: the ranges are ascending and apart, fit into the superblock, and are out of sync in the bitmap.
#[derive(Debug)]
pub struct LostSectors {
    ranges: Vec<SectorRange>,
}

impl LostSectors {
    pub fn of(extension: &Extension) -> Self {
        Self { ranges: merged(extension.lost.iter().copied()) }
    }

    pub fn ranges(&self) -> &[SectorRange] {
        &self.ranges
    }

    pub fn overlaps(&self, range: SectorRange) -> bool {
        self.ranges.iter().any(|lost| lost.overlaps(range))
    }

    /// Returns the number of bitmap blocks that the ranges need at least.
    pub fn blocks(&self) -> u64 {
        self.ranges.iter().map(|range| range.count.div_ceil(BLOCK_SECTORS)).sum()
    }

    /// Replaces the ranges, unless there would be more than `ranges_max`. Returns true if they have changed.
    fn replace(&mut self, ranges: Vec<SectorRange>, ranges_max: usize) -> bool {
        let changes = ranges != self.ranges && ranges.len() <= ranges_max;
        if changes {
            self.ranges = ranges;
        }
        changes
    }

    fn insert(&mut self, range: SectorRange) -> bool {
        self.replace(merged(self.ranges.iter().copied().chain([range])), ADDED_RANGES_MAX)
    }

    fn remove(&mut self, range: SectorRange) -> bool {
        if !self.overlaps(range) {
            return false;
        }
        let left = self.ranges.iter().flat_map(|&lost| subtract_ranges(lost, &[range])).collect();
        self.replace(left, Extension::LOST_RANGES_MAX)
    }
}

impl Disk {
    /// Records that the sync source cannot read `range`.
    pub(crate) fn mark_lost(&mut self, range: SectorRange) {
        if self.lost.insert(range) {
            self.superblock.extension.lost = self.lost.ranges.clone();
            self.mark_dirty();
        }
    }

    /// Records that `range` has current data, or has ceased to exist.
    pub(crate) fn mark_written(&mut self, range: SectorRange) {
        self.unreadable.written(range);
        if self.lost.remove(range) {
            self.superblock.extension.lost = self.lost.ranges.clone();
            self.sync.lost_sectors_written();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_removes_exactly_its_sectors() {
        let mut lost = LostSectors::of(&Extension::default());
        assert!(lost.insert(SectorRange::new(16, 8)) && lost.insert(SectorRange::new(8, 8)));
        assert!(!lost.insert(SectorRange::new(8, 8)) && !lost.remove(SectorRange::new(0, 8)));
        assert!(lost.remove(SectorRange::new(10, 1)));
        assert_eq!(lost.ranges(), [SectorRange::new(8, 2), SectorRange::new(11, 13)]);
    }

    #[test]
    fn the_ranges_always_fit_into_the_superblock() {
        let mut lost = LostSectors::of(&Extension::default());
        for at in 0..100 {
            lost.insert(SectorRange::new(at * 16, 8));
        }
        assert_eq!(lost.ranges().len(), ADDED_RANGES_MAX);
        for at in 0..100 {
            lost.remove(SectorRange::new(at * 16 + 3, 1));
        }
        assert_eq!(lost.ranges().len(), Extension::LOST_RANGES_MAX);
    }
}
