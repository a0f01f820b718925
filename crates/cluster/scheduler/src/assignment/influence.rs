//! How the preferences of colocated resources flow into a resource's scores.
//!
//! Each resource along a chain of colocations adds its own scores, scaled by the score of the colocation that
//! leads to it. A resource whose scores would leave no node is skipped, with everything behind it.

use std::collections::HashSet;

use cluster_model::Score;

use super::Assigner;
use crate::cluster::{Colocation, NodeId, ResourceId, Scores};

/// The number of paths through a web of colocations grows exponentially. When one run of the scheduler has
/// followed this many colocations, only direct ones still have influence.
pub const MAX_STEPS: usize = 1_000_000;
/// The same limit for a single colocation.
const MAX_STEPS_EACH: usize = 4_000;

#[derive(Clone, Copy, Default)]
pub struct Influence {
    /// The first resource counts even if it leaves no node.
    pub is_binding: bool,
    /// A node that is usable stays usable, with a score of at most 1.
    pub spares_nodes: bool,
    /// The chain leads to primaries rather than to dependents.
    pub follows_primaries: bool,
    /// The chain ends where it meets this resource.
    pub excluded: Option<ResourceId>,
}

/// A resource whose scores are to be added.
#[derive(Clone, Copy)]
struct Source {
    resource: ResourceId,
    /// The colocation that leads to it.
    link: usize,
    factor: f32,
}

enum Step {
    Enter { source: Source, is_binding: bool },
    Leave(ResourceId),
}

impl<'a> Assigner<'_, 'a> {
    /// Without `influence`, a dependent cannot move a primary that is already active.
    pub(super) fn has_influence(&self, link: usize, primary: ResourceId) -> bool {
        self.colocations[link].has_influence || !self[primary].is_active()
    }

    /// `scores` with the preferences of `source`, which is one side of the colocation `link`.
    pub(super) fn influenced(
        &mut self,
        scores: Scores,
        source: ResourceId,
        link: usize,
        how: Influence,
    ) -> Scores {
        let source = Source { resource: source, link, factor: weight(self.colocations[link].score) };
        let first = Step::Enter { source, is_binding: how.is_binding };
        self.walk(scores, vec![first], how.excluded.into_iter().collect(), how)
    }

    /// The resource's own scores with those of its primaries.
    pub(super) fn scores_with_primaries(&mut self, resource: ResourceId) -> Scores {
        let how = Influence { follows_primaries: true, ..Influence::default() };
        let last = self[resource].children.last().copied().filter(|_| self[resource].is_group());
        let origin = last.unwrap_or(resource);
        let mut steps = Vec::new();
        if self.has_usable_node(&self[origin].assignment.scores) {
            self.push_neighbours(&mut steps, origin, 1.0, how);
        }
        self.walk(self[origin].assignment.scores.clone(), steps, vec![resource, origin], how)
    }

    fn walk(
        &mut self,
        mut scores: Scores,
        mut steps: Vec<Step>,
        path: Vec<ResourceId>,
        how: Influence,
    ) -> Scores {
        let mut is_on_path: HashSet<ResourceId> = path.into_iter().collect();
        // Nodes that `spares_nodes` has rescued. They take no further scores until the rescuing branch ends.
        let mut spared: Vec<NodeId> = Vec::new();
        let mut budget = MAX_STEPS_EACH.min(self.influence_steps);
        while let Some(step) = steps.pop() {
            let (source, is_binding) = match step {
                Step::Enter { source, .. } if is_on_path.contains(&source.resource) => continue,
                Step::Enter { source, is_binding } => (source, is_binding),
                Step::Leave(resource) => {
                    is_on_path.remove(&resource);
                    spared.clear();
                    continue;
                }
            };
            let resource = source.resource;
            // A group speaks through its first member, on which all others depend.
            let member = self[resource].children.first().copied().filter(|_| self[resource].is_group());
            if member.is_none() {
                let (merged, newly_spared) = self.merge(&scores, &spared, source, how);
                let is_usable = |(node, score): (NodeId, Score)| {
                    score >= Score::ZERO && self[node].is_available() && !newly_spared.contains(&node)
                };
                let leaves_a_node = merged.iter().any(is_usable);
                if leaves_a_node || is_binding {
                    scores = merged;
                    spared = if leaves_a_node { newly_spared } else { Vec::new() };
                }
                if !leaves_a_node {
                    continue;
                }
            }
            is_on_path.insert(resource);
            steps.push(Step::Leave(resource));
            if let Some(member) = member {
                steps.push(Step::Enter { source: Source { resource: member, ..source }, is_binding });
            } else if budget > 0 {
                let before = steps.len();
                self.push_neighbours(&mut steps, resource, source.factor, how);
                budget = budget.saturating_sub(steps.len() - before);
                self.influence_steps = self.influence_steps.saturating_sub(steps.len() - before);
            }
        }
        scores
    }

    fn push_neighbours(&self, steps: &mut Vec<Step>, resource: ResourceId, factor: f32, how: Influence) {
        let links: &[usize] = if how.follows_primaries {
            &self[resource].preferences.primaries
        } else {
            &self[resource].preferences.dependents
        };
        for &link in links.iter().rev() {
            let Colocation { dependent, primary, score, .. } = self.colocations[link];
            if how.follows_primaries || self.has_influence(link, primary) {
                let resource = if how.follows_primaries { primary } else { dependent };
                let source = Source { resource, link, factor: factor * weight(score) };
                steps.push(Step::Enter { source, is_binding: false });
            }
        }
    }

    fn merge(
        &self,
        scores: &Scores,
        spared: &[NodeId],
        source: Source,
        how: Influence,
    ) -> (Scores, Vec<NodeId>) {
        let Source { link, factor, .. } = source;
        let mut merged = scores.clone();
        let mut spared = spared.to_vec();
        for (node, own) in scores.iter() {
            let theirs = self.best_score_near(source, node);
            if factor < 0.0 && theirs < Score::ZERO && !self.makes_way(link, theirs) || spared.contains(&node)
            {
                continue;
            }
            let sum = own + scale(theirs, factor);
            if !how.spares_nodes || sum >= Score::ZERO || own < Score::ZERO {
                merged.set(node, sum);
            } else if own > Score::ZERO {
                merged.set(node, Score::new(1));
                spared.push(node);
            }
        }
        (merged, spared)
    }

    /// That an anti-colocated dependent avoids a node is a reason for the primary to go there only if the dependent
    /// has a single node left, and if its aversion outweighs the primary's stickiness.
    fn makes_way(&self, link: usize, aversion: Score) -> bool {
        let Colocation { dependent, primary, .. } = self.colocations[link];
        self[primary].options.stickiness.unwrap_or_default() < -aversion
            && self.has_influence(link, primary)
            && self[dependent].assignment.scores.iter().filter(|&(_, score)| score >= Score::ZERO).count()
                == 1
    }

    fn best_score_near(&self, Source { resource, link, .. }: Source, node: NodeId) -> Score {
        let Colocation { id, dependent, attribute, .. } = self.colocations[link];
        // Only a group's first member has the group's locations, but they bind a later one that a constraint names.
        let group = self[resource].parent.filter(|&parent| {
            id.is_some()
                && resource == dependent
                && self[parent].is_group()
                && self[parent].children[0] != resource
        });
        let score = |node: NodeId| {
            let of_group =
                group.and_then(|group| self[group].assignment.scores.get(node)).unwrap_or_default();
            self[resource]
                .assignment
                .scores
                .get(node)
                .filter(|_| self[node].is_available())
                .map(|own| own + of_group)
        };
        let best = match attribute {
            None => score(node),
            Some(_) => self
                .node_ids()
                .filter(|&other| self.are_alike(attribute, node, other))
                .filter_map(score)
                .max(),
        };
        best.unwrap_or(Score::MINUS_INFINITY)
    }
}

fn weight(score: Score) -> f32 {
    score.value() as f32 / Score::INFINITY.value() as f32
}

/// A preference never vanishes by rounding. As in Pacemaker, what is left of it has the sign of the colocation.
fn scale(score: Score, factor: f32) -> Score {
    let exact = factor * score.value() as f32;
    Score::new(if exact != 0.0 && exact.abs() < 0.5 { factor.signum() } else { exact.round() } as i64)
}
