//! Heals a model of every state in which two or three bricks can have one inode under up to three names, and checks
//! the promises of [`crate::name_decision`].

use gluster_format::iatt::Iatt;

use super::super::vote::Voters;
use super::*;
use crate::quorum::Quorum;

const INODE: Gfid = [9; 16];

/// A name in a directory of its own.
#[derive(Clone, Copy, Debug)]
struct Name {
    holders: BrickSet,
    /// The bricks that have an older inode under the name.
    rivals: BrickSet,
    sources: BrickSet,
    has_tombstone: bool,
}

#[derive(Clone, Debug)]
struct Model {
    voters: Voters,
    kind: u32,
    names: Vec<Name>,
    parked: BrickSet,
}

fn subsets(of: BrickSet) -> impl Iterator<Item = BrickSet> {
    (0..1 << of.len())
        .map(move |mask| of.iter().enumerate().filter(|(at, _)| mask >> at & 1 == 1).map(|it| it.1).collect())
}

impl Model {
    fn copy(&self, gfid: Gfid, ctime: usize) -> Result<BrickCopy, Errno> {
        let attributes = Iatt { gfid, mode: self.kind, nlink: 1, ctime: ctime as i64, ..Iatt::default() };
        Ok(BrickCopy { attributes, ..BrickCopy::default() })
    }

    fn linked(&self) -> BrickSet {
        self.names.iter().fold(self.parked, |all, name| all.union(name.holders))
    }

    fn vote(&self, at: usize) -> Vote {
        let name = self.names[at];
        let all = self.voters.all;
        let lookup = |brick| match (name.holders.contains(brick), name.rivals.contains(brick)) {
            (true, _) => self.copy(INODE, 1 + at),
            (_, true) => self.copy([1 + at as u8; 16], 0),
            _ => Err(Errno::NOENT),
        };
        Vote {
            voters: self.voters,
            entry: ([at as u8; 16], Vec::new()),
            parent: vec![BrickCopy::default(); all.len()],
            sources: name.sources,
            lookups: all.iter().map(lookup).collect(),
            tombstones: if name.has_tombstone { all.difference(name.holders) } else { BrickSet::NONE },
        }
    }

    fn plan(&self, at: usize, may_defer: bool) -> crate::name_decision::Plan {
        let others =
            (0..self.names.len()).filter(|other| *other != at && !self.names[*other].holders.is_empty());
        let copy =
            |brick| if self.linked().contains(brick) { self.copy(INODE, 0) } else { Err(Errno::NOENT) };
        let inode = || InodeEvidence {
            gfid: INODE,
            kind: self.kind,
            copies: self.voters.all.iter().map(copy).collect(),
            parked: self.parked,
            names: others.map(|other| self.vote(other)).collect(),
            is_untraced: false,
        };
        let inodes = Vec::from_iter((!self.names[at].holders.is_empty()).then(inode));
        let evidence = Evidence { vote: self.vote(at), inodes };
        let incumbent = evidence.claims().unwrap().first().map(|(_, copy)| copy.attributes.gfid);
        evidence.dispute(incumbent).decide(may_defer).unwrap()
    }

    fn heal(&mut self, at: usize, locked: &[usize]) {
        let mut plan = self.plan(at, true);
        if !plan.first.is_empty() {
            for other in plan.first.iter().map(|(directory, _)| usize::from(directory[0])) {
                assert!(!locked.contains(&other), "two names yield to each other: {self:?}");
                self.heal(other, &[locked, &[at]].concat());
            }
            plan = self.plan(at, false);
        }
        let all = self.voters.all;
        let is_kept = plan.winner == Some(INODE);
        if is_kept {
            self.parked = BrickSet::NONE;
            if self.kind == DIRECTORY {
                self.names.iter_mut().for_each(|it| it.holders = BrickSet::NONE);
            }
        } else if self.kind == DIRECTORY || !plan.discarded.contains(&INODE) {
            self.parked = self.parked.union(self.names[at].holders);
        }
        self.names[at].holders = if is_kept { all } else { BrickSet::NONE };
        self.names[at].rivals = if plan.winner.is_some() && !is_kept { all } else { BrickSet::NONE };
    }

    /// Whether an acknowledged operation may have taken the name from the inode.
    fn is_outdated(&self, name: &Name) -> bool {
        name.holders.intersection(name.sources).is_empty() && !self.voters.is_majority(name.holders)
    }

    /// Heals the names, starting with `first`, and checks the outcome.
    fn check(&self, first: usize) {
        let mut healed = self.clone();
        (first..self.names.len()).chain(0..first).for_each(|at| healed.heal(at, &[]));
        let kept = healed.names.iter().filter(|name| !name.holders.is_empty()).count();
        let promise =
            |holds: bool, what: &str| assert!(holds, "{what}: {self:?} from {first} gives {healed:?}");

        promise(self.kind != DIRECTORY || kept <= 1, "a directory has one name");
        for (before, after) in self.names.iter().zip(&healed.names) {
            promise(!before.has_tombstone || after.holders.is_empty(), "a removed name stays removed");
        }
        if self.names.len() == 1 && self.parked.is_empty() && self.is_outdated(&self.names[0]) {
            promise(kept == 0, "a removed inode, such as a truncated shard, does not return");
        }
        let lacking = self.voters.all.difference(self.linked());
        let witnesses = self.names.iter().fold(lacking, |bricks, name| bricks.intersection(name.sources));
        let is_torn = self.names.len() + usize::from(!self.parked.is_empty()) > 1;
        if is_torn && witnesses.is_empty() {
            promise(kept > 0 || healed.parked.len() > 1, "an inode has a name or is reported");
            let has_free_name = self.names.iter().any(|name| name.rivals.is_empty() && !name.has_tombstone);
            promise(kept > 0 || !has_free_name, "an inode gets a name that is free");
        }
    }
}

/// Checks each state that has `model`'s names, and further ones on the `remaining` bricks. Returns their number.
fn check_all(model: &mut Model, remaining: BrickSet, names_max: usize) -> usize {
    let all = model.voters.all;
    let mut count = 0;
    if !model.names.is_empty() {
        for parked in subsets(remaining) {
            let state = Model { parked, ..model.clone() };
            (0..state.names.len()).for_each(|first| state.check(first));
            count += 1;
        }
    }
    // With three names the order of the bricks adds nothing, because the sources are arbitrary.
    let is_ordered = |holders: BrickSet, names: &[Name]| {
        names.len() < 2 || names[0].holders == BrickSet::one(0) && holders == BrickSet::one(2)
    };
    for holders in subsets(remaining).filter(|it| !it.is_empty()) {
        if model.names.len() == names_max || !is_ordered(holders, &model.names) {
            continue;
        }
        let others = all.difference(holders);
        for sources in subsets(all).filter(|it| !it.is_empty()) {
            let free = Name { holders, rivals: BrickSet::NONE, sources, has_tombstone: false };
            let taken = (!others.is_empty()).then_some(Name { rivals: others, ..free });
            let was_removed = model.is_outdated(&free) && model.voters.has_quorum(others);
            for name in [Some(free), taken, was_removed.then_some(Name { has_tombstone: true, ..free })]
                .into_iter()
                .flatten()
            {
                model.names.push(name);
                count += check_all(model, remaining.difference(holders), names_max);
                model.names.pop();
            }
        }
    }
    count
}

fn check_set(bricks: usize, data_bricks: usize, quorum: Quorum, kind: u32, names_max: usize) -> usize {
    let all = BrickSet::first(bricks);
    let data_bricks = BrickSet::first(data_bricks);
    let voters = Voters { all, data_bricks, absent: BrickSet::NONE, quorum };
    check_all(&mut Model { voters, kind, names: Vec::new(), parked: BrickSet::NONE }, all, names_max)
}

#[test]
fn two_bricks_keep_the_promises() {
    for quorum in [Quorum::Auto, Quorum::Fixed(2), Quorum::None] {
        assert!([FILE, DIRECTORY].into_iter().all(|kind| check_set(2, 2, quorum, kind, 2) > 90));
    }
}

#[test]
fn three_replicas_keep_the_promises_for_a_file() {
    assert!(check_set(3, 3, Quorum::Auto, FILE, 3) > 10_000);
}

#[test]
fn three_replicas_keep_the_promises_for_a_directory() {
    assert!(check_set(3, 3, Quorum::Auto, DIRECTORY, 3) > 10_000);
}

#[test]
fn two_replicas_and_an_arbiter_keep_the_promises() {
    assert!(check_set(3, 2, Quorum::Auto, FILE, 3) > 10_000);
}
