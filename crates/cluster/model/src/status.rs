//! The status section of a CIB: node states, transient attributes and operation histories.

use serde::{Deserialize, Serialize};

use crate::resource::Agent;
use crate::rule::Attributes;

#[derive(Clone, Debug, Default, PartialEq)]
pub struct Status {
    /// `have-quorum` of the `<cib>`.
    pub has_quorum: bool,
    /// `dc-uuid` of the `<cib>`: the id of the coordinator's node.
    pub dc_id: Option<String>,
    /// `no-quorum-panic` of the `<cib>`: the partition has had quorum, and lost it.
    pub has_lost_quorum: bool,
    /// A configured node without an entry has never been seen.
    pub nodes: Vec<NodeStatus>,
}

/// A `<node_state>`.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct NodeStatus {
    pub id: String,
    pub name: String,
    /// `in_ccm`; `None` if the attribute is missing.
    pub is_member: Option<bool>,
    /// When it became a member, if `in_ccm` says so.
    pub member_since_s: Option<i64>,
    /// `crmd="online"`.
    pub has_controller: bool,
    pub join: Option<Join>,
    /// `expected`.
    pub expected: Option<Join>,
    /// Its transient attributes, including fail counts, promotion scores, `shutdown` and `terminate`.
    pub attributes: Attributes,
    /// Its transient capacities, which count where none is configured.
    pub utilization: Attributes,
    pub resources: Vec<ResourceHistory>,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Join {
    Down,
    Pending,
    Member,
    Banned,
}

/// A `<lrm_resource>`.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ResourceHistory {
    /// A primitive's id. Instances of a unique clone have the suffix `:N`; older Pacemakers also give it to others.
    pub id: String,
    pub agent: Agent,
    /// In any order.
    pub operations: Vec<OperationRecord>,
    /// `shutdown-lock`: when the node shut down with the resource, which may not start elsewhere.
    pub locked_since_s: Option<i64>,
}

/// A `<lrm_rsc_op>`. Nodes send it to each other, so its field names are a wire format.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[serde(default)]
pub struct OperationRecord {
    /// Whether its id ends in `_last_failure_0`. Such a record outlives later successes.
    pub is_last_failure: bool,
    /// `operation`.
    pub action: String,
    pub interval_ms: u64,
    /// It grows with each call on a node, and is -1 while the action is pending.
    pub call_id: i64,
    /// `rc-code`.
    pub exit_code: i32,
    /// The exit code that the scheduler expected, from `transition-key`.
    pub expected_code: Option<i32>,
    /// `op-status`.
    pub execution: ExecutionStatus,
    /// The transition's number and its coordinator's UUID, from `transition-key`.
    #[serde(skip)]
    pub transition: Option<(i64, String)>,
    /// `last-rc-change`, in seconds since 1970.
    pub changed_s: Option<i64>,
    /// `exec-time`.
    pub took_ms: u64,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub exit_reason: String,
    /// `migrate_source` and `migrate_target`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub migration: Option<(String, String)>,
    /// `op-digest`: the [digest](crate::digest) of all parameters.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub digest: Option<String>,
    /// `op-force-restart` and `op-restart-digest`: the parameters that a reload cannot change. `None` if the
    /// agent cannot reload.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restart: Option<(Vec<String>, String)>,
    /// `op-secure-params` and `op-secure-digest`: the private parameters, and the digest of the others.
    #[serde(skip)]
    pub secure: Option<(Vec<String>, String)>,
    /// `crm_feature_set` of the node that ran it.
    #[serde(skip)]
    pub feature_set: Option<String>,
}

/// Whether an agent ran to its end. The discriminants are Pacemaker's `op-status`.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub enum ExecutionStatus {
    Pending = -1,
    #[default]
    Done = 0,
    Cancelled = 1,
    Timeout = 2,
    NotSupported = 3,
    Error = 4,
    HardError = 5,
    FatalError = 6,
    NotInstalled = 7,
    NotConnected = 8,
    Invalid = 9,
    NoFenceDevice = 10,
    NoSecrets = 11,
}

impl ExecutionStatus {
    /// The words that Pacemaker's tools print for it.
    pub fn describe(self) -> &'static str {
        match self {
            Self::Pending => "pending",
            Self::Done => "complete",
            Self::Cancelled => "Cancelled",
            Self::Timeout => "Timed Out",
            Self::NotSupported => "NOT SUPPORTED",
            Self::Error => "Error",
            Self::HardError => "Hard error",
            Self::FatalError => "Fatal error",
            Self::NotInstalled => "Not installed",
            Self::NotConnected => "Internal communication failure",
            Self::Invalid => "Cannot execute now",
            Self::NoFenceDevice => "No fence device",
            Self::NoSecrets => "CIB secrets unavailable",
        }
    }
}
