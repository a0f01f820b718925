//! What must wait for a probe, because the probe may find the resource active after all.

use std::collections::HashSet;

use super::{Edge, Link, Relation, Side};
use crate::actions::{ActionId, DEMOTE, PROMOTE, Plan, START, STOP, Task};
use crate::cluster::{Resource, ResourceId};

impl<'a> Plan<'a> {
    pub(super) fn order_probes(&mut self, orders: &[Relation<'a>]) {
        for order in orders {
            self.probe_before_what_follows_a_stop(order);
        }
        for resource in self.cluster.resource_ids() {
            let probes: Vec<ActionId> =
                self.all(resource, Task::Probe).filter(|&own| self[own].node.is_some()).collect();
            // The probes of a resource on different nodes mostly lead to the same actions.
            let mut known: (Vec<ActionId>, Vec<ActionId>) = Default::default();
            for probe in probes {
                self.hold_new_instances(resource, probe);
                let successors: Vec<ActionId> =
                    self[probe].after.iter().map(|&edge| self.edges[edge].then).collect();
                if successors != known.0 {
                    known = (successors.clone(), self.restarts_behind(resource, successors));
                }
                for &action in &known.1 {
                    self.connect(probe, action, Link::SEQUENCE);
                }
            }
        }
    }

    /// If the probe finds the resource active, there is one more stop to wait for.
    fn probe_before_what_follows_a_stop(&mut self, order: &Relation<'a>) {
        let (resource, task) = match order.first {
            Side::Action(action) => (self[action].resource, self[action].task),
            Side::Task(resource, task) => (Some(resource), task),
        };
        let other = self.resource_of(order.then);
        let Some(resource) = resource.filter(|_| task == STOP && resource != other) else { return };
        if other.is_some() && self.cluster[resource].container == other {
            return;
        }
        let conditions = order.link.only(Link::SAME_NODE | Link::CAPACITY | Link::UNLESS_FIRST_MIGRATES);
        for probe in self.actions_at(Side::Task(resource, Task::Probe)) {
            for then in self.actions_at(order.then) {
                if self[then].task != Task::Shutdown || self[then].node == self[probe].node {
                    self.connect(
                        probe,
                        then,
                        if conditions == Link::NONE { Link::SEQUENCE } else { conditions },
                    );
                }
            }
        }
    }

    /// While a clone cannot be probed somewhere, its active instances stay and no others start.
    fn hold_new_instances(&mut self, resource: ResourceId, probe: ActionId) {
        let clone = self.cluster[resource].root;
        if self[probe].is_runnable || !self.cluster[clone].is_clone() {
            return;
        }
        for instance in self.cluster[clone].children.clone() {
            if let Some(start) = self.find(instance, START, None)
                && !self.cluster[instance].is_active()
            {
                self.connect(probe, start, Link::SEQUENCE | Link::NEEDS_FIRST);
            }
        }
    }

    /// The stops and demotions of other resources that are needless if the probe finds the resource active.
    fn restarts_behind(&self, probed: ResourceId, mut open: Vec<ActionId>) -> Vec<ActionId> {
        let mut seen: HashSet<ActionId> = open.iter().copied().collect();
        let mut found: Vec<ActionId> = Vec::new();
        while let Some(action) = open.pop() {
            let owner = self[action].resource;
            if let Some(owner) = owner.filter(|&owner| owner != probed && self.cluster[owner].is_primitive())
            {
                let undo = match self[action].task {
                    START => Some(STOP),
                    PROMOTE => Some(DEMOTE),
                    _ => None,
                };
                found.extend(
                    undo.into_iter()
                        .flat_map(|task| self.all(owner, task))
                        .filter(|&own| !self[own].is_pseudo),
                );
            }
            let partner = (owner.filter(|&owner| self.cluster[owner].is_interleaved()))
                .map(|clone| self.cluster.partner(probed, clone, None));
            let leads_inward = |then: ActionId| {
                self[then].resource.is_some_and(|child| {
                    let Resource { parent, .. } = self.cluster[child];
                    parent.is_some()
                        && parent == owner
                        && parent != self.cluster[probed].parent
                        && partner.is_none_or(|partner| partner == Some(child))
                })
            };
            for Edge { then, link, .. } in self[action].after.iter().map(|&edge| self.edges[edge]) {
                if (link.has(Link::REQUIRES_THEN) || leads_inward(then)) && seen.insert(then) {
                    open.push(then);
                }
            }
        }
        found
    }
}
