//! Directory layouts (`trusted.glusterfs.dht`): the assignment of name hashes to subvolumes.

use std::sync::Arc;

use crate::hash::NameHash;

/// The xattr that holds a subvolume's hash range, on that subvolume's copy of a directory.
pub const LAYOUT: &str = "trusted.glusterfs.dht";
/// The xattr that marks a directory's metadata subvolume (MDS), whose owner, mode and xattrs are
/// authoritative.
pub const MDS: &str = "trusted.glusterfs.dht.mds";
/// The xattr that records a directory's old and new name during a rename. Upstream ignores it.
pub const RENAME: &str = "trusted.glusterfs.dht.rename";
/// The xattr that records a migration's state. Upstream's clients hide it, and upstream's self-heal copies it.
pub const MIGRATION_RECORD: &str = "trusted.glusterfs.dht.migration";
/// The xattr on a link file that names the subvolume with the data.
pub const LINK: &str = gluster_format::brick::LINK_TO;

/// The xattr on the root that holds the volume's commit hash, in decimal. A layout is committed if all its
/// ranges carry that hash: every name then exists on its hashed subvolume, as a file or a link file.
pub const VOLUME_COMMIT: &str = "trusted.glusterfs.dht.commithash";
/// The commit hash of an uncommitted layout (`DHT_LAYOUT_HASH_INVALID`). No volume has it as its commit hash.
pub const UNCOMMITTED: u32 = 1;
/// A commit hash that tells our clients that the directory's files are being migrated. Upstream treats it as
/// uncommitted.
pub const MIGRATING: u32 = 2;
/// The hash type of a range that an administrator has set (`DHT_HASH_TYPE_DM_USER`).
const SET_BY_USER: u32 = 1;

/// The inclusive range of name hashes that one subvolume holds in a directory (`dht_layout_t.list[]`).
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct HashRange {
    /// The commit hash. If it equals the volume's, a name that is missing on its hashed subvolume does not
    /// exist.
    pub commit: u32,
    /// The hash type: `DHT_HASH_TYPE_DM` or `DHT_HASH_TYPE_DM_USER`.
    pub kind: u32,
    pub start: u32,
    pub stop: u32,
}

impl HashRange {
    /// Encodes the value of the layout xattr: four big-endian words.
    pub fn encode(self) -> [u8; 16] {
        let words = [self.commit, self.kind, self.start, self.stop].map(u32::to_be_bytes);
        std::array::from_fn(|at| words[at / 4][at % 4])
    }

    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let bytes: &[u8; 16] = bytes.try_into().ok()?;
        let word = |at: usize| u32::from_be_bytes(std::array::from_fn(|byte| bytes[4 * at + byte]));
        Some(Self { commit: word(0), kind: word(1), start: word(2), stop: word(3) })
    }

    pub fn has_range(self) -> bool {
        self.start != 0 || self.stop != 0
    }

    /// The number of hashes that lie in both ranges.
    fn overlap(self, other: Self) -> i64 {
        let shared = i64::from(self.stop.min(other.stop)) - i64::from(self.start.max(other.start)) + 1;
        if self.has_range() && other.has_range() { shared.max(0) } else { 0 }
    }
}

/// A directory's hash ranges, indexed by subvolume. An entry is `None` if that subvolume lacks the directory
/// or its layout xattr.
#[derive(Clone, Debug, Default)]
pub struct Layout {
    pub ranges: Vec<Option<HashRange>>,
    /// The metadata subvolume (MDS), whose owner, mode and xattrs are authoritative.
    pub mds: Option<usize>,
    pub hash: Arc<NameHash>,
}

impl PartialEq for Layout {
    fn eq(&self, other: &Self) -> bool {
        self.ranges == other.ranges && self.mds == other.mds
    }
}

impl Layout {
    /// Divides the hash space among `shares`, pairs of subvolume and weight, in that order
    /// (`dht_selfheal_layout_new_directory`). Other subvolumes get empty ranges.
    pub fn divided(&self, shares: &[(usize, u64)], commit: u32) -> Self {
        let empty = HashRange { commit, ..HashRange::default() };
        let mut ranges = vec![Some(empty); self.ranges.len()];
        let chunk = f64::from(u32::MAX) / shares.iter().map(|(_, weight)| *weight as f64).sum::<f64>();
        let mut start = 0_u32;
        for (place, &(at, weight)) in shares.iter().enumerate() {
            let size = ((chunk * weight as f64) as u32).max(2);
            let stop = if place + 1 == shares.len() { u32::MAX } else { start.saturating_add(size - 1) };
            ranges[at] = Some(HashRange { start, stop, ..empty });
            start = stop.wrapping_add(1);
        }
        Self { ranges, ..self.clone() }
    }

    /// Computes the new layout of an existing directory. Keeps the layout if its ranges already have the
    /// right sizes. Otherwise swaps equal-sized ranges so that few names change subvolume
    /// (`dht_selfheal_layout_maximize_overlap`).
    pub fn rebalanced(&self, shares: &[(usize, u64)], commit: u32) -> Self {
        /// A hash range counts as having the right size if it is off by at most 1%, because some file systems
        /// report a slightly varying capacity.
        const TOLERANCE_DIVISOR: i64 = 100;
        let mut new = self.divided(shares, commit);
        let size = |part: HashRange| part.overlap(part);
        let fits = |at| {
            (size(self.range(at)) - size(new.range(at))).abs() <= size(new.range(at)) / TOLERANCE_DIVISOR
        };
        if self.is_complete() && (0..self.ranges.len()).all(fits) {
            return self.clone();
        }
        if shares.iter().any(|(_, weight)| *weight != shares[0].1) {
            return new;
        }
        let holders: Vec<usize> = (0..new.ranges.len()).filter(|at| new.range(*at).has_range()).collect();
        for (place, &one) in holders.iter().enumerate() {
            let kept = |range, holder| new.range(range).overlap(self.range(holder));
            let gain =
                |other: usize| kept(one, other) + kept(other, one) - kept(one, one) - kept(other, other);
            let best = holders[place..].iter().copied().min_by_key(|other| -gain(*other));
            new.ranges.swap(one, best.unwrap_or(one));
        }
        new
    }

    fn range(&self, at: usize) -> HashRange {
        self.ranges[at].unwrap_or_default()
    }

    pub fn has_ranges_of(&self, other: &Self) -> bool {
        let range = |part: HashRange| (part.start, part.stop);
        (0..self.ranges.len()).all(|at| range(self.range(at)) == range(other.range(at)))
    }

    /// The layout's commit hash, if all ranges carry the same valid one.
    pub fn commit(&self) -> Option<u32> {
        let mut commits = self.ranges.iter().flatten().map(|part| part.commit);
        let first = commits.next().filter(|first| ![UNCOMMITTED, MIGRATING].contains(first))?;
        commits.all(|other| other == first).then_some(first)
    }

    pub fn is_migrating(&self) -> bool {
        self.ranges.iter().flatten().any(|part| part.commit == MIGRATING)
    }

    /// Whether an administrator has set the ranges. A rebalance keeps such a layout.
    pub fn is_set_by_user(&self) -> bool {
        self.is_complete() && self.ranges.iter().flatten().any(|part| part.kind == SET_BY_USER)
    }

    /// The subvolume to heal the directory's other copies from: the MDS, or else the first one with a range.
    pub fn heal_source(&self) -> Option<usize> {
        self.mds.or_else(|| (0..self.ranges.len()).find(|at| self.range(*at).has_range()))
    }

    /// The hashed subvolume of `name`; `None` if its hash falls in a hole.
    pub fn hashed_subvolume(&self, name: &[u8]) -> Option<usize> {
        if self.ranges.len() == 1 {
            return Some(0);
        }
        let hash = self.hash.of(name);
        self.ranges.iter().position(|part| {
            part.is_some_and(|part| part.has_range() && (part.start..=part.stop).contains(&hash))
        })
    }

    /// Whether the ranges cover the hash space with no holes or overlaps.
    pub fn is_complete(&self) -> bool {
        let used = self.ranges.iter().flatten().filter(|part| part.has_range());
        let mut ranges: Vec<_> = used.map(|part| (part.start, part.stop)).collect();
        ranges.sort_unstable();
        let follows = |pair: &[(u32, u32)]| pair[0].1.checked_add(1) == Some(pair[1].0);
        ranges.first().is_some_and(|first| first.0 == 0)
            && ranges.last().is_some_and(|last| last.1 == u32::MAX)
            && ranges.windows(2).all(follows)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn empty(subvolumes: usize) -> Layout {
        Layout { ranges: vec![None; subvolumes], ..Layout::default() }
    }

    fn equal(subvolumes: usize, first: usize) -> Vec<(usize, u64)> {
        (0..subvolumes).map(|place| ((place + first) % subvolumes, 1)).collect()
    }

    #[test]
    fn ranges_follow_weights() {
        let layout = empty(3).divided(&[(2, 100), (0, 300)], 0);
        let ranges = [0, 1, 2].map(|at| (layout.range(at).start, layout.range(at).stop));
        assert_eq!(ranges, [(0x3fff_ffff, u32::MAX), (0, 0), (0, 0x3fff_fffe)]);
    }

    #[test]
    fn a_third_subvolume_takes_the_middle_and_a_second_fix_changes_nothing() {
        let fixed = empty(3).divided(&equal(2, 0), 0).rebalanced(&equal(3, 0), 0);
        assert_eq!([0, 1, 2].map(|at| fixed.range(at).start), [0, 0xaaaa_aaaa, 0x5555_5555]);
        assert_eq!(fixed.rebalanced(&equal(3, 1), 9), fixed);
    }

    #[test]
    fn a_new_layout_covers_all_hashes() {
        for subvolumes in 1..9 {
            for first in [0, 1, 0x8000_0001] {
                let layout = empty(subvolumes).divided(&equal(subvolumes, first), 0);
                assert!(layout.is_complete(), "{layout:x?}");
                assert!(layout.hashed_subvolume(b"index.php").is_some());
            }
        }
        let hole = Layout { ranges: vec![Some(HashRange { stop: 9, ..HashRange::default() })], ..empty(1) };
        assert!(!hole.is_complete());
    }

    #[test]
    fn encoding_matches_upstream() {
        let on_disk = [0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 0, 0x7f, 0xff, 0xff, 0xfe];
        let part = HashRange { commit: 1, kind: 0, start: 0, stop: 0x7fff_fffe };
        assert_eq!(HashRange::decode(&on_disk), Some(part));
        assert_eq!(part.encode(), on_disk);
        assert_eq!(empty(2).divided(&equal(2, 0), 0).ranges[0].map(|part| part.stop), Some(0x7fff_fffe));
    }
}
