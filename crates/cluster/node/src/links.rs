//! Ways to the other nodes: a socket on each of this server's addresses, and beats as datagrams on all of them.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use cluster_conf::{LINKS_MAX, Settings, Witness, WitnessPlace};
use cluster_engine::WITNESS;
use cluster_format::Beat;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use units::Instant;

use crate::clock::now;
use crate::wire::{Ear, Envelope};

/// More than any beat has.
pub const DATAGRAM_BYTES_MAX: usize = 16 << 10;

/// Why there is no node.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// A node's name has no address.
    #[error("`{name}`: {source}")]
    Name {
        /// As configured.
        name: String,
        /// Why not.
        source: io::Error,
    },
    /// This machine is none of them.
    #[error("none of the nodes is this server: no address of {0} is its own")]
    Stranger(String),
    /// Something else has the port.
    #[error("port {} of {}: {source}", address.port(), address.ip())]
    Port {
        /// The node's address, with the port.
        address: SocketAddr,
        /// Why not.
        source: io::Error,
    },
}

/// The address behind a name, with the cluster's port.
pub fn resolve(name: &str, settings: &Settings) -> Result<SocketAddr, StartError> {
    let found = settings.ip_version.resolve(name, settings.port);
    found.map_err(|source| StartError::Name { name: name.to_owned(), source })
}

/// All of a node's.
pub struct Links {
    /// This server's addresses by the links' numbers.
    own: BTreeMap<usize, (SocketAddr, UdpSocket)>,
    /// Of the other nodes and the witness, one for each link.
    others: BTreeMap<u32, Vec<SocketAddr>>,
    envelope: Arc<Envelope>,
    heard: Mutex<Heard>,
}

struct Heard {
    ear: Ear,
    /// When something came from there last.
    at: BTreeMap<IpAddr, Instant>,
}

/// A socket on each of a node's addresses that this server has. Without `has_port` it only shows whose they are.
fn open(
    addresses: &[SocketAddr],
    has_port: bool,
) -> Result<BTreeMap<usize, (SocketAddr, UdpSocket)>, StartError> {
    let mut links = BTreeMap::new();
    for (link, &address) in addresses.iter().enumerate() {
        let bound = UdpSocket::bind((address.ip(), if has_port { address.port() } else { 0 }));
        // That there is something to be read does not mean that it is whole.
        match bound.and_then(|socket| socket.set_nonblocking(true).map(|()| socket)) {
            Ok(socket) => drop(links.insert(link, (address, socket))),
            Err(why) if why.kind() == io::ErrorKind::AddrNotAvailable => {}
            Err(source) => return Err(StartError::Port { address, source }),
        }
    }
    Ok(links)
}

impl Links {
    /// Which node this server is, as its addresses say, and its links. Without `has_beats` something else has the port.
    ///
    /// # Errors
    /// See [`StartError`].
    pub fn open(
        settings: &Settings,
        envelope: Arc<Envelope>,
        has_beats: bool,
    ) -> Result<(u32, Self), StartError> {
        let (mut others, mut own) = (BTreeMap::new(), None);
        for node in &settings.nodes {
            let named = node.addresses.iter().map(|name| resolve(name, settings));
            let addresses = named.collect::<Result<Vec<_>, _>>()?;
            let links = open(&addresses, has_beats)?;
            if own.is_some() || links.is_empty() {
                others.insert(node.id, addresses);
                continue;
            }
            for (link, address) in addresses.iter().enumerate().filter(|(link, _)| !links.contains_key(link))
            {
                tracing::warn!(%address, "not an address of this server: link {link} is not used");
            }
            own = Some((node.id, links));
        }
        let witness = settings.witness.as_ref().filter(|_| has_beats);
        if let Some(Witness { place: WitnessPlace::Machine(host), .. }) = witness {
            others.insert(WITNESS, vec![resolve(host, settings)?]);
        }
        let (id, own) = own.ok_or_else(|| {
            let names: Vec<_> = settings.nodes.iter().flat_map(|node| &node.addresses).cloned().collect();
            StartError::Stranger(names.join(", "))
        })?;
        let ear = Ear::new(others.values().flatten().copied());
        let heard = Mutex::new(Heard { ear, at: BTreeMap::new() });
        Ok((id, Self { own, others, envelope, heard }))
    }

    fn heard(&self) -> MutexGuard<'_, Heard> {
        self.heard.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Says a beat to everybody on every link.
    pub fn send(&self, beat: &Beat) {
        let datagram = self.envelope.close(beat);
        for (link, (_, socket)) in &self.own {
            for addresses in self.others.values() {
                // Whoever has fewer links hears from all of ours where it is. One that fails is as good as lost on its way.
                let _ = socket.send_to(&datagram, addresses.get(*link).unwrap_or(&addresses[0]));
            }
        }
    }

    /// A beat that has come, or none in time. Whatever else is sent here does not keep this node from what is due.
    ///
    /// # Errors
    /// From a socket.
    pub fn receive(&self, patience: Duration) -> io::Result<Option<Beat>> {
        let sockets = || self.own.values().map(|(_, socket)| socket);
        let mut ready: Vec<_> = sockets().map(|socket| PollFd::new(socket, PollFlags::IN)).collect();
        let patience =
            Timespec { tv_sec: patience.as_secs() as i64, tv_nsec: patience.subsec_nanos().into() };
        match poll(&mut ready, Some(&patience)) {
            Ok(0) | Err(rustix::io::Errno::INTR) => return Ok(None),
            done => done?,
        };
        let mut datagram = [0; DATAGRAM_BYTES_MAX];
        for (socket, _) in sockets().zip(&ready).filter(|(_, ready)| !ready.revents().is_empty()) {
            match socket.recv_from(&mut datagram) {
                Ok((len, from)) => {
                    let mut heard = self.heard();
                    let beat = heard.ear.take(&self.envelope, &datagram[..len], from);
                    if beat.is_some() {
                        heard.at.insert(from.ip(), now());
                        return Ok(beat);
                    }
                }
                Err(why) if is_passing(&why) => {}
                Err(why) => return Err(why),
            }
        }
        Ok(None)
    }

    /// Of each link of a node whether anything has come from there within that time.
    pub fn hears(&self, node: u32, within: Duration) -> Vec<bool> {
        let heard = self.heard();
        let is_heard =
            |address: &SocketAddr| heard.at.get(&address.ip()).is_some_and(|at| now().since(*at) < within);
        match self.others.get(&node) {
            Some(addresses) => addresses.iter().map(is_heard).collect(),
            None => (0..LINKS_MAX).map(|link| self.own.contains_key(&link)).collect(),
        }
    }

    /// Where others reach this node.
    pub fn own(&self) -> impl Iterator<Item = SocketAddr> {
        self.own.values().map(|(address, _)| *address)
    }

    /// Where a node is reached.
    pub fn of(&self, node: u32) -> Vec<SocketAddr> {
        self.others.get(&node).cloned().unwrap_or_else(|| self.own().collect())
    }

    /// Whether it is the address of a node, this one or another.
    pub fn has(&self, address: IpAddr) -> bool {
        let others = self.others.values().flatten().copied();
        others.chain(self.own()).any(|node| node.ip() == address.to_canonical())
    }
}

/// Nothing came, or somebody does not listen yet.
pub fn is_passing(why: &io::Error) -> bool {
    use io::ErrorKind::{
        ConnectionRefused, HostUnreachable, Interrupted, NetworkUnreachable, TimedOut, WouldBlock,
    };
    matches!(
        why.kind(),
        ConnectionRefused | HostUnreachable | Interrupted | NetworkUnreachable | TimedOut | WouldBlock
    )
}
