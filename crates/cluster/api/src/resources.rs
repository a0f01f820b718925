//! The part of the resource manager's protocol that a DLM client needs: whether the cluster is going to start
//! the lock manager. The types are a subset of `cluster-manager-api`, with the same JSON.

use serde::{Deserialize, Serialize};

/// A request to the local resource manager.
#[derive(Clone, Copy, Debug, Serialize)]
pub enum Request {
    Status,
}

/// The resource manager's reply to [`Request::Status`].
#[derive(Clone, Debug, Deserialize)]
pub enum Reply {
    Status(Status),
    /// The status is unavailable, because the resource manager's coordinator did not answer.
    Refused(String),
}

/// The fields of the resource manager's status that concern the lock manager.
#[derive(Clone, Debug, Deserialize)]
pub struct Status {
    cib: String,
    /// Whether the CIB has a lock manager (`controld`) resource.
    has_lock_manager: bool,
}

impl Reply {
    /// Whether the CIB has a lock manager (`controld`) resource. Also `true` while the cluster is still
    /// forming and the CIB is unknown.
    pub fn expects_lock_manager(&self) -> bool {
        match self {
            Self::Status(Status { cib, has_lock_manager }) if !cib.is_empty() => *has_lock_manager,
            // The cluster is still forming: a new coordinator has no CIB until all members have reported.
            _ => true,
        }
    }
}
