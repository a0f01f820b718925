//! Spreads "required" and "unrunnable" along the edges.
//!
//! Each flag of an action changes in one direction only, so the work ends even if the edges form cycles.

use cluster_model::{Role, Score};

use super::{Edge, Link};
use crate::actions::{Action, ActionId, PROMOTE, Plan, Reason, START, STOP, Task};
use crate::cluster::{Colocation, NodeId, ResourceId};

/// The meanings that have an effect of their own, in the order in which they are applied.
const RULES: [Link; 9] = [
    Link::REQUIRES_THEN,
    Link::RESTART,
    Link::INVERSE,
    Link::DEMOTE_FIRST,
    Link::NEEDS_FIRST,
    Link::MIGRATION_STEP,
    Link::REPLACES_THEN,
    Link::SEQUENCE,
    Link::ONE_WAY,
];

/// An action's flags. For a group or a clone they sum up those of its primitives.
#[derive(Clone, Copy)]
pub struct Outlook {
    pub is_required: bool,
    pub is_runnable: bool,
}

pub struct Propagation<'p, 'a> {
    pub plan: &'p mut Plan<'a>,
    /// The actions whose incoming edges must be applied again.
    dirty: Vec<ActionId>,
    is_dirty: Vec<bool>,
    /// Starts and promotions that have become unrunnable, and whose colocated dependents must follow.
    blocked: Vec<ActionId>,
}

impl Plan<'_> {
    pub(super) fn propagate(&mut self) {
        let blocked: Vec<ActionId> = self.action_ids().filter(|&action| !self[action].is_runnable).collect();
        let is_dirty = vec![false; self.actions.len()];
        let mut propagation = Propagation { plan: self, dirty: Vec::new(), is_dirty, blocked };
        for action in propagation.plan.action_ids().rev() {
            propagation.revisit(action);
            propagation.drain();
        }
        propagation.keep_connecting_actions();
    }
}

impl<'a> Propagation<'_, 'a> {
    fn drain(&mut self) {
        loop {
            if let Some(action) = self.blocked.pop() {
                self.block_dependents(action);
            } else if let Some(action) = self.dirty.pop() {
                self.is_dirty[action.0] = false;
                self.apply_inputs(action);
            } else {
                return;
            }
        }
    }

    pub(super) fn revisit(&mut self, action: ActionId) {
        if !std::mem::replace(&mut self.is_dirty[action.0], true) {
            self.dirty.push(action);
        }
    }

    fn revisit_with_successors(&mut self, action: ActionId) {
        for index in 0..self.plan[action].after.len() {
            self.revisit(self.plan.edges[self.plan[action].after[index]].then);
        }
        self.revisit(action);
    }

    /// The outlook of the milestones around the action may have changed too.
    pub(super) fn changed(&mut self, action: ActionId) {
        if let (Some(resource), Task::Do(step) | Task::Done(step)) =
            (self.plan[action].resource, self.plan[action].task)
        {
            let mut outer = self.plan.cluster[resource].parent;
            while let Some(collective) = outer {
                for index in 0..self.plan.actions_of(collective).len() {
                    let milestone = self.plan.actions_of(collective)[index];
                    if super::collective::step_of(self.plan[milestone].task) == Some(step) {
                        self.revisit_with_successors(milestone);
                    }
                }
                outer = self.plan.cluster[collective].parent;
            }
        }
        self.revisit_with_successors(action);
    }

    pub(super) fn require(&mut self, action: ActionId, cause: Option<ActionId>) {
        if !self.plan[action].is_required && !self.plan[action].is_superseded {
            self.plan[action].is_required = true;
            self.explain(action, cause, Reason::Required);
            self.changed(action);
        }
    }

    pub(super) fn prevent(&mut self, action: ActionId, cause: Option<ActionId>) {
        if self.plan[action].is_runnable {
            self.plan[action].is_runnable = false;
            self.explain(action, cause, Reason::Unrunnable);
            self.blocked.push(action);
            self.changed(action);
        }
    }

    fn prevent_migration(&mut self, action: ActionId, cause: ActionId) {
        if self.plan[action].is_migratable {
            self.plan[action].is_migratable = false;
            self.explain(action, Some(cause), Reason::Unrunnable);
            self.changed(action);
        }
    }

    /// The first reason that names another resource is kept.
    fn explain(&mut self, action: ActionId, cause: Option<ActionId>, reason: fn(ActionId) -> Reason) {
        if let Some(cause) = cause.filter(|&cause| self.plan[cause].resource != self.plan[action].resource) {
            self.plan[action].reason.get_or_insert(reason(cause));
        }
    }

    fn apply_inputs(&mut self, then: ActionId) {
        self.outlook(then, None);
        let mut runnable_count: usize = 0;
        for index in (0..self.plan[then].before.len()).rev() {
            let Edge { first, link, .. } = self.plan.edges[self.plan[then].before[index]];
            if link == Link::NONE {
                continue;
            }
            if link.has(Link::SUPERSEDES_FIRST) && self.plan[then].is_required {
                self.plan[first].is_superseded = true;
                self.plan[first].is_required = false;
            }
            let node = self.node_of(then);
            let outlook = self.outlook_from(first, node);
            runnable_count += usize::from(link.has(Link::COUNTED) && outlook.is_runnable);
            for rule in RULES.into_iter().filter(|&rule| link.has(rule)) {
                self.apply(rule, first, outlook, then, node);
            }
            if link.has_any(Link::REQUIRES_THEN | Link::INVERSE | Link::RESTART) && self.is_stuck_stop(first)
            {
                self.prevent(then, Some(first));
            }
        }
        if matches!(self.plan[then].task, Task::Enough(_, minimum) if runnable_count < minimum) {
            self.prevent(then, None);
        }
    }

    fn is_stuck_stop(&self, action: ActionId) -> bool {
        let own = &self.plan[action];
        own.task == STOP
            && !own.is_runnable
            && own.resource.is_some_and(|id| self.plan.cluster[id].state.is_blocked)
    }

    /// Applies one meaning to the two actions themselves.
    pub(super) fn apply_directly(&mut self, rule: Link, first: ActionId, outlook: Outlook, then: ActionId) {
        let Action { is_required, is_runnable, is_migratable, resource, .. } = self.plan[then];
        let owner = resource.map(|resource| &self.plan.cluster[resource]);
        match rule {
            Link::REQUIRES_THEN if outlook.is_required && !self.plan[first].is_migratable => {
                self.require(then, Some(first))
            }
            Link::NEEDS_FIRST if !outlook.is_runnable && is_runnable => {
                self.prevent(then, Some(first));
                self.prevent_migration(then, first);
            }
            Link::INVERSE if is_required && !is_migratable && !self.is_collective(first) => {
                self.prevent_migration(first, then)
            }
            Link::DEMOTE_FIRST
                if is_required && owner.is_some_and(|own| own.state.role == Role::Promoted) =>
            {
                self.require(first, Some(then));
            }
            Link::RESTART => {
                let must_stop = !is_runnable
                    && resource == self.plan[first].resource
                    && owner.is_some_and(|own| own.state.is_managed);
                if is_required || must_stop {
                    self.apply_restart(first, then);
                }
            }
            Link::MIGRATION_STEP => {
                if !is_migratable || !is_runnable {
                    self.prevent(first, Some(then));
                }
                if is_required {
                    self.require(first, Some(then));
                }
            }
            Link::REPLACES_THEN if !self.plan[first].is_runnable => {
                self.prevent_migration(then, first);
                self.plan[then].is_pseudo = false;
            }
            Link::ONE_WAY if !self.plan[first].is_runnable && !self.has_nothing_to_do(then) => {
                self.prevent(then, Some(first));
                self.require(then, Some(first));
            }
            _ => {}
        }
    }

    fn apply_restart(&mut self, stop: ActionId, then: ActionId) {
        if self.plan[stop].is_runnable || self.plan[then].is_required {
            self.require(stop, Some(then));
        }
        if !self.plan[then].is_migratable {
            self.prevent_migration(stop, then);
        }
        if self.plan[stop].is_required && !self.plan[stop].is_runnable {
            self.prevent(then, Some(stop));
        }
    }

    /// Whether the resource is already in the state to which the action leads.
    fn has_nothing_to_do(&self, action: ActionId) -> bool {
        let own = &self.plan[action];
        own.resource.is_none_or(|resource| match own.task {
            STOP => self.plan.cluster.role(resource) == Role::Stopped,
            START => {
                !own.is_required
                    && own.node.is_some_and(|node| self.plan.cluster[resource].state.running_on == [node])
            }
            _ => false,
        })
    }

    /// What must run beside a resource cannot start, or be promoted, while that resource cannot.
    fn block_dependents(&mut self, action: ActionId) {
        let Action { resource: Some(resource), task: task @ (START | PROMOTE), .. } = self.plan[action]
        else {
            return;
        };
        let root = self.plan.cluster.root(resource);
        let is_blocked = |&child: &ResourceId| {
            self.plan.find(child, task, None).is_some_and(|own| !self.plan[own].is_runnable)
        };
        if root.preferences.dependents.is_empty() {
            return;
        }
        let is_blocked_everywhere = root.children.iter().all(is_blocked);
        // The other instances of a clone cannot stand in for one that fails to arrive on a node.
        let cluster = &self.plan.cluster;
        let is_vacant = |node: &NodeId| {
            root.children.iter().all(|&child| {
                let is_arriving = cluster.location(child) == Some(*node) && !is_blocked(&child);
                !is_arriving && !cluster[child].state.running_on.contains(node)
            })
        };
        let vacant =
            self.plan[action].node.filter(|node| root.is_clone() && task == START && is_vacant(node));
        if !is_blocked_everywhere && vacant.is_none() {
            return;
        }
        for link in root.preferences.dependents.clone() {
            let Colocation { dependent, dependent_role, primary_role, score, .. } =
                self.plan.cluster.colocations[link];
            if score < Score::INFINITY || task == PROMOTE && primary_role != Some(Role::Promoted) {
                continue;
            }
            let task = if dependent_role == Some(Role::Promoted) { PROMOTE } else { START };
            for part in self.plan.cluster.family(dependent) {
                let node = vacant.filter(|_| !is_blocked_everywhere);
                if let Some(own) = self.plan.find(part, task, node).filter(|&own| self.plan[own].is_runnable)
                {
                    self.plan[own].reason = Some(Reason::ColocatedWith(resource));
                    self.prevent(own, None);
                }
            }
        }
    }

    fn keep_connecting_actions(&mut self) {
        for index in 0..self.plan.edges.len() {
            let Edge { first, then, link } = self.plan.edges[index];
            self.plan[then].is_kept |=
                link.has(Link::KEEPS_THEN) && self.plan[first].is_runnable && self.plan[first].is_required;
            self.plan[first].is_kept |= link.has(Link::KEEPS_FIRST) && self.plan[then].is_required;
        }
    }
}
