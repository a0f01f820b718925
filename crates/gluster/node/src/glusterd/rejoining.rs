//! Lets a reinstalled server, or one whose working directory was emptied, rejoin its pool.
//!
//! Such a server has only its UUID. The pool sends it the secret as in a probe, and only to an address of its
//! registered name. That happens when an administrator probes it, or when it asks from such an address and a
//! privileged port.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use gluster_api::Refusal;
use gluster_engine::pool::{Peer, Pool};

use super::consensus::{LogCopy, RaftStorage};
use super::peers::{
    self, Invitation, InvitationReply, PeerReply, PeerRequest, RejoinReply, RejoinRequest, Roster, Secret,
};
use super::server::Glusterd;
use super::{raft_log_path, resolve};

/// The interval at which a server that has lost its state asks its peers to take it back into the pool.
const RETRY: Duration = Duration::from_secs(3);

/// Rejoins the trusted pool after this server has lost its state. If glusterd's `peers` directory names other
/// servers but no volume is known, keeps asking those servers to take this one back.
pub fn run(glusterd: &Glusterd) {
    let mut last: Option<Refusal> = None;
    loop {
        let (pool, hosts) = (glusterd.pool(), glusterd.stored_hosts());
        if hosts.is_empty()
            || !pool.volumes.is_empty()
            || glusterd.consensus().is_member() && pool.peers.len() > 1
        {
            return;
        }
        let mut refusal: Option<Refusal> = None;
        for host in &hosts {
            match glusterd.request_rejoin(host) {
                Ok(true) => return,
                Ok(false) => {}
                Err(new) => refusal = refusal.or(Some(new)),
            }
        }
        if let Some(refusal) = refusal.as_ref().filter(|_| refusal != last) {
            tracing::warn!("cannot rejoin its pool yet: {refusal}");
        }
        last = refusal;
        std::thread::sleep(RETRY);
    }
}

impl Glusterd {
    fn stored_hosts(&self) -> Vec<String> {
        let files = super::takeover::peer_files(&self.settings).into_iter().filter_map(|(_, read)| read.ok());
        let peers = files.filter(|(_, state)| *state == gluster_api::PEER_IN_CLUSTER).map(|(peer, _)| peer);
        peers.filter(|peer| peer.id != self.id).flat_map(|peer| peer.names).collect()
    }

    /// Whether this server can abandon its current pool, because it is not a voter or has no volumes.
    pub(super) fn may_rejoin(&self) -> bool {
        !self.consensus().is_member() || self.pool().volumes.is_empty()
    }

    /// Asks the server `host` to take this one back. Returns false if that server is unreachable or its pool
    /// is not missing this one.
    pub(super) fn request_rejoin(&self, host: &str) -> Result<bool, Refusal> {
        if !self.may_rejoin() {
            return Ok(false);
        }
        let volumes = self.pool().volumes.iter().map(|volume| (volume.name.clone(), volume.id)).collect();
        let request = RejoinRequest { id: self.id, token: self.secret().token(), volumes };
        for address in resolve::addresses(host) {
            match peers::send_rejoin_request(self.route(address), &request) {
                Ok(RejoinReply::Granted) => return Ok(true),
                Ok(RejoinReply::Refused(refusal)) => return Err(refusal),
                Ok(RejoinReply::NotMissed) => break,
                Err(error) if tls::Error::within(&error).is_some() => {
                    return Refusal::new(format!("{host}: {error}"));
                }
                Err(error) => tracing::debug!("{host} did not answer the request to rejoin: {error}"),
            }
        }
        Ok(false)
    }

    /// Handles a request from a server that has lost its state and wants to rejoin the trusted pool. The
    /// request is not authenticated, so only the caller's address and port can be trusted.
    pub fn handle_rejoin_request(&self, request: RejoinRequest, caller: SocketAddr) -> RejoinReply {
        let (pool, address) = (self.pool(), caller.ip().to_canonical());
        let is_open = self.consensus().is_member() && !pool.is_handed_back;
        let Some(peer) = pool.peer(request.id).filter(|peer| is_open && peer.id != self.id) else {
            return RejoinReply::NotMissed;
        };
        let name = peer.name();
        let is_named = peer.names.iter().any(|name| resolve::addresses(name).contains(&address));
        let is_known = |id| pool.volumes.iter().any(|volume| volume.id == id);
        let outcome = if !is_named || !peers::PRIVILEGED_PORTS.contains(&caller.port()) {
            Refusal::new(format!(
                "this server has the UUID of {name}, but does not call from a privileged port at an address of {name}. If it is \
                 {name}, correct the name, or run 'gluster peer probe {name}' on a server of the pool"
            ))
        } else if self.is_reachable(peer) {
            return RejoinReply::NotMissed;
        } else if let Some((volume, _)) = request.volumes.iter().find(|(_, id)| !is_known(*id)) {
            Refusal::new(format!(
                "this server has the volume {volume}, which the pool does not have. Stop glusterd, move vols/{volume} out of its \
                 working directory, and try again"
            ))
        } else {
            self.invite_back(peer, address, Some(request.token))
        };
        outcome.map_or_else(RejoinReply::Refused, |()| RejoinReply::Granted)
    }

    fn is_reachable(&self, peer: &Peer) -> bool {
        matches!(self.request(peer.id, PeerRequest::Ping), Ok(PeerReply::Done))
    }

    /// Lists the UUIDs of the trusted pool's members and Raft voters, to be sent to a server that is invited
    /// to join.
    pub(super) fn roster(&self, token: Option<Vec<u8>>) -> Roster {
        let voters =
            self.consensus().copy_log().map(|copy| copy.voters().iter().map(|peer| peer.id).collect());
        Roster {
            members: self.pool().peers.iter().map(|peer| peer.id).collect(),
            voters: voters.unwrap_or_default(),
            token,
        }
    }

    fn invite_back(&self, peer: &Peer, address: IpAddr, token: Option<Vec<u8>>) -> Result<(), Refusal> {
        let name = peer.name();
        tracing::info!("readmitting {name} at {address}");
        let invitation =
            Invitation { roster: Some(self.roster(token)), ..Invitation::new(self.id, self.secret()) };
        match peers::send_invitation(self.route(address), &invitation) {
            Ok(InvitationReply::Member { id }) if id == peer.id => Ok(()),
            Ok(InvitationReply::Joined { id, .. }) if id == peer.id => self.admit(peer.clone()),
            Ok(InvitationReply::Refused(refusal)) => Err(refusal),
            Ok(_) => Refusal::new(format!(
                "{name} is either already part of another cluster or having volumes configured"
            )),
            Err(error) => Refusal::new(format!("{name} cannot be reached at {address}: {error}")),
        }
    }

    /// `peer probe` of a known peer. Returns true if the peer had lost its state and has now rejoined.
    pub(super) fn readmit(&self, peer: &Peer) -> Result<bool, Refusal> {
        if !self.consensus().is_member() || self.pool().is_handed_back {
            return Ok(false);
        }
        let (has_secret, roster) = (self.is_reachable(peer), self.roster(None));
        if has_secret && roster.voters.contains(&peer.id) {
            return Ok(false);
        }
        // Use a throwaway secret until the other server's identity is known.
        let dry_run =
            Invitation { is_dry_run: true, roster: Some(roster), ..Invitation::new(self.id, Secret::new()) };
        let mut addresses = peer.names.iter().flat_map(|name| resolve::addresses(name));
        match addresses
            .find_map(|address| Some((address, peers::send_invitation(self.route(address), &dry_run).ok()?)))
        {
            Some((_, InvitationReply::Joined { id, .. })) if id != peer.id => Refusal::new(format!(
                "{name} has the UUID {id}, and the pool knows it as {known}. If it was reinstalled, stop glusterd there, write \
                 UUID={known} into its glusterd.info, start glusterd, and probe again",
                name = peer.name(),
                known = peer.id,
            )),
            Some((address, reply)) if has_secret || matches!(reply, InvitationReply::Joined { .. }) => {
                self.invite_back(peer, address, None).map(|()| true)
            }
            _ => Ok(false),
        }
    }

    /// Rebuilds this server's lost Raft log from the other servers' copies, and resumes as a Raft voter.
    /// `inviter` is the address of the first server to ask.
    pub(super) fn recover(&self, secret: &Secret, inviter: IpAddr) -> Result<(), Refusal> {
        let fetch = |address: IpAddr| match peers::send_request(
            self.route(address),
            self.id,
            secret,
            &PeerRequest::Log,
        ) {
            Ok(PeerReply::Log(copy)) => Some(copy),
            _ => None,
        };
        let first =
            fetch(inviter).ok_or_else(|| Refusal(format!("cannot fetch the pool's log from {inviter}")))?;
        let mut copies: Vec<LogCopy> = std::thread::scope(|scope| {
            let others = first.voters().iter().filter(|peer| peer.id != self.id);
            let threads: Vec<_> = others
                .map(|peer| {
                    scope
                        .spawn(|| peer.names.iter().flat_map(|name| resolve::addresses(name)).find_map(fetch))
                })
                .collect();
            threads.into_iter().filter_map(|thread| thread.join().ok()?).collect()
        });
        copies.insert(0, first);
        let path = raft_log_path(&self.settings);
        let storage = RaftStorage::recovered(&path, self.id, &copies)?;
        // The pool's messages must reach only the recovered log, and a crash must not leave the pool's secret
        // beside a single-server log.
        let stop_voting = || {
            if self.consensus().is_member() {
                self.consensus().replace_log(RaftStorage::non_voter(
                    &path,
                    self.id,
                    Pool::clone(&self.pool()),
                ));
            }
        };
        self.pool_secret
            .replace_between(secret, stop_voting, || self.consensus().replace_log(storage))
            .map_err(|error| Refusal(format!("cannot save the pool's secret: {error}")))?;
        tracing::info!("this server has rejoined its pool");
        Ok(())
    }

    /// Handles `volume sync`. Raft keeps members of the pool up to date, so on a member this only rewrites
    /// the store files.
    pub(super) fn sync(&self, host: &str, volume: Option<&str>) -> Result<(), Refusal> {
        if resolve::peer_id(&self.pool(), self.id, host) == Ok(self.id) {
            return Refusal::new("sync from localhost not allowed");
        }
        self.request_rejoin(host)?;
        let pool = self.pool();
        let peer = resolve::peer_id(&pool, self.id, host).ok().and_then(|id| pool.peer(id));
        let peer = peer.ok_or_else(|| Refusal(format!("{host}, is not a friend")))?;
        if !self.consensus().is_member() || !self.is_reachable(peer) {
            return Refusal::new(format!("{host}, is not connected at the moment"));
        }
        // Committing any change brings this server up to date and makes it write all its files.
        self.check_majority(&pool)?;
        self.configuration.wait_until_reconciled(super::commands::SETTLE_TIMEOUT);
        volume.map_or(Ok(()), |name| self.pool().volume(name).map(drop))
    }
}
