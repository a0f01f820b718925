//! `peer probe` and `peer detach`: how other servers join and leave the pool.

mod readmission;

use std::io::ErrorKind;
use std::sync::Arc;

use gluster_api::{PEER_IN_CLUSTER, PeerStatus, Refusal, outcome};
use gluster_engine::pool::{Change, Peer};
use uuid::Uuid;

use super::consensus::Consensus;
use super::local_server::LocalServer;
use super::membership::Membership;
use super::peer_client::PeerClient;
use super::peers::{self, Invitation, InvitationReply, PeerRequest};
use super::pool_secret::PoolSecret;
use super::proposer::Proposer;
use super::replicas::DataLoss;
use super::servers::Servers;
use super::{resolve, takeover};

/// Adds other servers to this server's pool, and removes them.
pub struct PeerAdmin {
    local: Arc<LocalServer>,
    consensus: Arc<Consensus>,
    secret: Arc<PoolSecret>,
    client: Arc<PeerClient>,
    membership: Arc<Membership>,
    servers: Arc<Servers>,
    proposer: Arc<Proposer>,
}

impl PeerAdmin {
    pub fn new(
        local: Arc<LocalServer>,
        consensus: Arc<Consensus>,
        secret: Arc<PoolSecret>,
        client: Arc<PeerClient>,
        membership: Arc<Membership>,
        servers: Arc<Servers>,
        proposer: Arc<Proposer>,
    ) -> Self {
        Self { local, consensus, secret, client, membership, servers, proposer }
    }

    /// `peer probe`: adds a server to the pool. Returns a remark for the CLI if there is one.
    ///
    /// # Errors
    /// If the server is unreachable or does not join.
    pub fn probe(&self, host: &str, loss: DataLoss) -> Result<Option<String>, Refusal> {
        let pool = self.local.pool();
        let known = || Some(format!("Host {host} port {} already in peer list", self.local.settings.port));
        let local = || Some("Probe on localhost not needed".to_owned());
        if let Some(peer) = pool.peer_named(host) {
            if peer.id == self.local.id {
                return Ok(local());
            }
            return Ok(if self.membership.request_rejoin(host, loss)? || self.readmit(peer, loss)? {
                None
            } else {
                known()
            });
        }
        let addresses = resolve::addresses(host);
        if addresses.iter().any(|address| self.local.settings.is_own(*address)) {
            return Ok(local());
        }
        let Some(address) = addresses.first() else {
            return Refusal::new("Probe returned with Transport endpoint is not connected");
        };
        self.check_nothing_is_missed(host, *address, loss)?;
        let invitation = Invitation {
            roster: Some(self.membership.roster(None)),
            accepts_loss: loss == DataLoss::Accepted,
            ..Invitation::new(self.local.id, self.secret.current())
        };
        let reply = peers::send_invitation(self.client.route(*address), &invitation).map_err(|error| {
            tracing::info!("{host} does not answer a probe: {error}");
            Refusal(match error.kind() {
                _ if tls::Error::within(&error).is_some() => format!("{host}: {error}"),
                ErrorKind::InvalidData => format!(
                    "{host} is served by another glusterd: pools of Lockstep and GlusterFS servers are not supported"
                ),
                _ => "Probe returned with Transport endpoint is not connected".into(),
            })
        })?;
        match reply {
            InvitationReply::Yourself => Ok(local()),
            InvitationReply::Refused(refusal) => Err(refusal),
            InvitationReply::Taken if self.membership.request_rejoin(host, loss)? => Ok(None),
            InvitationReply::Taken => Refusal::new(format!(
                "{host} is either already part of another cluster or having volumes configured"
            )),
            InvitationReply::Member { id } => {
                let names = pool.peer(id).map(|peer| peer.names.clone()).unwrap_or_default();
                let is_new = !names.iter().any(|name| resolve::addresses(name).contains(address));
                self.consensus.propose(Change::NamePeer { peer: id, name: host.to_owned() })?;
                // Upstream prints this remark only for an address that none of the peer's names resolves to.
                Ok(if is_new { known() } else { None })
            }
            InvitationReply::Joined { id, caller } => {
                self.client.record_address(id, *address);
                let added = self.add_peer(id, host, caller);
                // A server that may become a voter must keep the pool's secret.
                if added.as_ref().is_err_and(|refusal| !outcome::is_unknown(refusal)) {
                    let _ = self.servers.request(id, PeerRequest::Leave);
                }
                added.and_then(|()| self.await_member(id, host)).map(|()| None)
            }
        }
    }

    fn add_peer(&self, id: Uuid, host: &str, caller: String) -> Result<(), Refusal> {
        // The first server of a pool learns its own name from the first server that joins.
        if self.local.pool().peer(self.local.id).is_some_and(|peer| peer.names.is_empty()) {
            self.consensus
                .propose(Change::NamePeer { peer: self.local.id, name: caller })
                .map_err(outcome::of_preparation)?;
        }
        self.proposer.admit(Peer { id, names: vec![host.to_owned()] })
    }

    fn await_member(&self, id: Uuid, host: &str) -> Result<(), Refusal> {
        if self.servers.await_log(id) {
            return Ok(());
        }
        let failure =
            Refusal(format!("it has not stored the configuration. Run 'gluster peer probe {host}' again"));
        Err(outcome::partial(format!("the pool lists {host}"), &failure))
    }

    /// `peer detach`: removes a server from the pool and tells it so.
    ///
    /// # Errors
    /// If the server is unknown or hosts bricks, or another peer is down without `force`.
    pub fn detach(&self, host: &str, force: bool) -> Result<(), Refusal> {
        let pool = self.local.pool();
        let Ok(id) = resolve::peer_id(&pool, self.local.id, host) else {
            return Refusal::new(format!("{host} is not part of cluster"));
        };
        if id == self.local.id {
            return Refusal::new(format!("{host} is localhost"));
        }
        let keeps_snapshots = force && pool.snapshots_on(id).next().is_some();
        let change = Change::RemovePeer { peer: id, keeps_snapshots };
        let peer = pool.peer(id).cloned();
        (*pool).clone().apply(&change).map_err(|refusal| {
            let name = peer.as_ref().map_or(host, |peer| peer.name());
            Refusal(refusal.0.replacen(name, host, 1))
        })?;
        if !force && self.servers.peer_status().iter().any(|peer| peer.id != id && !peer.is_connected) {
            return Refusal::new("One of the peers is probably down. Check with 'peer status'");
        }
        if keeps_snapshots && self.servers.request(id, PeerRequest::Ping).is_ok() {
            pool.check_snapshots_outlive(id)?;
        }
        self.proposer.require_protocol(change.protocol())?;
        self.consensus.propose(change)?;
        for address in peer.iter().flat_map(|peer| &peer.names).flat_map(|name| resolve::addresses(name)) {
            match peers::send_request(
                self.client.route(address),
                self.local.id,
                &self.secret.current(),
                &PeerRequest::Leave,
            ) {
                Ok(_) => return Ok(()),
                Err(error) => {
                    tracing::info!("{host} will learn that it was detached when it returns: {error}")
                }
            }
        }
        Ok(())
    }

    /// The servers that GlusterFS's store lists although they are not in the pool, until it is adopted.
    pub fn unjoined_peers(&self) -> Vec<PeerStatus> {
        if self.consensus.is_member() {
            return Vec::new();
        }
        let files = takeover::peer_files(&self.local.settings).into_iter().filter_map(|(_, read)| read.ok());
        let unjoined = files.filter(|(_, state)| *state != PEER_IN_CLUSTER);
        let status = |(peer, state): (Peer, u32)| PeerStatus {
            id: peer.id,
            names: peer.names,
            is_connected: false,
            unjoined_state: Some(state),
        };
        unjoined.map(status).collect()
    }
}
