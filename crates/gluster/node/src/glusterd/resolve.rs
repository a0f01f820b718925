//! Resolves host names and addresses to peers.

use std::net::{IpAddr, ToSocketAddrs, UdpSocket};

use gluster_api::{BrickSpec, Refusal};
use gluster_engine::pool::{NewBrick, Pool};
use uuid::Uuid;

/// Resolves a host name. Returns no addresses on failure.
pub fn addresses(host: &str) -> Vec<IpAddr> {
    (host, 0).to_socket_addrs().map(|found| found.map(|address| address.ip()).collect()).unwrap_or_default()
}

/// Whether an address belongs to this machine, tested by binding a socket to it.
pub fn is_local_address(address: IpAddr) -> bool {
    let address = address.to_canonical();
    address.is_loopback() || (!address.is_unspecified() && UdpSocket::bind((address, 0)).is_ok())
}

/// The address's name in /etc/hosts, or else the address as text.
pub fn host_name(address: IpAddr) -> String {
    let address = address.to_canonical();
    let hosts = std::fs::read_to_string("/etc/hosts").unwrap_or_default();
    let named = hosts.lines().find_map(|line| {
        let mut words = line.split('#').next()?.split_whitespace();
        (words.next()?.parse() == Ok(address)).then(|| words.next().map(str::to_owned))?
    });
    named.unwrap_or_else(|| address.to_string())
}

/// Finds the peer that a host name refers to. `own` is this server's UUID.
///
/// # Errors
/// If the name refers to no peer.
pub fn peer_id(pool: &Pool, own: Uuid, host: &str) -> Result<Uuid, Refusal> {
    if let Some(peer) = pool.peer_named(host) {
        return Ok(peer.id);
    }
    let wanted = addresses(host);
    let leads_there = |name: &String| addresses(name).iter().any(|address| wanted.contains(address));
    let peer = pool.peers.iter().find(|peer| peer.id != own && peer.names.iter().any(leads_there));
    let is_here = || wanted.iter().any(|address| is_local_address(*address)).then_some(own);
    // Other peers are matched first, because they can run on this machine too.
    peer.map(|peer| peer.id)
        .or_else(is_here)
        .ok_or_else(|| Refusal(format!("Host {host} is not in 'Peer in Cluster' state")))
}

/// Finds the peer of each brick. `own` is this server's UUID.
pub fn bricks(pool: &Pool, own: Uuid, specs: &[BrickSpec]) -> Result<Vec<NewBrick>, Refusal> {
    let resolve_one = |spec: &BrickSpec| {
        let server = peer_id(pool, own, &spec.host)?;
        Ok(NewBrick { server, host: spec.host.clone(), path: spec.path.clone() })
    };
    specs.iter().map(resolve_one).collect()
}
