//! Passes the node's write lease to the DRBD daemon. DRBD stops writing when the lease expires, so another
//! node can take over without fencing.

use std::time::Duration;

use control::{Client, run_directory};
use drbd_api::admin::{Command, Response, SOCKET};
use drbd_api::status::ResourceStatus;

use crate::host::Programs;
use crate::node::Node;
use crate::shutdown::Shutdown;

/// The timeout for the DRBD daemon's reply. It is short, because the daemon replies at once or not at all.
const REPLY_TIMEOUT: Duration = Duration::from_secs(1);

/// How often the daemon tries at shutdown to tell DRBD to write without a lease. One attempt is not enough,
/// because the DRBD daemon's worker may be restarting.
const LAST_ATTEMPTS: usize = 5;

/// Sends the write lease to the DRBD daemon at every heartbeat interval. After a clean shutdown, it tells
/// DRBD to write without a lease, so that DRBD can be used without the cluster.
pub fn renew(node: &Node, programs: &dyn Programs, shutdown: &Shutdown) {
    let mut is_limited = false;
    while !shutdown.is_set() {
        // Send an expired lease too: a new resource or a restarted worker does not know it.
        let until_ns: Option<u64> = node.write_lease_deadline_ns();
        if until_ns.is_some() || is_limited {
            programs.permit_drbd(until_ns);
        }
        is_limited = until_ns.is_some();
        threads::sleep(node.heartbeat_interval());
    }
    // After an unannounced exit, the other nodes rely on the lease expiring.
    if is_limited && !node.is_silent() {
        (0..LAST_ATTEMPTS).any(|_| programs.permit_drbd(None));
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
    let mut client: Client = daemon.take().or_else(|| {
        // This node may not use DRBD at all.
        let mut client = Client::connect(&run_directory().join(SOCKET), REPLY_TIMEOUT).ok()?;
        client.set_answer_timeout(Some(REPLY_TIMEOUT)).ok()?;
        Some(client)
    })?;
    let response: Response = client.call(command).ok()?;
    *daemon = Some(client);
    Some(response)
}
