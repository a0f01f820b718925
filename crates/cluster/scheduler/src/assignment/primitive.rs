//! Chooses a primitive's node.

use std::cmp::Ordering;

use cluster_model::{NoQuorumPolicy, PlacementStrategy, Role, Score};

use super::Assigner;
use super::influence::Influence;
use super::utilization::compare_capacities;
use crate::cluster::{Cause, Cluster, Colocation, NodeId, ResourceId, Scores, Stage};

impl<'a> Assigner<'_, 'a> {
    pub(super) fn assign_primitive(
        &mut self,
        resource: ResourceId,
        preferred: Option<NodeId>,
    ) -> Option<NodeId> {
        // As many mandatory colocations as possible are met before any optional one counts.
        for is_mandatory in [true, false] {
            let of_kind = |links: &[usize]| -> Vec<usize> {
                let links = links.iter().copied();
                links.filter(|&link| self.colocations[link].score.is_infinite() == is_mandatory).collect()
            };
            let primaries = of_kind(&self[resource].preferences.primaries);
            let dependents = of_kind(&self[resource].preferences.dependents);
            primaries.into_iter().for_each(|link| self.follow_primary(resource, link));
            dependents.into_iter().for_each(|link| self.heed_dependent(resource, link));
        }
        let role = self[resource].state.role;
        if self[resource].assignment.next_role == Some(Role::Stopped) {
            self.ban_everywhere(resource, Cause::Stopped);
        } else if self[resource].assignment.next_role > Some(role)
            && self.quorum_policy() == NoQuorumPolicy::Freeze
        {
            self[resource].assignment.next_role = Some(role);
        }
        if self.lacks_fence_device() {
            self[resource].state.is_managed = false;
        }
        if !self[resource].state.is_managed {
            self[resource].assignment.next_role = Some(role);
            self.settle(resource, self.current_node(resource));
        } else if self.configuration.options.stops_all_resources {
            self.settle(resource, None);
        } else if !self.is_placed(resource) {
            let roomiest = self.ban_full_nodes(resource);
            self.settle(resource, self.best_node(resource, preferred.or(roomiest)));
        }
        self[resource].assignment.node
    }

    fn follow_primary(&mut self, resource: ResourceId, link: usize) {
        let colocation = self.colocations[link];
        let is_advisory = colocation.dependent_role == Some(Role::Promoted)
            || colocation.score < Score::ZERO && !colocation.score.is_infinite();
        let saved = is_advisory
            .then(|| (self[resource].assignment.scores.clone(), self[resource].assignment.notes.len()));
        self.assign_primary(colocation.primary);
        self.follow(resource, colocation.primary, link);
        if let Some((scores, note_count)) = saved
            && !self.has_usable_node(&self[resource].assignment.scores)
        {
            self[resource].assignment.scores = scores;
            self[resource].assignment.notes.truncate(note_count);
        }
    }

    fn heed_dependent(&mut self, resource: ResourceId, link: usize) {
        let Colocation { dependent, primary, .. } = self.colocations[link];
        if self.has_influence(link, primary) {
            let scores = self.influenced(
                self[resource].assignment.scores.clone(),
                dependent,
                link,
                Influence::default(),
            );
            self.replace_scores(resource, scores, Cause::Dependent(link));
        }
    }

    fn best_node(&self, resource: ResourceId, preferred: Option<NodeId>) -> Option<NodeId> {
        let scores = &self[resource].assignment.scores;
        let current = self.current_node(resource);
        let usable = self.node_ids().filter(|&node| scores.permits(node) && self[node].is_available());
        let best = usable.min_by(|&one, &other| self.compare_nodes(scores, one, other, current))?;
        let is_as_good = |&node: &NodeId| self[node].is_available() && scores.get(node) == scores.get(best);
        // The instances of a unique clone that could stay have been kept already; the others are to spread out.
        let is_unique_instance =
            self[resource].is_unique && self[resource].parent.is_some_and(|parent| self[parent].is_clone());
        let stays = !is_unique_instance && scores.get(best) > Some(Score::ZERO);
        preferred.filter(is_as_good).or(current.filter(|_| stays).filter(is_as_good)).or(Some(best))
    }

    /// Makes the assignment. Without a node, the primitive is to be stopped.
    pub(super) fn settle(&mut self, primitive: ResourceId, node: Option<NodeId>) {
        self.release(primitive);
        self[primitive].assignment.stage = Stage::Assigned;
        self[primitive].assignment.node = node;
        match node {
            Some(node) => {
                self[node].assigned_count += 1;
                self.change_capacity(primitive, node, -1);
            }
            None => self[primitive].assignment.next_role = Some(Role::Stopped),
        }
    }

    pub(super) fn release(&mut self, primitive: ResourceId) {
        if let Some(node) = self[primitive].assignment.node.take() {
            self[node].assigned_count -= 1;
            self.change_capacity(primitive, node, 1);
        }
    }
}

impl Cluster<'_> {
    /// The better node is the lesser. Ties of the score go by `placement-strategy`, and at last by name.
    pub fn compare_nodes(
        &self,
        scores: &Scores,
        one: NodeId,
        other: NodeId,
        current: Option<NodeId>,
    ) -> Ordering {
        let score = |node: NodeId| {
            scores.get(node).filter(|_| self[node].is_available()).unwrap_or(Score::MINUS_INFINITY)
        };
        let load = |node: NodeId| (self[node].assigned_count, current != Some(node));
        let by_strategy = || match self.configuration.options.placement_strategy {
            PlacementStrategy::Minimal => Ordering::Equal,
            PlacementStrategy::Balanced => {
                compare_capacities(&self[one], &self[other]).then(load(one).cmp(&load(other)))
            }
            PlacementStrategy::Default | PlacementStrategy::Utilization => load(one).cmp(&load(other)),
        };
        score(other)
            .cmp(&score(one))
            .then_with(by_strategy)
            .then_with(|| self[one].name.cmp(self[other].name))
    }
}
