//! Whether the replicas within reach can vouch for their sets.
//!
//! If the bricks that are out of reach form a quorum, as either half of `replica 2` does by default, they may have
//! acknowledged changes that the others know nothing of. The secondary then counts as complete only with evidence that
//! they have not.

use std::ops::Range;

use gluster_client::Health;

use crate::{Layout, Pages};

#[derive(Clone, Copy, Debug)]
struct Replica {
    position: usize,
    /// It runs, and its records have been read.
    is_followed: bool,
    /// Its heal index is unknown, or lists changes that another brick lacks.
    may_be_ahead: bool,
    /// It stores data, and has run ever since all other bricks were seen to have nothing that it lacks.
    is_current: bool,
}

/// What one round's pages say about the bricks of each set.
pub struct Replicas(Vec<Vec<Replica>>);

fn describe(layout: &Layout, pages: &Pages, set: Range<usize>, position: usize) -> Replica {
    let Ok(own) = &pages[position] else {
        return Replica { position, is_followed: false, may_be_ahead: true, is_current: false };
    };
    let others = || set.clone().filter(|other| *other != position).map(|other| &pages[other]);
    let is_blamed = others().flatten().any(|other| other.has_pending_heals);
    // With a backlog, the cursor is not yet in the segment from which a restart would show.
    let is_confirmed = others().all(Result::is_ok) && own.page.backlog_bytes == 0;
    Replica {
        position,
        is_followed: own.is_running,
        may_be_ahead: own.has_pending_heals,
        is_current: own.is_running
            && !layout.arbiters.contains(&position)
            && !is_blamed
            && (is_confirmed || own.page.next.is_current),
    }
}

/// `is_connected` and the argument of `is_quorum` have an element for each brick of the set.
fn missed_in(set: &[Replica], is_connected: &[bool], is_quorum: impl Fn(&[bool]) -> bool) -> Option<usize> {
    let bricks = || set.iter().zip(is_connected);
    // Without a quorum the session copies nothing, so it misses nothing.
    if !is_quorum(is_connected) || bricks().any(|(brick, is_connected)| brick.is_current && *is_connected) {
        return None;
    }
    let is_missed: Vec<bool> = bricks()
        .map(|(brick, is_connected)| brick.may_be_ahead && !(brick.is_followed && *is_connected))
        .collect();
    let first = is_missed.iter().position(|is_missed| *is_missed)?;
    is_quorum(&is_missed).then_some(set[first].position)
}

impl Replicas {
    pub fn new(layout: &Layout, pages: &Pages) -> Self {
        let of_set =
            |set: Range<usize>| set.clone().map(|at| describe(layout, pages, set.clone(), at)).collect();
        Self(layout.sets().map(of_set).collect())
    }

    /// One for each brick, in the volume's order.
    pub fn are_current(&self) -> impl Iterator<Item = bool> {
        self.0.iter().flatten().map(|brick| brick.is_current)
    }

    /// The position of a brick that is out of reach, and may have changes that all bricks within reach lack.
    pub fn missed(&self, primary: Health<'_>) -> Option<usize> {
        self.0.iter().enumerate().find_map(|(at, set)| {
            missed_in(set, &primary.responsive_bricks(at), |bricks| primary.could_serve(at, bricks))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{BrickPage, Cursor, Page};

    /// Each brick is `-` if its server is silent. Otherwise it has `r` if it runs, `c` if the session's client is connected,
    /// `h` with pending heals, and `k` if its cursor knows it to be current.
    fn replicas(bricks: &[&str]) -> Replicas {
        let page = |brick: &&str| {
            let mut next = Cursor::default();
            next.is_current = brick.contains('k');
            let page = Page {
                records: Vec::new(),
                next,
                backlog_bytes: 0,
                read_until_s: 0,
                has_journal: true,
                earlier_synced_s: None,
            };
            let read =
                BrickPage { page, is_running: brick.contains('r'), has_pending_heals: brick.contains('h') };
            if *brick == "-" { Err(String::new()) } else { Ok(read) }
        };
        let count = bricks.len();
        let layout =
            Layout { version: 0, bricks: count, set_size: count, arbiters: Vec::new(), data_bricks: None };
        Replicas::new(&layout, &bricks.iter().map(page).collect())
    }

    fn missed(bricks: &[&str], quorum: usize) -> Option<usize> {
        let is_connected: Vec<bool> = bricks.iter().map(|brick| brick.contains('c')).collect();
        let is_quorum = |bricks: &[bool]| bricks.iter().filter(|it| **it).count() >= quorum;
        missed_in(&replicas(bricks).0[0], &is_connected, is_quorum)
    }

    #[test]
    fn a_replica_vouches_for_an_absent_one_only_with_evidence() {
        assert_eq!(missed(&["rc", "-"], 1), Some(1));
        assert_eq!(missed(&["rck", "-"], 1), None, "it has run since it was seen to lack nothing");
        assert_eq!(missed(&["rch", ""], 1), None, "the disk of the stopped brick blames nobody");
        assert_eq!(missed(&["h", "rck"], 1), Some(0), "that disk outweighs the cursor");
        assert_eq!(missed(&["rc", "rch"], 1), None, "the client reads from the good brick");
        assert_eq!(missed(&["rc", "rh"], 1), Some(1), "the client has yet to reach the good brick");
    }

    #[test]
    fn bricks_that_are_no_quorum_have_no_changes_of_their_own() {
        assert_eq!(missed(&["rc", "rc", "-"], 2), None);
        assert_eq!(missed(&["rc", "rc", "-"], 1), Some(2));
        assert_eq!(missed(&["rc", "-", "-"], 2), None, "nothing is copied");
    }

    #[test]
    fn a_replica_becomes_current_only_beside_all_others() {
        let are_current = |bricks: &[&str]| Vec::from_iter(replicas(bricks).are_current());
        assert_eq!(are_current(&["r", "r"]), [true, true]);
        assert_eq!(are_current(&["rh", "rk"]), [true, false]);
        assert_eq!(are_current(&["r", "-"]), [false, false]);
        assert_eq!(are_current(&["rk", "k"]), [true, false]);
    }
}
