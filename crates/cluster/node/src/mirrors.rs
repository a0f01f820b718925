//! This server's mirrors write only for as long as the node may: whoever takes over elsewhere need not wait for them.

use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use control::{Client, run_directory};
use drbd_engine::admin::{Command, Response, SOCKET};
use drbd_engine::status::ResourceStatus;

use crate::node::Node;

/// The mirror's daemon does what it is told at once, or not at all.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);

/// Attempts to lift the limit at the end: the daemon's worker may be restarting.
const LAST_ATTEMPTS: usize = 5;

/// Tells them of every permit. When the node leaves in order nothing runs here any more, and a mirror may be used by hand.
pub fn permit(node: &Node, ends: &AtomicBool) {
    let (mut daemon, mut is_limited) = (None, false);
    while !ends.load(Relaxed) {
        // Also one that has run out: a resource that has just come up, or a new worker, has not heard of it.
        let until_ns: Option<u64> = node.permitted_until_ns();
        if until_ns.is_some() || is_limited {
            tell(&mut daemon, until_ns);
        }
        is_limited = until_ns.is_some();
        std::thread::sleep(node.beat_interval());
    }
    // After a silent end the others count on the permit to run out.
    if is_limited && !node.is_silent() {
        (0..LAST_ATTEMPTS).any(|_| tell(&mut daemon, None));
    }
}

/// Whether the daemon has heard it.
fn tell(daemon: &mut Option<Client>, until_ns: Option<u64>) -> bool {
    ask(daemon, &Command::Permit { until_ns }).is_some()
}

/// The state of a mirror of this server; none if Lockstep's daemon does not have it, or does not answer now.
pub fn status(daemon: &mut Option<Client>, resource: &str) -> Option<ResourceStatus> {
    match ask(daemon, &Command::Status { resource: Some(resource.to_owned()) })? {
        Response::Status(mut found) => found.pop(),
        _ => None,
    }
}

fn ask(daemon: &mut Option<Client>, command: &Command) -> Option<Response> {
    let mut client: Client = daemon.take().or_else(|| {
        // There may be no mirror here.
        let mut client = Client::connect(&run_directory().join(SOCKET), ANSWER_TIMEOUT).ok()?;
        client.set_answer_timeout(Some(ANSWER_TIMEOUT)).ok()?;
        Some(client)
    })?;
    let response: Response = client.call(command).ok()?;
    *daemon = Some(client);
    Some(response)
}
