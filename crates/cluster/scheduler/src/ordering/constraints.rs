//! The orders that constraints ask for.

use cluster_model::{self as model, OrderKind, OrderSide, Role, Score};

use super::Link;
use crate::actions::{DEMOTE, PROMOTE, Plan, START, STOP, Step, Task};
use crate::cluster::{Colocation, ResourceId};

impl<'a> Plan<'a> {
    pub(super) fn order_by_constraints(&mut self) {
        for order in &self.cluster.configuration.orders {
            self.apply_order(order);
        }
        for link in 0..self.cluster.colocations.len() {
            let Colocation { dependent, dependent_role, primary, primary_role, score, .. } =
                self.cluster.colocations[link];
            if score == Score::MINUS_INFINITY {
                self.leave_before_arrival(dependent, dependent_role, primary, primary_role);
                self.leave_before_arrival(primary, primary_role, dependent, dependent_role);
            }
        }
    }

    fn apply_order(&mut self, order: &'a model::Order) {
        let resolve = |side: &OrderSide| Some((self.cluster.find(&side.resource)?, side.action));
        let firsts: Vec<(ResourceId, Step)> = order.first.iter().filter_map(resolve).collect();
        let Some((then, then_step)) = resolve(&order.then) else { return };
        let Some(&(first, first_step)) = firsts.first() else { return };
        let is_symmetrical = order.is_symmetrical && order.kind != OrderKind::Serialize;
        let restarts =
            order.kind == OrderKind::Optional && self.cluster[then].options.restarts_with_dependencies;
        let link = Link::SEQUENCE
            | match (order.kind, first_step) {
                (OrderKind::Mandatory, _) if !is_symmetrical => Link::ONE_WAY,
                (OrderKind::Mandatory, Step::Start | Step::Promote) => {
                    Link::REQUIRES_THEN | Link::NEEDS_FIRST
                }
                (OrderKind::Mandatory, _) => Link::REQUIRES_THEN,
                _ if restarts => Link::REQUIRES_THEN,
                _ => Link::NONE,
            };
        let minimum = self.cluster[first].clone_set().map_or(0, |set| match order.requires_all {
            _ if set.min > 0 => set.min,
            Some(false) => 1,
            _ => 0,
        });
        if firsts.len() > 1 {
            self.order_after_enough(&order.id, &firsts, 1, then, then_step, link);
        } else if minimum > 0 {
            let instances: Vec<(ResourceId, Step)> =
                self.cluster[first].children.iter().map(|&one| (one, first_step)).collect();
            self.order_after_enough(&order.id, &instances, minimum, then, then_step, link);
        } else {
            self.order((first, Task::Do(first_step)), (then, Task::Do(then_step)), link);
        }
        if is_symmetrical {
            let is_binding = order.kind == OrderKind::Mandatory || restarts;
            let link = if is_binding { Link::SEQUENCE | Link::INVERSE } else { Link::SEQUENCE };
            for (first, first_step) in firsts {
                self.order((then, opposite(then_step)), (first, opposite(first_step)), link);
            }
        }
    }

    fn order_after_enough(
        &mut self,
        id: &'a str,
        firsts: &[(ResourceId, Step)],
        minimum: usize,
        then: ResourceId,
        step: Step,
        link: Link,
    ) {
        let enough = self.add(None, Task::Enough(id, minimum), None);
        self[enough].is_pseudo = true;
        for &(first, step) in firsts {
            self.order((first, Task::Do(step)), enough, Link::COUNTED | Link::KEEPS_THEN);
        }
        self.order(enough, (then, Task::Do(step)), link | Link::NEEDS_FIRST);
    }

    /// Of two resources that must not share a node, one leaves its role there before the other takes its own.
    fn leave_before_arrival(
        &mut self,
        leaving: ResourceId,
        old_role: Option<Role>,
        arriving: ResourceId,
        new_role: Option<Role>,
    ) {
        let ways_out: &[Task<'a>] = match old_role {
            Some(Role::Promoted) => &[DEMOTE],
            Some(Role::Unpromoted) => &[STOP, PROMOTE],
            _ => &[STOP],
        };
        let ways_in: &[Task<'a>] = match new_role {
            Some(Role::Promoted) => &[PROMOTE],
            Some(Role::Unpromoted) => &[START, DEMOTE],
            _ => &[START],
        };
        for &way_out in ways_out {
            for &way_in in ways_in {
                self.order((leaving, way_out), (arriving, way_in), Link::SAME_NODE);
            }
        }
    }
}

fn opposite(step: Step) -> Task<'static> {
    match step {
        Step::Start => STOP,
        Step::Stop => START,
        Step::Promote => DEMOTE,
        Step::Demote => PROMOTE,
    }
}
