//! The milestones of groups and clones: pseudo-actions before and after their primitives' steps.

use super::{ActionId, Phase, Plan, START, STOP, Step, Task};
use crate::cluster::ResourceId;
use crate::ordering::Link;

impl<'a> Plan<'a> {
    pub(super) fn add_milestone(
        &mut self,
        resource: ResourceId,
        task: Task<'a>,
        is_required: bool,
    ) -> ActionId {
        let milestone = self.add(Some(resource), task, None);
        self[milestone].is_pseudo = true;
        self[milestone].is_required = is_required;
        milestone
    }

    /// The steps that a group or a clone can take.
    pub fn steps(&self, resource: ResourceId) -> &'static [Step] {
        let all = &[Step::Start, Step::Stop, Step::Promote, Step::Demote];
        if self.cluster.root(resource).is_promotable() { all } else { &all[..2] }
    }

    pub(super) fn add_group_milestones(&mut self, group: ResourceId) {
        for &step in self.steps(group) {
            self.add_milestone(group, Task::Do(step), false);
            self.add_milestone(group, Task::Done(step), false);
        }
    }

    pub(super) fn add_clone_milestones(&mut self, clone: ResourceId) {
        let instances = self.cluster[clone].children.clone();
        if self.cluster[clone].clone_set().is_some_and(|set| set.is_ordered) {
            self.chain_instances(&instances);
        }
        for &step in self.steps(clone) {
            let is_taken = self.takes(clone, Task::Do(step));
            let begin = self.add_milestone(clone, Task::Do(step), is_taken);
            let end = self.add_milestone(clone, Task::Done(step), is_taken);
            match step {
                Step::Start => {
                    self[end].is_runnable = is_taken || self.cluster.any_in(clone, |own| own.is_active())
                }
                // What depends on the clone can migrate away from a stopping instance, but not survive a restart.
                Step::Stop => {
                    self[begin].is_migratable =
                        !instances.iter().any(|&one| self.takes(one, START) && self.takes(one, STOP));
                }
                Step::Promote | Step::Demote => {}
            }
            if self.cluster[clone].options.notifies {
                self.add_announcements(clone, step, begin, end);
            }
        }
        if self.cluster[clone].options.notifies {
            let steps = [Step::Demote, Step::Stop, Step::Start, Step::Promote];
            for (index, &earlier) in steps.iter().enumerate() {
                for &later in &steps[index + 1..] {
                    let first = Task::Announced(Phase::Post, earlier);
                    let then = Task::Announce(Phase::Pre, later);
                    self.order((clone, first), (clone, then), Link::SEQUENCE);
                }
            }
        }
    }

    /// Whether any primitive in the resource is known by now to take this step.
    fn takes(&self, resource: ResourceId, task: Task<'a>) -> bool {
        if !self.cluster[resource].is_primitive() {
            return self.cluster[resource].children.iter().any(|&child| self.takes(child, task));
        }
        let may_be_unrunnable = task != START && task != STOP;
        self.all(resource, task)
            .any(|own| self[own].is_required && (self[own].is_runnable || may_be_unrunnable))
    }

    /// Instances that have nothing to do must not break the chain of an ordered clone.
    fn chain_instances(&mut self, instances: &[ResourceId]) {
        for task in [START, STOP] {
            let required =
                |&instance: &ResourceId| self.all(instance, task).find(|&own| self[own].is_required);
            let chain: Vec<ActionId> = instances.iter().filter_map(required).collect();
            for pair in chain.windows(2) {
                let (first, then) = if task == START { (pair[0], pair[1]) } else { (pair[1], pair[0]) };
                self.connect(first, then, Link::SEQUENCE);
            }
        }
    }
}
