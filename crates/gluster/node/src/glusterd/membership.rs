//! `peer probe`, `peer detach` and `peer status`: how servers join and leave the pool.

use std::collections::HashSet;
use std::net::IpAddr;
use std::sync::PoisonError;

use gluster_engine::Refusal;
use gluster_engine::admin::PeerStatus;
use gluster_engine::pool::{Change, Peer};
use uuid::Uuid;

use super::adoption::likeness;
use super::consensus::{Kept, number};
use super::peers::{self, Invitation, Question, Reply, Secret, Welcome};
use super::server::Glusterd;
use super::{names, state_path};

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
            return Ok(if self.apply_at(host)? || self.bring_back(peer)? { None } else { known() });
        }
        let addresses = names::addresses(host);
        if addresses.iter().any(|address| self.settings.is_own(*address)) {
            return Ok(local());
        }
        let Some(address) = addresses.first() else {
            return Refusal::new("Probe returned with Transport endpoint is not connected");
        };
        let invitation =
            Invitation { roster: Some(self.roster(None)), ..Invitation::new(self.id, self.secret()) };
        let welcome = peers::join(self.route(*address), &invitation).map_err(|error| {
            tracing::info!("{host} does not answer a probe: {error}");
            Refusal(match error.kind() {
                std::io::ErrorKind::InvalidData => format!(
                    "{host} is served by another glusterd: pools of Lockstep and GlusterFS servers are not supported"
                ),
                _ => "Probe returned with Transport endpoint is not connected".into(),
            })
        })?;
        match welcome {
            Welcome::Yourself => Ok(local()),
            Welcome::Refused(refusal) => Err(refusal),
            Welcome::Taken if self.apply_at(host)? => Ok(None),
            Welcome::Taken => Refusal::new(format!(
                "{host} is either already part of another cluster or having volumes configured"
            )),
            Welcome::Member { id } => {
                let names = pool.peer(id).map(|peer| peer.names.clone()).unwrap_or_default();
                let is_new = !names.iter().any(|name| names::addresses(name).contains(address));
                self.consensus().propose(Change::NamePeer { peer: id, name: host.to_owned() })?;
                // Upstream prints this remark only for an address that none of the peer's names resolves to.
                Ok(if is_new { known() } else { None })
            }
            Welcome::Joined { id, caller } => {
                self.has_seen(number(id), *address);
                let outcome = self.take_in(id, host, caller);
                if outcome.is_err() {
                    let _ = self.ask(id, Question::Leave);
                }
                outcome.map(|()| None)
            }
        }
    }

    fn take_in(&self, id: Uuid, host: &str, caller: String) -> Result<(), Refusal> {
        // The first server of a pool learns its own name from the first server that joins.
        if self.pool().peer(self.id).is_some_and(|peer| peer.names.is_empty()) {
            self.consensus().propose(Change::NamePeer { peer: self.id, name: caller })?;
        }
        self.consensus().propose(Change::AddPeer(Peer { id, names: vec![host.to_owned()] }))
    }

    /// Handles an invitation. This server accepts if it has no pool, is being adopted with the inviter, or
    /// has lost its place in the inviter's pool.
    pub fn join(&self, invitation: &Invitation, from: Option<IpAddr>) -> Welcome {
        if invitation.from == self.id {
            return Welcome::Yourself;
        }
        let _alone = self.joining.lock().unwrap_or_else(PoisonError::into_inner);
        let pool = self.pool();
        let is_same = self.secret() == invitation.secret;
        let roster = invitation.roster.as_ref().filter(|roster| roster.members.contains(&self.id));
        let is_voter: bool = roster.is_some_and(|roster| roster.voters.contains(&self.id));
        if is_same && (self.consensus().has_leader() || is_voter && self.consensus().is_member()) {
            return Welcome::Member { id: self.id };
        }
        let is_free = pool.peers.len() == 1 && pool.volumes.is_empty();
        // Adoption: both servers have the same GlusterFS store, and this one's names the inviter.
        let inviter = pool.peer(invitation.from).filter(|_| !self.consensus().is_member());
        let is_adopted = inviter.is_some() && invitation.likeness == Some(likeness(&pool));
        let is_returning: bool = roster.is_some_and(|roster| match &roster.token {
            Some(token) => *token == self.secret().token() && self.may_rejoin(),
            None => pool.volumes.is_empty() && !self.consensus().is_member(),
        });
        if !is_same && !is_free && !is_adopted && !is_returning {
            return Welcome::Taken;
        }
        if is_adopted && let found @ [_, ..] = &self.server_findings()[..] {
            return Welcome::Refused(Refusal(gluster_engine::findings::lines(found)));
        }
        if let Some(address) = from {
            self.has_seen(number(invitation.from), address.to_canonical());
        }
        if let Some(address) = from.filter(|_| is_voter && !invitation.is_question) {
            let recovered = self.recover(&invitation.secret, address.to_canonical());
            return recovered.map_or_else(Welcome::Refused, |()| Welcome::Member { id: self.id });
        }
        if !invitation.is_question {
            tracing::info!("joining the pool of {}", invitation.from);
            let kept = Kept::waiting(&state_path(&self.settings), self.id, (*pool).clone());
            self.change_pool(invitation.secret.clone(), kept);
        }
        let name = inviter.map(|inviter| inviter.name().to_owned());
        Welcome::Joined { id: self.id, caller: name.or(from.map(names::of)).unwrap_or_default() }
    }

    pub(super) fn change_pool(&self, secret: Secret, kept: Kept) {
        if let Err(error) = secret.write(&super::secret_path(&self.settings)) {
            tracing::error!("cannot save the pool's secret: {error}");
        }
        *self.secret.write().unwrap_or_else(PoisonError::into_inner) = secret;
        self.consensus().become_member(kept);
    }

    /// Resets this server to an empty pool of its own after it was detached.
    pub(super) fn leave(&self) {
        tracing::info!("this server was removed from the pool");
        self.change_pool(Secret::new(), Kept::alone(&state_path(&self.settings), self.id));
    }

    /// `peer detach`: removes a server from the pool and tells it so.
    ///
    /// # Errors
    /// If the server is unknown or hosts bricks, or another peer is down without `force`.
    pub fn detach(&self, host: &str, force: bool) -> Result<(), Refusal> {
        let pool = self.pool();
        let Ok(id) = names::server(&pool, self.id, host) else {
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
        for address in peer.iter().flat_map(|peer| &peer.names).flat_map(|name| names::addresses(name)) {
            match peers::ask(self.route(address), self.id, &self.secret(), &Question::Leave) {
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
        let there: HashSet<Uuid> = self
            .ask_all(others, |_| Question::Ping)
            .into_iter()
            .filter_map(|(id, reply)| reply.is_ok_and(|reply| matches!(reply, Reply::Done)).then_some(id))
            .collect();
        let mut peers: Vec<PeerStatus> = pool
            .peers
            .iter()
            .map(|peer| PeerStatus {
                id: peer.id,
                names: peer.names.clone(),
                is_connected: peer.id == self.id || there.contains(&peer.id),
            })
            .collect();
        peers.sort_by_key(|peer| peer.id == self.id);
        peers
    }

    /// Sends a request to several servers in parallel and collects the results.
    pub(super) fn ask_all(
        &self,
        servers: impl Iterator<Item = Uuid>,
        question: impl Fn(Uuid) -> Question,
    ) -> Vec<(Uuid, std::io::Result<Reply>)> {
        std::thread::scope(|scope| {
            let asked: Vec<_> = servers
                .map(|id| {
                    let question = question(id);
                    (id, scope.spawn(move || self.ask(id, question)))
                })
                .collect();
            asked
                .into_iter()
                .map(|(id, thread)| {
                    let reply = thread.join().unwrap_or_else(|_| Err(std::io::Error::other("the request thread panicked")));
                    (id, reply)
                })
                .collect()
        })
    }
}
