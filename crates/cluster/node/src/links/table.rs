//! The sockets and addresses that one version of the settings calls for.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use cluster_conf::{Settings, Witness, WitnessLocation};
use cluster_format::{NodeId, WITNESS};

use super::{StartError, resolve};
use crate::host::{Datagrams, Network};

type Addresses = BTreeMap<NodeId, Vec<SocketAddr>>;

#[derive(Clone)]
pub struct LinkTable {
    id: NodeId,
    /// This node's address and socket for each link number.
    own: BTreeMap<usize, (SocketAddr, Arc<dyn Datagrams>)>,
    /// This node's configured addresses, including those that were not local.
    configured: Vec<SocketAddr>,
    /// The addresses of the other nodes and the witness, one for each link.
    peers: Addresses,
    sends_heartbeats: bool,
}

fn resolve_all(settings: &Settings, with_witness: bool) -> Result<Addresses, StartError> {
    let mut all = Addresses::new();
    for node in &settings.nodes {
        all.insert(
            node.id,
            node.addresses.iter().map(|name| resolve(name, settings)).collect::<Result<_, _>>()?,
        );
    }
    if let Some(Witness { location: WitnessLocation::Machine(host), .. }) = settings.witness.as_ref()
        && with_witness
    {
        all.insert(WITNESS, vec![resolve(host, settings)?]);
    }
    Ok(all)
}

/// `None` if the address is not local. Without `binds_port`, an ephemeral port is used.
fn bind(
    network: &dyn Network,
    address: SocketAddr,
    binds_port: bool,
) -> Result<Option<Arc<dyn Datagrams>>, StartError> {
    match network.bind((address.ip(), if binds_port { address.port() } else { 0 }).into()) {
        Ok(socket) => Ok(Some(socket)),
        Err(why) if why.kind() == io::ErrorKind::AddrNotAvailable => Ok(None),
        Err(source) => Err(StartError::Bind { address, source }),
    }
}

impl LinkTable {
    /// This node is the first one with a local address. `sends_heartbeats` is false if Corosync owns the port.
    ///
    /// # Errors
    /// If a name cannot be resolved, a port cannot be bound, or no configured address is local.
    pub fn open(
        network: &dyn Network,
        settings: &Settings,
        sends_heartbeats: bool,
    ) -> Result<Self, StartError> {
        let mut peers = resolve_all(settings, sends_heartbeats)?;
        for id in settings.nodes.iter().map(|node| node.id) {
            let mut own = BTreeMap::new();
            for (link, address) in peers[&id].iter().enumerate() {
                own.extend(
                    bind(network, *address, sends_heartbeats)?.map(|socket| (link, (*address, socket))),
                );
            }
            if !own.is_empty() {
                let configured = peers.remove(&id).unwrap_or_default();
                for (link, address) in
                    configured.iter().enumerate().filter(|(link, _)| !own.contains_key(link))
                {
                    tracing::warn!(%address, "link {link} is not used: its address is not local; check corosync.conf and the network interfaces");
                }
                return Ok(Self { id, own, configured, peers, sends_heartbeats });
            }
        }
        let names: Vec<_> = settings.nodes.iter().flat_map(|node| &node.addresses).cloned().collect();
        Err(StartError::NotANode(names.join(", ")))
    }

    /// Opens the links that other settings add, and shares the sockets of the addresses that stay.
    ///
    /// # Errors
    /// If a name cannot be resolved, or a new address of this node cannot be bound.
    pub fn changed(&self, network: &dyn Network, settings: &Settings) -> Result<Self, StartError> {
        let mut peers = resolve_all(settings, self.sends_heartbeats)?;
        let configured = peers.remove(&self.id).unwrap_or_default();
        let mut own = BTreeMap::new();
        for (link, &address) in configured.iter().enumerate() {
            let socket = match self.own.values().find(|(known, _)| *known == address) {
                Some((_, socket)) => Some(Arc::clone(socket)),
                None => bind(network, address, self.sends_heartbeats)?,
            };
            if socket.is_none() && !self.configured.contains(&address) {
                return Err(StartError::Bind { address, source: io::ErrorKind::AddrNotAvailable.into() });
            }
            own.extend(socket.map(|socket| (link, (address, socket))));
        }
        Ok(Self { own, configured, peers, ..*self })
    }

    pub fn id(&self) -> NodeId {
        self.id
    }

    pub(super) fn sockets(&self) -> impl Iterator<Item = (usize, &Arc<dyn Datagrams>)> {
        self.own.iter().map(|(link, (_, socket))| (*link, socket))
    }

    pub(super) fn peers(&self) -> impl Iterator<Item = (NodeId, &[SocketAddr])> {
        self.peers.iter().map(|(node, addresses)| (*node, &addresses[..]))
    }

    pub(super) fn has_peer(&self, node: NodeId) -> bool {
        self.peers.contains_key(&node)
    }

    pub(super) fn peer_addresses(&self) -> impl Iterator<Item = SocketAddr> {
        self.peers.values().flatten().copied()
    }

    /// One for each link. Of this node, only those that are bound.
    pub fn addresses_of(&self, node: NodeId) -> Vec<SocketAddr> {
        if node == self.id {
            self.own.values().map(|(address, _)| *address).collect()
        } else {
            self.peers.get(&node).cloned().unwrap_or_default()
        }
    }
}
