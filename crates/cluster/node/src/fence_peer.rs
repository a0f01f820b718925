//! DRBD's `fence-peer` handler (drbd.conf(5)), for Lockstep's DRBD and the kernel's. It asks the cluster
//! daemon, or Pacemaker, whether the peer can still write.

mod peer;
#[cfg(test)]
mod tests;

use std::net::Ipv4Addr;
use std::path::Path;
use std::process::{Command, ExitCode};
use std::time::{Duration, Instant};

use cluster_api::membership::{NodeStatus, Reply, Request, Status};
use cluster_cib::Element;
use cluster_manager_api as manager;
use control::Client;
use drbd_api::status::ResourceStatus;
use drbd_conf::cluster_nodes::{HOST_ATTRIBUTE, HostIdentity, address_attribute};

use crate::client::{CONNECT_TIMEOUT, CallError, call_daemon};
use crate::drbd_lease;
use peer::{Peer, Resources, Verdict};

/// The exit status for "peer was fenced". With `fencing resource-and-stonith`, DRBD then resumes I/O.
const FENCED: u8 = 7;

/// The fence-peer handler's exit status when it cannot decide. DRBD gives it no meaning, so it can never mark
/// the peer as outdated.
const NO_VERDICT: u8 = 1;

/// A peer that is still a cluster member has this long to reconnect to a suspended Primary before it is
/// fenced.
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(30);

/// The node with the higher id waits this much longer before fencing its DRBD peer, so that two Primaries do
/// not fence each other.
const FENCE_RACE_DELAY: Duration = Duration::from_secs(15);

/// How long the fence-peer handler waits before it repeats a fence request that the cluster accepted but that
/// had no effect.
const RETRY_AFTER_ACCEPTED: Duration = Duration::from_secs(120);
const RETRY_AFTER_REFUSED: Duration = Duration::from_secs(1);

/// How long the fence-peer handler waits for proof that the peer cannot write. Without that proof, the DRBD
/// resource stays suspended until the peer reconnects.
const VERDICT_TIMEOUT: Duration = Duration::from_secs(600);

/// How often the fence-peer handler checks the cluster status. This bounds the extra time that DRBD's I/O
/// stays suspended.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// An absolute path, because Lockstep's own `cibadmin` may come first in `PATH`.
const PACEMAKERS_CIBADMIN: &str = "/usr/sbin/cibadmin";

/// Why DRBD's fence-peer handler cannot tell whether the peer may still write.
#[derive(Debug, thiserror::Error)]
pub enum FencePeerError {
    #[error("DRBD_PEER is not set: this command is meant to be run as drbd.conf's fence-peer handler")]
    NoPeer,
    #[error(
        "no cluster node is known to be the DRBD peer {peer}; if one is, run `crm_attribute --node NODE --name {attribute} --update {peer}`"
    )]
    UnknownPeer { peer: String, attribute: String },
    #[error("timed out: the peer is still a cluster member, or this node has no quorum; check `crm status`")]
    TimedOut,
    #[error(
        "the cluster has continued without this node, so the peer may have newer data; reconnect the mirror, or demote this node"
    )]
    Evicted,
    #[error(transparent)]
    Call(#[from] CallError),
}

/// Runs DRBD's fence-peer handler. It waits until the peer that DRBD names in the environment is outside the
/// cluster while this node holds a write lease, which proves that the peer cannot write. It exits undecided
/// if DRBD reconnects first.
///
/// # Errors
/// If the peer is unknown, no cluster manager answers, this node is evicted meanwhile, or nothing is decided within the timeout.
pub fn run() -> Result<ExitCode, FencePeerError> {
    let mut peer = Peer::new(host_from_environment().ok_or(FencePeerError::NoPeer)?);
    let began = Instant::now();
    let mut daemon = None;
    let mut next_request = began;
    let mut first_evictions = None;
    loop {
        let drbd = drbd_lease::status(&mut daemon, &peer.host().resource);
        if drbd.as_ref().is_some_and(is_connected) {
            return Ok(ExitCode::from(NO_VERDICT));
        }
        let reply = call_daemon(&Request::Status);
        if let Ok(Reply::Status(status)) = &reply
            && *first_evictions.get_or_insert(status.evictions) != status.evictions
            && drbd.as_ref().is_none_or(waits_for_fencing)
        {
            return Err(FencePeerError::Evicted);
        }
        let is_fenced = match reply {
            Ok(Reply::Status(status)) => match judge(&mut peer, &status) {
                Some(Verdict::Unknown) => return Err(unknown(peer.host())),
                Some(Verdict::CannotWrite) => true,
                Some(Verdict::MayWrite(nodes)) => {
                    // Of several candidates, all but one would be fenced for nothing.
                    if let [node] = nodes[..]
                        && is_overdue(&status, node, began.elapsed())
                        && Instant::now() >= next_request
                        && drbd.as_ref().is_some_and(waits_for_fencing)
                    {
                        let is_accepted = request_fencing(&node.name);
                        next_request = Instant::now()
                            + if is_accepted { RETRY_AFTER_ACCEPTED } else { RETRY_AFTER_REFUSED };
                    }
                    false
                }
                None => false,
            },
            Ok(_) => return Err(CallError::UnexpectedReply.into()),
            Err(_) if Path::new(PACEMAKERS_CIBADMIN).exists() => match query_pacemaker() {
                Some(cib) => peer.is_down_in(&cib).ok_or_else(|| unknown(peer.host()))?,
                // Pacemaker does not answer during a DC election.
                None => false,
            },
            Err(why) => return Err(why.into()),
        };
        if is_fenced {
            return Ok(ExitCode::from(FENCED));
        }
        if began.elapsed() >= VERDICT_TIMEOUT {
            return Err(FencePeerError::TimedOut);
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

fn host_from_environment() -> Option<HostIdentity> {
    let variable = |name: &str| std::env::var(name).ok().filter(|value| !value.is_empty());
    let names = variable("DRBD_PEERS").or_else(|| variable("DRBD_PEER")).unwrap_or_default();
    let host = HostIdentity {
        resource: variable("DRBD_RESOURCE").unwrap_or_default(),
        names: names.split_whitespace().map(str::to_owned).collect(),
        // A link-local address is followed by its interface.
        address: variable("DRBD_PEER_ADDRESS").and_then(|text| text.split('%').next()?.parse().ok()),
    };
    (!host.names.is_empty() || host.address.is_some()).then_some(host)
}

fn unknown(host: &HostIdentity) -> FencePeerError {
    // The name of a floating section is its address.
    let is_named = |name: &&String| !name.contains(':') && name.parse::<Ipv4Addr>().is_err();
    let (peer, attribute) = match (host.names.first().filter(is_named), host.address) {
        (None, Some(address)) => (address.to_string(), address_attribute(&host.resource)),
        _ => (host.names.first().cloned().unwrap_or_default(), HOST_ATTRIBUTE.to_owned()),
    };
    FencePeerError::UnknownPeer { peer, attribute }
}

/// What the cluster knows of the peer, or `None` while its CIB is needed and cannot be read.
fn judge<'a>(peer: &mut Peer, status: &'a Status) -> Option<Verdict<'a>> {
    if peer.is_out_with_all_others(status) {
        return Some(Verdict::CannotWrite);
    }
    let manager::Reply::Status(manager) = call_manager(&manager::Request::Status)? else { return None };
    Some(peer.judge(status, &Resources::new(&Element::parse(&manager.cib).ok()?, manager.reports)))
}

/// Whether every volume has completed its handshake.
fn is_connected(drbd: &ResourceStatus) -> bool {
    drbd.connection.is_connected() && drbd.devices.iter().all(|device| device.connection.is_connected())
}

/// Whether DRBD has suspended I/O until the peer is fenced. Only a Primary does so: a node that merely wants
/// promotion must not fence a healthy peer.
fn waits_for_fencing(drbd: &ResourceStatus) -> bool {
    drbd.devices.iter().any(|device| device.flags.suspended_fencing)
}

/// Whether the DRBD peer is still a cluster member but has not reconnected in time, and so must be fenced. A
/// lost node does not count, because the cluster fences it anyway.
fn is_overdue(status: &Status, peer: &NodeStatus, waited: Duration) -> bool {
    let delay = if status.node > peer.id { FENCE_RACE_DELAY } else { Duration::ZERO };
    peer.is_member && status.write_lease_ms.is_some() && waited >= RECONNECT_TIMEOUT + delay
}

/// Asks the resource manager to fence `peer`. Returns whether it accepted the request.
fn request_fencing(peer: &str) -> bool {
    matches!(call_manager(&manager::Request::Fence { node: peer.to_owned() }), Some(manager::Reply::Done))
}

fn call_manager(request: &manager::Request) -> Option<manager::Reply> {
    Client::connect(&cluster_conf::resources_socket(), CONNECT_TIMEOUT).ok()?.call(request).ok()
}

/// Pacemaker's live CIB, including node states, or `None` if it does not answer.
fn query_pacemaker() -> Option<Element> {
    let output = Command::new(PACEMAKERS_CIBADMIN).arg("--query").output().ok()?;
    Element::parse(&String::from_utf8_lossy(&output.stdout)).ok()
}
