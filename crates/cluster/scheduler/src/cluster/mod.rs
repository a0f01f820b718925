//! The scheduler's working model: nodes and resources in arenas, with every clone expanded to its instances.

mod instantiate;
mod node;
mod resource;
mod scores;

use std::collections::HashMap;
use std::ops::{Index, IndexMut};

use cluster_model::{Configuration, NoQuorumPolicy, OperationRecord, ResourceHistory, Role, Score, Status};

pub use node::{FailureTally, Node, NodeId};
pub use resource::{Demand, Kind, Resource, ResourceId, Stage, State};
pub use scores::{Cause, Note, Scores, difference};

/// Which changes of a score are remembered with their cause.
#[derive(Clone, Copy, Eq, PartialEq)]
pub enum Detail {
    Obstacles,
    AllScores,
}

pub struct Cluster<'a> {
    pub configuration: &'a Configuration,
    pub status: &'a Status,
    pub now_s: i64,
    pub detail: Detail,
    /// Sorted by name.
    pub nodes: Vec<Node<'a>>,
    pub resources: Vec<Resource<'a>>,
    /// The top-level resources, by descending priority.
    pub roots: Vec<ResourceId>,
    /// The ids of resources and instances. The configured id of something inside a clone names that clone.
    by_id: HashMap<String, ResourceId>,
    pub colocations: Vec<Colocation<'a>>,
    pub histories: Vec<History<'a>>,
    pub failed_actions: Vec<(&'a ResourceHistory, NodeId, &'a OperationRecord)>,
    /// The node that each locked resource waits for.
    pub shutdown_locks: HashMap<ResourceId, NodeId>,
    pub has_fence_device: bool,
    pub uses_unfencing: bool,
    pub recheck_s: Option<i64>,
    pub warnings: Vec<String>,
}

/// A colocation from the configuration, or one that a group or a container implies.
#[derive(Clone, Copy)]
pub struct Colocation<'a> {
    /// `None` if it is implied.
    pub id: Option<&'a str>,
    pub dependent: ResourceId,
    pub primary: ResourceId,
    pub dependent_role: Option<Role>,
    pub primary_role: Option<Role>,
    pub score: Score,
    /// `None` for the node itself.
    pub attribute: Option<&'a str>,
    pub has_influence: bool,
}

/// What one node has done with one primitive.
pub struct History<'a> {
    pub resource: ResourceId,
    pub node: NodeId,
    pub entry: &'a ResourceHistory,
    /// The records since the last start, oldest first. Empty if a stop followed.
    pub current: Vec<&'a OperationRecord>,
    /// The expired failures of recurring operations, which must begin again to report a new result.
    pub expired: Vec<&'a OperationRecord>,
}

impl<'a> Cluster<'a> {
    pub fn node_ids(&self) -> impl Iterator<Item = NodeId> + use<> {
        (0..self.nodes.len()).map(NodeId)
    }

    pub fn resource_ids(&self) -> impl Iterator<Item = ResourceId> + use<> {
        (0..self.resources.len()).map(ResourceId)
    }

    pub fn find_node(&self, name: &str) -> Option<NodeId> {
        self.nodes.iter().position(|node| node.name.eq_ignore_ascii_case(name)).map(NodeId)
    }

    pub fn find(&self, id: &str) -> Option<ResourceId> {
        self.by_id.get(id).copied()
    }

    pub fn root(&self, resource: ResourceId) -> &Resource<'a> {
        &self[self[resource].root]
    }

    /// The resource and everything in it, parents first.
    pub fn family(&self, resource: ResourceId) -> Vec<ResourceId> {
        let mut family = vec![resource];
        for &child in &self[resource].children {
            family.push(child);
            family.extend(&self[child].children);
        }
        family
    }

    pub fn primitives(&self, resource: ResourceId) -> Vec<ResourceId> {
        let mut family = self.family(resource);
        family.retain(|&member| self[member].is_primitive());
        family
    }

    pub fn all_primitives(&self) -> Vec<ResourceId> {
        self.roots.iter().flat_map(|&root| self.primitives(root)).collect()
    }

    /// Whether `test` holds for the resource or anything in it.
    pub fn any_in(&self, resource: ResourceId, test: fn(&Resource<'a>) -> bool) -> bool {
        test(&self[resource]) || self[resource].children.iter().any(|&child| self.any_in(child, test))
    }

    pub fn is_inside(&self, inner: ResourceId, outer: ResourceId) -> bool {
        inner != outer && (self[inner].parent == Some(outer) || self[inner].root == outer)
    }

    /// The highest current role of its primitives.
    pub fn role(&self, resource: ResourceId) -> Role {
        let roles = self[resource].children.iter().map(|&child| self.role(child));
        roles.max().unwrap_or(self[resource].state.role)
    }

    /// The highest next role of its primitives.
    pub fn next_role(&self, resource: ResourceId) -> Option<Role> {
        let roles = self[resource].children.iter().map(|&child| self.next_role(child));
        roles.max().unwrap_or(self[resource].assignment.next_role)
    }

    /// The node to which it is assigned, unless its primitives are assigned to several.
    pub fn location(&self, resource: ResourceId) -> Option<NodeId> {
        let own = &self[resource];
        let mut nodes = own.children.iter().filter_map(|&child| self.location(child));
        match nodes.next() {
            Some(first) => nodes.all(|node| node == first).then_some(first),
            None => own.assignment.node,
        }
    }

    /// The node that counts as its present one, even if it is active on several.
    pub fn current_node(&self, resource: ResourceId) -> Option<NodeId> {
        let own = &self[resource];
        let mut nodes = own.state.running_on.iter().copied();
        let preferred = match own.state.partial_migration {
            Some((source, _)) => nodes.find(|&node| node == source),
            None if own.needs_fencing() => None,
            None => nodes.find(|&node| self[node].is_clean()),
        };
        preferred.or(own.state.running_on.first().copied())
    }

    /// A resource that needs no fencing does not count as active on a lost node.
    pub fn is_multiply_active(&self, resource: ResourceId) -> bool {
        let own = &self[resource];
        own.state.running_on.iter().filter(|&&node| own.needs_fencing() || self[node].is_clean()).count() > 1
    }

    /// The policy that is in force. With quorum there is none.
    pub fn quorum_policy(&self) -> NoQuorumPolicy {
        let may_self_fence = self.configuration.options.is_fencing_enabled && self.status.has_lost_quorum;
        match self.configuration.options.no_quorum_policy {
            _ if self.status.has_quorum => NoQuorumPolicy::Ignore,
            NoQuorumPolicy::Suicide if !may_self_fence => NoQuorumPolicy::Stop,
            policy => policy,
        }
    }

    /// Without quorum, a partition may fence only its own members.
    pub fn can_fence(&self, node: NodeId) -> bool {
        self.configuration.options.is_fencing_enabled
            && self.has_fence_device
            && (self.quorum_policy() == NoQuorumPolicy::Ignore || self[node].is_online)
    }

    /// Whether fencing is enabled but impossible, in which case no resource is touched.
    pub fn lacks_fence_device(&self) -> bool {
        self.configuration.options.is_fencing_enabled && !self.has_fence_device
    }

    pub fn recheck_at(&mut self, time_s: i64) {
        if time_s > self.now_s {
            self.recheck_s = Some(self.recheck_s.map_or(time_s, |earlier| earlier.min(time_s)));
        }
    }

    pub fn warn(&mut self, warning: String) {
        if !self.warnings.contains(&warning) {
            self.warnings.push(warning);
        }
    }
}

impl<'a> Index<NodeId> for Cluster<'a> {
    type Output = Node<'a>;

    fn index(&self, id: NodeId) -> &Node<'a> {
        &self.nodes[id.0]
    }
}

impl<'a> IndexMut<NodeId> for Cluster<'a> {
    fn index_mut(&mut self, id: NodeId) -> &mut Node<'a> {
        &mut self.nodes[id.0]
    }
}

impl<'a> Index<ResourceId> for Cluster<'a> {
    type Output = Resource<'a>;

    fn index(&self, id: ResourceId) -> &Resource<'a> {
        &self.resources[id.0]
    }
}

impl<'a> IndexMut<ResourceId> for Cluster<'a> {
    fn index_mut(&mut self, id: ResourceId) -> &mut Resource<'a> {
        &mut self.resources[id.0]
    }
}
