//! Keeps resources within the capacity of nodes, unless `placement-strategy` is `default`.

use std::cmp::{Ordering, Reverse};
use std::collections::{BTreeMap, HashSet};

use cluster_model::{Attributes, PlacementStrategy, Score, evaluate};

use super::Assigner;
use crate::cluster::{Cause, Colocation, Kind, Node, NodeId, ResourceId, Scores};

type Amounts = BTreeMap<String, i64>;

impl<'a> Assigner<'_, 'a> {
    /// Capacity goes first to higher priorities, then to what scores best where it runs, then to what scores best.
    pub(super) fn sort_roots_by_scores(&mut self) {
        let neutral = Scores::new(self.nodes.len(), Some(Score::ZERO));
        let mut nodes: Vec<NodeId> = self.node_ids().collect();
        // Comparing capacities is not transitive, which sorting requires. So nodes go by how many beat them.
        nodes.sort_by_cached_key(|&node| {
            self.node_ids().filter(|&rival| self.compare_nodes(&neutral, rival, node, None).is_lt()).count()
        });
        let mut roots = self.roots.clone();
        roots.sort_by_cached_key(|&root| {
            let scores = self.scores_with_primaries(root);
            let score = |node: Option<NodeId>| {
                node.and_then(|node| scores.get(node)).unwrap_or(Score::MINUS_INFINITY)
            };
            let everywhere: Vec<Score> = nodes.iter().map(|&node| score(Some(node))).collect();
            Reverse((self[root].preferences.priority, score(self.current_node(root)), everywhere))
        });
        self.roots = roots;
    }

    /// `sign` is -1 to take the primitive's share, and 1 to give it back.
    pub(super) fn change_capacity(&mut self, primitive: ResourceId, node: NodeId, sign: i64) {
        for (name, amount) in self.needs(&[primitive]) {
            if let Some(left) = self[node].capacity.get_mut(name.as_str()) {
                *left = left.saturating_add(amount.saturating_mul(sign));
            }
        }
    }

    /// Bans the nodes that cannot hold the primitive with everything that must run beside it. If none can, it bans
    /// only those that cannot hold the primitive, and returns the node with the most capacity.
    pub(super) fn ban_full_nodes(&mut self, primitive: ResourceId) -> Option<NodeId> {
        if self.configuration.options.placement_strategy == PlacementStrategy::Default {
            return None;
        }
        let is_usable =
            |&node: &NodeId| self[primitive].assignment.scores.permits(node) && self[node].is_available();
        let nodes: Vec<NodeId> = self.node_ids().filter(is_usable).collect();
        let mut needs = self.needs(&self.unassigned_companions(primitive));
        let mut roomiest: Option<NodeId> = None;
        if !nodes.iter().any(|&node| fits(&needs, &self[node])) {
            needs = self.needs(&[primitive]);
            roomiest =
                nodes.iter().copied().min_by(|&one, &other| compare_capacities(&self[one], &self[other]));
        }
        for node in nodes {
            if !fits(&needs, &self[node]) {
                self.ban(primitive, node, Cause::Capacity);
            }
        }
        roomiest
    }

    fn needs(&self, primitives: &[ResourceId]) -> Amounts {
        let mut sum = Amounts::new();
        for primitive in primitives.iter().filter_map(|&id| self[id].primitive()) {
            for (name, amount) in evaluate(&primitive.utilization, &Attributes::new()) {
                let total = sum.entry(name).or_default();
                *total = total.saturating_add(amount.trim().parse().unwrap_or_default());
            }
        }
        sum
    }

    /// The primitive, and the unassigned primitives that mandatory colocations tie to its node.
    fn unassigned_companions(&self, primitive: ResourceId) -> Vec<ResourceId> {
        let mut tied = HashSet::from([primitive]);
        let mut open = vec![primitive];
        while let Some(resource) = open.pop() {
            let mut neighbours: Vec<ResourceId> = match self[resource].kind {
                Kind::Group(group) if group.is_colocated => self[resource].children.clone(),
                Kind::Group(_) => self[resource].children.first().copied().into_iter().collect(),
                _ => Vec::new(),
            };
            for &link in
                self[resource].preferences.primaries.iter().chain(&self[resource].preferences.dependents)
            {
                let Colocation { dependent, primary, score, .. } = self.colocations[link];
                let other =
                    if self[resource].preferences.primaries.contains(&link) { primary } else { dependent };
                // What depends on a clone may run beside any instance.
                let is_loose = self[resource].is_clone() && other == dependent && !self[other].is_clone();
                if score == Score::INFINITY && !is_loose && self.roles_apply(dependent, primary, link) {
                    neighbours.push(other);
                }
            }
            open.extend(neighbours.into_iter().filter(|&other| tied.insert(other)));
        }
        let mut companions: Vec<ResourceId> = Vec::new();
        for &resource in tied.iter().filter(|&&resource| !self.is_placed(resource)) {
            if self[resource].is_primitive() {
                companions.push(resource);
            } else if self[resource].is_clone() && !tied.iter().any(|&other| self.is_inside(other, resource))
            {
                companions.extend(
                    self[resource].children.first().into_iter().flat_map(|&one| self.primitives(one)),
                );
            }
        }
        companions
    }
}

fn fits(needs: &Amounts, node: &Node<'_>) -> bool {
    needs
        .iter()
        .all(|(name, &amount)| amount <= node.capacity.get(name.as_str()).copied().unwrap_or_default())
}

/// The node that has more left in more kinds of capacity is the lesser.
pub fn compare_capacities(one: &Node<'_>, other: &Node<'_>) -> Ordering {
    let left = |node: &Node<'_>, name: &str| node.capacity.get(name).copied().unwrap_or_default();
    let names =
        one.capacity.keys().chain(other.capacity.keys().filter(|name| !one.capacity.contains_key(*name)));
    names.map(|name| left(other, name).cmp(&left(one, name)) as i32).sum::<i32>().cmp(&0)
}
