//! Differences between the volumes that a record may yet explain.
//!
//! A session sees a change on the primary before it has read the record of that change. So a difference counts as
//! unexplained only once all records up to the moment of its discovery have been applied.

use std::collections::{BTreeSet, VecDeque};

use gluster_format::{Gfid, shard};

use crate::batch::Entry;

/// With this many, a crawl pauses and further signs are dropped.
const DOUBTS_MAX: usize = 10_000;

#[derive(Debug, Default)]
pub struct Findings {
    /// Names of the secondary that a crawl has found, and that the primary lacks or has given to other inodes.
    pub extras: BTreeSet<Entry>,
    /// Shards that the primary has deleted, but whose file the secondary still has.
    pub shards: BTreeSet<Entry>,
    /// Names that the secondary lacked, although records named their inodes, or names below them. They have been copied since.
    pub unrecorded: BTreeSet<Entry>,
    /// Inodes that the secondary lacks, and for which the primary's bricks know no name.
    pub nameless: BTreeSet<Gfid>,
}

impl Findings {
    pub fn absorb(&mut self, other: Self) {
        self.extras.extend(other.extras);
        self.shards.extend(other.shards);
        self.unrecorded.extend(other.unrecorded);
        self.nameless.extend(other.nameless);
    }

    /// Forgets the signs of lost files, because a comparison or a failure accounts for them.
    pub fn drop_signs(&mut self) {
        self.unrecorded.clear();
        self.nameless.clear();
    }

    fn len(&self) -> usize {
        self.extras.len() + self.shards.len() + self.unrecorded.len() + self.nameless.len()
    }
}

struct Group {
    found_s: u64,
    /// How far the secondary was complete before these were found.
    complete_s: Option<u64>,
    findings: Findings,
}

/// The oldest first.
#[derive(Default)]
pub struct Doubts(VecDeque<Group>);

impl Doubts {
    pub fn add(&mut self, mut findings: Findings, found_s: u64, complete_s: Option<u64>) {
        if self.is_full() {
            findings.drop_signs();
        }
        if findings.len() > 0 {
            self.0.push_back(Group { found_s, complete_s, findings });
        }
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn is_full(&self) -> bool {
        self.0.iter().map(|group| group.findings.len()).sum::<usize>() >= DOUBTS_MAX
    }

    /// Whether some names have yet to be mirrored. Unlike the signs, they must not be lost in a restart.
    pub fn has_names(&self) -> bool {
        self.0.iter().any(|group| !group.findings.extras.is_empty() || !group.findings.shards.is_empty())
    }

    /// Like [`Self::has_names`], but without shards, which wait for other names.
    pub fn has_names_of_files(&self) -> bool {
        self.0.iter().flat_map(|group| &group.findings.extras).any(|(parent, _)| *parent != shard::DIRECTORY)
    }

    /// Drops the doubts about names that records have named. A later difference in such a name has a record of its own.
    pub fn explain(&mut self, recorded: &BTreeSet<Entry>) {
        for group in &mut self.0 {
            group.findings.extras.retain(|entry| !recorded.contains(entry));
            group.findings.unrecorded.retain(|entry| !recorded.contains(entry));
        }
        self.0.retain(|group| group.findings.len() > 0);
    }

    /// Takes those that no record before `read_until_s` has explained.
    pub fn take_due(&mut self, read_until_s: u64) -> Findings {
        let mut due = Findings::default();
        while let Some(group) = self.0.pop_front_if(|group| group.found_s < read_until_s) {
            due.absorb(group.findings);
        }
        due
    }

    /// The time up to which the secondary is complete, if nothing but these doubts stands against `read_until_s`.
    pub fn limit(&self, read_until_s: u64) -> Option<u64> {
        let Some(oldest) = self.0.front() else { return Some(read_until_s) };
        oldest.complete_s.map(|complete_s| complete_s.min(read_until_s))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_doubt_holds_the_complete_time_until_a_record_explains_it_or_is_overdue() {
        let names = |name: &str| BTreeSet::from([([1; 16], name.as_bytes().to_vec())]);
        let mut doubts = Doubts::default();
        doubts.add(Findings { unrecorded: names("renamed"), ..Findings::default() }, 20, Some(18));
        doubts.add(Findings { unrecorded: names("lost"), ..Findings::default() }, 21, Some(19));
        assert_eq!(doubts.limit(30), Some(18));
        doubts.explain(&names("renamed"));
        assert_eq!(doubts.limit(30), Some(19));
        assert_eq!(doubts.take_due(21).len(), 0);
        assert_eq!(doubts.take_due(22).unrecorded, names("lost"));
        assert_eq!(doubts.limit(30), Some(30));
    }

    #[test]
    fn a_record_settles_a_name_that_a_crawl_has_questioned() {
        let name = BTreeSet::from([([1; 16], b"replaced".to_vec())]);
        let mut doubts = Doubts::default();
        doubts.add(Findings { extras: name.clone(), ..Findings::default() }, 20, None);
        doubts.explain(&name);
        assert!(doubts.is_empty());
    }
}
