//! TCP connections between the lock managers of different nodes (the kernel's `lowcomms`).
//!
//! Either side may connect. A node sends on one connection to a peer for as long as it lasts, and reads from
//! all of them.

use std::net::{TcpListener, TcpStream};
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::time::Duration;

use cluster_format::NodeId;
use cluster_format::dlm::{PACKET_BYTES_MAX, Packet};
use rustix::net::{RecvFlags, recv};

use super::send_queue::SendQueue;
use super::{DlmService, PORT, State};
use crate::channel;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// The size of the receive buffer of each connection.
const READ_BYTES: usize = 16 * PACKET_BYTES_MAX;

impl DlmService {
    /// Accepts connections from other nodes until the socket is shut down.
    pub(super) fn listen(self: &Arc<Self>, listener: &TcpListener) {
        while let Ok((stream, caller)) = listener.accept() {
            let found = self.addresses.iter().find(|(_, addresses)| addresses.contains(&caller.ip()));
            let Some(node) = found.map(|(node, _)| *node).filter(|node| *node != self.me) else {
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
        std::thread::spawn(move || {
            let addresses = dlm.addresses.get(&node).into_iter().flatten();
            let mut reached = addresses.filter_map(|address| {
                TcpStream::connect_timeout(&(*address, PORT).into(), CONNECT_TIMEOUT).ok()
            });
            let stream = reached.next();
            dlm.state().connecting.remove(&node);
            if let Some(stream) = stream {
                dlm.serve_connection(node, stream);
            }
        });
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
        }
        let mut state = self.state();
        state.connections.remove(&number);
        if state.send_connections.get(&node).is_some_and(|(current, _)| *current == number) {
            state.send_connections.remove(&node);
        }
    }

    fn receive_packets(
        self: &Arc<Self>,
        node: NodeId,
        socket: &OwnedFd,
    ) -> Result<(), cluster_format::dlm::Malformed> {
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
            self.drive(&mut state, |manager, out| {
                packets.into_iter().for_each(|packet| manager.receive(node, packet, out));
            });
        }
    }
}
