//! Phase 3: the actions that lead from each resource's state to its assignment.
//!
//! An active resource gets a stop and a start even if it may stay as it is. They are optional, and become required
//! if the ordering phase finds that something on which the resource depends is restarted.

mod action;
mod collective;
mod definitions;
mod fencing;
mod notifications;
mod primitive;
mod probes;
mod recurring;

use cluster_model::{NoQuorumPolicy, Requires, Role};

use crate::cluster::{Cluster, NodeId, ResourceId};
use crate::ordering::{Edge, Relation};
pub use action::{Action, ActionId, DEMOTE, PROMOTE, Phase, Reason, START, STOP, Step, Task};
use recurring::Monitor;

/// The assigned cluster with its actions and their orders.
pub struct Plan<'a> {
    pub cluster: Cluster<'a>,
    pub actions: Vec<Action<'a>>,
    pub edges: Vec<Edge>,
    /// Orders between actions that may not exist yet.
    pub orders: Vec<Relation<'a>>,
    /// For each resource, its actions other than probes, oldest first.
    by_resource: Vec<Vec<ActionId>>,
    probes: Vec<Vec<ActionId>>,
    /// For each node, the actions that belong to no resource.
    by_node: Vec<Vec<ActionId>>,
    /// For each resource, its recurring operations that are active.
    monitors: Vec<Vec<Monitor<'a>>>,
}

impl<'a> Plan<'a> {
    pub fn new(cluster: Cluster<'a>) -> Self {
        Self {
            actions: Vec::new(),
            edges: Vec::new(),
            orders: Vec::new(),
            by_resource: vec![Vec::new(); cluster.resources.len()],
            probes: vec![Vec::new(); cluster.resources.len()],
            by_node: vec![Vec::new(); cluster.nodes.len()],
            monitors: vec![Vec::new(); cluster.resources.len()],
            cluster,
        }
    }

    pub fn add_actions(&mut self) {
        for resource in self.cluster.resource_ids() {
            self.add_demanded_actions(resource);
        }
        self.react_to_changed_definitions();
        self.add_probes();
        for root in self.cluster.roots.clone() {
            self.add_resource_actions(root);
        }
        self.add_node_actions();
    }

    fn add_resource_actions(&mut self, resource: ResourceId) {
        if self.cluster[resource].is_primitive() {
            return self.add_primitive_actions(resource);
        }
        for child in self.cluster[resource].children.clone() {
            self.add_resource_actions(child);
        }
        if self.cluster[resource].is_group() {
            self.add_group_milestones(resource);
        } else {
            self.add_clone_milestones(resource);
        }
    }

    pub fn action_ids(&self) -> impl DoubleEndedIterator<Item = ActionId> + use<> {
        (0..self.actions.len()).map(ActionId)
    }

    /// All but its probes.
    pub fn actions_of(&self, resource: ResourceId) -> &[ActionId] {
        &self.by_resource[resource.0]
    }

    /// Newest first.
    pub fn all(&self, resource: ResourceId, task: Task<'a>) -> impl Iterator<Item = ActionId> {
        let list: &[ActionId] =
            if task == Task::Probe { &self.probes[resource.0] } else { self.actions_of(resource) };
        list.iter().rev().copied().filter(move |&action| self[action].task == task)
    }

    /// Without a node, any node will do.
    pub fn find(&self, resource: ResourceId, task: Task<'a>, node: Option<NodeId>) -> Option<ActionId> {
        self.all(resource, task).find(|&action| node.is_none() || self[action].node == node)
    }

    /// Adds an action that is optional and runnable.
    pub fn add(&mut self, resource: Option<ResourceId>, task: Task<'a>, node: Option<NodeId>) -> ActionId {
        let id = ActionId(self.actions.len());
        self.actions.push(Action::new(resource, task, node));
        match (resource, node) {
            (Some(resource), _) if task == Task::Probe => self.probes[resource.0].push(id),
            (Some(resource), _) => self.by_resource[resource.0].push(id),
            (None, Some(node)) => self.by_node[node.0].push(id),
            (None, None) => {}
        }
        id
    }

    /// Finds or adds an action that belongs to a node and to no resource.
    pub fn node_action(&mut self, node: NodeId, task: Task<'a>) -> ActionId {
        let existing = self.by_node[node.0].iter().copied().find(|&own| self[own].task == task);
        existing.unwrap_or_else(|| self.add(None, task, Some(node)))
    }

    /// Finds or adds a resource's action, and decides whether its node and the quorum let it run.
    pub fn want(
        &mut self,
        resource: ResourceId,
        task: Task<'a>,
        node: Option<NodeId>,
        is_required: bool,
    ) -> ActionId {
        let id = self.find(resource, task, node).unwrap_or_else(|| self.add(Some(resource), task, node));
        let is_watching = matches!(task, Task::Recurring(..) | Task::Cancel(..));
        self[id].is_required =
            (self[id].is_required || is_required) && (is_watching || self.cluster[resource].state.is_managed);
        if !self[id].is_pseudo {
            let host = self[id].node.map(|node| &self.cluster[node]);
            let is_reachable = host.is_some_and(|host| host.is_online && !host.is_pending);
            let objection = self.quorum_objection(resource, task).filter(|_| is_reachable);
            self[id].is_runnable = is_reachable && objection.is_none();
            if let Some(text) = objection {
                self[id].reason = Some(Reason::Text(text));
            }
        }
        id
    }

    /// What a start or a promotion must wait for. All other actions need nothing.
    pub fn requirement(&self, resource: ResourceId, task: Task<'a>) -> Requires {
        if task == START || task == PROMOTE { self.cluster[resource].requires } else { Requires::Nothing }
    }

    fn quorum_objection(&self, resource: ResourceId, task: Task<'a>) -> Option<&'static str> {
        let own = &self.cluster[resource];
        let stays_as_it_is = || {
            own.state
                .running_on
                .iter()
                .any(|&node| self.cluster[node].is_online || self.cluster[node].is_unclean())
                && own.assignment.next_role <= Some(own.state.role)
        };
        match self.cluster.quorum_policy() {
            _ if self.requirement(resource, task) == Requires::Nothing => None,
            NoQuorumPolicy::Demote if own.state.role >= Role::Unpromoted => None,
            NoQuorumPolicy::Stop | NoQuorumPolicy::Demote => Some("no quorum"),
            NoQuorumPolicy::Freeze if !stays_as_it_is() => Some("quorum freeze"),
            _ => None,
        }
    }
}
