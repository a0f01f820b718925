//! `peer probe`, `peer detach` and `peer status`: how servers join and leave the pool.

use std::collections::HashSet;
use std::net::IpAddr;

use gluster_api::{PEER_IN_CLUSTER, PeerStatus, Refusal};
use gluster_engine::pool::{Change, Peer};
use uuid::Uuid;

use super::adoption::volumes_digest;
use super::consensus::{RaftStorage, raft_id};
use super::peers::{self, Invitation, InvitationReply, PeerReply, PeerRequest, Secret};
use super::server::Glusterd;
use super::{raft_log_path, resolve, takeover};

impl Glusterd {
    /// `peer probe`: adds a server to the pool. Returns a remark for the CLI if there is one.
    ///
    /// # Errors
    /// If the server is unreachable or does not join.
    pub fn probe(&self, host: &str) -> Result<Option<String>, Refusal> {
        let pool = self.pool();
        let known = || Some(format!("Host {host} port {} already in peer list", self.settings.port));
        let local = || Some("Probe on localhost not needed".to_owned());
        if let Some(peer) = pool.peer_named(host) {
            if peer.id == self.id {
                return Ok(local());
            }
            return Ok(if self.request_rejoin(host)? || self.readmit(peer)? { None } else { known() });
        }
        let addresses = resolve::addresses(host);
        if addresses.iter().any(|address| self.settings.is_own(*address)) {
            return Ok(local());
        }
        let Some(address) = addresses.first() else {
            return Refusal::new("Probe returned with Transport endpoint is not connected");
        };
        let invitation =
            Invitation { roster: Some(self.roster(None)), ..Invitation::new(self.id, self.secret()) };
        let reply = peers::send_invitation(self.route(*address), &invitation).map_err(|error| {
            tracing::info!("{host} does not answer a probe: {error}");
            Refusal(match error.kind() {
                _ if tls::Error::within(&error).is_some() => format!("{host}: {error}"),
                std::io::ErrorKind::InvalidData => format!(
                    "{host} is served by another glusterd: pools of Lockstep and GlusterFS servers are not supported"
                ),
                _ => "Probe returned with Transport endpoint is not connected".into(),
            })
        })?;
        match reply {
            InvitationReply::Yourself => Ok(local()),
            InvitationReply::Refused(refusal) => Err(refusal),
            InvitationReply::Taken if self.request_rejoin(host)? => Ok(None),
            InvitationReply::Taken => Refusal::new(format!(
                "{host} is either already part of another cluster or having volumes configured"
            )),
            InvitationReply::Member { id } => {
                let names = pool.peer(id).map(|peer| peer.names.clone()).unwrap_or_default();
                let is_new = !names.iter().any(|name| resolve::addresses(name).contains(address));
                self.consensus().propose(Change::NamePeer { peer: id, name: host.to_owned() })?;
                // Upstream prints this remark only for an address that none of the peer's names resolves to.
                Ok(if is_new { known() } else { None })
            }
            InvitationReply::Joined { id, caller } => {
                self.address_book.record(raft_id(id), *address);
                let outcome = self.add_peer(id, host, caller);
                if outcome.is_err() {
                    let _ = self.request(id, PeerRequest::Leave);
                }
                outcome.map(|()| None)
            }
        }
    }

    fn add_peer(&self, id: Uuid, host: &str, caller: String) -> Result<(), Refusal> {
        // The first server of a pool learns its own name from the first server that joins.
        if self.pool().peer(self.id).is_some_and(|peer| peer.names.is_empty()) {
            self.consensus().propose(Change::NamePeer { peer: self.id, name: caller })?;
        }
        self.admit(Peer { id, names: vec![host.to_owned()] })
    }

    /// Handles an invitation to join a pool. This server accepts if it has no pool, if it is being taken over
    /// from GlusterFS together with the inviter, or if it is a member of the inviter's pool that has lost its
    /// state.
    pub fn handle_invitation(&self, invitation: &Invitation, from: Option<IpAddr>) -> InvitationReply {
        if invitation.from == self.id {
            return InvitationReply::Yourself;
        }
        let _guard = self.pool_secret.lock_for_invitation();
        let pool = self.pool();
        let is_same = self.secret() == invitation.secret;
        let roster = invitation.roster.as_ref().filter(|roster| roster.members.contains(&self.id));
        let is_voter = roster.is_some_and(|roster| roster.voters.contains(&self.id));
        if is_same && (self.consensus().has_leader() || is_voter && self.consensus().is_member()) {
            return InvitationReply::Member { id: self.id };
        }
        let is_free = pool.peers.len() == 1 && pool.volumes.is_empty();
        // Adoption: both servers have the same GlusterFS store, and this one's names the inviter.
        let inviter = pool.peer(invitation.from).filter(|_| !self.consensus().is_member());
        let is_adopted = inviter.is_some() && invitation.volumes_digest == Some(volumes_digest(&pool));
        let is_returning = roster.is_some_and(|roster| match &roster.token {
            Some(token) => *token == self.secret().token() && self.may_rejoin(),
            None => pool.volumes.is_empty() && !self.consensus().is_member(),
        });
        if !is_same && !is_free && !is_adopted && !is_returning {
            return InvitationReply::Taken;
        }
        if is_adopted && let found @ [_, ..] = &self.server_findings()[..] {
            return InvitationReply::Refused(Refusal(gluster_conf::findings::lines(found)));
        }
        if is_adopted && let problems @ [_, ..] = &takeover::peer_problems(&self.settings)[..] {
            return InvitationReply::Refused(Refusal(problems.join("\n")));
        }
        if let Some(address) = from {
            self.address_book.record(raft_id(invitation.from), address.to_canonical());
        }
        if let Some(address) = from.filter(|_| is_voter && !invitation.is_dry_run) {
            let recovered = self.recover(&invitation.secret, address.to_canonical());
            return recovered
                .map_or_else(InvitationReply::Refused, |()| InvitationReply::Member { id: self.id });
        }
        if !invitation.is_dry_run {
            tracing::info!("joining the pool of {}", invitation.from);
            let storage = RaftStorage::non_voter(&raft_log_path(&self.settings), self.id, (*pool).clone());
            self.change_pool(invitation.secret.clone(), storage);
        }
        let name = inviter.map(|inviter| inviter.name().to_owned());
        InvitationReply::Joined {
            id: self.id,
            caller: name.or(from.map(resolve::host_name)).unwrap_or_default(),
        }
    }

    /// Moves this server to another trusted pool, by replacing the pool's shared secret and the Raft log.
    pub(super) fn change_pool(&self, secret: Secret, storage: RaftStorage) {
        self.pool_secret.replace(secret);
        self.consensus().replace_log(storage);
    }

    /// Resets this server to an empty pool of its own after it was detached.
    pub(super) fn leave(&self) {
        tracing::info!("this server was removed from the pool");
        let storage = RaftStorage::alone(&raft_log_path(&self.settings), self.id, self.pool().op_version);
        self.change_pool(Secret::new(), storage);
    }

    /// `peer detach`: removes a server from the pool and tells it so.
    ///
    /// # Errors
    /// If the server is unknown or hosts bricks, or another peer is down without `force`.
    pub fn detach(&self, host: &str, force: bool) -> Result<(), Refusal> {
        let pool = self.pool();
        let Ok(id) = resolve::peer_id(&pool, self.id, host) else {
            return Refusal::new(format!("{host} is not part of cluster"));
        };
        if id == self.id {
            return Refusal::new(format!("{host} is localhost"));
        }
        let change = Change::RemovePeer { peer: id };
        let peer = pool.peer(id).cloned();
        (*pool).clone().apply(&change).map_err(|refusal| {
            let name = peer.as_ref().map_or(host, |peer| peer.name());
            Refusal(refusal.0.replacen(name, host, 1))
        })?;
        if !force && self.peers().iter().any(|peer| peer.id != id && !peer.is_connected) {
            return Refusal::new("One of the peers is probably down. Check with 'peer status'");
        }
        self.consensus().propose(change)?;
        for address in peer.iter().flat_map(|peer| &peer.names).flat_map(|name| resolve::addresses(name)) {
            match peers::send_request(self.route(address), self.id, &self.secret(), &PeerRequest::Leave) {
                Ok(_) => return Ok(()),
                Err(error) => tracing::warn!("cannot notify {host} that it was detached: {error}"),
            }
        }
        Ok(())
    }

    /// Pings all peers and returns their status, with this server last.
    pub fn peers(&self) -> Vec<PeerStatus> {
        let pool = self.pool();
        let others = pool.peers.iter().filter(|peer| peer.id != self.id).map(|peer| peer.id);
        let connected: HashSet<Uuid> = self
            .request_all(others, |_| PeerRequest::Ping)
            .into_iter()
            .filter_map(|(id, reply)| reply.is_ok_and(|reply| matches!(reply, PeerReply::Done)).then_some(id))
            .collect();
        let mut peers: Vec<PeerStatus> = pool
            .peers
            .iter()
            .map(|peer| PeerStatus {
                id: peer.id,
                names: peer.names.clone(),
                is_connected: peer.id == self.id || connected.contains(&peer.id),
                unjoined_state: None,
            })
            .collect();
        peers.sort_by_key(|peer| peer.id == self.id);
        peers
    }

    /// The servers that GlusterFS's store lists although they are not in the pool, until it is adopted.
    pub(super) fn unjoined_peers(&self) -> Vec<PeerStatus> {
        if self.consensus().is_member() {
            return Vec::new();
        }
        let files = takeover::peer_files(&self.settings).into_iter().filter_map(|(_, read)| read.ok());
        let unjoined = files.filter(|(_, state)| *state != PEER_IN_CLUSTER);
        let status = |(peer, state): (Peer, u32)| PeerStatus {
            id: peer.id,
            names: peer.names,
            is_connected: false,
            unjoined_state: Some(state),
        };
        unjoined.map(status).collect()
    }

    /// Sends a request to several servers in parallel and collects the results.
    pub(super) fn request_all(
        &self,
        servers: impl Iterator<Item = Uuid>,
        request: impl Fn(Uuid) -> PeerRequest,
    ) -> Vec<(Uuid, std::io::Result<PeerReply>)> {
        std::thread::scope(|scope| {
            let threads: Vec<_> = servers
                .map(|id| {
                    let request = request(id);
                    (id, scope.spawn(move || self.request(id, request)))
                })
                .collect();
            threads
                .into_iter()
                .map(|(id, thread)| {
                    let reply = thread
                        .join()
                        .unwrap_or_else(|_| Err(std::io::Error::other("the request thread panicked")));
                    (id, reply)
                })
                .collect()
        })
    }
}
