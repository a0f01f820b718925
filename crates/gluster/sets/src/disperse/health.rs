//! Decides from the bricks' states of an inode which of them are good.

use std::collections::BTreeSet;
use std::ops::Range;

use gluster_erasure::CHUNK_BYTES;

use super::answers::groups;
use super::fragment::{DATA, Fragment, METADATA};
use super::journal::Journal;
use super::version;
use super::version::HEALING;
use crate::brick_set::BrickSet;
use crate::inode::is_link;
use crate::{Errno, Result};

/// The state of an inode on all bricks of a set, at one time.
#[derive(Debug)]
pub struct Health {
    fragments: Vec<Result<Fragment>>,
    /// For each counter, the bricks that are up to date. Empty if they are too few to decode.
    sources: [BrickSet; 2],
    version: [u64; 2],
    size: u64,
    /// The stripes at the end of a clean file that too few fragments reach, as after a power cut that followed an append.
    unbacked: Range<u64>,
}

impl Health {
    /// `fragments` has the state or the error of every brick.
    pub fn new(fragments: Vec<Result<Fragment>>, data_bricks: usize) -> Self {
        let mut health =
            Self { fragments, sources: [BrickSet::NONE; 2], version: [0; 2], size: 0, unbacked: 0..0 };
        for counter in [DATA, METADATA] {
            (health.version[counter], health.sources[counter]) = health
                .agree_on_version(counter, data_bricks, BrickSet::first(health.fragments.len()))
                .or_else(|| health.latest_versions(counter, data_bricks))
                .unwrap_or_default();
        }
        if health.is_file() {
            (health.size, health.sources[DATA], health.unbacked) =
                health.agree_on_size(data_bricks).unwrap_or_default();
        }
        // A power cut can undo the first steps of the two counters on different bricks.
        if health.good().len() < data_bricks
            && let Some(agreed) = health.agree_on_version(METADATA, data_bricks, health.sources[DATA])
        {
            (health.version[METADATA], health.sources[METADATA]) = agreed;
        }
        health
    }

    pub fn fragments(&self, among: BrickSet) -> impl Iterator<Item = (usize, &Fragment)> {
        among.iter().filter_map(|brick| Some((brick, self.fragments.get(brick)?.as_ref().ok()?)))
    }

    pub fn select(&self, is_selected: impl Fn(&Fragment) -> bool) -> BrickSet {
        let all = self.fragments(BrickSet::first(self.fragments.len()));
        all.filter(|(_, fragment)| is_selected(fragment)).map(|(brick, _)| brick).collect()
    }

    /// The current version and its bricks, if enough of them to decode are `among` the given ones.
    fn agree_on_version(
        &self,
        counter: usize,
        data_bricks: usize,
        among: BrickSet,
    ) -> Option<(u64, BrickSet)> {
        let bricks = self.fragments.len();
        let candidates = self.select(|it| it.damage.is_none() && it.version[counter] & HEALING == 0);
        let versions = groups(self.fragments(candidates).map(|(brick, it)| (brick, it.version[counter])));
        let complete_step = |&(stepped, group): &(u64, BrickSet)| {
            // Nothing is acknowledged under a version until all its members have it. A member that has not
            // taken the step therefore has the same contents.
            let members = version::members(bricks, stepped)?;
            let is_origin = |version: u64| version::next(bricks, version, members) == stepped;
            // A power cut may have undone the first step, which is not flushed.
            let first = version::next(bricks, 0, BrickSet::first(bricks));
            // A migration flushes a link file before it turns it into a data file. Beside an unchanged link file, a
            // data file is therefore what a brick has kept of the file before it migrated away.
            let is_data_file = self.fragments(group).all(|(_, it)| !is_link(&it.attributes));
            let is_behind = |it: &Fragment| {
                it.has_version
                    && !(is_data_file && it.version == [0; 2] && is_link(&it.attributes))
                    && (is_origin(it.version[counter]) || it.version[counter] == 0 && is_origin(first))
            };
            let behind = self.select(is_behind).intersection(members).intersection(candidates);
            // The members took the step from one version.
            let origins = versions.iter().filter(|(_, it)| !it.intersection(behind).is_empty());
            let origins: BTreeSet<u64> = origins.map(|(it, _)| if *it == 0 { first } else { *it }).collect();
            (origins.len() == 1).then(|| (stepped, group.union(behind)))
        };
        let mut choices = versions.iter().copied().chain(versions.iter().filter_map(complete_step));
        choices.find(|(_, group)| group.intersection(among).len() >= data_bricks)
    }

    /// The highest version, and enough bricks with the highest ones. Entries and attributes are healed by majority,
    /// which needs no agreement on the version if every brick votes. A file's contents are not.
    fn latest_versions(&self, counter: usize, data_bricks: usize) -> Option<(u64, BrickSet)> {
        let voters = self.select(|it| it.damage.is_none() && it.has_version);
        if voters.len() < self.fragments.len() || counter == DATA && self.is_file() {
            return None;
        }
        // An empty copy has a high version, but knows less than any other.
        let rank = |(brick, it): (usize, &Fragment)| {
            (!version::is_of_empty_copy(voters.len(), it.version[counter], brick), it.version[counter])
        };
        let mut ranks: Vec<(bool, u64)> = self.fragments(voters).map(rank).collect();
        ranks.sort_unstable_by_key(|rank| std::cmp::Reverse(*rank));
        let latest = self.fragments(voters).filter(|it| rank(*it) >= ranks[data_bricks - 1]);
        Some((ranks[0].1, latest.map(|(brick, _)| brick).collect()))
    }

    /// The bricks with the latest metadata, however few they are. Fails with ENOTCONN if two steps of one generation
    /// compete, and only an unreachable brick can tell which was completed.
    pub fn latest_in_metadata(&self) -> Result<BrickSet> {
        let bricks = self.fragments.len();
        let sources = self.sources[METADATA];
        let candidates = if sources.is_empty() { self.select(|it| it.damage.is_none()) } else { sources };
        let versions = || self.fragments(candidates).map(|(_, it)| it.version[METADATA]);
        let Some(highest) = versions().max() else { return Ok(self.present()) };
        let is_rival = |other: u64| {
            other != highest
                && version::members(bricks, other).is_some()
                && version::generation(bricks, other) == version::generation(bricks, highest)
        };
        if !self.unreachable().is_empty() && versions().any(is_rival) {
            return Err(Errno::NOTCONN);
        }
        Ok(self.select(|it| it.version[METADATA] == highest).intersection(candidates))
    }

    /// The size that the fragment with the highest data version records, unless that is zero.
    pub fn latest_size(&self) -> Option<u64> {
        let intact = self.fragments(self.select(|it| it.damage.is_none()));
        let (_, size) = intact.map(|(_, it)| (it.version[DATA] & !HEALING, it.size)).max()?;
        (size > 0).then_some(size)
    }

    /// Whether a brick is stale although no mark or lock shows a change, as after a power cut. Versions do not show
    /// that it `differs_otherwise`.
    pub fn is_stale_unmarked(&self, differs_otherwise: bool) -> bool {
        let is_quiet = self.select(|it| it.locks > 0 || it.dirty != [0; 2]).is_empty();
        is_quiet && !self.good().is_empty() && (differs_otherwise || self.good() != self.present())
    }

    /// Narrows the bricks of the current data version to those with the file's size and whole fragments. Also
    /// returns the unbacked stripes.
    fn agree_on_size(&self, data_bricks: usize) -> Option<(u64, BrickSet, Range<u64>)> {
        let current = self.sources[DATA];
        let stripe_bytes = (data_bricks * CHUNK_BYTES) as u64;
        let sizes = groups(self.fragments(current).map(|(brick, it)| (brick, it.size)));
        // A power cut can undo a whole transaction, with its dirty mark, on some bricks. Unlike a damaged
        // xattr, that leaves no fragment longer than its size says.
        let is_plausible =
            |it: &Fragment| it.attributes.size.div_ceil(CHUNK_BYTES as u64) <= it.size.div_ceil(stripe_bytes);
        let is_half_undone = sizes.first()?.1.len() < data_bricks
            && self.possibly_current().is_empty()
            && self.fragments(current).all(|(_, it)| is_plausible(it));
        let is_dirty = is_half_undone || self.fragments(current).any(|(_, it)| it.dirty[DATA] != 0);
        let (mut size, group) = match *sizes.first()? {
            (size, group) if group.len() >= data_bricks => (size, group),
            // A change of the size was interrupted. Data is written before the size rises, and cut off after it
            // falls, so the larger size is backed by data.
            _ if is_dirty => (sizes.iter().map(|(size, _)| *size).max()?, current),
            _ => return None,
        };
        let mut chunks: Vec<u64> =
            self.fragments(group).map(|(_, it)| it.attributes.size / CHUNK_BYTES as u64).collect();
        chunks.extend(self.possibly_current().iter().map(|_| u64::MAX));
        chunks.sort_unstable_by_key(|count| std::cmp::Reverse(*count));
        let backed = chunks[data_bricks - 1];
        if is_dirty {
            // A power cut may have taken the end of an unfinished transaction from too many bricks.
            size = size.min(backed.saturating_mul(stripe_bytes));
        }
        let stripes = size.div_ceil(stripe_bytes);
        let unbacked = backed.min(stripes)..stripes;
        let [least, most] = [unbacked.start, stripes].map(|count| count * CHUNK_BYTES as u64);
        let fits = |it: &Fragment| it.attributes.size >= least && (is_dirty || it.attributes.size <= most);
        let whole = self.select(fits).intersection(group);
        (whole.len() >= data_bricks && (unbacked.is_empty() || self.possibly_current().is_empty()))
            .then_some((size, whole, unbacked))
    }

    /// The unreachable bricks that the current data version does not show to be stale.
    fn possibly_current(&self) -> BrickSet {
        let members = version::members(self.fragments.len(), self.version[DATA]);
        members.map_or(self.unreachable(), |members| members.intersection(self.unreachable()))
    }

    /// Whether the inode may have enough fragments with those of unreachable bricks. A file may if only stale bricks
    /// lack it: an fsync has left them out, so a power cut can take its name from them without a mark.
    pub fn may_be_on_unreachable(&self, data_bricks: usize) -> bool {
        // Undoing a rename over a directory leaves the target absent from a brick that is not stale.
        if self.kind() == crate::inode::DIRECTORY {
            return self.named().union(self.unreachable()).len() >= data_bricks;
        }
        let versions = self.fragments(self.named()).map(|(_, it)| it.version[DATA] & !HEALING);
        versions.filter_map(|it| version::members(self.fragments.len(), it)).any(|members| {
            members.intersection(self.absent()).is_empty()
                && members.intersection(self.unreachable()).union(self.named()).len() >= data_bricks
        })
    }

    pub fn present(&self) -> BrickSet {
        self.select(|_| true)
    }

    /// The bricks on which the inode has a name. A crash can leave only its gfid handle.
    pub fn named(&self) -> BrickSet {
        self.select(|it| it.attributes.nlink > 0)
    }

    /// The number of the inode's names, which its version does not cover: the one that enough bricks to decode
    /// have, or else the lowest.
    pub fn links(&self, data_bricks: usize) -> Option<u32> {
        let counts = || self.fragments(self.present()).map(|(brick, it)| (brick, it.attributes.nlink));
        let (commonest, bricks) = *groups(counts()).first()?;
        if bricks.len() >= data_bricks { Some(commonest) } else { counts().map(|(_, links)| links).min() }
    }

    pub fn absent(&self) -> BrickSet {
        let is_absent = |brick: &usize| matches!(self.fragments[*brick], Err(Errno::NOENT | Errno::STALE));
        (0..self.fragments.len()).filter(is_absent).collect()
    }

    /// The bricks of which nothing is known.
    pub fn unreachable(&self) -> BrickSet {
        BrickSet::first(self.fragments.len()).difference(self.present()).difference(self.absent())
    }

    pub const fn sources(&self, counter: usize) -> BrickSet {
        self.sources[counter]
    }

    /// The bricks that are up to date in both data and metadata.
    pub const fn good(&self) -> BrickSet {
        self.sources[DATA].intersection(self.sources[METADATA])
    }

    /// The bricks with the current data version that are not good, for example because a power cut has shortened
    /// their fragments, but that have a chunk of `stripe`.
    pub fn spare_witnesses(&self, stripe: u64) -> BrickSet {
        let has_chunk = |it: &Fragment| it.attributes.size / CHUNK_BYTES as u64 > stripe;
        self.select(|it| it.version[DATA] == self.version[DATA] && has_chunk(it)).difference(self.good())
    }

    /// The bricks whose fragments a healer is rebuilding.
    pub fn healing(&self) -> BrickSet {
        self.select(|it| it.version[DATA] & HEALING != 0)
    }

    pub const fn version(&self) -> [u64; 2] {
        self.version
    }

    pub const fn size(&self) -> u64 {
        self.size
    }

    pub const fn unbacked(&self) -> &Range<u64> {
        &self.unbacked
    }

    /// The stripes after the end of the file. An interrupted truncation leaves them recorded as torn.
    pub const fn beyond_end(&self) -> Range<u64> {
        self.unbacked.end..u64::MAX
    }

    pub fn kind(&self) -> u32 {
        let kinds =
            self.fragments(self.present()).map(|(brick, it)| (brick, crate::inode::kind(it.attributes.mode)));
        groups(kinds).first().map_or(0, |(kind, _)| *kind)
    }

    pub fn is_file(&self) -> bool {
        self.kind() == crate::inode::FILE
    }

    /// Whether a transaction on the counter's sources is unfinished, or has missed a brick.
    pub fn is_dirty(&self, counter: usize) -> bool {
        self.fragments(self.sources[counter]).any(|(_, it)| it.dirty[counter] != 0)
    }

    /// Whether every overwrite of the file has ended and was flushed.
    pub fn is_clean(&self) -> bool {
        !self.is_dirty(DATA) && self.journal().is_none()
    }

    /// The latest journal of the bricks with good data.
    pub fn journal(&self) -> Option<&Journal> {
        let journals = self.fragments(self.sources[DATA]).filter_map(|(_, it)| it.journal.as_ref());
        journals.max_by_key(|journal| journal.serial())
    }

    /// The sources that have yet to finish an interrupted change of the version or the size.
    pub fn behind(&self) -> BrickSet {
        let in_data = self.select(|it| it.version[DATA] != self.version[DATA] || it.size != self.size);
        let in_metadata = self.select(|it| it.version[METADATA] != self.version[METADATA]);
        in_data.intersection(self.sources[DATA]).union(in_metadata.intersection(self.sources[METADATA]))
    }

    /// Whether a client has left work that must be finished before the inode is used.
    pub fn needs_recovery(&self) -> bool {
        let has_work = |it: &Journal| !it.extents().is_empty() || it.is_torn(&self.beyond_end());
        !self.behind().is_empty() || !self.unbacked.is_empty() || self.journal().is_some_and(has_work)
    }

    /// Each brick's state, for the log.
    pub fn describe(&self) -> String {
        let describe = |(brick, fragment): (usize, &Result<Fragment>)| match fragment {
            Ok(Fragment { damage: Some(key), .. }) => format!("brick {brick} has an invalid {key}"),
            Ok(Fragment { version: [data, metadata], size, attributes, .. }) => format!(
                "brick {brick} has version {data:#x}/{metadata:#x}, size {size}, length {}",
                attributes.size
            ),
            Err(errno) => format!("brick {brick} answers {errno:?}"),
        };
        let states: Vec<String> = self.fragments.iter().enumerate().map(describe).collect();
        format!("too few bricks agree ({})", states.join("; "))
    }

    /// The highest number of granted and waiting locks on any brick.
    pub fn locks(&self) -> i64 {
        self.fragments(self.present()).map(|(_, it)| it.locks).max().unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use gluster_format::iatt::Iatt;

    use super::*;

    fn file(version: u64, size: u64, chunks: u64, dirty: u64) -> Result<Fragment> {
        let attributes = Iatt { mode: 0o100_644, size: chunks * 512, ..Iatt::default() };
        let version = [version, 0];
        let dirty = [dirty, 0];
        Ok(Fragment { attributes, version, has_version: true, dirty, size, ..Fragment::default() })
    }

    fn directory(version: u64) -> Result<Fragment> {
        let attributes = Iatt { mode: 0o40_755, ..Iatt::default() };
        file(version, 0, 0, 0).map(|it| Fragment { attributes, ..it })
    }

    fn verdict(fragments: [Result<Fragment>; 3]) -> (u64, Vec<usize>) {
        let health = Health::new(fragments.into(), 2);
        (health.size(), health.good().iter().collect())
    }

    #[test]
    fn an_interrupted_version_step_keeps_its_members_good() {
        let stepped = version::next(3, 5, BrickSet::first(2));
        let down = || Err(Errno::NOTCONN);
        assert_eq!(verdict([file(stepped, 10, 1, 1), file(5, 10, 1, 0), down()]), (10, vec![0, 1]));
        assert_eq!(verdict([file(stepped, 10, 1, 1), down(), file(5, 10, 1, 0)]), (0, vec![]));
        assert_eq!(verdict([file(6, 10, 1, 1), file(5, 10, 1, 0), down()]), (0, vec![]));
        let by_all = version::next(3, 5, BrickSet::first(3));
        assert_eq!(verdict([file(by_all, 10, 1, 1), file(5, 10, 1, 0), file(7, 10, 1, 0)]), (0, vec![]));
    }

    #[test]
    fn sizes_without_a_majority_are_a_lost_transaction_only_if_the_lengths_fit_them() {
        assert_eq!(verdict([file(1, 3000, 3, 0), file(1, 2000, 2, 0), file(1, 0, 0, 0)]), (2048, vec![0, 1]));
        assert_eq!(verdict([file(1, 3000, 3, 0), file(1, 2000, 3, 0), file(1, 0, 3, 0)]), (0, vec![]));
    }

    #[test]
    fn a_directory_needs_no_common_version_if_all_bricks_answer() {
        assert_eq!(verdict([directory(7), directory(5), directory(9)]), (0, vec![0, 2]));
        assert_eq!(verdict([directory(7), directory(5), Err(Errno::NOTCONN)]), (0, vec![]));
    }

    #[test]
    fn a_short_fragment_is_stale_and_two_lose_the_end_unless_a_write_was_unfinished() {
        let lengths = |dirty, chunks: [u64; 3]| verdict(chunks.map(|chunks| file(1, 3000, chunks, dirty)));
        assert_eq!(lengths(0, [3, 1, 3]), (3000, vec![0, 2]));
        assert_eq!(lengths(0, [3, 1, 2]), (3000, vec![0, 2]));
        let health = Health::new([3, 1, 2].map(|chunks| file(1, 3000, chunks, 0)).into(), 2);
        assert_eq!(health.unbacked(), &(2..3));
        assert_eq!(lengths(1, [3, 1, 2]), (2048, vec![0, 2]));
        assert_eq!(verdict([file(1, 3000, 3, 1), file(1, 3000, 1, 1), Err(Errno::NOTCONN)]), (0, vec![]));
    }

    #[test]
    fn an_abandoned_step_does_not_have_the_latest_metadata() {
        let stepped_with = |other| {
            let version = [0, version::next(3, 0, BrickSet::one(0).with(other))];
            file(0, 0, 0, 0).map(|it| Fragment { version, ..it })
        };
        let latest =
            |first| Health::new(vec![first, stepped_with(1), stepped_with(2)], 2).latest_in_metadata();
        assert_eq!(latest(stepped_with(1)), Ok(BrickSet::first(2)));
        assert_eq!(latest(Err(Errno::NOTCONN)), Err(Errno::NOTCONN));
    }

    #[test]
    fn empty_copies_do_not_outvote_the_last_real_one() {
        let real = version::next(3, 5, BrickSet::first(3));
        let empty = |brick| file(version::outdated(real, brick), 0, 0, 0);
        assert_eq!(verdict([file(real, 10, 1, 1), empty(1), empty(2)]), (0, vec![]));
    }

    #[test]
    fn an_unreadable_file_has_the_size_of_its_latest_fragment() {
        let fragments = [file(1, 0, 0, 1), file(5, 3000, 3, 1), file(4, 0, 0, 0)];
        assert_eq!(Health::new(fragments.into(), 2).latest_size(), Some(3000));
    }

    #[test]
    fn a_stale_copy_of_a_directory_is_preferred_to_an_empty_one() {
        let stale = version::next(3, 0, BrickSet::first(3));
        let latest = version::next(3, stale, BrickSet::first(2));
        let copies = [latest, version::outdated(latest, 1), stale].map(directory);
        assert_eq!(verdict(copies), (0, vec![0, 2]));
    }
}
