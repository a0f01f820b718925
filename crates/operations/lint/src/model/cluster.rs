//! One model for corosync.conf and cluster.conf.

use std::collections::BTreeMap;
use std::path::Path;

use cluster_cib::Element;
use cluster_conf::{CLUSTER_CONF, COROSYNC_CONF, LINKS_MAX, Section};
use conf::Sources;

use super::network::is_loopback;
use super::{Value, is_within_limit};
use crate::input::{Document, Location, Root};
use crate::{Code, Report};

/// The corosync.conf settings whose values must be numbers, because lint's checks calculate with them.
const NUMBERS: &[&str] =
    &["token", "token_coefficient", "consensus", "expected_votes", "two_node", "mcastport"];

pub struct Cluster {
    /// The place in corosync.conf or cluster.conf where the totem timeouts are set, or would have to be
    /// added.
    pub totem_at: Location,
    /// The place in corosync.conf or cluster.conf where the quorum settings are, or would have to be added.
    pub quorum_at: Location,
    pub nodes: Vec<Node>,
    /// Votes of a quorum device or disk; 0 without one.
    pub device_votes: u64,
    /// The settings of `totem`, its first interface and `quorum`, under corosync's names.
    settings: BTreeMap<String, Value>,
}

pub struct Node {
    /// The node's name, or its first address if it has none.
    pub name: String,
    pub at: Location,
    pub id: Option<String>,
    pub votes: u64,
    /// An IP address or host name for each link.
    pub addresses: Vec<Value>,
    /// The fence agents that cluster.conf names for this node.
    pub fence_agents: Vec<String>,
}

impl Cluster {
    pub fn get(&self, key: &str) -> Option<&Value> {
        self.settings.get(key)
    }

    pub fn number(&self, key: &str) -> Option<u64> {
        self.get(key)?.number()
    }

    /// The `two_node` setting, if it is on.
    pub fn two_node(&self) -> Option<&Value> {
        self.get("two_node").filter(|value| value.is_on())
    }

    /// Whether a corosync.conf is written for a version before 3, which has other defaults.
    pub fn is_before_3(&self) -> bool {
        let is_knet = self.get("transport").map(|transport| transport.text == "knet");
        let has_old_key = ["bindnetaddr", "rrp_mode", "vsftype"].iter().any(|key| self.get(key).is_some());
        is_knet.map_or(self.nodes.is_empty() || has_old_key, |is_knet| !is_knet)
    }

    /// Votes of all nodes and the quorum device.
    pub fn votes(&self) -> u64 {
        self.nodes.iter().map(|node| node.votes).sum::<u64>() + self.device_votes
    }

    /// The nodes without which the others have no quorum.
    pub fn indispensable_nodes(&self) -> Vec<&Node> {
        let votes = self.votes();
        let expected = self.number("expected_votes").unwrap_or(0).max(votes);
        let needs_majority = self.nodes.len() > 1 && self.two_node().is_none();
        self.nodes.iter().filter(|node| needs_majority && 2 * (votes - node.votes) <= expected).collect()
    }

    fn validated(self, report: &mut Report) -> Option<Self> {
        if !is_within_limit(self.nodes.len(), "nodes", &self.quorum_at, report) {
            return None;
        }
        for key in NUMBERS {
            if let Some(value) = self.get(key).filter(|value| value.number().is_none()) {
                let mend = "write digits only, without a unit or a comment after them";
                report.add(Code::Invalid, &value.at, format!("{key} is not a number")).mend(mend);
            }
        }
        for (index, node) in self.nodes.iter().enumerate() {
            let shared = |other: &Node| {
                if node.id.is_some() && other.id == node.id {
                    Some("nodeid")
                } else if other.addresses.iter().zip(&node.addresses).any(|(a, b)| a.text == b.text) {
                    Some("address")
                } else {
                    (other.name == node.name).then_some("name")
                }
            };
            if let Some((other, what)) =
                self.nodes[..index].iter().find_map(|other| Some((other, shared(other)?)))
            {
                let reason = format!("nodes {} and {} have the same {what}", other.name, node.name);
                report.add(Code::Invalid, &node.at, reason).mend(format!("give each node its own {what}"));
            }
        }
        Some(self)
    }
}

/// Reads corosync.conf. Returns `None` if it is missing or invalid, or is the stock file with one node on the
/// loopback interface.
pub fn read_corosync(root: &Root, report: &mut Report) -> Option<Cluster> {
    let document = root.document(COROSYNC_CONF)?;
    let file = parse_corosync(&document, report)?;
    let totem = file.all("totem").next()?;
    let mut settings = BTreeMap::new();
    for section in file.all("totem").chain(totem.all("interface").take(1)).chain(file.all("quorum")) {
        for (key, mut text, span) in section.settings().filter(|(key, ..)| *key != "key") {
            // Corosync 1 has no node list, and ignores what follows a number.
            if file.all("nodelist").next().is_none() {
                text = text.split('#').next().unwrap_or(text).trim();
            }
            settings.insert(key.to_owned(), Value::new(text, document.at(span.start)));
        }
    }
    let nodes = file.all("nodelist").flat_map(|list| list.all("node"));
    let device = file.all("quorum").flat_map(|quorum| quorum.all("device")).next();
    let cluster = Cluster {
        totem_at: document.at(totem.span.start),
        quorum_at: document.at(file.all("quorum").next().unwrap_or(totem).span.start),
        nodes: nodes.map(|node| corosync_node(node, &document)).collect(),
        device_votes: device.map_or(0, |device| votes(device.value("votes").map(|(votes, _)| votes))),
        settings,
    };
    let address =
        cluster.nodes.iter().flat_map(|node| &node.addresses).chain(cluster.get("bindnetaddr")).next();
    let is_stock = cluster.nodes.len() < 2 && address.is_some_and(|address| is_loopback(&address.text));
    cluster.validated(report).filter(|_| !is_stock)
}

fn parse_corosync(document: &Document, report: &mut Report) -> Option<Section> {
    document.refuse_byte_order_mark("corosync", report);
    let mut sources = Sources::new();
    let id = sources.add(Path::new(COROSYNC_CONF), document.text.clone()).ok()?;
    let at = |diagnostic: &conf::Diagnostic| document.at(diagnostic.span().unwrap_or_default().start);
    let parsed = cluster_conf::parse(&sources, id).inspect_err(|error| {
        let reason = format!("cannot be parsed, and was not checked: {}", error.message());
        let mend = "put each `name {`, `key: value` and `}` on a line of its own, and close every section";
        report.add(Code::Syntax, &at(error), reason).mend(mend);
    });
    let file = parsed.ok()?;
    for remark in cluster_conf::review(&file).unknown {
        let reason = format!("{} as far as lint knows; corosync ignores unknown names", remark.message());
        let finding = report.add(Code::CorosyncUnknownKey, &at(&remark), reason);
        if let Some(advice) = remark.advice() {
            finding.mend(advice);
        }
    }
    Some(file)
}

fn votes(text: Option<&str>) -> u64 {
    text.and_then(|text| text.parse::<u32>().ok()).map_or(1, u64::from)
}

fn corosync_node(node: &Section, document: &Document) -> Node {
    let text = |key| node.value(key).map(|(text, _)| text);
    let links = (0..LINKS_MAX).filter_map(|link| node.value(&format!("ring{link}_addr")));
    let addresses: Vec<_> = links.map(|(text, span)| Value::new(text, document.at(span.start))).collect();
    Node {
        name: text("name").or(addresses.first().map(|first| &*first.text)).unwrap_or_default().to_owned(),
        at: document.at(node.span.start),
        id: text("nodeid").map(str::to_owned),
        votes: votes(text("quorum_votes")),
        addresses,
        fence_agents: Vec::new(),
    }
}

pub fn read_cman(root: &Root, report: &mut Report) -> Option<Cluster> {
    let document = root.document(CLUSTER_CONF)?;
    let xml = document.xml(report)?;
    let mut settings = BTreeMap::new();
    for element in [&xml].into_iter().chain(xml.all("cman")).chain(xml.all("totem")) {
        for (key, text) in &element.attributes {
            let key = match key.as_str() {
                "name" => "cluster_name",
                "port" => "mcastport",
                same => same,
            };
            settings.insert(key.to_owned(), Value::new(text, document.at(element.offset)));
        }
    }
    let at = |name| document.at(xml.child(name).unwrap_or(&xml).offset);
    let nodes = xml.all("clusternodes").flat_map(|nodes| nodes.all("clusternode"));
    let nodes: Vec<_> = nodes.map(|node| cman_node(node, &xml, &document, report)).collect();
    let all_but_one = nodes.len().saturating_sub(1).to_string();
    let device_votes = xml.child("quorumd").map_or(0, |disk| votes(disk.get("votes").or(Some(&all_but_one))));
    Cluster { totem_at: at("totem"), quorum_at: at("cman"), nodes, device_votes, settings }.validated(report)
}

fn cman_node(node: &Element, cluster: &Element, document: &Document, report: &mut Report) -> Node {
    let name = node.get("name").unwrap_or_default();
    let at = document.at(node.offset);
    let mut fence_agents = Vec::new();
    for used in node.descendants().into_iter().filter(|element| element.name == "device") {
        let mut defined = cluster.all("fencedevices").flat_map(|devices| &devices.children);
        if let Some(device) = defined.find(|device| device.get("name") == used.get("name")) {
            fence_agents.extend(device.get("agent").map(str::to_owned));
        } else {
            let device = used.get("name").unwrap_or_default();
            let reason = format!("fence device {device} of node {name} is not defined");
            report.add(Code::Invalid, &document.at(used.offset), reason).mend("add it to <fencedevices>");
        }
    }
    let names = [node].into_iter().chain(node.all("altname")).filter_map(|element| element.get("name"));
    Node {
        name: name.to_owned(),
        id: node.get("nodeid").map(str::to_owned),
        votes: votes(node.get("votes")),
        addresses: names.take(LINKS_MAX).map(|name| Value::new(name, at.clone())).collect(),
        fence_agents,
        at,
    }
}
