//! Keeps the lock manager's two protocols for lockspace membership apart. Neither sees the other's members, so
//! each side would mount a file system as if it were alone.
//!
//! Corosync's process groups show what runs on each node.

use cluster_bindings::corosync::{CorosyncError, ProcessGroup};
use cluster_conf::DlmSettings;
use cluster_format::NodeId;
use cluster_format::controld::{LOCKSPACE_NAME_BYTES_MAX, lockspace_group};

use super::controld::patiently;
use crate::node::{CONTROLD_GROUP, DAEMON_GROUP};

/// How the members of lockspaces are decided.
pub enum Protocol {
    /// By the cluster's coordinator.
    Coordinated,
    /// The same, where Corosync provides the membership, so that other nodes may have `dlm_controld`'s protocol.
    CoordinatedOnCorosync,
    Controld(DlmSettings),
}

/// Why this node must not join a lockspace.
#[derive(Debug, thiserror::Error)]
pub(super) enum ProtocolError {
    #[error("cannot ask Corosync which lock managers the other nodes run: {0}")]
    Corosync(#[from] CorosyncError),
    #[error(
        "the cluster daemon of node {0} runs without --dlm-controld, so its lock manager and this node's would not see each other's locks; use the option on all nodes or on none"
    )]
    Coordinated(NodeId),
    #[error(
        "node {0} uses dlm_controld's protocol, but this node's cluster daemon runs without --dlm-controld, so they would not see each other's locks; use the option on all nodes or on none"
    )]
    Controld(NodeId),
}

fn nodes_in(group: &str) -> Result<Vec<NodeId>, CorosyncError> {
    patiently(|| ProcessGroup::connect(group.as_bytes())?.nodes())
}

/// For a node with `dlm_controld`'s protocol: fails if a cluster daemon has the coordinator's.
pub(super) fn exclude_coordinated() -> Result<(), ProtocolError> {
    // A daemon may start or exit between two queries.
    let before = nodes_in(CONTROLD_GROUP)?;
    let daemons = nodes_in(DAEMON_GROUP)?;
    let after = nodes_in(CONTROLD_GROUP)?;
    let other = daemons.into_iter().find(|node| !before.contains(node) && !after.contains(node));
    other.map_or(Ok(()), |node| Err(ProtocolError::Coordinated(node)))
}

/// For a node with the coordinator's protocol: fails if a cluster daemon has `dlm_controld`'s, or if any
/// `dlm_controld` has the lockspace. The kernel's may have others, as for lvmlockd.
pub(super) fn exclude_controld(lockspace: &str) -> Result<(), ProtocolError> {
    let mut others = nodes_in(CONTROLD_GROUP)?;
    if lockspace.len() <= LOCKSPACE_NAME_BYTES_MAX {
        others.extend(nodes_in(&format!("{}\0", lockspace_group(lockspace)))?);
    }
    others.first().map_or(Ok(()), |node| Err(ProtocolError::Controld(*node)))
}
