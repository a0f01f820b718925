//! Phase 2: a node and a role for each primitive.
//!
//! Locations, stickiness, node health and failures give each resource its own scores. Resources are then assigned
//! by descending priority, each after the primaries of its colocations. A resource follows those primaries, takes
//! on the preferences of its dependents as far as that leaves it a node, and gets the node with the best score.

mod clone;
mod colocation;
mod group;
mod influence;
mod links;
mod locations;
mod primitive;
mod promotion;
mod utilization;

use std::ops::{Deref, DerefMut};

use cluster_model::{PlacementStrategy, Score};

use crate::cluster::{Cluster, Kind, NodeId, ResourceId, Stage};

/// How deeply the assignment of primaries may nest. Longer chains are assigned from their far end.
const MAX_DEPTH: usize = 100;

/// The cluster, and what only this phase needs to know about it.
struct Assigner<'c, 'a> {
    cluster: &'c mut Cluster<'a>,
    depth: usize,
    /// What is left of [`influence::MAX_STEPS`].
    influence_steps: usize,
    /// The locations for the promoted role: the resource, the node, the score and the constraint's id.
    promotion_locations: Vec<(ResourceId, NodeId, Score, &'a str)>,
}

pub fn assign(cluster: &mut Cluster<'_>) {
    let mut assigner = Assigner {
        cluster,
        depth: 0,
        influence_steps: influence::MAX_STEPS,
        promotion_locations: Vec::new(),
    };
    assigner.score_nodes();
    assigner.link_colocations();
    if assigner.configuration.options.placement_strategy != PlacementStrategy::Default {
        assigner.sort_roots_by_scores();
    }
    for root in assigner.roots.clone() {
        assigner.assign(root, None);
    }
    // The later phases need the instances of a clone in the order of their numbers again.
    assigner.resources.iter_mut().for_each(|resource| resource.children.sort_unstable());
}

impl Assigner<'_, '_> {
    /// Returns the resource's node, if it has a single one. `preferred` wins among nodes with the best score.
    fn assign(&mut self, resource: ResourceId, preferred: Option<NodeId>) -> Option<NodeId> {
        if let Some(parent) = self[resource].parent
            && self[parent].assignment.stage == Stage::Unassigned
        {
            self.assign(parent, preferred);
        }
        if self[resource].assignment.stage != Stage::Unassigned {
            return self[resource].assignment.node;
        }
        self[resource].assignment.stage = Stage::Assigning;
        self.depth += 1;
        let node = match self[resource].kind {
            Kind::Primitive(_) | Kind::Removed(_) => self.assign_primitive(resource, preferred),
            Kind::Group(group) => self.assign_group(resource, group, preferred),
            Kind::Clone(set) => {
                self.assign_clone(resource, set);
                None
            }
        };
        self.depth -= 1;
        self[resource].assignment.stage = Stage::Assigned;
        node
    }

    fn assign_primary(&mut self, primary: ResourceId) {
        if self.depth < MAX_DEPTH {
            self.assign(primary, None);
        } else if self.depth < 2 * MAX_DEPTH {
            for root in self.unassigned_primaries_first(self[primary].root) {
                self.assign(root, None);
            }
            self.assign(primary, None);
        } else if self[primary].assignment.stage == Stage::Unassigned {
            let warning = format!("the cycle of colocations with {} is too long", self[primary].id);
            self.warn(warning);
        }
    }

    /// The top-level resources on which `start` depends, each after those on which it depends in turn.
    fn unassigned_primaries_first(&self, start: ResourceId) -> Vec<ResourceId> {
        let mut is_seen = vec![false; self.resources.len()];
        let mut ordered: Vec<ResourceId> = Vec::new();
        let mut stack = vec![(start, false)];
        while let Some((root, is_expanded)) = stack.pop() {
            if is_expanded {
                ordered.push(root);
            } else if self[root].assignment.stage == Stage::Unassigned
                && !std::mem::replace(&mut is_seen[root.0], true)
            {
                stack.push((root, true));
                let links =
                    self.family(root).into_iter().flat_map(|member| &self[member].preferences.primaries);
                stack.extend(links.map(|&link| (self[self.colocations[link].primary].root, false)));
            }
        }
        ordered
    }
}

impl<'a> Deref for Assigner<'_, 'a> {
    type Target = Cluster<'a>;

    fn deref(&self) -> &Cluster<'a> {
        self.cluster
    }
}

impl<'a> DerefMut for Assigner<'_, 'a> {
    fn deref_mut(&mut self) -> &mut Cluster<'a> {
        self.cluster
    }
}
