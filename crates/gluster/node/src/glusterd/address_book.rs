//! The addresses at which peers can be reached.

use std::collections::HashMap;
use std::net::IpAddr;

use gluster_engine::pool::Pool;
use parking_lot::Mutex;

use super::consensus::raft_id;
use super::resolve;

/// The IP address last seen for each peer, by Raft id. A joining server needs it, because it does not know
/// its peers' names yet. An unauthenticated caller can claim any id, so this address is always tried last.
#[derive(Debug, Default)]
pub struct AddressBook {
    last_seen: Mutex<HashMap<u64, IpAddr>>,
}

impl AddressBook {
    /// Records the address at which a peer was reached, or from which it connected.
    pub fn record(&self, peer_raft_id: u64, address: IpAddr) {
        self.last_seen.lock().insert(peer_raft_id, address);
    }

    /// A peer's distinct addresses: those of its names in `pool`, then the one last seen.
    pub fn addresses(&self, pool: &Pool, peer_raft_id: u64) -> Vec<IpAddr> {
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
