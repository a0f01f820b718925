//! Which of a transition's ready actions may be issued now.

use std::collections::{BTreeSet, HashMap, HashSet};

use cluster_manager_api::Level;
use cluster_model::ClusterOptions;

use crate::action_type::ActionType;
use crate::primitive_id;
use crate::task::Task;

/// A new node probes every resource. This many probes run on it at once.
const PROBES_PER_NODE_MAX: usize = 32;

/// Groups the resources that constraints, groups, clones or utilization relate to each other.
#[derive(Default)]
pub(super) struct Components(HashMap<String, usize>);

impl Components {
    pub fn new(by_resource: HashMap<String, usize>) -> Self {
        Self(by_resource)
    }

    /// All orphans share one component.
    pub fn of(&self, resource: &str) -> usize {
        self.0.get(primitive_id(resource)).copied().unwrap_or(usize::MAX)
    }
}

/// What is in progress, and the limits that apply.
pub(super) struct Gate<'a> {
    options: &'a ClusterOptions,
    components: &'a Components,
    held: &'a BTreeSet<(String, Level)>,
    in_progress: usize,
    migrations: HashMap<String, usize>,
    probes: HashMap<String, usize>,
    /// The components with a probe that has not ended.
    probing: HashSet<usize>,
}

impl<'a> Gate<'a> {
    pub fn new(
        options: &'a ClusterOptions,
        components: &'a Components,
        held: &'a BTreeSet<(String, Level)>,
    ) -> Self {
        Self {
            options,
            components,
            held,
            in_progress: 0,
            migrations: HashMap::new(),
            probes: HashMap::new(),
            probing: HashSet::new(),
        }
    }

    /// Counts a task that is in progress.
    pub fn count(&mut self, node: &str, task: &Task) {
        let Task::Run { resource, action, .. } = task else { return };
        self.in_progress += 1;
        if ActionType::of(action) == ActionType::Monitor {
            *self.probes.entry(node.to_owned()).or_default() += 1;
            self.probing.insert(self.components.of(resource));
        }
        migration_ends(task).for_each(|node| *self.migrations.entry(node.clone()).or_default() += 1);
    }

    /// Ask about all probes first.
    pub fn admits(&mut self, node: &str, task: &Task) -> bool {
        let Task::Run { resource, action, meta } = task else { return true };
        // Agents prepare for an action when they are told of it, so that must wait too.
        let is_advance_notice = meta.get("notify_type").is_some_and(|phase| phase == "pre");
        let action = ActionType::of(action);
        let announced = meta.get("notify_operation").filter(|_| is_advance_notice);
        let subject = announced.map_or(action, |name| ActionType::of(name));
        let component = self.components.of(resource);
        let count =
            |counts: &HashMap<String, usize>, node: &str| counts.get(node).copied().unwrap_or_default();
        let is_within = |count: usize, limit: Option<usize>| limit.is_none_or(|limit| count < limit.max(1));
        let is_free = if action == ActionType::Monitor {
            self.probing.insert(component);
            count(&self.probes, node) < PROBES_PER_NODE_MAX
        } else {
            // A probe that finds something voids what was planned around it, so nothing related acts before it ends.
            !self.probing.contains(&component)
        };
        is_free
            && !is_held(self.held, resource, subject)
            && is_within(self.in_progress, self.options.batch_limit)
            && migration_ends(task)
                .all(|end| is_within(count(&self.migrations, end), self.options.migration_limit))
    }
}

pub(super) fn is_held(held: &BTreeSet<(String, Level)>, resource: &str, action: ActionType) -> bool {
    action.entered_level().is_some_and(|level| held.contains(&(primitive_id(resource).to_owned(), level)))
}

fn migration_ends(task: &Task) -> impl Iterator<Item = &String> {
    let meta = match (task, task.action_type()) {
        (Task::Run { meta, .. }, Some(ActionType::MigrateTo | ActionType::MigrateFrom)) => Some(meta),
        _ => None,
    };
    meta.into_iter().flat_map(|meta| ["migrate_source", "migrate_target"].map(|end| meta.get(end))).flatten()
}
