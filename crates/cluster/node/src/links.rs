//! The heartbeat links (Corosync's rings): a UDP socket on each of this node's configured addresses.

mod table;

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use cluster_conf::{LINKS_MAX, Settings};
use cluster_engine::Event;
use cluster_format::Heartbeat;
use units::Instant;

use crate::clock::now;
use crate::host::Datagrams;
use crate::wire::{Codec, DecodeError, HeartbeatReceiver};
pub use table::LinkTable;

/// The size of the receive buffer, which is larger than any heartbeat.
pub const DATAGRAM_BYTES_MAX: usize = 16 << 10;

/// Why the daemon cannot start as a node of the configured cluster.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// A configured host name cannot be resolved.
    #[error("cannot resolve `{name}`: {source}")]
    Resolve {
        /// The host name that could not be resolved, as it appears in the configuration.
        name: String,
        source: io::Error,
    },
    /// None of the configured addresses belongs to this machine.
    #[error(
        "this server is not a configured node: none of the addresses {0} is local; check corosync.conf and /etc/hosts"
    )]
    NotANode(String),
    /// The heartbeat port cannot be bound, usually because Corosync or another daemon has it.
    #[error("cannot bind port {} of {}: {source}", address.port(), address.ip())]
    Bind {
        /// The address and port that could not be bound.
        address: SocketAddr,
        source: io::Error,
    },
}

/// Resolves a node's host name according to `ip_version`, and adds the cluster's port.
pub fn resolve(name: &str, settings: &Settings) -> Result<SocketAddr, StartError> {
    let found = settings.ip_version.resolve(name, settings.port);
    found.map_err(|source| StartError::Resolve { name: name.to_owned(), source })
}

/// This node's heartbeat sockets, and what has arrived on them. No method blocks.
pub struct Links {
    table: LinkTable,
    codec: Arc<Codec>,
    receiver: HeartbeatReceiver,
    /// When the latest valid heartbeat arrived from each address.
    last_received: BTreeMap<IpAddr, Instant>,
    /// When the latest datagram with another key or configuration arrived from each node's address.
    last_rejected: BTreeMap<IpAddr, Instant>,
}

impl Links {
    pub fn new(table: LinkTable, codec: Arc<Codec>) -> Self {
        Self {
            receiver: HeartbeatReceiver::new(table.peer_addresses()),
            table,
            codec,
            last_received: BTreeMap::new(),
            last_rejected: BTreeMap::new(),
        }
    }

    pub fn table(&self) -> &LinkTable {
        &self.table
    }

    pub fn replace(&mut self, table: LinkTable) {
        self.receiver = HeartbeatReceiver::new(table.peer_addresses());
        self.table = table;
    }

    pub fn sockets(&self) -> Vec<Arc<dyn Datagrams>> {
        self.table.sockets().map(|(_, socket)| Arc::clone(socket)).collect()
    }

    /// Sends a heartbeat to every other node and the witness, on every link.
    pub fn send(&self, heartbeat: &Heartbeat) {
        let datagram = self.codec.encode_heartbeat(heartbeat);
        for (_, addresses) in self.table.peers() {
            for (link, socket) in self.table.sockets() {
                // A peer with fewer links gets the extra copies on its first address.
                socket.send_to(&datagram, *addresses.get(link).unwrap_or(&addresses[0]));
            }
        }
    }

    /// Takes in a datagram that has arrived on `socket`. Returns `None` if it is invalid.
    pub fn receive(&mut self, socket: &dyn Datagrams, datagram: &[u8], from: SocketAddr) -> Option<Event> {
        let decoded = self.receiver.decode(&self.codec, datagram, from);
        if self.table.peer_addresses().any(|address| address.ip() == from.ip()) {
            match decoded {
                Ok(_) | Err(DecodeError::NoTerms { .. } | DecodeError::Introduction) => {
                    self.last_received.insert(from.ip(), now())
                }
                Err(_) => self.last_rejected.insert(from.ip(), now()),
            };
        }
        match decoded {
            Ok(heartbeat) => Some(Event::Heartbeat(heartbeat)),
            Err(DecodeError::NoTerms { from: sender, has_written }) if self.table.has_peer(sender.node) => {
                socket.send_to(&self.codec.encode_introduction(self.table.id()), from);
                Some(Event::Overheard { from: sender, has_written })
            }
            Err(_) => None,
        }
    }

    /// For each network link of `node`, whether a heartbeat arrived on it during the last `within`. For the
    /// local node, whether the link's socket is open.
    pub fn link_states(&self, node: u32, within: Duration) -> Vec<bool> {
        let is_up = |address: &SocketAddr| {
            self.last_received.get(&address.ip()).is_some_and(|at| now().since(*at) < within)
        };
        if node == self.table.id() {
            (0..LINKS_MAX).map(|link| self.table.sockets().any(|(open, _)| open == link)).collect()
        } else {
            self.addresses_of(node).iter().map(is_up).collect()
        }
    }

    /// Why the heartbeats that `node` has sent during the last `within` were rejected.
    pub fn rejection(&self, node: u32, within: Duration) -> Option<DecodeError> {
        let is_recent =
            |address: &IpAddr| self.last_rejected.get(address).is_some_and(|at| now().since(*at) < within);
        let addresses = self.addresses_of(node);
        addresses
            .iter()
            .map(SocketAddr::ip)
            .filter(is_recent)
            .find_map(|address| self.receiver.refusal(address))
    }

    /// Whether another node has sent heartbeats during the last `within`, even unacceptable ones.
    pub fn is_heard(&self, node: u32, within: Duration) -> bool {
        self.link_states(node, within).contains(&true) || self.rejection(node, within).is_some()
    }

    /// The addresses of `node`, one for each link.
    pub fn addresses_of(&self, node: u32) -> Vec<SocketAddr> {
        self.table.addresses_of(node)
    }

    /// Whether `address` belongs to a configured node (including this one) or the witness.
    pub fn is_node_address(&self, address: IpAddr) -> bool {
        let mut all = self.table.peer_addresses().chain(self.addresses_of(self.table.id()));
        all.any(|node| node.ip() == address.to_canonical())
    }
}

/// Whether a socket error only means that nothing arrived, or that a peer is unreachable for now.
pub fn is_transient(why: &io::Error) -> bool {
    use io::ErrorKind::{
        ConnectionRefused, HostUnreachable, Interrupted, NetworkUnreachable, TimedOut, WouldBlock,
    };
    matches!(
        why.kind(),
        ConnectionRefused | HostUnreachable | Interrupted | NetworkUnreachable | TimedOut | WouldBlock
    )
}
