//! The heartbeat links (Corosync's rings): a UDP socket on each of this node's configured addresses.

mod table;

use std::cell::OnceCell;
use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock};
use std::time::Duration;

use cluster_conf::{LINKS_MAX, Settings};
use cluster_engine::Event;
use cluster_format::{Heartbeat, NodeId};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use units::Instant;

use crate::clock::now;
use crate::wire::{Codec, DecodeError, HeartbeatReceiver, reader_of_terms};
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

/// This node's heartbeat sockets, and what has arrived on them.
pub struct Links {
    table: RwLock<Arc<LinkTable>>,
    codec: Arc<Codec>,
    receive_state: Mutex<ReceiveState>,
}

struct ReceiveState {
    receiver: HeartbeatReceiver,
    /// When the latest valid heartbeat arrived from each address.
    last_received: BTreeMap<IpAddr, Instant>,
    /// When the latest datagram with another key or configuration arrived from each node's address.
    last_rejected: BTreeMap<IpAddr, Instant>,
    /// When each node last showed that it reads terms. After a token it may have gone back to an earlier release.
    readers_of_terms: BTreeMap<NodeId, Instant>,
}

impl Links {
    /// Identifies this node by its local addresses, opens its heartbeat sockets, and returns them with the
    /// node id. `sends_heartbeats` is false if Corosync owns the port.
    ///
    /// # Errors
    /// If a name cannot be resolved, a port cannot be bound, or no configured address is local.
    pub fn open(
        settings: &Settings,
        codec: Arc<Codec>,
        sends_heartbeats: bool,
    ) -> Result<(u32, Self), StartError> {
        let table = LinkTable::open(settings, sends_heartbeats)?;
        let receive_state = Mutex::new(ReceiveState {
            receiver: HeartbeatReceiver::new(table.peer_addresses()),
            last_received: BTreeMap::new(),
            last_rejected: BTreeMap::new(),
            readers_of_terms: BTreeMap::new(),
        });
        Ok((table.id(), Self { table: RwLock::new(Arc::new(table)), codec, receive_state }))
    }

    /// Opens the links that other settings add, without using them yet.
    ///
    /// # Errors
    /// If a name cannot be resolved, or a new address of this node cannot be bound.
    pub fn plan(&self, settings: &Settings) -> Result<LinkTable, StartError> {
        self.table().changed(settings)
    }

    pub fn replace(&self, table: LinkTable) {
        self.receive_state().receiver = HeartbeatReceiver::new(table.peer_addresses());
        *self.table.write().unwrap_or_else(PoisonError::into_inner) = Arc::new(table);
    }

    fn table(&self) -> Arc<LinkTable> {
        Arc::clone(&self.table.read().unwrap_or_else(PoisonError::into_inner))
    }

    /// These nodes are known to read terms.
    pub fn expect_terms(&self, nodes: impl Iterator<Item = NodeId>) {
        self.receive_state().readers_of_terms.extend(nodes.map(|node| (node, now())));
    }

    pub fn reads_terms(&self, node: NodeId) -> bool {
        let token = self.table().token();
        self.receive_state().readers_of_terms.get(&node).is_some_and(|at| now().since(*at) < token)
    }

    fn receive_state(&self) -> MutexGuard<'_, ReceiveState> {
        self.receive_state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sends a heartbeat to every other node and the witness, on every link.
    pub fn send(&self, heartbeat: &Heartbeat) {
        let (table, datagrams) = (self.table(), [OnceCell::new(), OnceCell::new()]);
        for (node, addresses) in table.peers() {
            let with_terms = self.reads_terms(node);
            let datagram = datagrams[usize::from(with_terms)]
                .get_or_init(|| self.codec.encode_heartbeat(heartbeat, with_terms));
            for (link, socket) in table.sockets() {
                // A peer with fewer links gets the extra copies on its first address. A failed send counts as
                // packet loss.
                let _ = socket.send_to(datagram, addresses.get(link).unwrap_or(&addresses[0]));
            }
        }
    }

    /// Waits up to `timeout` for a heartbeat. An invalid datagram also returns `None`, so junk traffic cannot
    /// delay the caller's timers.
    ///
    /// # Errors
    /// If a socket fails permanently.
    pub fn receive(&self, timeout: Duration) -> io::Result<Option<Event>> {
        let table = self.table();
        let sockets = || table.sockets().map(|(_, socket)| socket);
        let mut ready: Vec<_> = sockets().map(|socket| PollFd::new(socket, PollFlags::IN)).collect();
        let timeout = Timespec { tv_sec: timeout.as_secs() as i64, tv_nsec: timeout.subsec_nanos().into() };
        match poll(&mut ready, Some(&timeout)) {
            Ok(0) | Err(rustix::io::Errno::INTR) => return Ok(None),
            done => done?,
        };
        let mut datagram = [0; DATAGRAM_BYTES_MAX];
        for (socket, _) in sockets().zip(&ready).filter(|(_, ready)| !ready.revents().is_empty()) {
            match socket.recv_from(&mut datagram) {
                Ok((len, from)) => {
                    let mut state = self.receive_state();
                    let decoded = state.receiver.decode(&self.codec, &datagram[..len], from);
                    let reader = reader_of_terms(&decoded).filter(|node| table.has_peer(*node));
                    state.readers_of_terms.extend(reader.map(|node| (node, now())));
                    if table.peer_addresses().any(|address| address.ip() == from.ip()) {
                        match decoded {
                            Ok(_) | Err(DecodeError::NoTerms { .. } | DecodeError::Introduction(_)) => {
                                state.last_received.insert(from.ip(), now())
                            }
                            Err(_) => state.last_rejected.insert(from.ip(), now()),
                        };
                    }
                    match decoded {
                        Ok(heartbeat) => return Ok(Some(Event::Heartbeat(heartbeat))),
                        Err(DecodeError::NoTerms { from: sender, has_written }) if reader.is_some() => {
                            let _ = socket.send_to(&self.codec.encode_introduction(table.id()), from);
                            return Ok(Some(Event::Overheard { from: sender, has_written }));
                        }
                        Err(_) => {}
                    }
                }
                Err(why) if is_transient(&why) => {}
                Err(why) => return Err(why),
            }
        }
        Ok(None)
    }

    /// For each network link of `node`, whether a heartbeat arrived on it during the last `within`. For the
    /// local node, whether the link's socket is open.
    pub fn link_states(&self, node: u32, within: Duration) -> Vec<bool> {
        let (table, state) = (self.table(), self.receive_state());
        let is_up = |address: &SocketAddr| {
            state.last_received.get(&address.ip()).is_some_and(|at| now().since(*at) < within)
        };
        if node == table.id() {
            (0..LINKS_MAX).map(|link| table.sockets().any(|(open, _)| open == link)).collect()
        } else {
            table.addresses_of(node).iter().map(is_up).collect()
        }
    }

    /// Why the heartbeats that `node` has sent during the last `within` were rejected.
    pub fn rejection(&self, node: u32, within: Duration) -> Option<DecodeError> {
        let (addresses, state) = (self.addresses_of(node), self.receive_state());
        let is_recent =
            |address: &IpAddr| state.last_rejected.get(address).is_some_and(|at| now().since(*at) < within);
        addresses
            .iter()
            .map(SocketAddr::ip)
            .filter(is_recent)
            .find_map(|address| state.receiver.refusal(address))
    }

    /// Whether another node has sent heartbeats during the last `within`, even unacceptable ones.
    pub fn is_heard(&self, node: u32, within: Duration) -> bool {
        self.link_states(node, within).contains(&true) || self.rejection(node, within).is_some()
    }

    /// The addresses of `node`, one for each link.
    pub fn addresses_of(&self, node: u32) -> Vec<SocketAddr> {
        self.table().addresses_of(node)
    }

    /// Whether `address` belongs to a configured node (including this one) or the witness.
    pub fn is_node_address(&self, address: IpAddr) -> bool {
        let table = self.table();
        table
            .peer_addresses()
            .chain(table.addresses_of(table.id()))
            .any(|node| node.ip() == address.to_canonical())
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
