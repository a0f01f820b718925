//! Spreads a clone's instances over the nodes.
//!
//! Healthy instances first get the chance to stay where they are, up to an even share for each node. The others
//! then take the best nodes that still have room.

use std::cmp::Reverse;
use std::collections::HashMap;

use cluster_model::{CloneSet, Score};

use super::Assigner;
use super::influence::Influence;
use crate::cluster::{Cause, NodeId, ResourceId, Scores, Stage};

/// An instance's claim to be assigned early. The lesser value goes first.
#[derive(Default, Eq, Ord, PartialEq, PartialOrd)]
pub struct Rank {
    is_multiply_active: bool,
    is_on_banned_node: bool,
    priority: Reverse<Score>,
    is_inactive: bool,
    is_on_unavailable_node: bool,
    is_clone_banned: bool,
    is_failed: bool,
    colocation_score: Reverse<Score>,
    number: Option<usize>,
}

/// The state of one clone's distribution.
struct Spread {
    clone: ResourceId,
    node_max: usize,
    /// The instances on each node so far.
    counts: Vec<usize>,
}

impl<'a> Assigner<'_, 'a> {
    pub(super) fn assign_clone(&mut self, clone: ResourceId, set: &CloneSet) {
        if set.is_promotable {
            self.prefer_promotable_nodes(clone);
        }
        for link in self[clone].preferences.primaries.clone() {
            self.assign_primary(self.colocations[link].primary);
        }
        for link in self[clone].preferences.dependents.clone() {
            if self.has_influence(link, clone) {
                let how = Influence { spares_nodes: true, ..Influence::default() };
                let own = self[clone].assignment.scores.clone();
                let dependent = self.colocations[link].dependent;
                self[clone].assignment.scores = self.influenced(own, dependent, link, how);
            }
        }
        let mut instances = self[clone].children.clone();
        instances.sort_by_cached_key(|&instance| self.rank(instance, None));
        let parts = instances.iter().filter(|_| set.is_unique).flat_map(|&instance| self.family(instance));
        let own_scores: HashMap<ResourceId, Scores> =
            parts.map(|part| (part, self[part].assignment.scores.clone())).collect();
        self.distribute(clone, set, &instances);
        if self.configuration.options.keeps_instances {
            self.undo_shuffles(&instances, &own_scores);
        }
        // An optional colocation with the clone considers its instances in this order.
        self[clone].children = instances;
        if set.is_promotable {
            self.choose_roles(clone, set);
        }
    }

    /// The preferences of `excluded`, and of what lies behind it, do not count.
    pub(super) fn rank(&mut self, instance: ResourceId, excluded: Option<ResourceId>) -> Rank {
        let own = &self[instance];
        let current = self.current_node(instance);
        let kept = current.filter(|&node| own.assignment.scores.permits(node));
        let mut rank = Rank {
            is_multiply_active: own.state.running_on.len() > 1,
            is_on_banned_node: current != kept,
            priority: Reverse(own.preferences.priority),
            is_inactive: kept.is_none(),
            number: own.instance,
            ..Rank::default()
        };
        if let Some(node) = kept {
            rank.is_on_unavailable_node = !self[node].is_available();
            rank.is_clone_banned = self.root(instance).assignment.scores.get(node).is_none();
            rank.is_failed = self.any_in(instance, |part| part.state.is_failed);
            rank.colocation_score = Reverse(self.colocation_score(instance, node, excluded));
        }
        rank
    }

    /// How much the resources that are colocated with the clone like this node.
    fn colocation_score(
        &mut self,
        instance: ResourceId,
        node: NodeId,
        excluded: Option<ResourceId>,
    ) -> Score {
        let clone = self[instance].root;
        let mut scores = Scores::new(self.nodes.len(), None);
        let is_leaving = !self[node].is_online || self[node].is_shutting_down;
        scores.set(node, if is_leaving { Score::MINUS_INFINITY } else { Score::ZERO });
        let how = Influence { is_binding: true, excluded, ..Influence::default() };
        for link in self[clone].preferences.primaries.clone() {
            scores = self.influenced(scores, self.colocations[link].primary, link, how);
        }
        for link in self[clone].preferences.dependents.clone() {
            if self.has_influence(link, instance) {
                let dependent = self.colocations[link].dependent;
                scores = self.influenced(scores, dependent, link, Influence { spares_nodes: true, ..how });
            }
        }
        scores.get(node).unwrap_or_default()
    }

    fn distribute(&mut self, clone: ResourceId, set: &CloneSet, instances: &[ResourceId]) {
        let max = self.clone_max(clone);
        let available =
            self[clone].assignment.scores.iter().filter(|&(node, _)| self[node].is_available()).count();
        let share = max.checked_div(available).unwrap_or_default().max(1);
        let mut spread = Spread { clone, node_max: set.node_max, counts: vec![0; self.nodes.len()] };
        // A blocked instance cannot leave its node, so no other instance may take its place.
        let is_blocked =
            |&instance: &ResourceId| self.any_in(instance, |part| part.state.is_blocked && part.is_active());
        let blocked: Vec<(ResourceId, NodeId)> = (instances.iter().copied().filter(is_blocked))
            .filter_map(|instance| Some((instance, self.current_node(instance)?)))
            .collect();
        blocked.iter().for_each(|(_, node)| spread.counts[node.0] += 1);
        let mut placed = blocked.len();
        for &instance in instances {
            if let Some(node) = self.current_node(instance)
                && !blocked.contains(&(instance, node))
                && placed < max
                && !self[instance].state.is_failed
                && self[node].is_available()
                && spread.counts[node.0] < share
            {
                placed += usize::from(self.keep_instance(&mut spread, instance, node, max - placed));
            }
        }
        for (instance, node) in blocked {
            let reserved = spread.counts[node.0];
            spread.counts[node.0] -= 1;
            self.place_instance(&mut spread, instance, None);
            spread.counts[node.0] = reserved;
        }
        for &instance in instances {
            if self[instance].assignment.stage != Stage::Unassigned {
                continue;
            }
            if placed < max {
                placed += usize::from(self.place_instance(&mut spread, instance, None).is_some());
            } else {
                self.ban_everywhere(instance, Cause::CloneMax);
            }
        }
    }

    /// A healthy instance keeps its node if any instance gets that node. Anonymous instances are interchangeable.
    /// Unique ones have `own_scores` from before the distribution, and exchange their nodes only if those agree.
    fn undo_shuffles(&mut self, instances: &[ResourceId], own_scores: &HashMap<ResourceId, Scores>) {
        for &instance in instances {
            let [node] = self[instance].state.running_on[..] else { continue };
            let is_pinned = |one: ResourceId| {
                self[one].state.is_orphan
                    || self[one].state.running_on.iter().any(|&own| self.location(one) == Some(own))
                    || self.any_in(one, |part| !part.state.is_managed || part.state.is_failed)
            };
            let pairs = |heir: ResourceId| self.family(instance).into_iter().zip(self.family(heir));
            let costs_nothing = |(one, other): (ResourceId, ResourceId)| {
                let Some((own, others)) = own_scores.get(&one).zip(own_scores.get(&other)) else {
                    return true;
                };
                own.get(node) >= others.get(node)
                    && self.location(instance).is_none_or(|next| others.get(next) >= own.get(next))
            };
            let is_heir = |&heir: &ResourceId| {
                self.location(heir) == Some(node) && !is_pinned(heir) && pairs(heir).all(costs_nothing)
            };
            let Some(heir) = instances.iter().copied().find(is_heir).filter(|_| !is_pinned(instance)) else {
                continue;
            };
            for (one, other) in pairs(heir) {
                if let Ok([one, other]) = self.resources.get_disjoint_mut([one.0, other.0]) {
                    std::mem::swap(&mut one.assignment, &mut other.assignment);
                }
            }
        }
    }

    /// Leaves the instance on its node if any of the `unplaced` instances would get that node, and returns
    /// whether it has. Otherwise it stays unassigned, except for a group that its colocations drive away: as in
    /// Pacemaker that is stopped, and an inactive instance or the next transition replaces it.
    fn keep_instance(
        &mut self,
        spread: &mut Spread,
        instance: ResourceId,
        node: NodeId,
        unplaced: usize,
    ) -> bool {
        if !self[instance].assignment.scores.permits(node) {
            return false;
        }
        let save = |part: ResourceId| {
            (
                part,
                self[part].assignment.scores.clone(),
                self[part].assignment.notes.len(),
                self[part].assignment.next_role,
            )
        };
        let saved: Vec<_> = self.family(instance).into_iter().map(save).collect();
        // Each better node is reserved for another instance, until this node is the best that is left.
        let mut trial = Spread { counts: spread.counts.clone(), ..*spread };
        for _ in 0..unplaced {
            let chosen = self.place_instance(&mut trial, instance, Some(node));
            if chosen == Some(node) {
                spread.counts[node.0] += 1;
                return true;
            }
            if chosen.is_none() && self[instance].is_group() {
                return false;
            }
            for (part, scores, note_count, next_role) in &saved {
                self.release(*part);
                let part = &mut self[*part];
                part.assignment.stage = Stage::Unassigned;
                part.assignment.scores = scores.clone();
                part.assignment.next_role = *next_role;
                part.assignment.notes.truncate(*note_count);
            }
            if chosen.is_none() {
                return false;
            }
        }
        false
    }

    fn place_instance(
        &mut self,
        spread: &mut Spread,
        instance: ResourceId,
        preferred: Option<NodeId>,
    ) -> Option<NodeId> {
        self.ban_unsuitable_nodes(spread, instance);
        self.assign(instance, preferred).inspect(|node| spread.counts[node.0] += 1)
    }

    fn ban_unsuitable_nodes(&mut self, spread: &Spread, instance: ResourceId) {
        for node in self.node_ids() {
            let cause = match () {
                () if self[instance].assignment.scores.get(node).is_none() => continue,
                () if self[instance].state.is_orphan => Cause::CloneMax,
                () if !self[node].is_available() => Cause::NodeState,
                () if !self[spread.clone].assignment.scores.permits(node) => Cause::Clone,
                () if spread.counts[node.0] >= spread.node_max => Cause::CloneNodeMax,
                () => continue,
            };
            self.ban(instance, node, cause);
        }
    }
}
