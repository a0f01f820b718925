//! The facts about nodes and resources that all output formats need.

use std::collections::HashMap;

use cluster_model::{
    Configuration, ExecutionStatus, HealthStrategy, OperationRecord, Primitive, Resource, ResourceOptions,
    Role, Score, Status, TargetRole, exit_code,
};
use cluster_scheduler::{ClusterState, NodeState, ResourceKind, ResourceState};

use super::options::Options;

/// A cluster's state, indexed for display. `state` must have been observed from `configuration` and `status`.
pub struct View<'a> {
    pub configuration: &'a Configuration,
    pub status: &'a Status,
    pub state: &'a ClusterState,
    pub options: &'a Options,
    configured: HashMap<&'a str, Configured<'a>>,
}

#[derive(Clone, Copy)]
struct Configured<'a> {
    top: &'a Resource,
    options: &'a ResourceOptions,
    primitive: Option<&'a Primitive>,
}

/// The numbers of primitive instances.
pub struct Counts {
    pub configured: usize,
    pub disabled: usize,
    pub blocked: usize,
}

/// A resource and everything in it, parents first.
pub fn descendants(resource: &ResourceState) -> Vec<&ResourceState> {
    [resource].into_iter().chain(resource.children.iter().flat_map(descendants)).collect()
}

pub fn primitives(resource: &ResourceState) -> impl Iterator<Item = &ResourceState> {
    descendants(resource).into_iter().filter(|inner| matches!(inner.kind, ResourceKind::Primitive(_)))
}

/// An id without the number of a clone instance.
pub fn base_name(id: &str) -> &str {
    let split = id.rsplit_once(':');
    split.filter(|(_, number)| number.parse::<usize>().is_ok()).map_or(id, |(name, _)| name)
}

impl<'a> View<'a> {
    pub fn new(
        configuration: &'a Configuration,
        status: &'a Status,
        state: &'a ClusterState,
        options: &'a Options,
    ) -> Self {
        let mut configured: HashMap<&str, Configured<'_>> = HashMap::new();
        for top in &configuration.resources {
            for outer in [Some(top), top.as_clone().map(|clone| &*clone.child)].into_iter().flatten() {
                configured.insert(outer.id(), Configured { top, options: outer.options(), primitive: None });
            }
            for primitive in top.primitives() {
                let entry = Configured { top, options: &primitive.options, primitive: Some(primitive) };
                configured.insert(&primitive.id, entry);
            }
        }
        Self { configuration, status, state, options, configured }
    }

    fn configured(&self, id: &str) -> Option<Configured<'a>> {
        self.configured.get(id).or_else(|| self.configured.get(base_name(id))).copied()
    }

    pub fn primitive(&self, id: &str) -> Option<&'a Primitive> {
        self.configured(id)?.primitive
    }

    /// The top-level resource that contains the one with this id.
    pub fn top(&self, id: &str) -> Option<&'a Resource> {
        Some(self.configured(id)?.top)
    }

    pub fn resource_options(&self, id: &str) -> &'a ResourceOptions {
        self.configured(id).map_or(&self.configuration.orphan_options, |configured| configured.options)
    }

    pub fn node(&self, name: &str) -> Option<&'a NodeState> {
        self.state.nodes.iter().find(|node| node.name == name)
    }

    /// The nodes that the filter lets through.
    pub fn nodes(&self) -> impl Iterator<Item = &'a NodeState> {
        self.state.nodes.iter().filter(|node| self.options.shows_node(&node.name))
    }

    /// A node's name, with its id if details are shown and the two differ.
    pub fn node_label(&self, name: &str) -> String {
        match self.node(name).filter(|node| self.options.shows_detail && node.id != node.name) {
            Some(node) => format!("{name} ({})", node.id),
            None => name.to_owned(),
        }
    }

    /// The primitive instances that are active on a node.
    pub fn running_on(&self, node: &str) -> Vec<&'a ResourceState> {
        let all = self.state.resources.iter().flat_map(primitives);
        all.filter(|primitive| primitive.running_on.iter().any(|own| own == node)).collect()
    }

    /// The name under which a primitive instance is shown: only those of unique clones have a number.
    pub fn printable_id<'r>(&self, id: &'r str) -> &'r str {
        let is_anonymous = self.top(id).and_then(Resource::as_clone).is_some_and(|clone| !clone.is_unique);
        if is_anonymous { base_name(id) } else { id }
    }

    pub fn is_promotable(&self, resource: &ResourceState) -> bool {
        self.top(&resource.name).and_then(Resource::as_clone).is_some_and(|clone| clone.is_promotable)
    }

    pub fn role(&self, primitive: &ResourceState) -> Role {
        match primitive.role {
            Role::Started if self.is_promotable(primitive) => Role::Unpromoted,
            role => role,
        }
    }

    /// The word for the action that is changing a primitive's role, or else for that role.
    pub fn role_word(&self, primitive: &ResourceState) -> String {
        match primitive.pending.as_deref() {
            Some("start") => "Starting".to_owned(),
            Some("stop") => "Stopping".to_owned(),
            Some("migrate_to" | "migrate_from") => "Migrating".to_owned(),
            Some("promote") => "Promoting".to_owned(),
            Some("demote") => "Demoting".to_owned(),
            _ => self.role(primitive).to_string(),
        }
    }

    pub fn target_role(&self, resource: &ResourceState) -> TargetRole {
        self.resource_options(&resource.name).target_role
    }

    pub fn is_disabled(&self, resource: &ResourceState) -> bool {
        self.target_role(resource) == TargetRole::Stopped
    }

    fn is_primitive_active(&self, primitive: &ResourceState) -> bool {
        let mut nodes = primitive.running_on.iter().filter_map(|name| self.node(name));
        nodes.any(|node| node.is_online || node.is_unclean || !primitive.is_managed)
    }

    pub fn is_partly_active(&self, resource: &ResourceState) -> bool {
        primitives(resource).any(|primitive| self.is_primitive_active(primitive))
    }

    pub fn is_fully_active(&self, resource: &ResourceState) -> bool {
        self.is_partly_active(resource) && primitives(resource).all(|inner| self.is_primitive_active(inner))
    }

    /// Whether the resource filter names this resource or something in it.
    pub fn is_selected(&self, resource: &ResourceState) -> bool {
        let is_named = |inner: &&ResourceState| {
            self.options.names_resource(&inner.id) || self.options.names_resource(&inner.name)
        };
        self.options.resources.is_none() || descendants(resource).iter().any(is_named)
    }

    /// Whether the resource filter names the primitive with this id, or a resource that contains it.
    pub fn is_primitive_selected(&self, id: &str) -> bool {
        let contains = |(name, members): (&str, &[Primitive])| {
            self.options.names_resource(name) && members.iter().any(|member| member.id == base_name(id))
        };
        self.options.names_resource(id) || self.top(id).is_some_and(|top| top.names().any(contains))
    }

    /// Whether a resource is active only on nodes that the filter hides.
    pub fn is_elsewhere(&self, resource: &ResourceState) -> bool {
        self.options.nodes.is_some()
            && self.is_partly_active(resource)
            && !resource.running_on.iter().any(|node| self.options.shows_node(node))
    }

    /// The top-level resources that the resource section shows.
    pub fn listed_resources(&self) -> impl Iterator<Item = &'a ResourceState> {
        self.state.resources.iter().filter(|resource| {
            let is_active = self.is_partly_active(resource);
            let is_wanted = match self.options.groups_by_node {
                true => !self.is_fully_active(resource),
                false => is_active || self.options.shows_inactive,
            };
            is_wanted
                && (is_active || !resource.is_orphan)
                && self.is_selected(resource)
                && !self.is_elsewhere(resource)
        })
    }

    /// The exit code of a probe that found a primitive unable to run, on `node` or on any node.
    pub fn failed_probe(&self, id: &str, node: Option<&str>) -> Option<i32> {
        let nodes = self.status.nodes.iter().filter(|own| node.is_none_or(|name| own.name == name));
        let histories =
            nodes.flat_map(|node| &node.resources).filter(|own| base_name(&own.id) == base_name(id));
        Some(histories.flat_map(|own| &own.operations).find(|record| is_unable(record))?.exit_code)
    }

    /// The worst of a node's health attributes, if the cluster heeds them: `red`, `yellow` or `green`.
    pub fn health(&self, node: &NodeState) -> &'static str {
        let is_heeded = self.configuration.options.health_strategy != HealthStrategy::None;
        let values = node.attributes.iter().filter(|(name, _)| is_heeded && name.starts_with("#health"));
        let colors: Vec<String> = values
            .map(|(_, value)| match Score::parse(value) {
                Some(score) if score < Score::ZERO => "red".to_owned(),
                Some(Score::ZERO) => "yellow".to_owned(),
                _ => value.to_ascii_lowercase(),
            })
            .collect();
        ["red", "yellow"].into_iter().find(|color| colors.iter().any(|own| own == color)).unwrap_or("green")
    }

    pub fn counts(&self) -> Counts {
        let all = self.state.resources.iter().flat_map(primitives);
        let all: Vec<&ResourceState> = all.filter(|own| !own.is_orphan || own.role > Role::Stopped).collect();
        Counts {
            configured: all.len(),
            disabled: all.iter().filter(|primitive| self.is_disabled(primitive)).count(),
            blocked: all.iter().filter(|primitive| primitive.is_blocked).count(),
        }
    }
}

/// Whether a probe found that the primitive cannot run on the node. That counts as stopped, not as a failure.
pub fn is_unable(record: &OperationRecord) -> bool {
    let lacks_something = matches!(record.exit_code, exit_code::INSTALLED | exit_code::ARGS)
        || record.execution == ExecutionStatus::NotInstalled;
    record.action == "monitor" && record.interval_ms == 0 && lacks_something
}
