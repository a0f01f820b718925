//! Joins a file system's lockspace, after checking the cluster's name and quorum.

use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::time::Duration;

use cluster_api::dlm::admin;
use cluster_api::{membership, resources};
use control::Client;
use gfs2_fs::LockDlm;

use super::DlmSocket;

pub(super) const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// The interval between attempts to connect to a lock manager that the cluster is about to start.
const CONNECT_RETRY_INTERVAL: Duration = Duration::from_millis(50);

/// The reason why the mount cannot join its lockspace.
#[derive(Debug, thiserror::Error)]
pub enum JoinError {
    #[error(
        "the lock table `{0}` is not CLUSTER:NAME; while no node has the file system mounted, change it with `tunegfs2 -o locktable=CLUSTER:NAME`"
    )]
    InvalidLockTable(String),
    #[error(
        "the file system was made for a cluster, but the cluster daemon is not running on this node, nor is dlm_controld; start one or, if no other node has the file system mounted, use `-o lockproto=lock_nolock`"
    )]
    NoCluster,
    #[error("the file system belongs to the cluster `{theirs}`, but this node is in `{ours}`")]
    OtherCluster { theirs: String, ours: String },
    #[error(
        "the cluster's lock manager is not running on this node; start it with an `ocf:pacemaker:controld` resource"
    )]
    NotRunning,
    #[error("the cluster has no quorum on this node")]
    NoQuorum,
    #[error("other nodes have the file system mounted; mounting it with lock_nolock would corrupt it")]
    MountedByOthers,
    #[error("cannot communicate with the cluster's lock manager: {0}")]
    Connection(#[from] control::ControlError),
    #[error(transparent)]
    Lockspace(#[from] gfs2_fs::JoinError),
}

/// Joins the lockspace of the lock table `CLUSTER:NAME`. If
/// there is no quorum or no lock manager yet, fails unless `waits` is given; then it reports the reason
/// through `waits` and blocks indefinitely.
pub fn join(table: &str, waits: Option<&dyn Fn(&str)>) -> Result<(Arc<LockDlm>, OwnedFd), JoinError> {
    let (theirs, name) =
        table.split_once(':').ok_or_else(|| JoinError::InvalidLockTable(table.to_owned()))?;
    let (ours, is_quorate) = cluster().ok_or(JoinError::NoCluster)?;
    if ours != theirs {
        return Err(JoinError::OtherCluster { theirs: theirs.to_owned(), ours });
    }
    if !is_quorate {
        waits.ok_or(JoinError::NoQuorum)?("until the cluster has quorum on this node");
    }
    let (socket, descriptor) = DlmSocket::new(connect_to_lock_manager(waits)?)?;
    Ok((LockDlm::join(Box::new(socket), name)?, descriptor))
}

/// Keeps other nodes from mounting until this process exits, for a `lock_nolock` mount. Does nothing if this node
/// has no lock manager in the file system's cluster.
pub fn exclude_others(table: &str) -> Result<(), JoinError> {
    match join(table, None) {
        Ok((dlm, _)) if dlm.exclude_other_nodes() == Ok(false) => Err(JoinError::MountedByOthers),
        // An incompatible member has the file system mounted too.
        Err(refusal @ JoinError::Lockspace(gfs2_fs::JoinError::Refused(_))) => Err(refusal),
        _ => Ok(()),
    }
}

/// The cluster's name and whether this node has quorum, from the cluster daemon or else from `dlm_controld`.
fn cluster() -> Option<(String, bool)> {
    if let Ok(mut daemon) = Client::connect(&cluster_conf::socket(), CONNECT_TIMEOUT) {
        let membership::Reply::Status(status) = daemon.call(&membership::Request::Status).ok()? else {
            return None;
        };
        return Some((status.cluster, status.write_lease_ms.is_some()));
    }
    let mut daemon = Client::connect(&cluster_conf::dlm_admin_socket(), CONNECT_TIMEOUT).ok()?;
    let admin::Reply::Controld(Some(status)) = daemon.call(&admin::Request::Controld).ok()? else {
        return None;
    };
    Some((status.cluster, status.is_quorate))
}

/// Connects to the local lock manager. If the cluster is configured to start it, as after a boot, and `waits`
/// is given, reports the wait through `waits` and retries indefinitely.
fn connect_to_lock_manager(waits: Option<&dyn Fn(&str)>) -> Result<Client, JoinError> {
    let mut is_reported = false;
    loop {
        if let Ok(client) = Client::connect(&cluster_conf::dlm_client_socket(), CONNECT_TIMEOUT) {
            return Ok(client);
        }
        let waits = waits.filter(|_| is_lock_manager_configured()).ok_or(JoinError::NotRunning)?;
        if !std::mem::replace(&mut is_reported, true) {
            waits("until the cluster has started its lock manager on this node");
        }
        std::thread::sleep(CONNECT_RETRY_INTERVAL);
    }
}

/// Returns whether the cluster's configuration has a lock manager resource, or may turn out to have one.
fn is_lock_manager_configured() -> bool {
    Client::connect(&cluster_conf::resources_socket(), CONNECT_TIMEOUT)
        .and_then(|mut daemon| daemon.call(&resources::Request::Status))
        .is_ok_and(|reply: resources::Reply| reply.expects_lock_manager())
}
