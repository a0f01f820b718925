//! DRBD's `fence-peer` handler (drbd.conf(5)), for Lockstep's DRBD and the kernel's. It asks the cluster
//! daemon, or Pacemaker, whether the peer can still write.

use std::path::Path;
use std::process::{Command, ExitCode};
use std::time::{Duration, Instant};

use cluster_api::membership::{NodeStatus, Reply, Request, Status};
use cluster_cib::Element;
use cluster_manager_api::{self as manager, Level};
use cluster_model::{Attributes, Configuration, Primitive, evaluate};
use control::Client;
use drbd_api::status::ResourceStatus;
use os::host::is_same_host;

use crate::client::{CONNECT_TIMEOUT, CallError, call_daemon};
use crate::drbd_lease;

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
    #[error("the DRBD peer {0} is not a node in corosync.conf; run `lockstep lint`")]
    UnknownPeer(String),
    #[error("timed out: the peer is still a cluster member, or this node has no quorum; check `crm status`")]
    TimedOut,
    #[error(transparent)]
    Call(#[from] CallError),
}

/// Runs DRBD's fence-peer handler. It waits until the peer that DRBD names in the environment is outside the
/// cluster while this node holds a write lease, which proves that the peer cannot write. It exits undecided
/// if DRBD reconnects first.
///
/// # Errors
/// If the peer is unknown, no cluster manager answers, or nothing is decided within the timeout.
pub fn run() -> Result<ExitCode, FencePeerError> {
    let variable = |name: &str| std::env::var(name).ok().filter(|value| !value.is_empty());
    let (name, address) = (variable("DRBD_PEER"), variable("DRBD_PEER_ADDRESS"));
    if name.is_none() && address.is_none() {
        return Err(FencePeerError::NoPeer);
    }
    let resource: Option<String> = variable("DRBD_RESOURCE");
    let (began, mut daemon) = (Instant::now(), None);
    let mut next_request: Instant = began;
    loop {
        let drbd = resource.as_deref().and_then(|resource| drbd_lease::status(&mut daemon, resource));
        if drbd.as_ref().is_some_and(is_connected) {
            return Ok(ExitCode::from(NO_VERDICT));
        }
        let is_fenced = match (call_daemon(&Request::Status), &name) {
            (Ok(Reply::Status(status)), _) => {
                let (peer, is_out) = is_out(&status, name.as_deref(), address.as_deref())?;
                let is_fenced = is_out
                    || resource.as_deref().is_some_and(|resource| is_stopped_on_peer(&peer.name, resource));
                let is_due = is_overdue(&status, peer, began.elapsed()) && Instant::now() >= next_request;
                if !is_fenced && is_due && drbd.as_ref().is_some_and(waits_for_fencing) {
                    next_request = Instant::now()
                        + if request_fencing(&peer.name) {
                            RETRY_AFTER_ACCEPTED
                        } else {
                            RETRY_AFTER_REFUSED
                        };
                }
                is_fenced
            }
            (Ok(_), _) => return Err(CallError::UnexpectedReply.into()),
            (Err(_), Some(peer)) if Path::new(PACEMAKERS_CIBADMIN).exists() => {
                // Pacemaker does not answer during a DC election.
                query_pacemaker().is_some_and(|cib| is_clean_down(&cib, peer))
            }
            (Err(why), _) => return Err(why.into()),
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
    let delay: Duration = if status.node > peer.id { FENCE_RACE_DELAY } else { Duration::ZERO };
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

/// Whether Pacemaker's CIB shows `node` as cleanly stopped or fenced; a lost node is still `expected` as a
/// member. Since 2.1.7, some of these attributes hold timestamps instead of words.
fn is_clean_down(cib: &Element, node: &str) -> bool {
    let states = cib.child("status").into_iter().flat_map(|status| status.all("node_state"));
    let Some(state) = states.into_iter().find(|state| state.get("uname") == Some(node)) else { return false };
    let is = |name: &str, wanted: &[&str]| state.get(name).is_some_and(|value| wanted.contains(&value));
    // Without quorum, this node's picture of the others is unreliable.
    cib.get("have-quorum") == Some("1")
        && is("in_ccm", &["false", "0"])
        && is("crmd", &["offline", "0"])
        && is("join", &["down"])
        && is("expected", &["down"])
}

/// Whether the peer is a member on which the DRBD resource is stopped. After a restart, it must reconnect
/// before it can be promoted.
fn is_stopped_on_peer(peer: &str, resource: &str) -> bool {
    let Some(manager::Reply::Status(status)) = call_manager(&manager::Request::Status) else { return false };
    let Ok(cib) = Element::parse(&status.cib) else { return false };
    let configuration: Configuration = cluster_cib::read(&cib, &jiff::Zoned::now()).configuration;
    let node: Attributes = configuration.node_attributes(peer, &Attributes::new(), false);
    let is_it = |primitive: &&Primitive| {
        evaluate(&primitive.parameters, &node).get("drbd_resource").is_some_and(|own| own == resource)
    };
    let is_stopped = |primitive: &Primitive| {
        let there = status.reports.get(peer).and_then(|report| report.get(&primitive.id));
        there.is_some_and(|instance| instance.at_most() == Level::Stopped && instance.running.is_none())
    };
    let mut primitives = configuration.primitives().filter(is_it).peekable();
    primitives.peek().is_some() && primitives.all(is_stopped)
}

/// Finds the DRBD peer in the cluster status by name or address. Also returns whether the peer is no longer a
/// member while this node is allowed to write, which proves that the peer cannot write.
fn is_out<'a>(
    status: &'a Status,
    name: Option<&str>,
    address: Option<&str>,
) -> Result<(&'a NodeStatus, bool), FencePeerError> {
    let is = |what: &str| Some(what) == name || Some(what) == address;
    let others = || status.nodes.iter().filter(|node| node.id != status.node);
    let exact = others().find(|node| is(&node.name) || node.links.iter().any(|(address, _)| is(address)));
    let similar: Vec<&NodeStatus> =
        others().filter(|node| name.is_some_and(|name| is_same_host(name, &node.name))).collect();
    let peer = exact.or(similar.first().copied().filter(|_| similar.len() == 1));
    let peer =
        peer.ok_or_else(|| FencePeerError::UnknownPeer(name.or(address).unwrap_or_default().to_owned()))?;
    Ok((peer, !peer.is_member && status.write_lease_ms.is_some() && !status.awaits_startup_fencing))
}

#[cfg(test)]
mod tests {
    use cluster_api::membership::{NodeStatus, NodeTimes, Status};

    use cluster_cib::Element;

    use super::{is_clean_down, is_out, is_overdue};

    #[test]
    fn a_lost_pacemaker_node_is_not_cleanly_down() {
        let is_down = |text: &str| is_clean_down(&Element::parse(text).unwrap(), "drbd1");
        let cib = |quorum: u8, rest: &str| {
            let state = format!("<node_state id=\"2\" uname=\"drbd1\" {rest}/>");
            format!("<cib have-quorum=\"{quorum}\"><status><node_state uname=\"w\"/>{state}</status></cib>")
        };
        let state = |rest: &str| cib(1, rest);
        assert!(is_down(&state(r#"in_ccm="false" crmd="offline" join="down" expected="down""#)));
        assert!(is_down(&state(r#"in_ccm="0" crmd="0" join="down" expected="down""#)));
        assert!(!is_down(&cib(0, r#"in_ccm="false" crmd="offline" join="down" expected="down""#)));
        assert!(!is_down(&state(r#"in_ccm="false" crmd="offline" join="down" expected="member""#)));
        assert!(!is_down(&state(r#"in_ccm="true" crmd="online" join="member" expected="member""#)));
    }

    #[test]
    fn the_peer_counts_as_fenced_only_under_a_write_lease() {
        let node = |id: u32, is_member| NodeStatus {
            id,
            name: format!("drbd{id}"),
            links: vec![(format!("10.0.0.{id}"), is_member)],
            votes: 1,
            is_member,
            is_reachable: is_member,
            times: NodeTimes::default(),
        };
        let status = |peer_is_member, write_lease_ms| Status {
            cluster: "lab".to_owned(),
            node: 0,
            view: (0, 1),
            nodes: vec![node(0, true), node(1, peer_is_member)],
            witness_votes: Some(1),
            has_witness: true,
            expected_votes: 3,
            quorum: 2,
            write_lease_ms,
            ..Status::default()
        };
        let is_out =
            |status: &Status, name, address| is_out(status, name, address).ok().map(|(_, is_out)| is_out);
        assert_eq!(is_out(&status(false, Some(1)), Some("drbd1"), None), Some(true));
        assert_eq!(is_out(&status(false, Some(1)), None, Some("10.0.0.1")), Some(true));
        assert_eq!(is_out(&status(false, None), Some("drbd1"), None), Some(false));
        assert_eq!(is_out(&status(true, Some(1)), Some("drbd1"), None), Some(false));
        assert_eq!(is_out(&status(false, Some(1)), Some("DRBD1.example.org"), Some("10.0.1.1")), Some(true));
        for stranger in ["web", "drbd0.example.org"] {
            assert!(is_out(&status(false, Some(1)), Some(stranger), None).is_none());
        }

        let is_overdue = |status: &Status, waited_s| {
            is_overdue(
                status,
                &status.nodes[1 - status.node as usize],
                std::time::Duration::from_secs(waited_s),
            )
        };
        let (lower, higher) = (status(true, Some(1)), Status { node: 1, ..status(true, Some(1)) });
        assert_eq!([29, 30].map(|waited_s| is_overdue(&lower, waited_s)), [false, true]);
        assert_eq!([44, 45].map(|waited_s| is_overdue(&higher, waited_s)), [false, true]);
        assert!(!is_overdue(&status(true, None), 60) && !is_overdue(&status(false, Some(1)), 60));
    }
}
