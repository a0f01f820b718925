//! TCP connections between the lock managers of different nodes (the kernel's `lowcomms`).
//!
//! Either side may connect. A node sends on one connection to a peer for as long as it lasts, and reads from
//! all of them.

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, SocketAddr, TcpListener, TcpStream};
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::time::Duration;

use cluster_api::dlm::admin::LockspaceStatus;
use cluster_format::NodeId;
use cluster_format::dlm::{Malformed, PACKET_BYTES_MAX, Packet};
use rustix::net::sockopt::{Timeout, set_socket_timeout};
use rustix::net::{AddressFamily, RecvFlags, SocketFlags, SocketType, bind, connect, recv, socket_with};

use super::controld::GroupState;
use super::send_queue::SendQueue;
use super::{DlmService, RETRY_INTERVAL, State};
use crate::channel;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// The size of the receive buffer of each connection.
const READ_BYTES: usize = 16 * PACKET_BYTES_MAX;

/// The DLM protocol of Linux before 5.14.
const VERSION_3_1: u32 = 0x0003_0001;

fn connect_from(source: Option<IpAddr>, target: SocketAddr) -> io::Result<TcpStream> {
    let Some(source) = source else { return TcpStream::connect_timeout(&target, CONNECT_TIMEOUT) };
    let family: AddressFamily = if target.is_ipv4() { AddressFamily::INET } else { AddressFamily::INET6 };
    let socket: OwnedFd = socket_with(family, SocketType::STREAM, SocketFlags::CLOEXEC, None)?;
    bind(&socket, &SocketAddr::new(source, 0))?;
    // The send timeout also limits connect(2).
    set_socket_timeout(&socket, Timeout::Send, Some(CONNECT_TIMEOUT))?;
    connect(&socket, &target)?;
    set_socket_timeout(&socket, Timeout::Send, None)?;
    Ok(socket.into())
}

impl DlmService {
    /// Accepts connections from other nodes until the socket is shut down.
    pub(super) fn listen(self: &Arc<Self>, listener: &TcpListener) {
        while let Ok((stream, caller)) = listener.accept() {
            let is_caller = |(node, addresses): (&NodeId, &Vec<IpAddr>)| {
                addresses.contains(&caller.ip()).then_some(*node)
            };
            let found: Option<NodeId> = self.state().addresses.iter().find_map(is_caller);
            let Some(node) = found.filter(|node| *node != self.me) else {
                tracing::warn!(%caller, "rejected a DLM connection from a host that is not a cluster node; check the firewall for port 21064");
                continue;
            };
            let dlm = Arc::clone(self);
            std::thread::spawn(move || dlm.serve_connection(node, stream));
        }
    }

    /// Starts connecting to `node` in the background, unless an attempt is in progress.
    pub(super) fn connect(self: &Arc<Self>, state: &mut State, node: NodeId) {
        if state.run.is_none() || !state.connecting.insert(node) {
            return;
        }
        let dlm = Arc::clone(self);
        let addresses: Vec<IpAddr> = state.addresses.get(&node).cloned().unwrap_or_default();
        // The kernel accepts a connection only from the address that Corosync has for this node.
        let source: Option<IpAddr> =
            self.settings.as_ref().and_then(|_| state.addresses.get(&self.me)?.first().copied());
        std::thread::spawn(move || {
            let stream: Option<TcpStream> = addresses
                .into_iter()
                .find_map(|address| connect_from(source, (address, dlm.port()).into()).ok());
            dlm.state().connecting.remove(&node);
            if let Some(stream) = stream {
                dlm.serve_connection(node, stream);
            }
        });
    }

    /// On Corosync, rejects the peers that a recovery or a FIN handshake has long awaited without a connection. Call
    /// it every `RETRY_INTERVAL`.
    pub(super) fn watch_peers(self: &Arc<Self>, state: &mut State) {
        if state.groups.is_none() {
            return;
        }
        let lockspaces: Vec<LockspaceStatus> = state.manager.status();
        let recovering = lockspaces.iter().filter(|status| status.report.is_started && !status.is_running);
        let is_member = |node: &NodeId| lockspaces.iter().any(|status| status.report.members.contains(node));
        let is_connected = |node: &NodeId| state.connections.values().any(|(peer, _)| peer == node);
        let unconnected: BTreeSet<NodeId> = recovering
            .flat_map(|status| status.report.members.iter().copied())
            .chain(state.manager.nodes_with_unacked().filter(|node| !is_member(node)))
            .filter(|node| *node != self.me && !is_connected(node))
            .collect();
        let Some(peers) = state.groups.as_mut().map(GroupState::reachability) else { return };
        for node in peers.rejected().into_iter().filter(|node| !is_member(node)) {
            // A FIN that is never answered would keep this node out of all lockspaces. A peer that has acknowledged
            // nothing begins its next session at 0 anyway.
            if state.manager.unacked(node).first().is_some_and(|packet| packet.sequence == Some(0)) {
                state.manager.remove_node(node);
                peers.clear(node);
            }
        }
        let overdue: Vec<NodeId> = peers.tick(&unconnected, RETRY_INTERVAL);
        let (to_probe, timeout_s): (Vec<NodeId>, u64) = (peers.nodes_to_probe(), peers.timeout().as_secs());
        to_probe.into_iter().for_each(|node| self.connect(state, node));
        for node in overdue {
            let why: String = format!(
                "its DLM has not answered on TCP port {} for {timeout_s} s. It probably uses SCTP, which is unsupported; set protocol=tcp in /etc/dlm/dlm.conf on all nodes. Otherwise check the port and the firewall. Stop Corosync on this node before that one unmounts, or its kernel may hang",
                self.port()
            );
            state.reject_peer(node, &why);
        }
    }

    /// Serves a DLM connection to `node` until it closes. If it is the only connection to that node,
    /// unacknowledged packets are first retransmitted on it.
    fn serve_connection(self: &Arc<Self>, node: NodeId, stream: TcpStream) {
        if stream.set_nodelay(true).and_then(|()| channel::enable_keepalive(&stream)).is_err() {
            return;
        }
        let socket = Arc::new(OwnedFd::from(stream));
        let queue = SendQueue::new(Arc::clone(&socket));
        let mut state = self.state();
        if state.run.is_none() {
            return;
        }
        let number = state.allocate_id();
        state.connections.insert(number, (node, queue.clone()));
        if !state.send_connections.contains_key(&node) {
            let unacked: Vec<u8> = state.manager.unacked(node).iter().flat_map(Packet::encode).collect();
            queue.send(&unacked);
            state.send_connections.insert(node, (number, queue));
        }
        drop(state);
        if let Err(why) = self.receive_packets(node, &socket) {
            tracing::error!(node, %why, "malformed DLM packet from a peer; stopped reading the connection. Check what sends to port 21064 on that node");
            if let Malformed::Version(version) = why {
                let advice: &str = if version == VERSION_3_1 { "; it needs Linux 5.14 or later" } else { "" };
                self.state().reject_peer(node, &format!("{why}{advice}"));
            }
        }
        let mut state = self.state();
        state.connections.remove(&number);
        if state.send_connections.get(&node).is_some_and(|(current, _)| *current == number) {
            state.send_connections.remove(&node);
        }
    }

    fn receive_packets(self: &Arc<Self>, node: NodeId, socket: &OwnedFd) -> Result<(), Malformed> {
        let (mut bytes, mut filled) = (vec![0; READ_BYTES], 0);
        loop {
            match recv(socket, &mut bytes[filled..], RecvFlags::empty()) {
                Ok((0, _)) => return Ok(()),
                Ok((more, _)) => filled += more,
                Err(rustix::io::Errno::INTR) => continue,
                Err(_) => return Ok(()),
            }
            let (mut packets, mut read) = (Vec::new(), 0);
            while let Some((packet, length)) = Packet::decode(&bytes[read..filled])? {
                read += length;
                // Drop packets that claim to come from another node.
                packets.extend(Some(packet).filter(|packet| packet.from == node));
            }
            bytes.copy_within(read..filled, 0);
            filled -= read;
            let mut state = self.state();
            if let Some(groups) = state.groups.as_mut().filter(|_| !packets.is_empty()) {
                groups.reachability().clear(node);
            }
            self.drive(&mut state, |manager, out| {
                packets.into_iter().for_each(|packet| manager.receive(node, packet, out));
            });
        }
    }
}

impl State {
    /// Makes the lockspaces that `node` is a member of refuse a join, or report `why` if this node has joined.
    fn reject_peer(&mut self, node: NodeId, why: &str) {
        self.manager.reject_peer(node, why);
        self.groups.iter_mut().for_each(|groups| groups.reachability().reject(node));
    }
}
