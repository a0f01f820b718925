//! Passes the node's write lease to the DRBD daemon. DRBD stops writing when the lease expires, so another
//! node can take over without fencing.

use std::time::Duration;

use control::{Client, run_directory};
use drbd_api::admin::{Command, Response, SOCKET};
use drbd_api::status::ResourceStatus;

use crate::node::Node;
use crate::shutdown::Shutdown;

/// The timeout for the DRBD daemon's reply. It is short, because the daemon replies at once or not at all.
const REPLY_TIMEOUT: Duration = Duration::from_secs(1);

/// Sends the write lease to the DRBD daemon at every heartbeat interval, until the shutdown flag is set.
pub fn renew(node: &Node, shutdown: &Shutdown) {
    while !shutdown.is_set() {
        // Send an expired lease too: a new resource or a restarted worker does not know it.
        if let Some(until_ns) = node.drbd_lease_deadline_ns() {
            node.host().permit_drbd(Some(until_ns));
        }
        threads::sleep(node.heartbeat_interval());
    }
}

/// The status of a local DRBD resource, or `None` if Lockstep's DRBD daemon does not have it or does not
/// reply.
pub fn status(daemon: &mut Option<Client>, resource: &str) -> Option<ResourceStatus> {
    match call(daemon, &Command::Status { resource: Some(resource.to_owned()) })? {
        Response::Status(mut found) => found.pop(),
        _ => None,
    }
}

/// Keeps `daemon` connected for the next call.
pub fn call(daemon: &mut Option<Client>, command: &Command) -> Option<Response> {
    let mut client = daemon.take().or_else(|| {
        // This node may not use DRBD at all.
        let mut client = Client::connect(&run_directory().join(SOCKET), REPLY_TIMEOUT).ok()?;
        client.set_answer_timeout(Some(REPLY_TIMEOUT)).ok()?;
        Some(client)
    })?;
    let response = client.call(command).ok()?;
    *daemon = Some(client);
    Some(response)
}
