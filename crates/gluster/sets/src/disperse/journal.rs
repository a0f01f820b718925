//! The xattr `trusted.ec.journal`: the overwrites in flight on a file, and its torn stripes.
//!
//! The fragments of a half-applied write decode to garbage. The journal has checksums, which tell the next lock
//! holder which bricks have which fragment. Upstream ignores the xattr, as it does all unknown `trusted.ec.*`.

use std::ops::Range;

use gluster_format::Malformed;
use gluster_format::xdr::{Reader, Xdr};

use crate::brick_set::BrickSet;

use crate::claims::overlap;

pub const JOURNAL: &str = crate::keys::DISPERSE_JOURNAL;

const FORMAT: u32 = 1;

/// The most stripes of one extent, whose fragments recovery reads at once.
pub const EXTENT_STRIPES_MAX: u64 = 4096;

/// The size beyond which further writes wait for room in the journal. With the torn ranges and an inode's other
/// xattrs it must fit into one 4 KiB block, which is all that ext4 has.
const BYTES_MAX: usize = 1536;

/// The most ranges of torn stripes. Beyond that the closest ones are merged.
const TORN_RANGES_MAX: usize = 32;

/// Consecutive stripes that one write overwrites.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Extent {
    /// The journal's serial number when the write began.
    pub serial: u64,
    pub stripes: Range<u64>,
    /// The CRC-32C of each brick's new fragment.
    pub new: Vec<u32>,
    /// The checksums of the old fragments, if the writer has read them.
    pub old: Option<Vec<u32>>,
}

#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Journal {
    /// Rises with each write. A brick whose journal has a lower number than an extent has not received it.
    serial: u64,
    /// The bricks that were sent the extents.
    members: BrickSet,
    extents: Vec<Extent>,
    /// Sorted, and neither overlapping nor adjacent.
    torn: Vec<Range<u64>>,
}

impl Journal {
    pub const fn serial(&self) -> u64 {
        self.serial
    }

    pub const fn members(&self) -> BrickSet {
        self.members
    }

    pub fn extents(&self) -> &[Extent] {
        &self.extents
    }

    pub fn torn(&self) -> &[Range<u64>] {
        &self.torn
    }

    pub fn has_room(&self) -> bool {
        self.extents.is_empty() || self.encode().len() < BYTES_MAX
    }

    /// Raises the serial number, and adds `extents` under it. The journal is then sent to `members`.
    pub fn begin(&mut self, members: BrickSet, extents: Vec<Extent>) -> u64 {
        for Extent { stripes, .. } in &extents {
            debug_assert!((1..=EXTENT_STRIPES_MAX).contains(&(stripes.end - stripes.start)), "{stripes:?}");
            debug_assert!(!self.extents.iter().any(|it| overlap(&it.stripes, stripes)), "two writes overlap");
        }
        self.serial = self.serial.saturating_add(1);
        self.members = members;
        self.extents.extend(extents.into_iter().map(|extent| Extent { serial: self.serial, ..extent }));
        self.serial
    }

    /// Forgets the extents of a write that has ended.
    pub fn finish(&mut self, serial: u64) {
        self.extents.retain(|extent| extent.serial != serial);
    }

    pub fn is_torn(&self, stripes: &Range<u64>) -> bool {
        self.torn.iter().any(|torn| overlap(torn, stripes))
    }

    /// The torn parts of `stripes`, counted from its start.
    pub fn torn_within(&self, stripes: &Range<u64>) -> Vec<Range<u64>> {
        let clip = |stripe: u64| stripe.clamp(stripes.start, stripes.end) - stripes.start;
        self.torn.iter().map(|torn| clip(torn.start)..clip(torn.end)).filter(|it| !it.is_empty()).collect()
    }

    pub fn add_torn(&mut self, stripes: Range<u64>) {
        self.torn.push(stripes);
        self.torn.sort_by_key(|torn| torn.start);
        while let Some(at) = (1..self.torn.len()).min_by_key(|at| self.gap_before(*at))
            && (self.gap_before(at) == 0 || self.torn.len() > TORN_RANGES_MAX)
        {
            let end = self.torn.remove(at).end;
            self.torn[at - 1].end = end.max(self.torn[at - 1].end);
        }
        debug_assert!(self.torn.len() <= TORN_RANGES_MAX && self.torn.is_sorted_by(|a, b| a.end < b.start));
    }

    fn gap_before(&self, at: usize) -> u64 {
        self.torn[at].start.saturating_sub(self.torn[at - 1].end)
    }

    /// Records that stripes were overwritten or cut off.
    pub fn remove_torn(&mut self, stripes: &Range<u64>) {
        for torn in std::mem::take(&mut self.torn) {
            let rests = [torn.start..torn.end.min(stripes.start), torn.start.max(stripes.end)..torn.end];
            rests.into_iter().filter(|rest| !rest.is_empty()).for_each(|rest| self.add_torn(rest));
        }
    }

    pub fn encode(&self) -> Vec<u8> {
        let mut to: Vec<u8> = Vec::new();
        FORMAT.write(&mut to);
        self.serial.write(&mut to);
        self.members.iter().map(|brick| 1u32 << brick).sum::<u32>().write(&mut to);
        (self.extents.len() as u32).write(&mut to);
        for Extent { serial, stripes, new, old } in &self.extents {
            [*serial, stripes.start, stripes.end].iter().for_each(|number| number.write(&mut to));
            new.write(&mut to);
            old.write(&mut to);
        }
        (self.torn.len() as u32).write(&mut to);
        self.torn.iter().flat_map(|torn| [torn.start, torn.end]).for_each(|number| number.write(&mut to));
        to
    }

    /// Returns `None` unless `bytes` is a valid journal of a set of `bricks`.
    pub fn decode(bytes: &[u8], bricks: usize) -> Option<Self> {
        let mut from = Reader::new(bytes);
        let journal =
            u32::read(&mut from).is_ok_and(|it| it == FORMAT).then(|| Self::read(&mut from))?.ok()?;
        let is_valid = |Extent { stripes, new, old, .. }: &Extent| {
            !stripes.is_empty()
                && stripes.end - stripes.start <= EXTENT_STRIPES_MAX
                && [Some(new), old.as_ref()].into_iter().flatten().all(|sums| sums.len() == bricks)
        };
        (from.rest().is_empty() && journal.extents.iter().all(is_valid)).then_some(journal)
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, Malformed> {
        let serial: u64 = Xdr::read(from)?;
        let mask: u32 = Xdr::read(from)?;
        let members: BrickSet = (0..32).filter(|brick| mask >> brick & 1 == 1).collect();
        let mut journal = Self { serial, members, ..Self::default() };
        for _ in 0..u32::read(from)? {
            let serial = Xdr::read(from)?;
            let stripes = Xdr::read(from)?..Xdr::read(from)?;
            journal.extents.push(Extent { serial, stripes, new: Xdr::read(from)?, old: Xdr::read(from)? });
        }
        for _ in 0..u32::read(from)? {
            journal.add_torn(Xdr::read(from)?..Xdr::read(from)?);
        }
        Ok(journal)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn format_1_stays_readable_and_any_other_length_is_refused() {
        let mut journal = Journal::default();
        let extent = Extent { serial: 0, stripes: 2..3, new: vec![1, 2, 3], old: Some(vec![4, 5, 6]) };
        journal.begin(BrickSet::first(3), vec![extent]);
        journal.add_torn(7..9);
        let words = [1u32, 0, 1, 7, 1, 0, 1, 0, 2, 0, 3, 3, 1, 2, 3, 1, 3, 4, 5, 6, 1, 0, 7, 0, 9];
        let bytes = words.map(u32::to_be_bytes).concat();
        assert_eq!(journal.encode(), bytes);
        assert_eq!(Journal::decode(&bytes, 3), Some(journal));
        assert_eq!(Journal::decode(&bytes, 6), None);
        assert!((0..bytes.len()).all(|length| Journal::decode(&bytes[..length], 3).is_none()));
    }

    #[test]
    fn torn_ranges_are_bounded_and_never_forgotten() {
        let mut journal = Journal::default();
        let stripes: Vec<u64> = (0..100).map(|n| n * n * 2).collect();
        stripes.iter().for_each(|stripe| journal.add_torn(*stripe..stripe + 1));
        assert_eq!(journal.torn().len(), TORN_RANGES_MAX);
        assert!(stripes.iter().all(|stripe| journal.is_torn(&(*stripe..stripe + 1))));
        journal.remove_torn(&(1..19_602));
        assert_eq!(journal.torn(), [0..1, 19_602..19_603]);
        journal.add_torn(5..9);
        assert_eq!(journal.torn_within(&(7..20_000)), [0..2, 19_595..19_596]);
    }
}
