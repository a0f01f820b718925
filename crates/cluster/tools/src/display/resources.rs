//! Resources as text.

use std::collections::{BTreeMap, BTreeSet};

use cluster_model::{Resource, Role, TargetRole, exit_code};
use cluster_scheduler::{ResourceKind, ResourceState};

use super::outline::{Item, flags, plural};
use super::view::{View, descendants, primitives};

/// Whether a primitive's line names its node.
#[derive(Clone, Copy, Eq, PartialEq)]
pub enum NodeName {
    Shown,
    Hidden,
}

impl View<'_> {
    /// `None` where the resources are all listed under their nodes.
    pub fn resource_section(&self, node_name: NodeName) -> Option<Item> {
        let (heading, if_empty) = match (self.options.groups_by_node, self.options.shows_inactive) {
            (true, false) => return None,
            (true, true) => ("Inactive Resources", "No inactive resources"),
            (false, true) => ("Full List of Resources", "No resources"),
            (false, false) => ("Active Resources", "No active resources"),
        };
        let is_counted = |resource: &&ResourceState| {
            self.options.is_brief
                && !self.options.groups_by_node
                && matches!(resource.kind, ResourceKind::Primitive(_))
        };
        let (counted, listed): (Vec<&ResourceState>, Vec<&ResourceState>) =
            self.listed_resources().partition(is_counted);
        let mut items = self.counted_by_agent(&counted, self.options.shows_inactive);
        items.extend(listed.into_iter().filter_map(|resource| self.resource(resource, node_name, false)));
        if items.is_empty() {
            items.push(Item::line(if_empty));
        }
        Some(Item::list(heading, items))
    }

    pub fn resource(&self, resource: &ResourceState, node_name: NodeName, is_in_clone: bool) -> Option<Item> {
        match resource.kind {
            ResourceKind::Primitive(_) => Some(Item::line(self.primitive_line(resource, node_name))),
            ResourceKind::Group => self.group(resource, node_name, is_in_clone),
            ResourceKind::Clone { is_promotable, is_unique } => {
                self.clone_set(resource, node_name, is_promotable, is_unique)
            }
        }
    }

    pub fn primitive_line(&self, primitive: &ResourceState, node_name: NodeName) -> String {
        let nodes: &[String] = &primitive.running_on;
        let node = nodes.first().filter(|_| nodes.len() == 1 && node_name == NodeName::Shown);
        let node = node
            .or(primitive.locked_to.as_ref().filter(|_| nodes.is_empty() && node_name == NodeName::Shown));
        let mut line = format!("{}\t({}):\t ", self.printable_id(&primitive.id), agent(primitive));
        if primitive.is_orphan {
            line += "ORPHANED ";
        }
        line += &match primitive.role {
            Role::Promoted if primitive.is_failed => "FAILED Promoted".to_owned(),
            _ if primitive.is_failed => "FAILED".to_owned(),
            _ => self.role_word(primitive),
        };
        line.extend(node.map(|node| format!(" {node}")));
        if nodes.is_empty() {
            let probe = self.failed_probe(&primitive.name, None);
            line.extend(probe.map(|code| format!(" ({}) ", exit_code::describe(code))));
        }
        let is_unclean =
            node.and_then(|name| self.node(name)).is_some_and(|node| node.is_unclean && !node.is_online);
        let is_kept_unpromoted =
            self.target_role(primitive) == TargetRole::Unpromoted && self.is_promotable(primitive);
        line += &flags(&[
            (is_unclean, "UNCLEAN"),
            (node.is_some() && node == primitive.locked_to.as_ref(), "LOCKED"),
            (primitive.pending.as_deref() == Some("monitor"), "Monitoring"),
            (self.is_disabled(primitive), "disabled"),
            (is_kept_unpromoted, "target-role:Unpromoted"),
            (primitive.is_blocked, "blocked"),
            (!primitive.is_blocked && !primitive.is_managed, "unmanaged"),
            (primitive.is_failure_ignored, "failure ignored"),
        ]);
        if node_name == NodeName::Hidden || nodes.len() > 1 {
            let description: Option<&String> =
                self.primitive(&primitive.name).and_then(|own| own.description.as_ref());
            line.extend(description.map(|description| format!(" {description}")));
        }
        if node_name == NodeName::Shown && nodes.len() > 1 {
            line += &format!(" [ {} ]", nodes.join(" "));
        }
        line
    }

    /// The members of a group that are shown.
    pub fn members<'r>(&self, group: &'r ResourceState, is_in_clone: bool) -> Vec<&'r ResourceState> {
        let is_whole = is_in_clone || self.options.names_resource(&group.name);
        let members = group.children.iter().filter(|member| is_whole || self.is_selected(member));
        members.filter(|member| !self.is_elsewhere(member)).collect()
    }

    fn group(&self, group: &ResourceState, node_name: NodeName, is_in_clone: bool) -> Option<Item> {
        let mut members = self.members(group, is_in_clone);
        let all = members.clone();
        members.retain(|member| self.options.shows_inactive || self.is_partly_active(member));
        let hidden = all.len() - members.len();
        let inactive = format!("{} inactive", plural(hidden, "member"));
        let notes = flags(&[
            (hidden > 0, &inactive),
            (!group.is_managed, "unmanaged"),
            (self.is_disabled(group), "disabled"),
        ]);
        let items: Vec<Item> = match self.options.is_brief {
            true if members.is_empty() => Vec::new(),
            true => self.counted_by_agent(&all, true),
            false => {
                members.iter().map(|member| Item::line(self.primitive_line(member, node_name))).collect()
            }
        };
        Item::list_if_any(format!("Resource Group: {}{notes}", group.id), items)
    }

    /// The instances of a clone that the filters let through.
    pub fn instances<'r>(&self, clone: &'r ResourceState) -> impl Iterator<Item = &'r ResourceState> {
        let is_whole = self.options.names_resource(&clone.id);
        let instances = clone.children.iter().filter(move |instance| is_whole || self.is_selected(instance));
        instances.filter(|instance| !self.is_elsewhere(instance))
    }

    fn clone_set(
        &self,
        clone: &ResourceState,
        node_name: NodeName,
        is_promotable: bool,
        is_unique: bool,
    ) -> Option<Item> {
        let mut items: Vec<Item> = Vec::new();
        let mut promoted: Vec<&str> = Vec::new();
        let mut started: Vec<&str> = Vec::new();
        for instance in self.instances(clone) {
            let is_active = self.is_partly_active(instance);
            let is_listed = self.options.shows_detail
                || if is_unique { is_active || !instance.is_orphan } else { self.is_unusual(instance) };
            match instance.running_on.first() {
                _ if is_listed => items.extend(self.resource(instance, node_name, true)),
                Some(node) if is_active && is_promoted(instance) => promoted.push(node),
                Some(node) if is_active => started.push(node),
                _ => {}
            }
        }
        let active = promoted.len() + started.len();
        let started_word: &str = match self.target_role(clone) {
            _ if !is_promotable => "Started",
            TargetRole::Unpromoted => "Unpromoted (target-role)",
            _ => "Unpromoted",
        };
        items.extend([("Promoted", promoted), (started_word, started)].into_iter().filter_map(node_list));
        let top = self.top(&clone.id);
        let max = top.and_then(|top| top.as_clone()?.max);
        let has_lists = !is_unique && !self.options.shows_detail;
        if self.options.shows_inactive && has_lists && max.unwrap_or(self.state.nodes.len()) > active {
            items.extend(self.stopped_instances(clone));
        }
        let notes = flags(&[
            (is_promotable, "promotable"),
            (is_unique, "unique"),
            (!clone.is_managed, "unmanaged"),
            (self.is_disabled(clone), "disabled"),
        ]);
        let child = top.and_then(Resource::as_clone).map_or("", |clone| clone.child.id());
        Item::list_if_any(format!("Clone Set: {} [{child}]{notes}", clone.id), items)
    }

    /// Whether an instance of an anonymous clone needs a line of its own.
    fn is_unusual(&self, instance: &ResourceState) -> bool {
        let is_marked = |inner: &&ResourceState| inner.is_orphan || inner.is_failed || !inner.is_managed;
        let is_lost = |name: &String| self.node(name).is_some_and(|node| node.is_unclean && !node.is_online);
        instance.pending.is_some()
            || self.is_partly_active(instance)
                && (descendants(instance).iter().any(is_marked)
                    || !self.is_fully_active(instance)
                    || instance.running_on.len() != 1
                    || instance.running_on.iter().any(is_lost))
    }

    /// The nodes without an instance of an anonymous clone. An opt-in cluster lists only those that have probed it.
    fn stopped_instances(&self, clone: &ResourceState) -> Vec<Item> {
        let known: BTreeSet<&String> = descendants(clone).into_iter().flat_map(|own| &own.known_on).collect();
        let is_eligible = |name: &String| self.configuration.options.is_symmetric || known.contains(name);
        let mut lists: BTreeMap<String, Vec<&str>> = BTreeMap::new();
        for node in
            self.nodes().filter(|node| is_eligible(&node.name) && !clone.running_on.contains(&node.name))
        {
            let child = clone.children.first();
            let word = match child.and_then(|child| self.failed_probe(&child.name, Some(&node.name))) {
                Some(code) => format!("Stopped ({})", exit_code::describe(code)),
                None if child.is_some_and(|child| self.is_disabled(child)) => "Stopped (disabled)".to_owned(),
                None => "Stopped".to_owned(),
            };
            lists.entry(word).or_default().push(&node.name);
        }
        lists.iter().filter_map(|(word, nodes)| node_list((word, nodes.clone()))).collect()
    }

    /// One line for each agent and node, with the number of primitives that are active there.
    fn counted_by_agent(&self, resources: &[&ResourceState], shows_total: bool) -> Vec<Item> {
        let mut items: Vec<Item> = Vec::new();
        for (agent, members) in by_agent(resources) {
            let mut active: BTreeMap<&str, usize> = BTreeMap::new();
            for node in members.iter().flat_map(|member| &member.running_on) {
                *active.entry(node).or_default() += 1;
            }
            let total = if shows_total { format!("/{}", members.len()) } else { String::new() };
            if active.is_empty() {
                items.push(Item::line(format!("0{total}\t({agent}):\tActive")));
            }
            let lines =
                active.iter().map(|(node, count)| format!("{count}{total}\t({agent}):\tActive {node}"));
            items.extend(lines.map(Item::line));
        }
        items
    }
}

pub fn agent(primitive: &ResourceState) -> String {
    match &primitive.kind {
        ResourceKind::Primitive(agent) => agent.to_string(),
        _ => String::new(),
    }
}

pub fn by_agent<'r>(resources: &[&'r ResourceState]) -> BTreeMap<String, Vec<&'r ResourceState>> {
    let mut groups: BTreeMap<String, Vec<&ResourceState>> = BTreeMap::new();
    resources.iter().for_each(|resource| groups.entry(agent(resource)).or_default().push(resource));
    groups
}

pub fn is_promoted(instance: &ResourceState) -> bool {
    primitives(instance).any(|primitive| primitive.role == Role::Promoted)
}

/// `WORD: [ a b ]` in the order of the node list, or nothing without nodes.
pub fn node_list((word, mut nodes): (&str, Vec<&str>)) -> Option<Item> {
    nodes.sort_by_cached_key(|name| natural_key(name));
    (!nodes.is_empty()).then(|| Item::line(format!("{word}: [ {} ]", nodes.join(" "))))
}

/// Sorts `node2` before `node10`, without regard to case.
pub fn natural_key(name: &str) -> Vec<(u8, u64)> {
    let runs = name.as_bytes().chunk_by(|a, b| a.is_ascii_digit() && b.is_ascii_digit());
    let number = |run: &[u8]| str::from_utf8(run).ok()?.parse::<u64>().ok();
    runs.map(|run| number(run).map_or((run[0].to_ascii_lowercase(), 0), |number| (b'0', number))).collect()
}
