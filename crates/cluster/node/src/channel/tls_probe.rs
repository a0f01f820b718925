//! Trial connections to all members. Open channels outlast a change of certificates and exist only with the coordinator,
//! so a mismatch would otherwise first show during a failover.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use threads::Instant;
use tls::Mode;

use super::Channels;

const INTERVAL: Duration = Duration::from_secs(1);

/// The interval while all members have passed.
const SETTLED_INTERVAL: Duration = Duration::from_secs(10);

impl Channels {
    /// Runs for ever. `peers` returns the addresses of each other member.
    pub fn probe_tls(&self, peers: impl Fn() -> Vec<Vec<SocketAddr>>) {
        let mut passed: Option<(Vec<Vec<SocketAddr>>, Instant)> = None;
        loop {
            let peers = if self.tls.mode() == Mode::Off { Vec::new() } else { peers() };
            if passed.as_ref().is_none_or(|(those, at)| *those != peers || at.elapsed() >= SETTLED_INTERVAL) {
                let attempt = |address: &SocketAddr| {
                    Some((address.ip(), self.connect_without_linger(*address).ok()?.to.uses_tls()))
                };
                let found: BTreeMap<IpAddr, bool> =
                    peers.iter().filter_map(|peer| peer.iter().find_map(attempt)).collect();
                passed = (found.values().filter(|uses_tls| **uses_tls).count() == peers.len())
                    .then(|| (peers, Instant::now()));
                *self.probed.lock() = found;
            }
            threads::sleep(INTERVAL);
        }
    }
}
