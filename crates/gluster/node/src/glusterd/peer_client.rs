//! Calls the `glusterd` of other servers.

use std::collections::HashMap;
use std::io;
use std::net::IpAddr;
use std::sync::Arc;

use threads::Mutex;
use uuid::Uuid;

use super::consensus::raft_id;
use super::local_server::LocalServer;
use super::peers::{PeerConnection, PeerReply, PeerRequest, Route};
use super::pool_secret::PoolSecret;
use super::resolve;

/// Finds the addresses of the pool's servers, and opens authenticated connections to them.
pub struct PeerClient {
    local: Arc<LocalServer>,
    secret: Arc<PoolSecret>,
    /// The address last seen for each peer, by Raft id. A joining server needs it, because it does not know
    /// its peers' names yet. An unauthenticated caller can claim any id, so this address is always tried last.
    last_seen: Mutex<HashMap<u64, IpAddr>>,
}

impl PeerClient {
    pub fn new(local: Arc<LocalServer>, secret: Arc<PoolSecret>) -> Self {
        Self { local, secret, last_seen: Mutex::default() }
    }

    /// Records the address at which a peer was reached, or from which it connected.
    pub fn record_address(&self, peer: Uuid, address: IpAddr) {
        self.last_seen.lock().insert(raft_id(peer), address);
    }

    /// The destination and the local source address for a connection to the glusterd at `address`.
    pub fn route(&self, address: IpAddr) -> Route {
        Route::new(&self.local.settings, &self.local.host, address)
    }

    /// Sends one request to another server, on a new connection.
    pub fn request(&self, peer: Uuid, request: &PeerRequest) -> io::Result<PeerReply> {
        self.try_addresses(raft_id(peer), |route| self.open(route)?.request(request))
    }

    pub fn connect(&self, peer_raft_id: u64) -> io::Result<PeerConnection> {
        self.try_addresses(peer_raft_id, |route| self.open(route))
    }

    fn open(&self, route: Route) -> io::Result<PeerConnection> {
        let mut connection = PeerConnection::open(route, self.local.id, &self.secret.current())?;
        // Every member of a pool with a higher protocol has confirmed that.
        if self.local.pool().required_protocol == 0 {
            connection.require_supported_release()?;
        }
        Ok(connection)
    }

    fn try_addresses<T>(&self, peer_raft_id: u64, reach: impl Fn(Route) -> io::Result<T>) -> io::Result<T> {
        let mut last = io::Error::new(io::ErrorKind::NotFound, "no address of the peer is known");
        for address in self.addresses(peer_raft_id) {
            match reach(self.route(address)) {
                Ok(reached) => return Ok(reached),
                // A refused certificate says more than another address at which nothing answers.
                Err(_) if tls::Error::within(&last).is_some() => {}
                Err(error) => last = error,
            }
        }
        Err(last)
    }

    /// A peer's distinct addresses: those of its names, then the one last seen.
    fn addresses(&self, peer_raft_id: u64) -> Vec<IpAddr> {
        let pool = self.local.pool();
        let peer = pool.peers.iter().find(|peer| raft_id(peer.id) == peer_raft_id);
        let named = peer.into_iter().flat_map(|peer| &peer.names).flat_map(|name| resolve::addresses(name));
        let seen = self.last_seen.lock().get(&peer_raft_id).copied();
        let mut addresses: Vec<IpAddr> = Vec::new();
        for address in named.chain(seen) {
            if !addresses.contains(&address) {
                addresses.push(address);
            }
        }
        addresses
    }
}
