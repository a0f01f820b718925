//! Negotiates the pool's protocol, so that no server gets a change or a request that it would misread.

use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Duration;

use gluster_api::{Refusal, outcome};
use gluster_engine::pool::{Change, PROTOCOL, Peer};
use threads::Instant;
use uuid::Uuid;

use super::consensus::Consensus;
use super::local_server::LocalServer;
use super::peers::{PeerReply, PeerRequest, is_closed};
use super::servers::Servers;
use super::workers::Wake;

/// The interval at which the daemon looks whether the protocol is worth asking for.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The longest interval between two attempts. A server of protocol 0 logs each question as an error.
const RETRY_MAX: Duration = Duration::from_secs(300);

/// Raises the pool's protocol once every server has confirmed it, and keeps older servers out afterwards.
pub struct PoolProtocol {
    local: Arc<LocalServer>,
    consensus: Arc<Consensus>,
    servers: Arc<Servers>,
}

/// An attempt to raise the protocol.
pub struct Attempt {
    peers: Vec<Peer>,
    ended: Instant,
    /// The pause before the next attempt with the same peers.
    delay: Duration,
}

/// Why a server's reply to [`PeerRequest::Protocol`] does not confirm `needed`, as advice that follows its name.
fn objection(reply: &std::io::Result<PeerReply>, needed: u32) -> Option<&'static str> {
    const OUTDATED: &str = "runs an earlier release of Lockstep: upgrade it first";
    match reply {
        Ok(PeerReply::Protocol(protocol)) if *protocol >= needed => None,
        Ok(_) => Some(OUTDATED),
        // A server of protocol 0 closes the connection on an unknown request.
        Err(error) if is_closed(error) => (needed > 0).then_some(OUTDATED),
        Err(error) if error.kind() == ErrorKind::Unsupported => {
            Some("runs Lockstep 0.2.0 or earlier, or is stopping: upgrade it to 0.3.0 first")
        }
        Err(_) => {
            Some("does not answer, and may run an earlier release: start it, and upgrade it if it does")
        }
    }
}

impl PoolProtocol {
    pub fn new(local: Arc<LocalServer>, consensus: Arc<Consensus>, servers: Arc<Servers>) -> Self {
        Self { local, consensus, servers }
    }

    /// Makes sure that every server understands `needed`, raising the pool's protocol if it is lower.
    ///
    /// # Errors
    /// Names a server that has not confirmed it.
    pub fn require(&self, needed: u32) -> Result<(), Refusal> {
        let pool = self.local.pool();
        if pool.required_protocol >= needed {
            return Ok(());
        }
        let confirmed: Vec<Uuid> = pool.peers.iter().map(|peer| peer.id).collect();
        let replies = self.servers.request_all(confirmed.iter().copied(), |_| PeerRequest::Protocol);
        for (peer, (_, reply)) in pool.peers.iter().zip(&replies) {
            if let Some(objection) = objection(reply, needed) {
                return Refusal::new(format!(
                    "This needs the present release on all servers, and {} {objection}",
                    peer.name()
                ));
            }
        }
        let raised = self.consensus.propose(Change::RaiseProtocol { protocol: needed, confirmed });
        raised.map_err(outcome::of_preparation)
    }

    /// Returns the protocol of a server that wants to join, or refuses it if it could not follow the pool.
    pub fn check_newcomer(&self, peer: &Peer) -> Result<u32, Refusal> {
        let needed = self.local.pool().required_protocol;
        let reply = self.servers.request(peer.id, PeerRequest::Protocol);
        if let Some(objection) = objection(&reply, needed) {
            return Refusal::new(format!("{} {objection}", peer.name()));
        }
        Ok(if let Ok(PeerReply::Protocol(protocol)) = reply { protocol } else { 0 })
    }

    /// Whether the pool could have a higher protocol. A server that is alone does not raise it unasked, so that
    /// it can still found a pool with older ones.
    fn is_outdated(&self) -> bool {
        let pool = self.local.pool();
        pool.protocol() < PROTOCOL && !pool.is_handed_back && self.consensus.is_member()
    }

    /// Raises the protocol to this release's if all servers confirm it.
    pub fn try_to_raise(&self) {
        if !self.is_outdated() {
            return;
        }
        match self.require(PROTOCOL) {
            Ok(()) => tracing::info!("all servers understand protocol {PROTOCOL}"),
            Err(refusal) => tracing::debug!("the pool keeps its protocol: {refusal}"),
        }
    }

    /// Raises the protocol as early as possible, so that the later loss of a server blocks no command. The
    /// server that is upgraded last succeeds at once.
    pub fn follow_upgrades(&self, last: &mut Option<Attempt>) -> Wake {
        if !self.is_outdated() {
            return Wake::OnChange;
        }
        if !self.consensus.has_leader() {
            return Wake::After(CHECK_INTERVAL);
        }
        let peers = self.local.pool().peers.clone();
        let delay = match last {
            Some(last) if last.peers == peers && last.ended.elapsed() < last.delay => {
                return Wake::After(CHECK_INTERVAL);
            }
            Some(last) if last.peers == peers => last.delay,
            _ => CHECK_INTERVAL,
        };
        self.try_to_raise();
        *last = Some(Attempt { peers, ended: Instant::now(), delay: (delay * 2).min(RETRY_MAX) });
        Wake::After(CHECK_INTERVAL)
    }
}
