//! Builds the working model from the configuration.

use std::cmp::Reverse;
use std::collections::HashMap;

use cluster_model::{
    self as model, CloneSet, Configuration, Requires, ResourceHistory, ResourceOptions, Role, Score, Status,
    TargetRole,
};

use super::resource::{Assignment, Preferences, State};
use super::{Cause, Cluster, Detail, Kind, Node, Resource, ResourceId, Scores, Stage};

/// The most instances that a clone gets, whatever its `clone-max`, unless there are more nodes.
const MAX_INSTANCES: usize = 256;
/// Once the model has this many resources, or scores, further clones get a single instance.
const MAX_RESOURCES: usize = 200_000;
const MAX_SCORES: usize = 10_000_000;

impl<'a> Cluster<'a> {
    /// Every resource is stopped at first.
    pub fn new(
        configuration: &'a Configuration,
        status: &'a Status,
        nodes: Vec<Node<'a>>,
        now_s: i64,
        detail: Detail,
    ) -> Self {
        let mentions_unfencing = |options: &ResourceOptions| {
            options.requires == Some(Requires::Unfencing)
                || options.meta.get("provides").is_some_and(|value| value == "unfencing")
        };
        let mut cluster = Self {
            configuration,
            status,
            now_s,
            detail,
            nodes,
            resources: Vec::new(),
            roots: Vec::new(),
            by_id: HashMap::new(),
            colocations: Vec::new(),
            histories: Vec::new(),
            failed_actions: Vec::new(),
            has_fence_device: configuration.options.has_external_fencing
                || configuration.primitives().any(model::Primitive::is_fence_device),
            uses_unfencing: configuration
                .primitives()
                .any(|primitive| mentions_unfencing(&primitive.options)),
            shutdown_locks: Default::default(),
            recheck_s: configuration.valid_until_s,
            warnings: Vec::new(),
        };
        for resource in &configuration.resources {
            let root = cluster.instantiate(resource, None, None);
            cluster.roots.push(root);
        }
        let resources: &[Resource<'a>] = &cluster.resources;
        cluster.roots.sort_by_key(|root| Reverse(resources[root.0].preferences.priority));
        cluster.link_containers();
        cluster
    }

    /// The number of instances that may be active.
    pub fn clone_max(&self, clone: ResourceId) -> usize {
        self[clone].children.iter().filter(|&&instance| !self[instance].state.is_orphan).count()
    }

    /// Adds an instance beyond `clone-max`, to stand for one that is active nevertheless.
    pub fn add_orphan_instance(&mut self, clone: ResourceId, set: &'a CloneSet) -> ResourceId {
        let instance = self.instantiate(&set.child, Some(clone), Some(self[clone].children.len()));
        for member in self.family(instance) {
            self[member].state.is_orphan = true;
        }
        instance
    }

    pub fn add_orphan(&mut self, history: &'a ResourceHistory) -> ResourceId {
        let options = &self.configuration.orphan_options;
        let orphan = self.add(&history.id, Kind::Removed(&history.agent), options, None, None);
        self[orphan].state.is_orphan = true;
        self.roots.push(orphan);
        if self.configuration.options.stops_orphan_resources {
            self.ban_everywhere(orphan, Cause::Orphan);
        } else {
            self[orphan].state.is_managed = false;
        }
        orphan
    }

    fn instantiate(
        &mut self,
        resource: &'a model::Resource,
        parent: Option<ResourceId>,
        instance: Option<usize>,
    ) -> ResourceId {
        let kind = match resource {
            model::Resource::Primitive(primitive) => Kind::Primitive(primitive),
            model::Resource::Group(group) => Kind::Group(group),
            model::Resource::Clone(clone) => Kind::Clone(clone),
        };
        let id = self.add(resource.id(), kind, resource.options(), parent, instance);
        match kind {
            Kind::Group(group) => {
                for member in &group.members {
                    self.add(&member.id, Kind::Primitive(member), &member.options, Some(id), instance);
                }
            }
            Kind::Clone(clone) => {
                for (name, _) in resource.names() {
                    self.by_id.entry(name.to_owned()).or_insert(id);
                }
                for number in 0..self.instance_count(clone) {
                    self.instantiate(&clone.child, Some(id), Some(number));
                }
            }
            _ => {}
        }
        id
    }

    fn instance_count(&mut self, clone: &CloneSet) -> usize {
        let node_count = self.nodes.len().max(1);
        let wanted = clone.max.unwrap_or(node_count);
        let room = MAX_RESOURCES.min(MAX_SCORES / node_count).saturating_sub(self.resources.len());
        let limit = (room / (clone.child.primitives().len() + 1)).clamp(1, MAX_INSTANCES.max(node_count));
        if wanted > limit {
            self.warn(format!("clone {} is limited to {limit} instances; lower its clone-max", clone.id));
        }
        wanted.min(limit)
    }

    fn add(
        &mut self,
        name: &'a str,
        kind: Kind<'a>,
        options: &'a ResourceOptions,
        parent: Option<ResourceId>,
        instance: Option<usize>,
    ) -> ResourceId {
        let id = ResourceId(self.resources.len());
        let root = parent.map_or(id, |parent| self[parent].root);
        let root_kind = parent.map_or(kind, |_| self[root].kind);
        let is_in_maintenance = options.is_in_maintenance || self.configuration.options.is_in_maintenance;
        let initial = self.configuration.options.is_symmetric.then_some(Score::ZERO);
        self.resources.push(Resource {
            id: instance.map_or_else(|| name.to_owned(), |number| format!("{name}:{number}")),
            name,
            kind,
            options,
            parent,
            root,
            children: Vec::new(),
            instance,
            is_unique: !matches!(root_kind, Kind::Clone(clone) if !clone.is_unique),
            requires: Requires::Nothing,
            container: None,
            contents: Vec::new(),
            state: State {
                role: Role::Stopped,
                running_on: Vec::new(),
                known_on: Vec::new(),
                history_id: None,
                is_managed: options.is_managed && !options.is_held && !is_in_maintenance,
                is_in_maintenance,
                is_orphan: false,
                is_blocked: false,
                is_failed: false,
                is_failure_ignored: false,
                needs_full_recovery: false,
                is_start_pending: false,
                pending: None,
                allows_migration: options.allows_migration,
                partial_migration: None,
                failure_timeout: options.failure_timeout,
                demands: Vec::new(),
            },
            preferences: Preferences { priority: options.priority, ..Preferences::default() },
            assignment: Assignment {
                scores: Scores::new(self.nodes.len(), initial),
                notes: Vec::new(),
                stage: Stage::Unassigned,
                node: None,
                next_role: None,
            },
        });
        self[id].requires = self.requirement(&self[id]);
        self[id].assignment.next_role = self.target_role(id);
        if let Some(parent) = parent {
            self[parent].children.push(id);
        }
        self.by_id.entry(self.resources[id.0].id.clone()).or_insert(id);
        id
    }

    /// The highest role that `target-role` allows, if it restricts the resource at all.
    pub fn target_role(&self, resource: ResourceId) -> Option<Role> {
        match self[resource].options.target_role {
            TargetRole::Stopped => Some(Role::Stopped),
            TargetRole::Unpromoted if self.root(resource).is_promotable() => Some(Role::Unpromoted),
            _ => None,
        }
    }

    fn requirement(&self, resource: &Resource<'a>) -> Requires {
        let cannot_be_unfenced = resource.is_fence_device() || !self.configuration.options.is_fencing_enabled;
        match resource.options.requires {
            None | Some(Requires::Unfencing) if cannot_be_unfenced => Requires::Quorum,
            Some(requires) => requires,
            None if self.uses_unfencing => Requires::Unfencing,
            None => Requires::Fencing,
        }
    }

    fn link_containers(&mut self) {
        for id in self.resource_ids() {
            let container = self[id].options.meta.get("container").and_then(|name| self.find(name));
            if let Some(container) = container.filter(|&container| container != id && self[id].is_primitive())
            {
                self[id].container = Some(container);
                self[container].contents.push(id);
            }
        }
    }
}
