//! The resource manager's status.

use std::collections::{BTreeMap, BTreeSet};

use cluster_model::{Configuration, Join, Node, NodeStatus};
use serde::{Deserialize, Serialize};

use crate::history::member_status;
use crate::report::{NodeAttributes, Report};

/// The coordinator's view of the cluster, or the local node's own while there is no coordinator.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub struct Status {
    /// The whole `<cib>`, as it is stored. Its status section, if any, is not current.
    pub cib: String,
    /// The name of the coordinator (DC).
    pub coordinator: Option<String>,
    pub has_quorum: bool,
    /// The report of each member.
    pub reports: BTreeMap<String, Report>,
    /// The nodes that the membership configuration lists.
    pub nodes: Vec<String>,
    /// Absent nodes that have to be fenced, with what was last seen there and has not been taken over.
    #[serde(default)]
    pub unclean: BTreeMap<String, Report>,
    /// The primitives whose start or promotion waits for that.
    #[serde(default)]
    pub awaiting_fencing: BTreeSet<String>,
    /// The transient attributes of each member. Members of release 0.1.0 have no entry.
    #[serde(default)]
    pub attributes: BTreeMap<String, NodeAttributes>,
    /// The members that are shutting down.
    #[serde(default)]
    pub leaving: BTreeSet<String>,
    /// The coordinator has actions left that it can run, or has not scheduled since the last change.
    #[serde(default)]
    pub is_in_transition: bool,
    /// Why primitives are not running or not promoted, in plain words, by their ids.
    #[serde(default)]
    pub obstacles: BTreeMap<String, String>,
    /// Whether `cib` has a lock manager resource, for clients that do not interpret the CIB. Only replies on the
    /// local socket carry it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub has_lock_manager: Option<bool>,
}

impl Status {
    /// The CIB's status section as Pacemaker would have it. `configuration` must be read from [`Self::cib`].
    pub fn section(&self, configuration: &Configuration) -> cluster_model::Status {
        let dc: Option<&Node> = self.coordinator.as_ref().and_then(|name| configuration.node(name));
        cluster_model::Status {
            has_quorum: self.has_quorum,
            dc_id: dc.map(|node| node.id.clone()),
            has_lost_quorum: false,
            nodes: configuration.nodes.iter().map(|node| self.node_status(configuration, node)).collect(),
        }
    }

    fn node_status(&self, configuration: &Configuration, node: &Node) -> NodeStatus {
        let none: NodeAttributes = NodeAttributes::new();
        let name: &String = &node.name;
        if let Some(report) = self.reports.get(name) {
            let attributes: &NodeAttributes = self.attributes.get(name).unwrap_or(&none);
            return member_status(configuration, node, report, attributes, self.leaving.contains(name));
        }
        let last_seen: Option<&Report> = self.unclean.get(name);
        NodeStatus {
            is_member: Some(false),
            has_controller: false,
            join: Some(Join::Down),
            expected: Some(if last_seen.is_some() { Join::Member } else { Join::Down }),
            ..member_status(configuration, node, last_seen.unwrap_or(&Report::new()), &none, false)
        }
    }
}
