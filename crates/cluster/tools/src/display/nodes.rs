//! Nodes, their attributes, and the constraints that ban resources from them.

use cluster_model::{Location, LocationScore, Primitive, Role, Score, ValueSource, evaluate};
use cluster_scheduler::{NodeState, ResourceState};

use super::outline::Item;
use super::resources::{NodeName, by_agent, node_list};
use super::view::View;

/// Attributes whose names start like these are the cluster's own bookkeeping.
const HIDDEN_ATTRIBUTES: [&str; 6] =
    ["#", "fail-count-", "last-failure-", "shutdown", "standby", "terminate"];

pub struct NodeAttribute<'a> {
    pub name: &'a str,
    pub value: &'a str,
    /// The value if a ping resource that sets this attribute reached all its hosts.
    pub expected: Option<i64>,
}

/// A location constraint's negative score for a node.
pub struct Ban<'a> {
    pub id: &'a str,
    pub resource: &'a str,
    pub node: &'a str,
    pub score: Score,
    pub is_for_promotion: bool,
}

impl<'a> View<'a> {
    pub fn node_section(&self) -> Option<Item> {
        let mut items: Vec<Item> = Vec::new();
        let mut online: Vec<&str> = Vec::new();
        let mut offline: Vec<&str> = Vec::new();
        for node in self.nodes() {
            let is_plain =
                !self.options.shows_detail && !self.options.groups_by_node && self.health(node) == "green";
            match self.node_word(node) {
                "online" if is_plain => online.push(&node.name),
                "OFFLINE" if is_plain => offline.push(&node.name),
                word => items.push(self.node_item(node, word)),
            }
        }
        items.extend([("Online", online), ("OFFLINE", offline)].into_iter().filter_map(node_list));
        Item::list_if_any("Node List", items)
    }

    pub fn node_word(&self, node: &NodeState) -> &'static str {
        match node {
            NodeState { is_unclean: true, is_online: true, .. } => "UNCLEAN (online)",
            NodeState { is_unclean: true, is_pending: true, .. } => "UNCLEAN (pending)",
            NodeState { is_unclean: true, .. } => "UNCLEAN (offline)",
            NodeState { is_pending: true, .. } => "pending",
            NodeState { is_standby_on_fail: true, is_online: true, .. } => "standby (on-fail)",
            NodeState { is_standby: true, is_online: false, .. } => "OFFLINE (standby)",
            NodeState { is_standby: true, .. } if self.running_on(&node.name).is_empty() => "standby",
            NodeState { is_standby: true, .. } => "standby (with active resources)",
            NodeState { is_in_maintenance: true, is_online: false, .. } => "OFFLINE (maintenance)",
            NodeState { is_in_maintenance: true, .. } => "maintenance",
            NodeState { is_online: true, .. } => "online",
            _ => "OFFLINE",
        }
    }

    fn node_item(&self, node: &NodeState, word: &str) -> Item {
        let mut line = format!("Node {}: {word}", self.node_label(&node.name));
        if self.health(node) != "green" {
            line += &format!(" (health is {})", self.health(node).to_uppercase());
        }
        if self.options.shows_detail {
            line.extend(feature_set(node).map(|version| format!(", feature set {version}")));
        }
        if !self.options.groups_by_node {
            return Item::line(line);
        }
        let resources = self.selected_on(&node.name);
        let lines: Vec<String> = if self.options.is_brief {
            let counts = by_agent(&resources).into_iter();
            counts.map(|(agent, members)| format!("{}\t({agent}):\tActive ", members.len())).collect()
        } else {
            resources.iter().map(|primitive| self.primitive_line(primitive, NodeName::Hidden)).collect()
        };
        Item::list(line, vec![Item::list("Resources", lines.into_iter().map(Item::line).collect())])
    }

    /// The primitive instances on a node that the resource filter lets through, in the order of its history.
    pub fn selected_on(&self, node: &str) -> Vec<&'a ResourceState> {
        let mut selected = self.running_on(node);
        selected.retain(|primitive| self.is_primitive_selected(&primitive.id));
        let histories =
            || self.status.nodes.iter().filter(|own| own.name == node).flat_map(|own| &own.resources);
        selected.sort_by_cached_key(|primitive| {
            histories().position(|history| self.printable_id(&history.id) == self.printable_id(&primitive.id))
        });
        selected
    }

    /// The online nodes that have attributes to show.
    pub fn node_attributes(&self) -> Vec<(&'a NodeState, Vec<NodeAttribute<'a>>)> {
        let attributes = |node: &'a NodeState| -> Vec<NodeAttribute<'a>> {
            let pings = self.ping_attributes(node);
            let is_hidden = |name: &str| HIDDEN_ATTRIBUTES.iter().any(|prefix| name.starts_with(prefix));
            let shown = node.attributes.iter().filter(|(name, _)| !is_hidden(name));
            let expected = |name: &str| pings.iter().find(|(own, _)| own == name).map(|(_, value)| *value);
            shown.map(|(name, value)| NodeAttribute { name, value, expected: expected(name) }).collect()
        };
        let nodes = self.nodes().filter(|node| node.is_online).map(|node| (node, attributes(node)));
        nodes.filter(|(_, attributes)| !attributes.is_empty()).collect()
    }

    /// The attribute that each ping resource on a node sets, and its value with full connectivity.
    fn ping_attributes(&self, node: &NodeState) -> Vec<(String, i64)> {
        let running = self.running_on(&node.name).into_iter().filter_map(|own| self.primitive(&own.name));
        let pings = running.filter(|primitive| matches!(primitive.agent.name.as_str(), "ping" | "pingd"));
        let attribute = |primitive: &Primitive| {
            let parameters = evaluate(&primitive.parameters, &node.attributes);
            let hosts = parameters.get("host_list").map_or(0, |hosts| hosts.split_whitespace().count());
            let multiplier: Option<i64> = parameters.get("multiplier").and_then(|text| text.parse().ok());
            let name = parameters.get("name").map_or("pingd", String::as_str).to_owned();
            (name, multiplier.unwrap_or(1).saturating_mul(hosts as i64))
        };
        pings.map(attribute).collect()
    }

    pub fn attribute_section(&self) -> Option<Item> {
        let line = |NodeAttribute { name, value, expected }: NodeAttribute<'_>| {
            let actual: i64 = Score::parse(value).unwrap_or_default().value().into();
            let verdict = match expected {
                Some(_) if actual <= 0 => "\t: Connectivity is lost".to_owned(),
                Some(full) if actual < full => format!("\t: Connectivity is degraded (Expected={full})"),
                _ => String::new(),
            };
            Item::line(format!("{name:<32}\t: {value:<10}{verdict}"))
        };
        let nodes = self.node_attributes().into_iter().map(|(node, attributes)| {
            let heading = format!("Node: {}", self.node_label(&node.name));
            Item::list(heading, attributes.into_iter().map(line).collect())
        });
        Item::list_if_any("Node Attributes", nodes.collect())
    }

    /// The last constraint and node come first, as in Pacemaker.
    pub fn bans(&self) -> Vec<Ban<'a>> {
        let is_selected = |location: &&Location| {
            let top = self.top(&location.resource).map(|top| top.id());
            self.options.names_resource(&location.resource)
                || top.is_some_and(|id| self.options.names_resource(id))
        };
        let locations = self.configuration.locations.iter().rev().filter(is_selected);
        let all = locations
            .flat_map(|location| self.state.nodes.iter().rev().filter_map(|node| self.ban(location, node)));
        all.filter(|ban| ban.id.starts_with(&self.options.ban_prefix)).collect()
    }

    fn ban(&self, location: &'a Location, node: &'a NodeState) -> Option<Ban<'a>> {
        let setting = |source: ValueSource, name: &str| match source {
            ValueSource::Meta => self.resource_options(&location.resource).meta.get(name).cloned(),
            _ => evaluate(&self.primitive(&location.resource)?.parameters, &node.attributes).remove(name),
        };
        let (id, score) = match &location.score {
            LocationScore::Node { node: name, score } if name.eq_ignore_ascii_case(&node.name) => {
                (&location.id, *score)
            }
            LocationScore::Rule { id, rule, score } if rule.matches(&node.attributes, &setting) => {
                (id, *score)
            }
            LocationScore::Attribute { id, rule, attribute } if rule.matches(&node.attributes, &setting) => {
                let value = node.attributes.get(attribute);
                (id, value.map_or(Some(Score::MINUS_INFINITY), |value| Score::parse(value))?)
            }
            _ => return None,
        };
        let is_for_promotion = location.role == Some(Role::Promoted);
        let ban = Ban { id, resource: &location.resource, node: &node.name, score, is_for_promotion };
        (score < Score::ZERO).then_some(ban)
    }

    pub fn ban_section(&self) -> Option<Item> {
        let lines = self.bans().into_iter().map(|Ban { id, resource, node, is_for_promotion, .. }| {
            let role = if is_for_promotion { "in Promoted role " } else { "" };
            Item::line(format!("{id}\tprevents {resource} from running {role}on {}", self.node_label(node)))
        });
        Item::list_if_any("Negative Location Constraints", lines.collect())
    }
}

/// The feature set of a node's Pacemaker. Lockstep's nodes have none.
pub fn feature_set(node: &NodeState) -> Option<&String> {
    node.attributes.get("#feature-set").filter(|_| node.is_online)
}
