//! A session's cursors in the records of all bricks, and what they tell about those bricks.

use std::collections::{BTreeMap, HashSet};
use std::ops::Range;

use gluster_format::journal::Record;
use serde::{Deserialize, Serialize};

use crate::state::Lineage;
use crate::{Cursor, Page};

/// How often a cursor is stored if only its time has changed.
const IDLE_STORE_INTERVAL_S: u64 = 10;

/// A cursor is stored one round after its stamp.
pub const SERIAL_LAG_MAX: u64 = 1;

/// The bricks of the primary.
#[derive(Clone, Debug)]
pub struct Layout {
    /// Positions refer to the same bricks as long as it is the same.
    pub version: u32,
    pub bricks: usize,
    pub set_size: usize,
    pub arbiters: Vec<usize>,
    /// The number of bricks that a stripe is spread over, if the volume is dispersed.
    pub data_bricks: Option<u64>,
}

/// Where to read a brick's records.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Place {
    /// `None` for the stored one.
    pub cursor: Option<Cursor>,
    pub is_to_be_stored: bool,
}

#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct BrickPage {
    pub page: Page,
    pub is_running: bool,
    /// Its index lists files that another brick of its set has yet to get.
    #[serde(default)]
    pub has_pending_heals: bool,
}

/// The page of each brick, in the volume's order, or why there is none.
pub type Pages = Vec<Result<BrickPage, String>>;

/// No running brick of a set has been read, so its changes would be missed.
#[derive(Debug)]
pub struct UnreadSet {
    /// The position of the set's first brick.
    pub position: usize,
    pub why: String,
}

/// The pages that have been read, each with its brick's position.
pub fn successful(pages: &Pages) -> impl Iterator<Item = (usize, &Page)> {
    pages.iter().enumerate().filter_map(|(at, read)| Some((at, &read.as_ref().ok()?.page)))
}

fn was_interrupted(page: &Page) -> bool {
    page.next.was_down || page.records.contains(&Record::Gap)
}

impl Layout {
    pub(crate) fn sets(&self) -> impl Iterator<Item = Range<usize>> {
        (0..self.bricks).step_by(self.set_size).map(|first| first..first + self.set_size)
    }

    /// The pages of a set's bricks that store data.
    fn data_pages<'a>(&self, set: Range<usize>, pages: &'a Pages) -> Vec<&'a Page> {
        let own = successful(pages).filter(|(at, _)| set.contains(at) && !self.arbiters.contains(at));
        own.map(|(_, page)| page).collect()
    }

    /// The positions of the running bricks that store data and have been read.
    pub(crate) fn covering(&self, pages: &Pages) -> Result<Vec<usize>, UnreadSet> {
        let is_read =
            |at: &usize| !self.arbiters.contains(at) && pages[*at].as_ref().is_ok_and(|it| it.is_running);
        match self.sets().find(|set| !set.clone().any(|at| is_read(&at))) {
            Some(set) => {
                let why = pages[set.start].as_ref().err().map_or("it is not running", String::as_str);
                Err(UnreadSet { position: set.start, why: why.to_owned() })
            }
            None => Ok((0..self.bricks).filter(is_read).collect()),
        }
    }

    /// What the bricks without a cursor mean. Cursors know how many sets there were, so an added set differs from a
    /// replaced one.
    pub(crate) fn lineage(&self, pages: &Pages) -> Lineage {
        if !successful(pages).any(|(_, page)| page.is_first()) {
            return Lineage::Compared;
        }
        let needed = self.data_bricks.unwrap_or(1) as usize;
        let is_intact = |set: &Range<usize>| {
            let own = self.data_pages(set.clone(), pages);
            let known = own.iter().filter(|page| !page.is_first()).count();
            known == own.len() || known >= needed
        };
        let before = successful(pages).filter_map(|(_, page)| page.next.sets).max();
        let is_whole = self.sets().filter(is_intact).count() >= before.unwrap_or_else(|| self.sets().count());
        if is_whole { Lineage::Extended } else { Lineage::Broken }
    }

    /// The serial number of the last stamp that each set has seen, if its cursors have one.
    pub(crate) fn serials(&self, pages: &Pages) -> Vec<u64> {
        let of_page = |page: &Page| page.next.stored_serial.max(page.next.serial);
        let newest = |set| self.data_pages(set, pages).into_iter().filter_map(of_page).max();
        self.sets().filter_map(newest).collect()
    }

    /// The positions of the bricks that were down, and may not have been healed since.
    pub(crate) fn unhealed(&self, pages: &Pages) -> Vec<usize> {
        let has_pending_heals = |at: usize| pages[at].as_ref().is_ok_and(|read| read.has_pending_heals);
        let is_blamed = |at: usize| {
            let first = at - at % self.set_size;
            (first..first + self.set_size).any(|other| other != at && has_pending_heals(other))
        };
        successful(pages)
            .filter(|(at, page)| was_interrupted(page) && is_blamed(*at))
            .map(|(at, _)| at)
            .collect()
    }

    /// The sets that depend on some of their replicas.
    pub(crate) fn remnants(&self, pages: &Pages) -> Vec<Remnant> {
        if self.data_bricks.is_some() {
            return Vec::new();
        }
        let of_brick = |at: usize| {
            let page = &pages[at].as_ref().ok().filter(|read| read.is_running)?.page;
            let serial = page.next.serial.filter(|_| !self.arbiters.contains(&at))?;
            Some(serial.saturating_add(if was_interrupted(page) { 0 } else { SERIAL_LAG_MAX }))
        };
        let of_set = |(set, bricks): (usize, Range<usize>)| {
            let lacks_data = bricks.clone().any(|at| !self.arbiters.contains(&at) && of_brick(at).is_none());
            let serial = bricks.clone().filter_map(of_brick).max().filter(|_| lacks_data)?;
            Some(Remnant { set, serial, are_absent: bricks.map(|at| of_brick(at).is_none()).collect() })
        };
        self.sets().enumerate().filter_map(of_set).collect()
    }
}

/// The running replicas of a set whose others are down or new.
#[derive(Debug)]
pub struct Remnant {
    set: usize,
    /// The serial number of the last stamp whose changes one of them can have.
    serial: u64,
    /// For each brick of the set, whether it is not among them. An arbiter never is.
    are_absent: Vec<bool>,
}

impl Remnant {
    /// Whether the set may have lost changes that the stamp with `serial` covers. Only a quorum of absent bricks can have
    /// accepted a change that all the others lack. `is_quorum` is given the set's number and some of its bricks.
    pub(crate) fn has_fallen_back(&self, serial: u64, is_quorum: impl Fn(usize, &[bool]) -> bool) -> bool {
        self.serial < serial && is_quorum(self.set, &self.are_absent)
    }
}

#[derive(Default)]
pub struct Cursors {
    /// The version of the layout to which the positions refer.
    version: u32,
    applied: BTreeMap<usize, Cursor>,
    /// Each with the time at which it was handed out to be stored.
    stored: BTreeMap<usize, (Cursor, u64)>,
    /// The positions whose stored cursors have been acted on.
    seen: HashSet<usize>,
}

impl Cursors {
    pub fn places(&mut self, layout: &Layout, now_s: u64) -> Vec<Place> {
        if self.version != layout.version {
            self.version = layout.version;
            self.applied.clear();
            self.stored.clear();
        }
        (0..layout.bricks).map(|position| self.place(position, now_s)).collect()
    }

    fn place(&mut self, position: usize, now_s: u64) -> Place {
        let Some(cursor) = self.applied.get(&position).cloned() else {
            return Place { cursor: None, is_to_be_stored: false };
        };
        let is_stored = self.stored.get(&position).is_some_and(|(stored, stored_s)| {
            let mut same_time = stored.clone();
            same_time.synced_s = cursor.synced_s;
            same_time == cursor && now_s.abs_diff(*stored_s) < IDLE_STORE_INTERVAL_S
        });
        if !is_stored {
            self.stored.insert(position, (cursor.clone(), now_s));
        }
        Place { cursor: Some(cursor), is_to_be_stored: !is_stored }
    }

    /// Returns true the first time that it is called for a position.
    pub fn note_seen(&mut self, position: usize) -> bool {
        self.seen.insert(position)
    }

    /// Follows a round in which the brick's server has not answered, so that the brick may have missed changes.
    pub fn note_unread(&mut self, position: usize) {
        if let Some(cursor) = self.applied.get_mut(&position) {
            cursor.was_down = true;
        }
    }

    pub fn advance(&mut self, position: usize, cursor: Cursor) {
        self.applied.insert(position, cursor);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each brick is `o` with a cursor from a volume of `sets_before` sets, `n` without one, or `-` if it was not read.
    fn lineage(bricks: &str, sets_before: Option<usize>, data_bricks: Option<u64>) -> Lineage {
        let page = |letter: char| {
            let mut next = Cursor::default();
            if letter == 'o' {
                next.synced_s = Some(1);
                next.sets = sets_before;
            }
            let page = Page {
                records: Vec::new(),
                next,
                backlog_bytes: 0,
                read_until_s: 0,
                has_journal: true,
                earlier_synced_s: None,
            };
            if letter == '-' {
                Err(String::new())
            } else {
                Ok(BrickPage { page, is_running: true, has_pending_heals: false })
            }
        };
        let pages: Pages = bricks.replace(' ', "").chars().map(page).collect();
        let set_size = bricks.find(' ').unwrap_or(bricks.len());
        Layout { version: 0, bricks: pages.len(), set_size, arbiters: Vec::new(), data_bricks }
            .lineage(&pages)
    }

    #[test]
    fn an_added_set_differs_from_a_lost_one() {
        assert_eq!(lineage("oo o-", Some(2), None), Lineage::Compared);
        assert_eq!(lineage("oo on", Some(2), None), Lineage::Extended);
        assert_eq!(lineage("oo oo nn", Some(2), None), Lineage::Extended);
        assert_eq!(lineage("oo n-", Some(2), None), Lineage::Broken);
        assert_eq!(lineage("oo nn nn", Some(2), None), Lineage::Broken);
        assert_eq!(lineage("oo oo nn", None, None), Lineage::Broken, "these cursors do not count the sets");
        assert_eq!(lineage("oon", Some(1), Some(2)), Lineage::Extended);
        assert_eq!(lineage("onn", Some(1), Some(2)), Lineage::Broken);
    }

    #[test]
    fn a_replica_that_was_down_has_only_the_changes_of_its_own_serial_number() {
        let brick = |serial: Option<u64>, was_down: bool, is_running: bool| {
            let mut next = Cursor::default();
            next.serial = serial;
            next.was_down = was_down;
            let page = Page {
                records: Vec::new(),
                next,
                backlog_bytes: 0,
                read_until_s: 0,
                has_journal: true,
                earlier_synced_s: None,
            };
            BrickPage { page, is_running, has_pending_heals: false }
        };
        let layout = Layout { version: 0, bricks: 2, set_size: 2, arbiters: Vec::new(), data_bricks: None };
        let stale = brick(Some(4), true, true);
        let surviving_serial = |pages: Pages| layout.remnants(&pages).first().map(|remnant| remnant.serial);
        let beside_stale = |other| surviving_serial(vec![other, Ok(stale.clone())]);
        assert_eq!(beside_stale(Err(String::new())), Some(4));
        assert_eq!(beside_stale(Ok(brick(Some(5), false, false))), Some(4), "the good replica is down");
        assert_eq!(beside_stale(Ok(brick(None, false, true))), Some(4), "it has been replaced");
        assert_eq!(beside_stale(Ok(brick(Some(5), false, true))), None);
        let steady = Ok(brick(Some(4), false, true));
        assert_eq!(surviving_serial(vec![Err(String::new()), steady]), Some(5), "its cursor may lag");

        let triple = Layout { bricks: 3, set_size: 3, ..layout.clone() };
        let mut unhealed = stale.clone();
        unhealed.page.next.stored_serial = Some(9);
        let serials = triple.serials(&vec![Ok(unhealed), Ok(stale.clone()), Err(String::new())]);
        assert_eq!(serials, [9], "a pending heal is no restore");
        let has_fallen_back = |pages: Pages| {
            let is_majority = |_, bricks: &[bool]| bricks.iter().filter(|is_in| **is_in).count() >= 2;
            triple.remnants(&pages)[0].has_fallen_back(9, is_majority)
        };
        assert!(!has_fallen_back(vec![Ok(stale.clone()), Ok(stale.clone()), Err(String::new())]));
        assert!(has_fallen_back(vec![Ok(stale.clone()), Ok(brick(None, false, true)), Err(String::new())]));

        let healer = BrickPage { has_pending_heals: true, ..brick(Some(5), false, true) };
        assert_eq!(layout.unhealed(&vec![Ok(healer.clone()), Ok(stale.clone())]), [1]);
        assert_eq!(layout.unhealed(&vec![Ok(brick(Some(5), false, true)), Ok(stale.clone())]), [0; 0]);
        assert_eq!(layout.unhealed(&vec![Ok(healer), Ok(brick(Some(5), false, true))]), [0; 0]);
    }
}
