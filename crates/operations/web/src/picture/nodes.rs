//! One node for all the names and addresses that lead to it.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use crate::collect::{Contact, Notice, Report, Source, brick_host, brick_path, host_of};

pub struct Node {
    name: String,
    aliases: BTreeSet<String>,
    /// The best of the sources that lead to the node.
    source: Source,
    is_local: bool,
}

impl Node {
    pub fn name(&self) -> &str {
        &self.name
    }

    pub fn id(&self) -> String {
        format!("server/{}", self.name)
    }

    pub fn brick_id(&self, brick: &str) -> String {
        format!("brick/{}:{}", self.name, brick_path(brick))
    }

    pub fn aliases(&self) -> &BTreeSet<String> {
        &self.aliases
    }

    pub fn contact(&self) -> &Contact {
        &self.source.contact
    }

    pub fn is_local(&self) -> bool {
        self.is_local
    }

    pub fn answers(&self) -> bool {
        self.source.contact == Contact::Answering
    }

    /// Whether the node has answered before, and no longer does.
    pub fn is_lost(&self) -> bool {
        matches!(self.source.contact, Contact::Silent(_)) && self.source.report.is_some()
    }

    pub fn last_report(&self) -> Option<&Arc<Report>> {
        self.source.report.as_ref()
    }

    pub fn report(&self) -> Option<&Arc<Report>> {
        self.last_report().filter(|_| self.answers())
    }

    pub fn notices(&self) -> &[Notice] {
        &self.source.notices
    }

    fn is_reached_by(&self, source: &Source) -> bool {
        match (self.last_report(), &source.report) {
            _ if source.contact == Contact::Local => self.is_local,
            (Some(own), Some(other)) if own.snapshot().run == other.snapshot().run => true,
            // Two consoles that answer at once are two nodes, even under one host name.
            _ if source.contact == Contact::Answering => false,
            // The host name alone does not show that a silent node is the one that answers.
            (_, Some(other)) => {
                let mut names =
                    other.own_names().iter().filter(|name| **name != self.name).chain(&source.names);
                self.name == other.snapshot().status.host
                    && (!self.answers() || names.any(|name| self.aliases.contains(name)))
            }
            (_, None) => source.names.iter().any(|name| self.aliases.contains(name)),
        }
    }
}

/// Invariant: the nodes are sorted by name, and no two have the same.
pub struct Nodes {
    nodes: Vec<Node>,
    by_alias: BTreeMap<String, usize>,
}

impl Nodes {
    pub fn new(sources: &[Source]) -> Self {
        let mut ranked: Vec<(usize, &Source)> = sources.iter().enumerate().collect();
        ranked.sort_by_key(|&(at, source)| {
            (
                at > 0,
                source.contact != Contact::Answering,
                source.report.is_none(),
                source.names[0].parse::<IpAddr>().is_ok(),
            )
        });
        let mut nodes: Vec<Node> = Vec::new();
        for (at, source) in ranked {
            if let Some(node) = nodes.iter_mut().find(|node| node.is_reached_by(source)) {
                node.aliases.extend(source.names.iter().cloned());
                continue;
            }
            let mut name = source
                .report
                .as_ref()
                .map_or(&source.names[0], |report| &report.snapshot().status.host)
                .clone();
            while nodes.iter().any(|node| node.name == name) {
                name = format!("{name} ({})", source.names[0]);
            }
            let aliases: BTreeSet<String> = source
                .report
                .iter()
                .flat_map(|report| report.own_names())
                .chain(&source.names)
                .cloned()
                .collect();
            nodes.push(Node { name, aliases, source: source.clone(), is_local: at == 0 });
        }
        nodes.sort_by_cached_key(|node| natural_key(&node.name));
        let mut by_alias: BTreeMap<String, usize> = BTreeMap::new();
        for (at, node) in nodes.iter().enumerate() {
            by_alias.extend(node.aliases.iter().map(|alias| (alias.clone(), at)));
        }
        by_alias.extend(nodes.iter().map(|node| node.name.clone()).zip(0..));
        Self { nodes, by_alias }
    }

    pub fn is_same_brick(&self, a: &str, b: &str) -> bool {
        brick_path(a) == brick_path(b) && self.find(brick_host(a)) == self.find(brick_host(b))
    }

    /// The index of the node with this name or address.
    pub fn find(&self, name: &str) -> Option<usize> {
        self.by_alias.get(name).or_else(|| self.by_alias.get(&host_of(name))).copied()
    }
}

impl std::ops::Deref for Nodes {
    type Target = [Node];

    fn deref(&self) -> &[Node] {
        &self.nodes
    }
}

/// Sorts `node2` before `node10`.
fn natural_key(name: &str) -> Vec<(usize, Vec<u8>)> {
    (name.as_bytes().chunk_by(|a, b| a.is_ascii_digit() == b.is_ascii_digit()))
        .map(|part| (if part[0].is_ascii_digit() { part.len() } else { 0 }, part.to_vec()))
        .collect()
}
