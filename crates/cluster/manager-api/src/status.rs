//! The resource manager's status.

use std::collections::{BTreeMap, BTreeSet};

use cluster_model::{Configuration, Join, Node, NodeStatus, Primitive};
use serde::{Deserialize, Serialize};

use crate::history::{absent_status, add_pending, member_status};
use crate::report::{NodeAttributes, Report};
use crate::shutdown_locks::{ShutdownLocks, add_shutdown_locks};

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
    /// The last report of each member that has stopped reporting, as after a crash of its daemon or the coordinator's.
    /// Only replies on the local socket carry it.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub silent: BTreeMap<String, Report>,
    /// The nodes that have not been judged absent: the members, and those that a new coordinator may yet find unclean.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub unjudged: BTreeSet<String>,
    /// The nodes that the membership configuration lists.
    pub nodes: Vec<String>,
    /// Absent nodes that have to be fenced, with what was last seen there and has not been taken over.
    #[serde(default)]
    pub unclean: BTreeMap<String, Report>,
    /// The primitives whose start or promotion waits for that.
    #[serde(default)]
    pub awaiting_fencing: BTreeSet<String>,
    /// The primitives that may still run on those nodes. They include clones, whose other instances do not wait.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub unaccounted: BTreeSet<String>,
    /// For each of those nodes, the other primitives that were last seen there. They can no longer write to a mirror, but an
    /// address still answers. Only replies on the local socket carry it.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub superseded: BTreeMap<String, BTreeSet<String>>,
    /// Absent nodes that have left cleanly, with the unmanaged primitives that kept running there.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub detached: BTreeMap<String, BTreeSet<String>>,
    /// The transient attributes of each member.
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
    #[serde(default, skip_serializing_if = "ShutdownLocks::is_empty")]
    pub shutdown_locks: ShutdownLocks,
    /// Whether `cib` has a lock manager resource, for clients that do not interpret the CIB. Only replies on the
    /// local socket carry it.
    #[serde(default)]
    pub has_lock_manager: bool,
}

impl Status {
    /// The CIB's status section as Pacemaker would have it. `configuration` must be read from [`Self::cib`].
    pub fn section(&self, configuration: &Configuration) -> cluster_model::Status {
        let dc: Option<&Node> = self.coordinator.as_ref().and_then(|name| configuration.node(name));
        let mut section = cluster_model::Status {
            has_quorum: self.has_quorum,
            dc_id: dc.map(|node| node.id.clone()),
            has_lost_quorum: false,
            nodes: configuration.nodes.iter().map(|node| self.node_status(configuration, node)).collect(),
        };
        add_shutdown_locks(&mut section, configuration, &self.shutdown_locks);
        section
    }

    /// What the daemon's scheduler sees. Unclean nodes are cleanly down in it: what may still run on them is in
    /// [`Self::awaiting_fencing`].
    pub fn scheduler_input(&self, configuration: &Configuration) -> (Configuration, cluster_model::Status) {
        let mut section = self.section(configuration);
        for (status, node) in section.nodes.iter_mut().zip(&configuration.nodes) {
            if !self.reports.contains_key(&node.name) {
                *status = absent_status(node);
            }
        }
        add_shutdown_locks(&mut section, configuration, &self.shutdown_locks);
        (as_scheduled(configuration), section)
    }

    fn node_status(&self, configuration: &Configuration, node: &Node) -> NodeStatus {
        let none = NodeAttributes::new();
        let name = &node.name;
        if let Some(report) = self.reports.get(name).or_else(|| self.silent.get(name)) {
            let attributes = self.attributes.get(name).unwrap_or(&none);
            let mut status =
                member_status(configuration, node, report, attributes, self.leaving.contains(name));
            add_pending(&mut status, report);
            return status;
        }
        let Some(last_seen) = self.unclean.get(name) else { return absent_status(node) };
        NodeStatus {
            expected: Some(Join::Member),
            resources: member_status(configuration, node, last_seen, &none, false).resources,
            ..absent_status(node)
        }
    }
}

/// The configuration with which the daemon calls the scheduler. Pacemaker starts nothing while fencing is enabled
/// and no fence device exists. Lockstep does, and lets resources wait for a lost node to be confirmed off.
pub fn as_scheduled(configuration: &Configuration) -> Configuration {
    let mut scheduled = configuration.clone();
    scheduled.options.is_fencing_enabled &= configuration.options.has_external_fencing
        || configuration.primitives().any(Primitive::is_fence_device);
    scheduled
}
