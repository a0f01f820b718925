//! Fencing, unfencing and shutdown, and what must wait for them.

use cluster_model::Requires;

use super::{ActionId, DEMOTE, Phase, Plan, Reason, START, STOP, Step, Task};
use crate::cluster::{NodeId, ResourceId};
use crate::ordering::Link;

impl<'a> Plan<'a> {
    pub(super) fn add_node_actions(&mut self) {
        let primitives = self.cluster.all_primitives();
        let manages_anything = self.cluster.resources.iter().any(|resource| resource.state.is_managed);
        let mut others: Vec<ActionId> = Vec::new();
        let mut own: Option<ActionId> = None;
        for node in self.cluster.node_ids() {
            let is_unclean = self.cluster[node].is_unclean();
            let action = if is_unclean && manages_anything && self.cluster.can_fence(node) {
                self.fence(node, &primitives)
            } else if self.cluster[node].is_online && self.cluster[node].is_shutting_down {
                self.shut_down(node, &primitives)
            } else {
                if is_unclean && manages_anything {
                    self.cluster
                        .warn(format!("node {} is unclean, but cannot be fenced", self.cluster[node].name));
                }
                continue;
            };
            if self.cluster[node].is_dc {
                own = Some(action);
            } else {
                others.push(action);
            }
        }
        let fences: Vec<ActionId> =
            others.iter().copied().filter(|&other| self[other].task == Task::Fence).collect();
        if !self.cluster.configuration.options.fences_concurrently {
            for pair in fences.windows(2) {
                self.connect(pair[0], pair[1], Link::SEQUENCE);
            }
        }
        // The coordinator goes last, because its departure ends the transition.
        if let Some(own) = own {
            for other in if self[own].task == Task::Shutdown { others } else { fences } {
                self.connect(other, own, Link::SEQUENCE);
            }
        }
    }

    fn fence(&mut self, node: NodeId, primitives: &[ResourceId]) -> ActionId {
        let fence = self.node_action(node, Task::Fence);
        self[fence].is_required = true;
        self[fence].reason = self.cluster[node].unclean_reason.clone().map(Reason::Fencing);
        for &primitive in primitives {
            if self.cluster[primitive].state.is_managed {
                self.hold_starts(primitive, node, fence);
                self.imply_stops(primitive, node, fence);
            }
        }
        fence
    }

    fn hold_starts(&mut self, primitive: ResourceId, node: NodeId, fence: ActionId) {
        let own = &self.cluster[primitive];
        let is_known = own.state.known_on.contains(&node)
            || own
                .parent
                .is_some_and(|parent| !own.is_unique && self.cluster[parent].state.known_on.contains(&node));
        let may_be_active_there = own.assignment.scores.get(node).is_some() && !is_known;
        for action in self.actions_of(primitive).to_vec() {
            match self.requirement(primitive, self[action].task) {
                Requires::Fencing | Requires::Unfencing => self.connect(fence, action, Link::SEQUENCE),
                Requires::Quorum if self[action].task == START && may_be_active_there => {
                    self.connect(fence, action, Link::SEQUENCE | Link::NEEDS_FIRST);
                }
                _ => {}
            }
        }
        if self.cluster[primitive].needs_fencing() {
            for task in [Task::MigrateTo, Task::MigrateFrom] {
                self.order(fence, (primitive, task), Link::SEQUENCE);
            }
        }
    }

    /// Fencing does the work of the stops and demotions on its target.
    fn imply_stops(&mut self, primitive: ResourceId, node: NodeId, fence: ActionId) {
        for task in [STOP, DEMOTE] {
            let Some(action) = self.find(primitive, task, Some(node)) else { continue };
            self[action].is_pseudo = true;
            self[action].is_runnable = true;
            if self.cluster[primitive].needs_fencing() {
                self.connect(fence, action, Link::SEQUENCE);
                if let Some(outer) = self.find(self.cluster[primitive].root, STOP, None)
                    && task == STOP
                {
                    self.connect(fence, outer, Link::SEQUENCE);
                }
            }
            if task == STOP {
                let announcement = Task::Announce(Phase::Post, Step::Stop);
                self.order(fence, (self.cluster[primitive].root, announcement), Link::SEQUENCE);
            }
        }
    }

    fn shut_down(&mut self, node: NodeId, primitives: &[ResourceId]) -> ActionId {
        let shutdown = self.node_action(node, Task::Shutdown);
        self[shutdown].is_required = true;
        for &primitive in primitives {
            let own = &self.cluster[primitive];
            let is_left_running = own.state.is_in_maintenance
                || self.cluster[node].is_in_maintenance
                || !own.state.is_managed && !own.state.is_blocked;
            if let Some(stop) = self.find(primitive, STOP, Some(node))
                && !is_left_running
            {
                self[stop].is_required = true;
                self.order(stop, shutdown, Link::SEQUENCE | Link::NEEDS_FIRST);
            }
        }
        shutdown
    }

    /// Orders a start or a probe after its node's unfencing, if the resource needs that.
    pub(super) fn await_unfencing(&mut self, action: ActionId, link: Link) {
        let Some((resource, node)) = self[action].resource.zip(self[action].node) else { return };
        let own = &self.cluster[resource];
        if own.requires == Requires::Unfencing || own.is_fence_device() && self.cluster.uses_unfencing {
            let unfence = self.node_action(node, Task::Unfence);
            self.connect(unfence, action, link);
            if self.cluster[node].attribute("#node-unfenced").is_none_or(|time| time == "0") {
                self.unfence(
                    node,
                    format!("required by {} {}", self.cluster[resource].id, self[action].task.name()),
                );
            }
        }
    }

    pub(super) fn unfence_for_device(&mut self, resource: ResourceId, node: NodeId, reason: &str) {
        if self.cluster[resource].is_fence_device() && self.cluster.uses_unfencing {
            self.unfence(node, reason.to_owned());
        }
    }

    fn unfence(&mut self, node: NodeId, reason: String) {
        let own = &self.cluster[node];
        if own.is_clean() && !own.is_shutting_down && self.cluster.can_fence(node) {
            let unfence = self.node_action(node, Task::Unfence);
            self[unfence].is_required = true;
            self[unfence].reason.get_or_insert(Reason::Fencing(reason));
        }
    }
}
