//! The bricks that a volume has before and between its changes of bricks.
//!
//! A [`Shape`] describes the volume at the end of a run. Bricks that leave before that are numbered after its own.

use super::shape::{Replication, Shape};
use crate::rng::Rng;

/// What the administrator does to the volume while applications use it.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum BrickChange {
    /// `volume set`: a new volfile with the same bricks.
    Options,
    /// `add-brick replica N`, from this number of replicas.
    AddReplicas(usize),
    /// `remove-brick replica N` of this many bricks at the front of each set.
    RemoveReplicas(usize),
    /// `replace-brick` of this many bricks of the first subvolume, one after the other.
    Replace(usize),
    /// The same with `reset-brick` and an empty disk.
    Reset(usize),
    /// The `add-brick` or `remove-brick` of [`Shape::rebalance`].
    Subvolumes,
}

impl BrickChange {
    pub fn pick(shape: &Shape, rng: &mut Rng) -> Self {
        let replicas = shape.replicas();
        let mut changes = vec![Self::Options];
        if shape.rebalance.is_some() {
            return Self::Subvolumes;
        }
        if replicas > 1 {
            let count = rng.pick(&[1, 2, replicas]);
            changes.extend([Self::Replace(count), Self::Replace(count)]);
            // Two replicas have no quorum between `reset-brick start` and `commit`, which no pause spans.
            changes.extend((replicas > 2).then_some(Self::Reset(count)));
        }
        if shape.is_replicated() {
            changes.extend([Self::AddReplicas(1), Self::AddReplicas(1), Self::AddReplicas(replicas - 1)]);
        }
        if !shape.is_dispersed() && replicas < 3 {
            changes.extend([Self::RemoveReplicas(1), Self::RemoveReplicas(3 - replicas)]);
        }
        rng.pick(&changes)
    }
}

/// A brick in a volfile.
#[derive(Clone, Copy, Eq, PartialEq)]
pub struct Member {
    pub brick: usize,
    /// The number in its `brick-id`, which its replacement inherits.
    pub id: usize,
}

impl Shape {
    /// The number of commands that the change of bricks consists of.
    pub const fn commands(&self) -> usize {
        match self.change {
            None => 0,
            Some(BrickChange::Replace(count) | BrickChange::Reset(count)) => count,
            Some(_) => 1,
        }
    }

    /// The number of bricks, including those that leave.
    pub const fn servers(&self) -> usize {
        self.bricks()
            + match self.change {
                Some(BrickChange::RemoveReplicas(count)) => count * self.subvolumes,
                Some(BrickChange::Replace(count)) => count,
                _ => 0,
            }
    }

    /// The bricks of a subvolume after `done` commands.
    pub fn members(&self, subvolume: usize, done: usize) -> Vec<Member> {
        let own = |brick| Member { brick, id: brick };
        let mut members: Vec<Member> = self.bricks_of(subvolume).map(own).collect();
        match self.change.filter(|_| done < self.commands()) {
            Some(BrickChange::AddReplicas(before)) => members.truncate(before),
            Some(BrickChange::RemoveReplicas(count)) => {
                let first = self.bricks() + subvolume * count;
                members.splice(..0, (first..first + count).map(own));
            }
            Some(BrickChange::Replace(count)) if subvolume == 0 => {
                (done..count).for_each(|at| members[at].brick = self.bricks() + at);
            }
            _ => {}
        }
        members
    }

    pub fn is_arbiter(&self, brick: usize) -> bool {
        // On an arbiter volume, a brick that leaves is being replaced.
        self.replication == Replication::Arbiter && brick % 3 == 2 && brick < self.servers()
    }

    /// The options that set the quorum of a replica set that has `count` bricks at the moment.
    pub const fn quorum_options(&self, count: usize) -> &'static str {
        match self.replication {
            Replication::TwoFixed if count == 2 => "fixed\n option quorum-count 2",
            Replication::Arbiter if count == 3 => "auto\n option arbiter-count 1",
            _ => "auto",
        }
    }
}
