//! The state of a cluster as its status implies it, in the form that status displays need.

use cluster_model::{Agent, Attributes, OperationRecord, Role, Score};

#[derive(Clone, Debug, Default)]
pub struct ClusterState {
    /// Sorted by name.
    pub nodes: Vec<NodeState>,
    /// The top-level resources in the order of priority, followed by orphans.
    pub resources: Vec<ResourceState>,
    pub failed_actions: Vec<FailedAction>,
    pub fail_counts: Vec<FailCount>,
}

#[derive(Clone, Debug, Default)]
pub struct NodeState {
    pub id: String,
    pub name: String,
    pub is_online: bool,
    pub is_unclean: bool,
    /// It is a member, but has not joined the coordinator yet.
    pub is_pending: bool,
    pub is_standby: bool,
    /// The standby is due to `on-fail=standby`.
    pub is_standby_on_fail: bool,
    pub is_in_maintenance: bool,
    pub is_shutting_down: bool,
    pub is_expected_up: bool,
    pub is_dc: bool,
    pub is_ping: bool,
    /// Permanent, transient and built-in attributes.
    pub attributes: Attributes,
}

/// A resource, or an instance of one in a clone.
#[derive(Clone, Debug)]
pub struct ResourceState {
    /// With the suffix `:N` inside a clone.
    pub id: String,
    /// The id in the configuration.
    pub name: String,
    pub kind: ResourceKind,
    /// A group's members, or a clone's instances.
    pub children: Vec<ResourceState>,
    pub role: Role,
    /// The nodes on which it, or any of its children, is active.
    pub running_on: Vec<String>,
    /// The nodes that have probed it.
    pub known_on: Vec<String>,
    pub is_managed: bool,
    pub is_in_maintenance: bool,
    pub is_failed: bool,
    /// A failure has `on-fail=ignore`.
    pub is_failure_ignored: bool,
    pub is_blocked: bool,
    /// It has a history, but is not configured or exceeds `clone-max`.
    pub is_orphan: bool,
    /// The node that it waits for, because of `shutdown-lock`.
    pub locked_to: Option<String>,
    /// The action that is in progress.
    pub pending: Option<String>,
}

#[derive(Clone, Debug, Eq, PartialEq)]
pub enum ResourceKind {
    Primitive(Agent),
    Group,
    Clone { is_promotable: bool, is_unique: bool },
}

#[derive(Clone, Debug)]
pub struct FailedAction {
    /// The id in the node's history.
    pub resource: String,
    pub node: String,
    pub record: OperationRecord,
}

/// The failures of a primitive on a node that have not expired.
#[derive(Clone, Debug)]
pub struct FailCount {
    /// The id in the node's history.
    pub resource: String,
    pub node: String,
    pub count: Score,
    /// In seconds since 1970.
    pub last_failure_s: Option<i64>,
}
