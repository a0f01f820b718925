//! Chooses the instances of a promotable clone that get promoted.
//!
//! An instance needs a promotion score from its agent or from a location. Colocations for the promoted role add to
//! that score. The best instances are promoted, up to `promoted-max`; in a tie, one that already is stays so.

use std::cmp::Reverse;

use cluster_model::{CloneSet, NoQuorumPolicy, Role, Score};

use super::Assigner;
use super::influence::Influence;
use crate::cluster::{Cause, Colocation, NodeId, Note, ResourceId, difference};

impl<'a> Assigner<'_, 'a> {
    /// Instances are drawn to the nodes on which they could be promoted.
    pub(super) fn prefer_promotable_nodes(&mut self, clone: ResourceId) {
        for instance in self[clone].children.clone() {
            for node in self.node_ids() {
                if self[instance].assignment.scores.get(node).is_some() && self[node].is_available() {
                    let score = self.agents_score(instance, node).unwrap_or_default();
                    if score > Score::ZERO {
                        self.add_own_score(instance, node, score, Cause::PromotionScore);
                    }
                    self[instance].preferences.priority = self[instance].preferences.priority.max(score);
                }
            }
        }
    }

    /// The sum of the node attributes `master-…` of the instance's primitives.
    fn agents_score(&self, resource: ResourceId, node: NodeId) -> Option<Score> {
        let own = &self[resource];
        if own.is_group() {
            return own
                .children
                .iter()
                .filter_map(|&member| self.agents_score(member, node))
                .reduce(|a, b| a + b);
        }
        // A score counts where the state is known. Before any probe, permanent scores count everywhere.
        let is_credible = || {
            own.state.known_on.contains(&node)
                || own.state.running_on.contains(&node)
                || own.state.known_on.is_empty() && !own.is_active()
                || !own.is_unique && self[node].stopped_promotables.contains(own.name)
        };
        if !own.assignment.scores.permits(node) || !is_credible() {
            return None;
        }
        let attribute = |id: &str| self[node].attribute(&["master-", id].concat());
        let value =
            attribute(own.state.history_id.unwrap_or(&own.id)).or_else(|| attribute(own.agent_id()))?;
        Some(self.parse_score(value))
    }

    pub(super) fn choose_roles(&mut self, clone: ResourceId, set: &CloneSet) {
        let mut instances = self[clone].children.clone();
        for &instance in &instances {
            self.rate(clone, instance);
        }
        self.add_colocated_preferences(clone, &instances);
        // The clone's scores now hold the promotion scores. These must not come back by way of its primaries.
        instances.sort_by_cached_key(|&instance| {
            let claim = (
                self.cannot_be_demoted(instance),
                self[instance].preferences.promotion_score,
                self.role(instance),
            );
            (Reverse(claim), self.rank(instance, Some(clone)))
        });
        self[clone].children.clone_from(&instances);
        let is_managed = self[clone].state.is_managed;
        let mut promoted: Vec<NodeId> = Vec::new();
        for instance in instances {
            let has_room = |&node: &NodeId| {
                let local = promoted.iter().filter(|&&other| other == node).count();
                !is_managed || promoted.len() < set.promoted_max && local < set.promoted_node_max
            };
            let node = self.promotable_on(instance).filter(has_room);
            promoted.extend(node);
            for part in self.family(instance) {
                self[part].assignment.next_role = match node {
                    Some(_) => self[part].assignment.next_role.or(Some(Role::Promoted)),
                    None if self.location(part).is_some() => Some(Role::Unpromoted),
                    None => Some(Role::Stopped),
                };
            }
        }
    }

    /// Finds an assigned instance's own preference for promotion.
    fn rate(&mut self, clone: ResourceId, instance: ResourceId) {
        let Some(node) = self.location(instance) else { return };
        let next_role = self.next_role(instance);
        match next_role {
            // Without a score from the agent, only a location can get it promoted.
            None | Some(Role::Started) => {
                self[instance].preferences.priority = Score::ZERO;
                let score = self.agents_score(instance, node).unwrap_or(Score::new(-1));
                self.add_priority(instance, score, Cause::PromotionScore);
            }
            Some(Role::Stopped | Role::Unpromoted) => {
                self[instance].preferences.priority = Score::MINUS_INFINITY
            }
            Some(Role::Promoted) => {}
        }
        for index in 0..self.promotion_locations.len() {
            let (resource, on, score, id) = self.promotion_locations[index];
            if on == node && (resource == instance || resource == clone) {
                self.add_priority(instance, score, Cause::Location(id));
            }
        }
        for link in self[instance].preferences.primaries.clone() {
            self.follow(instance, self.colocations[link].primary, link);
        }
        let stays_promoted = next_role == Some(Role::Promoted);
        self[instance].preferences.promotion_score =
            Some(if stays_promoted { Score::INFINITY } else { self[instance].preferences.priority });
    }

    /// Passes the candidates' scores through the clone's node scores, where colocated resources can add theirs.
    fn add_colocated_preferences(&mut self, clone: ResourceId, instances: &[ResourceId]) {
        let is_candidate =
            |&instance: &ResourceId| self[instance].preferences.promotion_score >= Some(Score::ZERO);
        let candidates: Vec<(ResourceId, NodeId)> = (instances.iter().copied().filter(is_candidate))
            .filter_map(|instance| Some((instance, self.location(instance)?)))
            .collect();
        for &(instance, node) in &candidates {
            let score = self[instance].preferences.promotion_score.unwrap_or_default();
            self[clone].assignment.scores.add(node, score);
        }
        for link in self[clone].preferences.dependents.clone() {
            let Colocation { dependent, primary_role, .. } = self.colocations[link];
            if primary_role != Some(Role::Promoted) || !self.has_influence(link, clone) {
                continue;
            }
            let how = Influence { spares_nodes: true, excluded: Some(clone), ..Influence::default() };
            let before = self[clone].assignment.scores.clone();
            let cause = Cause::Dependent(link);
            let after = self.influenced(before.clone(), dependent, link, how);
            for &(instance, node) in &candidates {
                if let Some((old, new)) =
                    before.get(node).zip(after.get(node)).filter(|(old, new)| old != new)
                {
                    self.note(
                        instance,
                        Note { node, score: difference(old, new), is_for_promotion: true, cause },
                    );
                }
            }
            self[clone].assignment.scores = after;
        }
        for (instance, node) in candidates {
            if self[instance].state.is_managed || self[instance].assignment.next_role != Some(Role::Promoted)
            {
                self[instance].preferences.promotion_score = self[clone].assignment.scores.get(node);
            }
        }
    }

    /// One unmanaged or blocked member of a cloned group is enough.
    fn cannot_be_demoted(&self, instance: ResourceId) -> bool {
        self.any_in(instance, |part| {
            part.is_primitive() && !part.state.is_managed && part.state.role == Role::Promoted
        })
    }

    fn promotable_on(&self, instance: ResourceId) -> Option<NodeId> {
        if self.cannot_be_demoted(instance) {
            return self.current_node(instance);
        }
        let is_eligible = |part: ResourceId| {
            self.location(part).is_some_and(|node| match self[part].state.is_managed {
                true => self[part].preferences.priority >= Score::ZERO && self[node].is_available(),
                false => self.role(part) == Role::Promoted,
            })
        };
        let is_frozen =
            self.quorum_policy() == NoQuorumPolicy::Freeze && self.role(instance) < Role::Promoted;
        let is_wanted = self[instance].preferences.promotion_score >= Some(Score::ZERO) && !is_frozen;
        self.location(instance).filter(|_| is_wanted && self.family(instance).into_iter().all(is_eligible))
    }
}
