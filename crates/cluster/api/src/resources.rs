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
    /// Whether the CIB has a lock manager (`controld`) resource. `None` if the daemon is from Lockstep's
    /// first release, which does not report this.
    #[serde(default)]
    has_lock_manager: Option<bool>,
}

impl Reply {
    /// Whether the CIB has a lock manager (`controld`) resource. Also `true` while the cluster is still
    /// forming and the CIB is unknown.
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

/// Whether the CIB text has a `controld` primitive. It is used for daemons of Lockstep's first release, which
/// print one element on each line, drop comments and escape quotes in values, so no other text can match.
fn mentions_controld(cib: &str) -> bool {
    cib.lines().map(str::trim_start).any(|line| {
        line.starts_with("<primitive ")
            && line.contains(r#" class="ocf""#)
            && line.contains(r#" type="controld""#)
    })
}
