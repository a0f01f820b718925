//! The part of the resource manager's protocol that a DLM client needs: whether the cluster is going to start
//! the lock manager. The types are a subset of `cluster_resources::admin`, with the same JSON.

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
    /// The coordinator did not answer.
    Refused(String),
}

/// The fields of the resource manager's status that concern the lock manager.
#[derive(Clone, Debug, Deserialize)]
pub struct Status {
    cib: String,
    /// `None` from daemons of the first release.
    #[serde(default)]
    has_lock_manager: Option<bool>,
}

impl Reply {
    /// Whether the cluster's configuration has a lock manager resource, or may turn out to have one.
    pub fn expects_lock_manager(&self) -> bool {
        match self {
            Self::Status(Status { cib, has_lock_manager }) if !cib.is_empty() => {
                has_lock_manager.unwrap_or_else(|| mentions_controld(cib))
            }
            // The cluster is still forming: a new coordinator has no CIB until all members have reported.
            _ => true,
        }
    }
}

/// Searches the CIB text from a daemon of the first release for a `controld` primitive. That daemon prints one
/// element on each line, drops comments and escapes quotes in values, so no other text can match.
fn mentions_controld(cib: &str) -> bool {
    cib.lines().map(str::trim_start).any(|line| {
        line.starts_with("<primitive ")
            && line.contains(r#" class="ocf""#)
            && line.contains(r#" type="controld""#)
    })
}
