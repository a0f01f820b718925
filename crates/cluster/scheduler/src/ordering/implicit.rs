//! The orders that follow from what a resource is.

use cluster_model::{CloneSet, Group, PlacementStrategy, Requires, Role};

use super::Link;
use crate::actions::{ActionId, DEMOTE, PROMOTE, Plan, START, STOP, Step, Task};
use crate::cluster::{Kind, NodeId, Resource, ResourceId};

const STARTED: Task<'static> = Task::Done(Step::Start);
const STOPPED: Task<'static> = Task::Done(Step::Stop);
const PROMOTED: Task<'static> = Task::Done(Step::Promote);
const DEMOTED: Task<'static> = Task::Done(Step::Demote);

impl<'a> Plan<'a> {
    pub(super) fn order_within(&mut self, resource: ResourceId) {
        match self.cluster[resource].kind {
            Kind::Group(group) => self.order_group(resource, group),
            Kind::Clone(set) => self.order_clone(resource, set),
            _ if self.cluster[resource].state.is_managed => self.order_primitive(resource),
            _ => {}
        }
    }

    fn order_own(&mut self, resource: ResourceId, first: Task<'a>, then: Task<'a>, link: Link) {
        self.order((resource, first), (resource, then), link);
    }

    fn order_primitive(&mut self, id: ResourceId) {
        let Resource { container, requires, .. } = self.cluster[id];
        let role = self.cluster[id].state.role;
        let node = self.cluster[id].assignment.node;
        self.order_own(id, STOP, START, Link::SEQUENCE | Link::REQUIRES_THEN | Link::RESTART);
        if self.cluster.root(id).is_promotable() || role == Role::Promoted {
            self.order_own(id, DEMOTE, STOP, Link::DEMOTE_FIRST);
            self.order_own(id, START, PROMOTE, Link::NEEDS_FIRST);
            // Pacemaker leaves this promotion to the next transition, and its dependents active in the meantime.
            if self.cluster[id].assignment.next_role == Some(Role::Promoted) {
                self.order_own(id, DEMOTE, PROMOTE, Link::REQUIRES_THEN);
            }
        }
        if let Some(node) = node
            && requires == Requires::Unfencing
        {
            let unfence = self.node_action(node, Task::Unfence);
            self.order(unfence, (id, START), Link::REQUIRES_THEN);
        }
        let uses_capacity = self.cluster[id].primitive().is_some_and(|own| !own.utilization.is_empty());
        if uses_capacity
            && self.cluster.configuration.options.placement_strategy != PlacementStrategy::Default
        {
            for node in self.cluster[id].state.running_on.clone() {
                let freed = self.capacity_freed(node);
                self.order((id, STOP), freed, Link::CAPACITY | Link::SAME_NODE);
            }
            if let Some(node) = node {
                let freed = self.capacity_freed(node);
                self.order(freed, (id, START), Link::CAPACITY | Link::SAME_NODE);
                self.order(freed, (id, Task::MigrateTo), Link::CAPACITY);
            }
        }
        if let Some(container) = container {
            self.order((container, Task::Probe), (id, STOP), Link::SEQUENCE);
            self.order((container, START), (id, START), Link::REQUIRES_THEN | Link::NEEDS_FIRST);
            self.order((id, STOP), (container, STOP), Link::INVERSE);
        }
    }

    fn capacity_freed(&mut self, node: NodeId) -> ActionId {
        let freed = self.node_action(node, Task::CapacityFreed);
        self[freed].is_pseudo = true;
        self[freed].is_required = true;
        freed
    }

    fn order_group(&mut self, id: ResourceId, group: &Group) {
        self.order_own(id, STOP, STOPPED, Link::NEEDS_FIRST);
        self.order_own(id, STOPPED, START, Link::SEQUENCE);
        self.order_own(id, START, STARTED, Link::NEEDS_FIRST);
        let is_promotable = self.cluster.root(id).is_promotable();
        let count: usize = if is_promotable { 2 } else { 1 };
        let ups = &[Step::Start, Step::Promote][..count];
        let downs = &[Step::Stop, Step::Demote][..count];
        let mandatory = Link::REQUIRES_THEN | Link::NEEDS_FIRST;
        let members = self.cluster[id].children.clone();
        for (index, &member) in members.iter().enumerate() {
            self.order_within(member);
            let is_first = group.is_ordered && index == 0;
            let is_last = group.is_ordered && index + 1 == members.len();
            for &step in downs {
                let begin = if is_last { Link::REQUIRES_THEN } else { Link::NONE };
                self.order((id, Task::Do(step)), (member, Task::Do(step)), begin | Link::KEEPS_FIRST);
                let end = if is_first { Link::REQUIRES_THEN } else { Link::KEEPS_THEN };
                self.order((member, Task::Do(step)), (id, Task::Done(step)), end);
            }
            for &step in ups {
                self.order((member, Task::Do(step)), (id, Task::Done(step)), mandatory | Link::KEEPS_THEN);
                self.order((id, Task::Do(step)), (member, Task::Do(step)), Link::KEEPS_FIRST);
            }
            if group.is_ordered && index > 0 {
                self.order_neighbours(&members[..index], member, is_promotable);
            }
        }
    }

    fn order_neighbours(&mut self, earlier: &[ResourceId], member: ResourceId, is_promotable: bool) {
        let Some(&previous) = earlier.last() else { return };
        self.order((previous, START), (member, START), Link::REQUIRES_THEN | Link::NEEDS_FIRST);
        self.order((member, STOP), (previous, STOP), Link::SEQUENCE | Link::RESTART);
        if is_promotable {
            self.order((previous, PROMOTE), (member, PROMOTE), Link::REQUIRES_THEN | Link::NEEDS_FIRST);
            self.order((member, DEMOTE), (previous, DEMOTE), Link::SEQUENCE);
        }
        if self.cluster[member].is_active() && !self.cluster[previous].is_active() {
            // An inactive member has no stop that could carry the order of its neighbours.
            self.order((member, STOP), (previous, START), Link::RESTART | Link::NEEDS_FIRST);
            if let Some(&active) = earlier.iter().rfind(|&&one| self.cluster[one].is_active()) {
                self.order((member, STOP), (active, STOP), Link::SEQUENCE);
            }
        }
    }

    /// A promotion that needs the room of another instance cannot run without that instance's demotion. The
    /// milestones only put the two in sequence.
    pub(super) fn await_demotions(&mut self, id: ResourceId) {
        let Some(set) = self.cluster[id].clone_set().filter(|set| set.is_promotable) else { return };
        let instances = self.cluster[id].children.clone();
        let was_promoted = |&&instance: &&ResourceId| self.cluster.role(instance) == Role::Promoted;
        let is_rising = |&&instance: &&ResourceId| {
            !was_promoted(&&instance) && self.cluster.next_role(instance) == Some(Role::Promoted)
        };
        if instances.iter().filter(|own| was_promoted(own) || is_rising(own)).count() <= set.promoted_max {
            return;
        }
        let required = |instance: &ResourceId, task: Task<'a>| -> Vec<ActionId> {
            let all = self.cluster.primitives(*instance).into_iter().flat_map(|own| self.all(own, task));
            all.filter(|&action| self[action].is_required).collect()
        };
        let is_falling = |own: &&ResourceId| self.cluster.next_role(**own) != Some(Role::Promoted);
        let demotions: Vec<ActionId> =
            instances.iter().filter(is_falling).flat_map(|own| required(own, DEMOTE)).collect();
        let promotions: Vec<ActionId> =
            instances.iter().filter(is_rising).flat_map(|own| required(own, PROMOTE)).collect();
        for &demotion in &demotions {
            promotions.iter().for_each(|&promotion| self.connect(demotion, promotion, Link::NEEDS_FIRST));
        }
    }

    fn order_clone(&mut self, id: ResourceId, set: &CloneSet) {
        self.order_own(id, STOPPED, START, Link::SEQUENCE);
        self.order_own(id, START, STARTED, Link::NEEDS_FIRST);
        self.order_own(id, STOP, STOPPED, Link::NEEDS_FIRST);
        if set.is_promotable {
            self.order_own(id, STARTED, PROMOTE, Link::SEQUENCE | Link::NEEDS_FIRST);
            for (first, then) in [(DEMOTED, STOP), (DEMOTED, START), (DEMOTED, PROMOTE), (STOPPED, PROMOTE)] {
                self.order_own(id, first, then, Link::SEQUENCE);
            }
        }
        let mut previous: Option<ResourceId> = None;
        for instance in self.cluster[id].children.clone() {
            self.order_within(instance);
            self.order((id, START), (instance, START), Link::NEEDS_FIRST | Link::KEEPS_FIRST);
            self.order((instance, START), (id, STARTED), Link::KEEPS_THEN);
            self.order((id, STOP), (instance, STOP), Link::KEEPS_FIRST);
            self.order((instance, STOP), (id, STOPPED), Link::KEEPS_THEN);
            if set.is_promotable {
                self.order_own(instance, DEMOTE, PROMOTE, Link::SEQUENCE);
                self.order((id, PROMOTE), (instance, PROMOTE), Link::SEQUENCE);
                self.order((instance, PROMOTE), (id, PROMOTED), Link::SEQUENCE);
                self.order((id, DEMOTE), (instance, DEMOTE), Link::KEEPS_FIRST);
                self.order((instance, DEMOTE), (id, DEMOTED), Link::KEEPS_THEN);
            }
            if let Some(previous) = previous.replace(instance)
                && set.is_ordered
            {
                for &step in self.steps(id) {
                    let is_up = matches!(step, Step::Start | Step::Promote);
                    let (first, then) = if is_up { (previous, instance) } else { (instance, previous) };
                    self.order((first, Task::Do(step)), (then, Task::Do(step)), Link::SEQUENCE);
                }
            }
        }
    }
}
