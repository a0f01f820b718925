//! The names and inodes that one round of geo-replication looks at.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use gluster_format::Gfid;
use gluster_format::journal::Record;

/// What a stripe of a dispersed volume stores on each brick.
const CHUNK_BYTES: u64 = 512;

/// A directory, and a name in it.
pub type Entry = (Gfid, Vec<u8>);

#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Batch {
    pub(crate) entries: BTreeSet<Entry>,
    /// Each with its changed bytes, in sorted ranges that do not touch.
    pub(crate) inodes: BTreeMap<Gfid, Vec<Range<u64>>>,
}

/// Keeps `ranges` sorted, and merges those that touch.
pub fn add_range(ranges: &mut Vec<Range<u64>>, new: Range<u64>) {
    if new.is_empty() {
        return;
    }
    let touched =
        ranges.partition_point(|it| it.end < new.start)..ranges.partition_point(|it| it.start <= new.end);
    let merged =
        ranges[touched.clone()].iter().fold(new, |all, it| all.start.min(it.start)..all.end.max(it.end));
    ranges.splice(touched, [merged]);
}

impl Batch {
    pub(crate) fn of_names(entries: BTreeSet<Entry>) -> Self {
        Self { entries, inodes: BTreeMap::new() }
    }

    pub(crate) fn of_inode(gfid: Gfid, ranges: &[Range<u64>]) -> Self {
        Self { entries: BTreeSet::new(), inodes: [(gfid, ranges.to_vec())].into() }
    }

    /// `data_bricks` is the number of bricks that a stripe is spread over, if the volume is dispersed.
    pub fn add(&mut self, record: Record, data_bricks: Option<u64>) {
        match record {
            Record::Gap => {}
            Record::Entry(parent, name) => _ = self.entries.insert((parent, name)),
            Record::Attributes(gfid) => _ = self.inodes.entry(gfid).or_default(),
            Record::Data(gfid, start, end) => {
                // A truncation leaves the brick the whole of its last chunk.
                let scaled = |count: u64| {
                    start.saturating_sub(CHUNK_BYTES).saturating_mul(count)..end.saturating_mul(count)
                };
                add_range(self.inodes.entry(gfid).or_default(), data_bricks.map_or(start..end, scaled));
            }
        }
    }

    pub fn absorb(&mut self, other: Self) {
        self.entries.extend(other.entries);
        for (gfid, ranges) in other.inodes {
            let own = self.inodes.entry(gfid).or_default();
            ranges.into_iter().for_each(|range| add_range(own, range));
        }
    }

    pub(crate) fn drop_ranges_below(&mut self, file: Gfid, offset: u64) {
        if let Some(ranges) = self.inodes.get_mut(&file) {
            ranges.retain(|range| range.end > offset);
            ranges.iter_mut().for_each(|range| range.start = range.start.max(offset));
        }
    }

    pub fn len(&self) -> usize {
        self.entries.len() + self.inodes.len()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The numbers of names, of files with changed data, and of other inodes.
    pub fn counts(&self) -> [u64; 3] {
        let with_data = self.inodes.values().filter(|ranges| !ranges.is_empty()).count();
        [self.entries.len(), with_data, self.inodes.len() - with_data].map(|count| count as u64)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_merge_and_fragments_scale() {
        let mut batch = Batch::default();
        for (start, end) in [(10, 20), (40, 50), (0, 5), (20, 30), (7, 7), (45, 60)] {
            batch.add(Record::Data([1; 16], start, end), None);
        }
        assert_eq!(batch.inodes[&[1; 16]], [0..5, 10..30, 40..60]);
        batch.drop_ranges_below([1; 16], 25);
        assert_eq!(batch.inodes[&[1; 16]], [25..30, 40..60]);
        batch.add(Record::Data([2; 16], 1024, u64::MAX), Some(4));
        assert_eq!(batch.inodes[&[2; 16]].first(), Some(&(2048..u64::MAX)));
    }
}
