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

enum Step<'a> {
    Enter { resource: ResourceId, attribute: Option<&'a str>, factor: f32, is_binding: bool },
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
        let colocation: Colocation<'a> = self.colocations[link];
        let first: Step<'a> = Step::Enter {
            resource: source,
            attribute: colocation.attribute,
            factor: weight(colocation.score),
            is_binding: how.is_binding,
        };
        self.walk(scores, vec![first], how.excluded.into_iter().collect(), how)
    }

    /// The resource's own scores with those of its primaries.
    pub(super) fn scores_with_primaries(&mut self, resource: ResourceId) -> Scores {
        let how: Influence = Influence { follows_primaries: true, ..Influence::default() };
        let last: Option<ResourceId> =
            self[resource].children.last().copied().filter(|_| self[resource].is_group());
        let mut scores: Scores = self[last.unwrap_or(resource)].scores.clone();
        for origin in last.into_iter().chain([resource]) {
            if self.has_usable_node(&scores) {
                let mut steps: Vec<Step<'a>> = Vec::new();
                self.push_neighbours(&mut steps, origin, 1.0, how);
                scores = self.walk(scores, steps, vec![resource, origin], how);
            }
        }
        scores
    }

    fn walk(
        &mut self,
        mut scores: Scores,
        mut steps: Vec<Step<'a>>,
        path: Vec<ResourceId>,
        how: Influence,
    ) -> Scores {
        let mut is_on_path: HashSet<ResourceId> = path.into_iter().collect();
        // Nodes that `spares_nodes` has rescued. They take no further scores until the rescuing branch ends.
        let mut spared: Vec<NodeId> = Vec::new();
        let mut budget: usize = MAX_STEPS_EACH.min(self.influence_steps);
        while let Some(step) = steps.pop() {
            let (resource, attribute, factor, is_binding) = match step {
                Step::Enter { resource, .. } if is_on_path.contains(&resource) => continue,
                Step::Enter { resource, attribute, factor, is_binding } => {
                    (resource, attribute, factor, is_binding)
                }
                Step::Leave(resource) => {
                    is_on_path.remove(&resource);
                    spared.clear();
                    continue;
                }
            };
            // A group speaks through its first member, on which all others depend.
            let member: Option<ResourceId> =
                self[resource].children.first().copied().filter(|_| self[resource].is_group());
            if member.is_none() {
                let (merged, newly_spared) = self.merge(&scores, &spared, resource, attribute, factor, how);
                let is_usable = |(node, score): (NodeId, Score)| {
                    score >= Score::ZERO && self[node].is_available() && !newly_spared.contains(&node)
                };
                let leaves_a_node: bool = merged.iter().any(is_usable);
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
            if budget > 0 {
                let before: usize = steps.len();
                let last: Option<&ResourceId> =
                    self[resource].children.last().filter(|_| member.is_some() && !how.follows_primaries);
                self.push_neighbours(&mut steps, *last.unwrap_or(&resource), factor.signum(), how);
                budget = budget.saturating_sub(steps.len() - before);
                self.influence_steps = self.influence_steps.saturating_sub(steps.len() - before);
            }
            steps.extend(member.map(|resource| Step::Enter { resource, attribute, factor, is_binding }));
        }
        scores
    }

    fn push_neighbours(&self, steps: &mut Vec<Step<'a>>, resource: ResourceId, sign: f32, how: Influence) {
        let links: &[usize] =
            if how.follows_primaries { &self[resource].primaries } else { &self[resource].dependents };
        for &link in links.iter().rev() {
            let colocation: &Colocation<'a> = &self.colocations[link];
            if how.follows_primaries || self.has_influence(link, colocation.primary) {
                steps.push(Step::Enter {
                    resource: if how.follows_primaries { colocation.primary } else { colocation.dependent },
                    attribute: colocation.attribute,
                    factor: sign * weight(colocation.score),
                    is_binding: false,
                });
            }
        }
    }

    fn merge(
        &self,
        scores: &Scores,
        spared: &[NodeId],
        source: ResourceId,
        attribute: Option<&str>,
        factor: f32,
        how: Influence,
    ) -> (Scores, Vec<NodeId>) {
        let mut merged: Scores = scores.clone();
        let mut spared: Vec<NodeId> = spared.to_vec();
        for (node, own) in scores.iter() {
            let theirs: Score = self.best_score_near(source, attribute, node);
            // That an anti-colocated resource cannot run on a node is no reason to go there.
            if factor < 0.0 && theirs < Score::ZERO || spared.contains(&node) {
                continue;
            }
            let sum: Score = own + scale(theirs, factor);
            if !how.spares_nodes || sum >= Score::ZERO || own < Score::ZERO {
                merged.set(node, sum);
            } else if own > Score::ZERO {
                merged.set(node, Score::new(1));
                spared.push(node);
            }
        }
        (merged, spared)
    }

    fn best_score_near(&self, resource: ResourceId, attribute: Option<&str>, node: NodeId) -> Score {
        let scores: &Scores = &self[resource].scores;
        let best: Option<Score> = match attribute {
            None => scores.get(node).filter(|_| self[node].is_available()),
            Some(_) => (scores.iter())
                .filter(|&(other, _)| self[other].is_available() && self.are_alike(attribute, node, other))
                .map(|(_, score)| score)
                .max(),
        };
        best.unwrap_or(Score::MINUS_INFINITY)
    }
}

fn weight(score: Score) -> f32 {
    score.value() as f32 / Score::INFINITY.value() as f32
}

/// A preference never vanishes by rounding.
fn scale(score: Score, factor: f32) -> Score {
    let exact: f32 = factor * score.value() as f32;
    Score::new(if exact != 0.0 && exact.abs() < 1.0 { exact.signum() } else { exact.round() } as i64)
}
