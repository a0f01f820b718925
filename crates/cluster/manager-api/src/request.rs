//! Requests to the resource manager, and its replies.

use serde::{Deserialize, Serialize};

use crate::status::Status;

#[derive(Clone, Debug, Deserialize, Serialize)]
pub enum Request {
    Status,
    /// Replaces the CIB. The reply comes when every member has stored it.
    Configure {
        /// The epoch that the change is based on. The request is refused if the CIB has changed since.
        epoch: u64,
        /// The whole `<cib>`, without the contents of its status section.
        cib: String,
    },
    Adjust(Adjustment),
    /// Forgets failures and history, so that resources are probed again. `None` stands for all.
    CleanUp {
        resource: Option<String>,
        node: Option<String>,
    },
    /// Starts to fence a member.
    Fence {
        node: String,
    },
    /// Sets or removes a primitive's promotion score on the local node.
    Score {
        resource: String,
        score: Option<i32>,
    },
    /// Sets or removes a transient attribute of a member.
    SetAttribute {
        node: String,
        update: AttributeUpdate,
    },
    /// Records a failure of a primitive on a member, as `crm_resource --fail` does.
    Fail {
        resource: String,
        node: String,
    },
    /// While the local machine shuts down: moves its resources away, if systemd would stop them out of order.
    /// Answered when systemd may continue.
    PrecedeShutdown,
}

impl Request {
    /// How to find out whether the request has taken effect. `None` if it has no effect to look for.
    pub fn way_to_check(&self) -> Option<&'static str> {
        match self {
            Self::Status | Self::PrecedeShutdown => None,
            Self::Configure { .. } | Self::Adjust(_) => Some(
                "Check with `crm configure show`, and again when all nodes are back: a lost node may bring the change with it",
            ),
            Self::CleanUp { .. } | Self::Fail { .. } => Some("Check with `crm status`"),
            Self::Fence { .. } => Some("Check with `stonith_admin --history '*' --verbose`"),
            Self::Score { .. } | Self::SetAttribute { .. } => Some("Check with `crm_mon -1A`"),
        }
    }
}

#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct AttributeUpdate {
    pub name: String,
    /// `None` removes the attribute.
    pub value: Option<String>,
    /// How long the scheduler keeps the previous value. `None` leaves the attribute's delay as it is.
    pub delay_ms: Option<u64>,
    pub is_private: bool,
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

#[derive(Clone, Debug, Deserialize, Serialize)]
pub enum Move {
    To(String),
    From(String),
}

#[derive(Clone, Debug, Deserialize, Serialize)]
pub enum Reply {
    Status(Box<Status>),
    Done,
    /// The request has had no effect, unless the text says otherwise, as that of [`Reply::unknown`] does.
    Refused(String),
}

/// How the text of a [`Reply::unknown`] begins. A variant of its own could not be sent to a member of an earlier release.
pub const OUTCOME_UNKNOWN: &str = "the outcome is unknown";

impl Reply {
    /// The reply to a request that may have taken effect, or may yet.
    pub fn unknown(why: &str) -> Self {
        Self::Refused(format!("{OUTCOME_UNKNOWN}: {why}"))
    }
}
