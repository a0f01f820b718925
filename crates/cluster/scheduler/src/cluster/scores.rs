//! A resource's scores for the nodes, and the causes of their changes.

use cluster_model::{OperationRecord, Score};

use super::{Cluster, Detail, NodeId, ResourceId};

/// One entry for each node. It is `None` where an opt-in cluster has no location for the resource.
#[derive(Clone)]
pub struct Scores(Vec<Option<Score>>);

#[derive(Clone, Copy)]
pub struct Note<'a> {
    pub node: NodeId,
    pub score: Score,
    pub is_for_promotion: bool,
    pub cause: Cause<'a>,
}

#[derive(Clone, Copy)]
pub enum Cause<'a> {
    Location(&'a str),
    Stickiness,
    Health,
    ExclusiveDiscovery,
    /// The index of a colocation in which it is the dependent.
    Primary(usize),
    /// The index of a colocation in which it is the primary.
    Dependent(usize),
    /// It is ordered after this clone, and interleaved with it.
    NoPartner(ResourceId),
    Failure(&'a OperationRecord),
    /// The primitive that has reached its `migration-threshold`, and its fail count.
    Threshold(ResourceId, Score),
    /// The node that it is locked to.
    ShutdownLock(NodeId),
    MultipleActive,
    Unmanaged,
    Orphan,
    /// `target-role`, or `on-fail=stop`.
    Stopped,
    Capacity,
    NodeState,
    CloneMax,
    CloneNodeMax,
    /// The clone as a whole may not run there.
    Clone,
    PromotionScore,
}

impl Scores {
    pub fn new(node_count: usize, score: Option<Score>) -> Self {
        Self(vec![score; node_count])
    }

    pub fn get(&self, node: NodeId) -> Option<Score> {
        self.0[node.0]
    }

    pub fn set(&mut self, node: NodeId, score: Score) {
        self.0[node.0] = Some(score);
    }

    /// Also allows the node.
    pub fn add(&mut self, node: NodeId, score: Score) {
        self.set(node, self.get(node).unwrap_or_default() + score);
    }

    pub fn permits(&self, node: NodeId) -> bool {
        self.get(node).is_some_and(|score| score >= Score::ZERO)
    }

    pub fn iter(&self) -> impl Iterator<Item = (NodeId, Score)> {
        self.0.iter().enumerate().filter_map(|(index, score)| Some((NodeId(index), (*score)?)))
    }
}

/// What must be added to `old` to get `new`.
pub fn difference(old: Score, new: Score) -> Score {
    if new.is_infinite() { new } else { new + -old }
}

impl<'a> Cluster<'a> {
    pub fn note(&mut self, resource: ResourceId, note: Note<'a>) {
        if note.score < Score::ZERO || self.detail == Detail::AllScores && note.score > Score::ZERO {
            self[resource].assignment.notes.push(note);
        }
    }

    /// Adds to the score of this resource alone.
    pub fn add_own_score(&mut self, resource: ResourceId, node: NodeId, score: Score, cause: Cause<'a>) {
        let is_banned = self[resource].assignment.scores.get(node) == Some(Score::MINUS_INFINITY);
        self[resource].assignment.scores.add(node, score);
        if !is_banned || self.detail == Detail::AllScores {
            self.note(resource, Note { node, score, is_for_promotion: false, cause });
        }
    }

    /// Adds to the score of the resource and of everything in it.
    pub fn add_score(&mut self, resource: ResourceId, node: NodeId, score: Score, cause: Cause<'a>) {
        self.add_own_score(resource, node, score, cause);
        for index in 0..self[resource].children.len() {
            self.add_score(self[resource].children[index], node, score, cause);
        }
    }

    pub fn ban(&mut self, resource: ResourceId, node: NodeId, cause: Cause<'a>) {
        self.add_score(resource, node, Score::MINUS_INFINITY, cause);
    }

    pub fn ban_everywhere(&mut self, resource: ResourceId, cause: Cause<'a>) {
        for node in self.node_ids() {
            self.ban(resource, node, cause);
        }
    }

    /// Replaces the resource's scores, and notes the differences.
    pub fn replace_scores(&mut self, resource: ResourceId, scores: Scores, cause: Cause<'a>) {
        for (node, new) in scores.iter() {
            let old = self[resource].assignment.scores.get(node).unwrap_or_default();
            if new != old {
                self.note(
                    resource,
                    Note { node, score: difference(old, new), is_for_promotion: false, cause },
                );
            }
        }
        self[resource].assignment.scores = scores;
    }

    pub fn has_usable_node(&self, scores: &Scores) -> bool {
        scores.iter().any(|(node, score)| score >= Score::ZERO && self[node].is_available())
    }
}
