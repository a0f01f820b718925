//! TCP connections between the lock managers of different nodes (the kernel's `lowcomms`).
//!
//! Either side may connect. A node sends on one connection to a peer for as long as it lasts, and reads from
//! all of them.

use std::collections::BTreeSet;
use std::io::{self, Read};
use std::sync::Arc;

use cluster_api::dlm::admin::LockspaceStatus;
use cluster_format::NodeId;
use cluster_format::dlm::{Malformed, PACKET_BYTES_MAX, Packet};
use logging::LogLimit;

use super::send_queue::SendQueue;
use super::{DlmService, RETRY_INTERVAL, State};
use crate::admission::Ticket;
use crate::peer_tls::Connection;

/// The size of the receive buffer of each connection.
const READ_BYTES: usize = 16 * PACKET_BYTES_MAX;

/// The DLM protocol of Linux before 5.14.
const VERSION_3_1: u32 = 0x0003_0001;

/// A peer needs two, and a few broken ones may not have timed out yet.
const CONNECTIONS_PER_NODE_MAX: usize = 8;

static MALFORMED_PACKETS: LogLimit = LogLimit::new();

impl DlmService {
    /// Rejects the peers that a recovery, a request or a FIN handshake has long awaited without a connection. Call
    /// it every `RETRY_INTERVAL`.
    pub(super) fn watch_peers(self: &Arc<Self>, state: &mut State) {
        let is_on_corosync = state.groups.is_some();
        let may_lock = self.may_lock(state);
        let lockspaces = state.manager.status();
        let is_member = |node: &NodeId| lockspaces.iter().any(|status| status.report.members.contains(node));
        // Members stay connected, because a firewall may let only one of them open a connection.
        let is_watched =
            |status: &&LockspaceStatus| status.report.is_started && (!is_on_corosync || !status.is_running);
        let is_connected = |node: &NodeId| state.connections.values().any(|(peer, _)| peer == node);
        let unconnected: BTreeSet<NodeId> = lockspaces
            .iter()
            .filter(is_watched)
            .flat_map(|status| status.report.members.iter().copied())
            .chain(state.manager.nodes_with_unacked().filter(|node| !is_on_corosync || !is_member(node)))
            .filter(|node| may_lock && *node != self.me && !is_connected(node))
            .collect();
        let peers = &mut state.reachability;
        for node in peers.rejected().into_iter().filter(|node| !is_member(node)) {
            // A FIN that is never answered would keep this node out of all lockspaces. A peer that has acknowledged
            // nothing begins its next session at 0 anyway.
            if state.manager.unacked(node).first().is_some_and(|packet| packet.sequence == Some(0)) {
                state.manager.remove_node(node);
                peers.clear(node);
            }
        }
        let overdue = peers.tick(&unconnected, RETRY_INTERVAL);
        let timeout_s = peers.timeout().as_secs();
        let mut to_probe = peers.nodes_to_probe();
        if !is_on_corosync {
            // Without a write lease, nothing else would notice that a rejected member's port has been opened.
            let is_stuck =
                |node: &NodeId| is_member(node) && state.connections.values().all(|(peer, _)| peer != node);
            to_probe = peers.rejected().into_iter().filter(is_stuck).chain(unconnected).collect();
        }
        to_probe.into_iter().for_each(|node| self.connect(state, node));
        for node in overdue {
            let tls_failure =
                state.addresses.get(&node).into_iter().flatten().find_map(|peer| self.tls.failure(peer));
            if !is_on_corosync {
                let port = self.port();
                let why = tls_failure.unwrap_or_else(|| {
                    format!("its lock manager does not answer on TCP port {port}; check the firewall")
                });
                state.reachability.reject(node);
                self.drive(state, |manager, out| manager.refuse_joins_with(node, &why, out));
                continue;
            }
            let why = tls_failure.unwrap_or_else(|| format!(
                "its DLM has not answered on TCP port {} for {timeout_s} s. It probably uses SCTP, which is unsupported; set protocol=tcp in /etc/dlm/dlm.conf on all nodes. Otherwise check the port and the firewall. Stop Corosync on this node before that one unmounts, or its kernel may hang",
                self.port()
            ));
            state.reject_peer(node, &why);
        }
    }

    /// Serves a DLM connection to `node` until it closes. One with a `ticket` may come from any user of that host, so
    /// nothing is sent on it before a packet has arrived.
    pub(super) fn serve_connection(
        self: &Arc<Self>,
        node: NodeId,
        Connection { socket, encryptor, reader }: Connection,
        ticket: Option<Ticket>,
    ) {
        let queue = SendQueue::encrypting(socket, encryptor);
        let mut state = self.state();
        if state.run.is_none() || state.tls_connection(node).is_some() && !queue.uses_tls() {
            return;
        }
        if queue.uses_tls() {
            state.close_connections_in_clear(node);
        }
        // The peer sends nothing on a connection in the clear before a packet has arrived on it.
        let is_member = state.reports.values().any(|report| report.members.contains(&node));
        if ticket.is_none() && is_member && !self.is_on_corosync() {
            queue.send(&state.manager.greeting(node).encode());
        }
        let number = state.allocate_id();
        state.connections.insert(number, (node, queue));
        if ticket.is_none() {
            state.admit(number);
        }
        drop(state);
        if let Err(why) = self.receive_packets(node, number, reader, ticket) {
            if MALFORMED_PACKETS.admits(None, format_args!("{node} {why}")) {
                tracing::error!(node, %why, "malformed DLM packet from a peer; stopped reading the connection. Check what sends to port 21064 on that node");
            }
            // Another program on a peer that has spoken the protocol must not get that peer rejected.
            if let Malformed::Version(version) = why
                && self.state().count_understood(node) == 0
            {
                let advice = if version == VERSION_3_1 { "; it needs Linux 5.14 or later" } else { "" };
                self.state().reject_peer(node, &format!("{why}{advice}"));
            }
        }
        let mut state = self.state();
        state.connections.remove(&number);
        state.understood.remove(&number);
        state.admitted.remove(&number);
        if state.send_connections.get(&node).is_some_and(|(current, _)| *current == number) {
            state.send_connections.remove(&node);
            // A new connection may be impossible by now, and none in the clear is accepted beside one with TLS.
            let is_usable = |other: &u64| state.connections.get(other).is_some_and(|(peer, _)| *peer == node);
            let in_clear =
                || state.admitted.iter().copied().rfind(is_usable).filter(|_| !self.is_on_corosync());
            if let Some(other) = state.tls_connection(node).or_else(in_clear) {
                state.offer_for_sending(other);
            }
        }
    }

    fn receive_packets(
        self: &Arc<Self>,
        node: NodeId,
        number: u64,
        mut reader: Box<dyn Read + Send>,
        mut ticket: Option<Ticket>,
    ) -> Result<(), Malformed> {
        let mut bytes = vec![0; READ_BYTES];
        let mut filled = 0;
        loop {
            match reader.read(&mut bytes[filled..]) {
                Ok(0) => return Ok(()),
                Ok(more) => filled += more,
                Err(why) if why.kind() == io::ErrorKind::Interrupted => continue,
                Err(_) => return Ok(()),
            }
            let mut packets = Vec::new();
            let mut read = 0;
            while let Some((packet, length)) = Packet::decode(&bytes[read..filled])? {
                read += length;
                // Drop packets that claim to come from another node.
                packets.extend(Some(packet).filter(|packet| packet.from == node));
            }
            bytes.copy_within(read..filled, 0);
            filled -= read;
            let is_admitted_now = ticket.take_if(|_| !packets.is_empty()).is_some();
            let mut state = self.state();
            if is_admitted_now && state.count_understood(node) >= CONNECTIONS_PER_NODE_MAX {
                return Ok(());
            }
            if !packets.is_empty() {
                state.understood.insert(number, node);
                state.reachability.clear(node);
            }
            if is_admitted_now {
                state.admit(number);
            }
            self.drive(&mut state, |manager, out| {
                packets.into_iter().for_each(|packet| manager.receive(node, packet, out));
            });
        }
    }
}

impl State {
    fn admit(&mut self, number: u64) {
        self.admitted.insert(number);
        self.offer_for_sending(number);
    }

    /// Sends on connection `number` from now on, beginning with the unacknowledged packets, unless its node has such
    /// a connection.
    fn offer_for_sending(&mut self, number: u64) {
        let Some((node, queue)) = self.connections.get(&number) else { return };
        self.send_connections.entry(*node).or_insert_with(|| {
            queue.send(&self.manager.unacked(*node).iter().flat_map(Packet::encode).collect::<Vec<u8>>());
            (number, queue.clone())
        });
    }

    fn tls_connection(&self, node: NodeId) -> Option<u64> {
        self.connections
            .iter()
            .find(|(_, (peer, queue))| *peer == node && queue.uses_tls())
            .map(|(number, _)| *number)
    }

    fn count_understood(&self, node: NodeId) -> usize {
        self.understood.values().filter(|peer| **peer == node).count()
    }

    pub(super) fn close_connections_in_clear(&mut self, node: NodeId) {
        self.send_connections.retain(|peer, (_, queue)| *peer != node || queue.uses_tls());
        let in_clear = self.connections.values().filter(|(peer, queue)| *peer == node && !queue.uses_tls());
        in_clear.for_each(|(_, queue)| queue.shutdown());
    }

    /// Makes the lockspaces that `node` is a member of refuse a join, or report `why` if this node has joined.
    fn reject_peer(&mut self, node: NodeId, why: &str) {
        self.manager.reject_peer(node, why);
        self.reachability.reject(node);
    }
}
