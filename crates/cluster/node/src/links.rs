//! The heartbeat links (Corosync's rings): a UDP socket on each of this node's configured addresses.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use cluster_conf::{LINKS_MAX, Settings, Witness, WitnessLocation};
use cluster_format::{Heartbeat, WITNESS};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use units::Instant;

use crate::clock::now;
use crate::wire::{Codec, DecodeError, HeartbeatReceiver};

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

/// This node's heartbeat sockets, and the addresses of all other nodes.
pub struct Links {
    /// This node's address and socket for each link number.
    own: BTreeMap<usize, (SocketAddr, UdpSocket)>,
    /// The addresses of the other nodes and the witness, one for each link.
    others: BTreeMap<u32, Vec<SocketAddr>>,
    codec: Arc<Codec>,
    receive_state: Mutex<ReceiveState>,
}

struct ReceiveState {
    receiver: HeartbeatReceiver,
    /// When the latest valid heartbeat arrived from each address.
    last_received: BTreeMap<IpAddr, Instant>,
    /// When the latest datagram with another key or configuration arrived from each node's address.
    last_rejected: BTreeMap<IpAddr, Instant>,
}

/// Binds a socket to each of a node's addresses that is local. Without `binds_port`, an ephemeral port is
/// used, only to test which addresses are local.
fn open(
    addresses: &[SocketAddr],
    binds_port: bool,
) -> Result<BTreeMap<usize, (SocketAddr, UdpSocket)>, StartError> {
    let mut links = BTreeMap::new();
    for (link, &address) in addresses.iter().enumerate() {
        let bound = UdpSocket::bind((address.ip(), if binds_port { address.port() } else { 0 }));
        // A datagram can be dropped for a bad checksum after poll has reported it, so never block.
        match bound.and_then(|socket| socket.set_nonblocking(true).map(|()| socket)) {
            Ok(socket) => drop(links.insert(link, (address, socket))),
            Err(why) if why.kind() == io::ErrorKind::AddrNotAvailable => {}
            Err(source) => return Err(StartError::Bind { address, source }),
        }
    }
    Ok(links)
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
        let (mut others, mut own) = (BTreeMap::new(), None);
        for node in &settings.nodes {
            let named = node.addresses.iter().map(|name| resolve(name, settings));
            let addresses = named.collect::<Result<Vec<_>, _>>()?;
            let links = open(&addresses, sends_heartbeats)?;
            if own.is_some() || links.is_empty() {
                others.insert(node.id, addresses);
                continue;
            }
            for (link, address) in addresses.iter().enumerate().filter(|(link, _)| !links.contains_key(link))
            {
                tracing::warn!(%address, "link {link} is not used: its address is not local; check corosync.conf and the network interfaces");
            }
            own = Some((node.id, links));
        }
        let witness = settings.witness.as_ref().filter(|_| sends_heartbeats);
        if let Some(Witness { location: WitnessLocation::Machine(host), .. }) = witness {
            others.insert(WITNESS, vec![resolve(host, settings)?]);
        }
        let (id, own) = own.ok_or_else(|| {
            let names: Vec<_> = settings.nodes.iter().flat_map(|node| &node.addresses).cloned().collect();
            StartError::NotANode(names.join(", "))
        })?;
        let receiver = HeartbeatReceiver::new(others.values().flatten().copied());
        let receive_state = Mutex::new(ReceiveState {
            receiver,
            last_received: BTreeMap::new(),
            last_rejected: BTreeMap::new(),
        });
        Ok((id, Self { own, others, codec, receive_state }))
    }

    fn receive_state(&self) -> MutexGuard<'_, ReceiveState> {
        self.receive_state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sends a heartbeat to every other node and the witness, on every link.
    pub fn send(&self, heartbeat: &Heartbeat) {
        let datagram = self.codec.encode_heartbeat(heartbeat);
        for (link, (_, socket)) in &self.own {
            for addresses in self.others.values() {
                // A peer with fewer links gets the extra copies on its first address. A failed send counts as
                // packet loss.
                let _ = socket.send_to(&datagram, addresses.get(*link).unwrap_or(&addresses[0]));
            }
        }
    }

    /// Waits up to `timeout` for a heartbeat. An invalid datagram also returns `None`, so junk traffic cannot
    /// delay the caller's timers.
    ///
    /// # Errors
    /// If a socket fails permanently.
    pub fn receive(&self, timeout: Duration) -> io::Result<Option<Heartbeat>> {
        let sockets = || self.own.values().map(|(_, socket)| socket);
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
                    let heartbeat = state.receiver.decode(&self.codec, &datagram[..len], from);
                    if heartbeat.is_some() {
                        state.last_received.insert(from.ip(), now());
                        return Ok(heartbeat);
                    }
                    if state.receiver.refusal(from.ip()).is_some() {
                        state.last_rejected.insert(from.ip(), now());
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
        let state = self.receive_state();
        let is_up = |address: &SocketAddr| {
            state.last_received.get(&address.ip()).is_some_and(|at| now().since(*at) < within)
        };
        match self.others.get(&node) {
            Some(addresses) => addresses.iter().map(is_up).collect(),
            None => (0..LINKS_MAX).map(|link| self.own.contains_key(&link)).collect(),
        }
    }

    /// Why the heartbeats that `node` has sent during the last `within` were rejected.
    pub fn rejection(&self, node: u32, within: Duration) -> Option<DecodeError> {
        let state = self.receive_state();
        let is_recent =
            |address: &IpAddr| state.last_rejected.get(address).is_some_and(|at| now().since(*at) < within);
        let addresses = self.others.get(&node)?.iter().map(SocketAddr::ip);
        addresses.filter(is_recent).find_map(|address| state.receiver.refusal(address))
    }

    /// Whether another node has sent heartbeats during the last `within`, even unacceptable ones.
    pub fn is_heard(&self, node: u32, within: Duration) -> bool {
        self.link_states(node, within).contains(&true) || self.rejection(node, within).is_some()
    }

    /// The addresses on which this node's links are bound.
    pub fn own(&self) -> impl Iterator<Item = SocketAddr> {
        self.own.values().map(|(address, _)| *address)
    }

    /// The addresses of `node`, one for each link.
    pub fn addresses_of(&self, node: u32) -> Vec<SocketAddr> {
        self.others.get(&node).cloned().unwrap_or_else(|| self.own().collect())
    }

    /// Whether `address` belongs to a configured node (including this one) or the witness.
    pub fn is_node_address(&self, address: IpAddr) -> bool {
        let others = self.others.values().flatten().copied();
        others.chain(self.own()).any(|node| node.ip() == address.to_canonical())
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
