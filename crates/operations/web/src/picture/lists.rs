//! The events, lint findings and links of all nodes.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::objects::Object;
use super::{Focus, Picture};
use crate::collect::{Finding, Notice, brick_host};

/// The index of a link's object, and the names of its two ends in order.
type Link<'a> = (usize, [&'a str; 2]);

fn is_about(notice: &Notice, node: usize, object: &Object) -> bool {
    notice.name == object.name() && notice.kind == object.kind().to_string() && object.on(node).is_some()
}

impl Picture {
    /// The newest events of everything, or of `id`.
    pub fn events(&self, id: Option<&str>, count: usize) -> Value {
        let mut events: Vec<(usize, &Notice)> = Vec::new();
        for (at, node) in self.nodes.iter().enumerate() {
            let reported: &[Notice] = node.last_report().map_or(&[], |report| &report.snapshot().events);
            events.extend(node.notices().iter().chain(reported).map(|notice| (at, notice)));
        }
        match id.map(|id| self.focus(id)) {
            None => {}
            Some(None) => events.clear(),
            Some(Some(Focus::Server(wanted))) => events.retain(|(node, _)| *node == wanted),
            Some(Some(Focus::Object(object))) => {
                events.retain(|(node, notice)| is_about(notice, *node, object))
            }
            Some(Some(Focus::Brick(_, name))) => events.retain(|(_, notice)| {
                notice
                    .message
                    .split(' ')
                    .any(|word| self.nodes.is_same_brick(word.trim_end_matches(':'), name))
            }),
        }
        events.sort_by_key(|(_, notice)| Reverse(notice.unix_ms));
        let describe = |(node, notice): (usize, &Notice)| {
            let mut event = json!(notice);
            event["node"] = node.into();
            if notice.kind == "server" {
                event["name"] = self.nodes[node].name().into();
                event["id"] = self.nodes[node].id().into();
            } else {
                event["id"] =
                    self.objects.iter().find(|object| is_about(notice, node, object)).map(Object::id).into();
            }
            event
        };
        events.into_iter().take(count).map(describe).collect()
    }

    fn findings_of(&self, node: usize) -> Option<&[Finding]> {
        self.nodes[node].report()?.snapshot().lint.as_deref()
    }

    /// Each distinct finding, with the nodes that have it.
    pub(super) fn findings(&self) -> BTreeMap<&Finding, Vec<usize>> {
        let mut findings: BTreeMap<&Finding, Vec<usize>> = BTreeMap::new();
        for node in 0..self.nodes.len() {
            self.findings_of(node)
                .into_iter()
                .flatten()
                .for_each(|finding| findings.entry(finding).or_default().push(node));
        }
        findings
    }

    pub fn lint(&self) -> Value {
        json!({
            "findings": Vec::from_iter(self.findings()),
            "missing": Vec::from_iter((0..self.nodes.len()).filter(|node| self.findings_of(*node).is_none())),
        })
    }

    /// Whether each link is encrypted. It is in the clear if either end says so.
    pub(super) fn link_states(&self) -> BTreeMap<Link<'_>, bool> {
        let mut links: BTreeMap<Link<'_>, bool> = BTreeMap::new();
        for (at, object) in self.objects.iter().enumerate() {
            for view in object.live() {
                for (peer, is_encrypted) in view.links() {
                    let peer = self.nodes.find(brick_host(peer)).map_or(peer, |node| self.nodes[node].name());
                    let own = self.nodes[view.node()].name();
                    *links.entry((at, [own.min(peer), own.max(peer)])).or_insert(true) &= is_encrypted;
                }
            }
        }
        links
    }

    pub fn links(&self) -> Value {
        let describe = |((at, ends), is_encrypted): (Link<'_>, bool)| {
            let object = &self.objects[at];
            json!({ "id": object.id(), "kind": object.kind(), "name": object.name(), "ends": ends, "is_encrypted": is_encrypted })
        };
        self.link_states().into_iter().map(describe).collect()
    }
}
