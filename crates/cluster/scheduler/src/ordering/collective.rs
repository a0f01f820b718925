//! How an edge acts when one of its actions is a milestone of a group or a clone.
//!
//! As `first`, a milestone stands for its primitives: a group can run if all of them can, a clone if any can. As
//! `then`, it passes the edge's meaning on to them. Between interleaved clones, the edge joins only the instances
//! that share a node.

use cluster_model::Role;

use super::Link;
use super::propagation::{Outlook, Propagation};
use crate::actions::{Action, ActionId, DEMOTE, Phase, START, STOP, Step, Task};
use crate::cluster::{Cause, NodeId, ResourceId};

/// The step to which a milestone belongs.
pub fn step_of(task: Task<'_>) -> Option<Step> {
    match task {
        Task::Do(step) | Task::Done(step) | Task::Announce(_, step) | Task::Announced(_, step) => Some(step),
        _ => None,
    }
}

impl<'a> Propagation<'_, 'a> {
    pub(super) fn is_collective(&self, action: ActionId) -> bool {
        self.plan[action].resource.is_some_and(|resource| !self.plan.cluster[resource].is_primitive())
    }

    /// A group's start counts as happening on the group's node.
    pub(super) fn node_of(&self, action: ActionId) -> Option<NodeId> {
        match self.plan[action] {
            Action { resource: Some(group), task: START, .. } if self.plan.cluster[group].is_group() => {
                self.plan.cluster.location(group)
            }
            Action { node, .. } => node,
        }
    }

    /// The child's task for which a milestone stands.
    fn task_within(&self, milestone: Task<'a>, child: ResourceId) -> Task<'a> {
        match (milestone, step_of(milestone)) {
            (_, Some(step)) if self.plan.cluster[child].is_primitive() => Task::Do(step),
            (Task::Announce(phase, step) | Task::Announced(phase, step), _) => phase.milestone(step),
            _ => milestone,
        }
    }

    /// The outlook of `first` for an action on `node`. Only the clone's instance there can make that action required.
    pub(super) fn outlook_from(&mut self, first: ActionId, node: Option<NodeId>) -> Outlook {
        let overall = self.outlook(first, None);
        if node.is_none() || !self.plan[first].resource.is_some_and(|own| self.plan.cluster[own].is_clone()) {
            return overall;
        }
        Outlook { is_required: self.outlook(first, node).is_required, ..overall }
    }

    /// Also brings a milestone's own flags up to date.
    pub(super) fn outlook(&mut self, action: ActionId, node: Option<NodeId>) -> Outlook {
        let Action { resource, task, is_required, is_runnable, .. } = self.plan[action];
        let Some(resource) = resource.filter(|_| self.is_collective(action)) else {
            return Outlook { is_required, is_runnable };
        };
        let is_group = self.plan.cluster[resource].is_group();
        let mut sum = Outlook { is_required: false, is_runnable: is_group };
        for index in 0..self.plan.cluster[resource].children.len() {
            let child = self.plan.cluster[resource].children[index];
            let inner = self.task_within(task, child);
            let Some(own) =
                self.plan.find(child, inner, node.filter(|_| self.plan.cluster[child].is_primitive()))
            else {
                sum.is_runnable &= !is_group || inner == STOP || inner == DEMOTE;
                continue;
            };
            let part = self.outlook(own, node);
            sum.is_required |= part.is_required;
            if !is_group {
                sum.is_runnable |= part.is_runnable;
            } else if !part.is_runnable && inner != task && sum.is_runnable {
                sum.is_runnable = false;
                self.prevent(action, Some(own));
            }
        }
        if sum.is_required {
            self.require(action, None);
        }
        if !is_group && !sum.is_runnable && node.is_none() {
            self.prevent(action, None);
        }
        sum
    }

    pub(super) fn apply(
        &mut self,
        rule: Link,
        first: ActionId,
        outlook: Outlook,
        then: ActionId,
        node: Option<NodeId>,
    ) {
        if rule == Link::INVERSE && (self.is_collective(first) || self.is_collective(then)) {
            self.hold_under_blocked(first, then);
        }
        if let Some((first_clone, then_clone)) = self.interleaved_clones(first, then) {
            return self.interleave(rule, first, first_clone, then, then_clone);
        }
        self.apply_directly(rule, first, outlook, then);
        let passes_on = rule != Link::SEQUENCE && rule != Link::INVERSE;
        let Some(resource) = self.plan[then].resource.filter(|_| passes_on) else { return };
        for index in 0..self.plan.cluster[resource].children.len() {
            let child = self.plan.cluster[resource].children[index];
            if let Some(own) = self.plan.find(child, self.plan[then].task, node)
                && (self.plan.cluster[resource].is_group() || self.outlook(own, node).is_runnable)
            {
                self.apply(rule, first, outlook, own, node);
            }
        }
    }

    /// What a blocked primitive depends on must stay as it is. Pacemaker stops it if either is in a group or a clone.
    fn hold_under_blocked(&mut self, first: ActionId, then: ActionId) {
        let Action { resource: Some(base), task: task @ (STOP | DEMOTE), .. } = self.plan[then] else {
            return;
        };
        let (step, lowest) = match step_of(self.plan[first].task) {
            Some(step @ Step::Stop) => (step, Role::Started),
            Some(step @ Step::Demote) => (step, Role::Promoted),
            _ => return,
        };
        let cluster = &self.plan.cluster;
        let dependents = self.plan[first].resource.into_iter().flat_map(|own| cluster.primitives(own));
        // What is held under a blocked primitive holds its own base in turn.
        let is_prevented = |&action: &ActionId| {
            let Action { is_runnable, node, .. } = self.plan[action];
            !is_runnable && node.is_some_and(|node| cluster[node].is_online)
        };
        let is_stuck = |&own: &ResourceId| {
            cluster[own].state.is_blocked
                || cluster[own].state.is_managed
                    && self.plan.all(own, Task::Do(step)).any(|own| is_prevented(&own))
        };
        let blocked =
            dependents.filter(is_stuck).map(|own| &cluster[own]).filter(|own| own.state.role >= lowest);
        let nodes: Vec<NodeId> = blocked.flat_map(|own| own.state.running_on.iter().copied()).collect();
        if nodes.is_empty() {
            return;
        }
        let is_local = self.interleaved_clones(first, then).is_some();
        let steps = cluster.primitives(base).into_iter().flat_map(|own| self.plan.all(own, task));
        let is_held = |&own: &ActionId| {
            !self.plan[own].is_pseudo
                && self.plan[own].node.is_some_and(|node| !is_local || nodes.contains(&node))
        };
        for action in steps.filter(is_held).collect::<Vec<ActionId>>() {
            self.prevent(action, Some(first));
        }
    }

    /// `interleave` counts on the clone that depends on the other, which on the way down is `first`.
    fn interleaved_clones(&self, first: ActionId, then: ActionId) -> Option<(ResourceId, ResourceId)> {
        let cluster = &self.plan.cluster;
        let (one, other) = self.plan[first].resource.zip(self.plan[then].resource)?;
        let dependent = if matches!(self.plan[then].task, STOP | DEMOTE) { one } else { other };
        let are_clones = one != other && cluster[one].is_clone() && cluster[other].is_clone();
        (are_clones && cluster[dependent].is_interleaved()).then_some((one, other))
    }

    fn interleave(
        &mut self,
        rule: Link,
        first: ActionId,
        first_clone: ResourceId,
        then: ActionId,
        then_clone: ResourceId,
    ) {
        let is_way_down = matches!(
            self.plan[first].task,
            Task::Done(Step::Stop | Step::Demote) | Task::Announced(Phase::Post, Step::Stop | Step::Demote)
        );
        for instance in self.plan.cluster[then_clone].children.clone() {
            let partner = match is_way_down {
                true => self.present_partner(instance, first_clone),
                false => self.plan.cluster.partner(instance, first_clone, None),
            };
            let Some(partner) = partner else {
                if !is_way_down && rule.has_any(Link::REQUIRES_THEN | Link::NEEDS_FIRST) {
                    self.withdraw(instance, first_clone);
                }
                continue;
            };
            let own_first = self.plan.find(partner, self.task_within(self.plan[first].task, partner), None);
            if let Some((own_first, own_then)) =
                own_first.zip(self.plan.find(instance, self.plan[then].task, None))
            {
                self.plan.connect(own_first, own_then, rule);
                let outlook = self.outlook(own_first, None);
                self.apply(rule, own_first, outlook, own_then, None);
            }
        }
    }

    /// The instance of `clone` that is now active on the same node.
    fn present_partner(&self, instance: ResourceId, clone: ResourceId) -> Option<ResourceId> {
        let cluster = &self.plan.cluster;
        let [node] = cluster[instance].state.running_on[..] else {
            return cluster.partner(instance, clone, None);
        };
        let mut candidates = cluster[clone].children.iter().copied();
        candidates.find(|&other| {
            cluster[other].state.running_on == [node] && !cluster.any_in(other, |own| own.state.is_blocked)
        })
    }

    /// Takes an instance's node away, because no instance of the clone that it needs will run there.
    fn withdraw(&mut self, instance: ResourceId, needed: ResourceId) {
        for primitive in self.plan.cluster.primitives(instance) {
            let Some(node) = self.plan.cluster[primitive].assignment.node.take() else { continue };
            self.plan.cluster[primitive].assignment.next_role = Some(Role::Stopped);
            self.plan.cluster.ban(primitive, node, Cause::NoPartner(needed));
            for action in self.plan.actions_of(primitive).to_vec() {
                match self.plan[action].task {
                    STOP => self.require(action, None),
                    START | Task::Recurring(..) => {
                        self.plan[action].is_runnable = false;
                        self.changed(action);
                    }
                    _ => {}
                }
            }
        }
    }
}
