//! What tools and agents ask a node's resource manager.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::report::Report;

/// A question or an order.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub enum Request {
    /// How things are.
    Status,
    /// Another CIB instead of the one that begins with `epoch`.
    Configure {
        /// The epoch that the change is based on. The request is refused if the CIB has changed since.
        epoch: u64,
        /// The whole `<cib>`.
        cib: String,
    },
    /// A routine change of the CIB.
    Adjust(Adjustment),
    /// Failures are forgotten, and everything is looked for anew: of one resource, or of all; on one node, or on all.
    CleanUp {
        /// A primitive's name.
        resource: Option<String>,
        /// A node's name.
        node: Option<String>,
    },
    /// A node is turned off, if there is a way to.
    Fence {
        /// Its name.
        node: String,
    },
    /// `crm_master`: how much the data of a primitive on this node is worth; none if it cannot be promoted.
    Score {
        /// Its name.
        resource: String,
        /// More is better.
        score: Option<i32>,
    },
}

/// A change of where and whether resources run. It cannot change what they are, so operators may make it.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub enum Adjustment {
    /// Sets a resource's `target-role`, or removes it.
    TargetRole(String, Option<String>),
    /// Sets a resource's `is-managed`.
    Managed(String, bool),
    /// Replaces the constraints of a resource's earlier moves by this one, or by none.
    Move(String, Option<Move>),
    /// Sets a node's `standby`.
    Standby(String, bool),
}

/// Where a resource is moved.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub enum Move {
    /// To this node.
    To(String),
    /// Away from this node.
    From(String),
}

/// The answer.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub enum Reply {
    /// How things are.
    Status(Status),
    /// It is done.
    Done,
    /// Why not.
    Refused(String),
}

/// What the node knows that decides for the others, or this one alone if there is none.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub struct Status {
    /// The whole `<cib>`.
    pub cib: String,
    /// The name of the coordinator (DC), or `None` while there is none.
    pub coordinator: Option<String>,
    /// That more than half of the votes are behind it.
    pub has_quorum: bool,
    /// Of each member.
    pub reports: BTreeMap<String, Report>,
    /// All that are configured.
    pub nodes: Vec<String>,
    /// Absent nodes that have to be fenced, with what was last seen there and has not been taken over.
    #[serde(default)]
    pub unclean: BTreeMap<String, Report>,
    /// The primitives whose start or promotion waits for that.
    #[serde(default)]
    pub awaiting_fencing: BTreeSet<String>,
    /// Whether `cib` has a lock manager resource, for clients that do not interpret the CIB. Only replies on the
    /// local socket carry it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub has_lock_manager: Option<bool>,
}
