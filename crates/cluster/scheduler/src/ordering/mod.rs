//! Phase 4: the edges between actions, and what follows from them.
//!
//! Constraints and the structure of resources yield [`Relation`]s between kinds of actions. Once all actions exist,
//! these become [`Edge`]s. Along the edges, optional actions then become required and runnable ones unrunnable,
//! until nothing changes any more.

mod collective;
mod constraints;
mod implicit;
mod link;
mod probes;
mod propagation;

use cluster_model::Role;

use crate::actions::{ActionId, DEMOTE, PROMOTE, Phase, Plan, START, STOP, Task};
use crate::cluster::ResourceId;
pub use link::Link;

#[derive(Clone, Copy)]
pub struct Edge {
    pub first: ActionId,
    pub then: ActionId,
    pub link: Link,
}

/// An order between kinds of actions, which becomes [`Edge`]s once all actions exist.
#[derive(Clone, Copy)]
pub struct Relation<'a> {
    first: Side<'a>,
    then: Side<'a>,
    link: Link,
}

#[derive(Clone, Copy)]
pub enum Side<'a> {
    Action(ActionId),
    /// All of the resource's actions of this kind.
    Task(ResourceId, Task<'a>),
}

impl From<ActionId> for Side<'_> {
    fn from(action: ActionId) -> Self {
        Self::Action(action)
    }
}

impl<'a> From<(ResourceId, Task<'a>)> for Side<'a> {
    fn from((resource, task): (ResourceId, Task<'a>)) -> Self {
        Self::Task(resource, task)
    }
}

impl<'a> Plan<'a> {
    pub fn order_by_configuration(&mut self) {
        self.order_by_constraints();
        for root in self.cluster.roots.clone() {
            self.order_within(root);
        }
    }

    pub fn settle_orders(&mut self) {
        let orders = std::mem::take(&mut self.orders);
        for order in &orders {
            self.resolve(order);
        }
        self.order_probes(&orders);
        for root in self.cluster.roots.clone() {
            self.await_demotions(root);
        }
        self.stop_dependents_before_failed_instances();
        self.wait_for_completion();
        self.propagate();
    }

    pub fn order(&mut self, first: impl Into<Side<'a>>, then: impl Into<Side<'a>>, link: Link) {
        let order = Relation { first: first.into(), then: then.into(), link };
        self.orders.push(order);
        if let (Side::Task(first, first_task), Side::Task(then, then_task)) = (order.first, order.then) {
            self.order_migrations(first, first_task, then, then_task);
        }
    }

    /// Adds an edge, unless an existing one implies it.
    pub fn connect(&mut self, first: ActionId, then: ActionId, link: Link) {
        let outgoing = &self[first].after;
        let incoming = &self[then].before;
        let mut existing = if outgoing.len() < incoming.len() { outgoing } else { incoming }
            .iter()
            .map(|&edge| self.edges[edge]);
        if first != then
            && !existing.any(|edge| edge.first == first && edge.then == then && edge.link.has(link))
        {
            let index = self.edges.len();
            self.edges.push(Edge { first, then, link });
            self[first].after.push(index);
            self[then].before.push(index);
        }
    }

    /// A migration is a stop and a start in one, so it takes part in the orders of both.
    fn order_migrations(
        &mut self,
        first: ResourceId,
        first_task: Task<'a>,
        then: ResourceId,
        then_task: Task<'a>,
    ) {
        let is_related =
            first == then || self.cluster.is_inside(first, then) || self.cluster.is_inside(then, first);
        if !self.cluster[then].state.allows_migration || is_related {
            return;
        }
        let does_first_migrate = self.cluster[first].state.allows_migration;
        let link = match (first_task, then_task) {
            (START, START) | (STOP, STOP) if does_first_migrate => {
                Link::SEQUENCE | Link::UNLESS_FIRST_MIGRATES
            }
            (START, START) | (STOP, STOP) | (PROMOTE, START) | (DEMOTE, STOP) => Link::SEQUENCE,
            _ => return,
        };
        if first_task == START && does_first_migrate {
            self.order((first, Task::MigrateFrom), (then, Task::MigrateTo), Link::SEQUENCE);
        }
        self.order((first, first_task), (then, Task::MigrateTo), link);
        if then_task == STOP && self.cluster[then].state.partial_migration.is_some() {
            self.order((first, first_task), (then, Task::MigrateFrom), link);
        }
    }

    fn resource_of(&self, side: Side<'a>) -> Option<ResourceId> {
        match side {
            Side::Action(action) => self[action].resource,
            Side::Task(resource, _) => Some(resource),
        }
    }

    fn actions_at(&self, side: Side<'a>) -> Vec<ActionId> {
        match side {
            Side::Action(action) => vec![action],
            Side::Task(resource, task) => self.all(resource, task).collect(),
        }
    }

    fn resolve(&mut self, order: &Relation<'a>) {
        let is_internal = self.resource_of(order.first) == self.resource_of(order.then);
        let mut firsts = self.actions_at(order.first);
        // An action that will not happen gets an unrunnable stand-in, unless its result holds already.
        if let Side::Task(resource, task) = order.first
            && firsts.is_empty()
            && !is_internal
            && !matches!(
                (task, self.cluster.role(resource)),
                (STOP, Role::Stopped) | (DEMOTE, Role::Unpromoted)
            )
        {
            firsts.push(self.want(resource, task, None, false));
        }
        for then in self.actions_at(order.then) {
            for &first in &firsts {
                let ends_migration = is_internal && self[first].ends_migration;
                self.connect(
                    first,
                    then,
                    if ends_migration { order.link.without(Link::REQUIRES_THEN) } else { order.link },
                );
            }
        }
    }

    /// An instance whose probe has failed may be promoted, but gets no demotion to carry the order of its dependents.
    fn stop_dependents_before_failed_instances(&mut self) {
        for index in 0..self.edges.len() {
            let Edge { first, then, link } = self.edges[index];
            let is_demotion = link.has(Link::INVERSE) && self[then].task == DEMOTE;
            // A migration's stop follows the promotion on its target, which follows all stops.
            let migrates = self[first].is_migratable && !self[first].is_pseudo;
            let Some(clone) = self[then].resource.filter(|_| is_demotion && !migrates) else {
                continue;
            };
            let failed =
                self.cluster.primitives(clone).into_iter().filter(|&own| self.cluster[own].state.is_failed);
            for stop in failed.flat_map(|own| self.all(own, STOP)).collect::<Vec<ActionId>>() {
                self.connect(first, stop, Link::SEQUENCE);
            }
        }
    }

    /// To be ordered after a step of a group or a clone means to wait for its end, and for its notifications.
    fn wait_for_completion(&mut self) {
        for index in 0..self.edges.len() {
            let Edge { first, then, link } = self.edges[index];
            let (Some(resource), Some(other), Task::Do(step)) =
                (self[first].resource, self[then].resource, self[first].task)
            else {
                continue;
            };
            if self.cluster[resource].is_primitive()
                || other == resource
                || self.cluster.is_inside(other, resource)
            {
                continue;
            }
            let announced = self.find(resource, Task::Announced(Phase::Post, step), None);
            if let Some(end) = announced.or_else(|| self.find(resource, Task::Done(step), None)) {
                self.edges[index].link = Link::NONE;
                self.connect(end, then, link);
            }
        }
    }
}
