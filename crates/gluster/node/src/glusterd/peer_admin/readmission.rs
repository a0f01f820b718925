//! Lets a reinstalled server, or one whose working directory was emptied, rejoin its pool.
//!
//! Such a server has only its UUID. The pool sends it the secret as in a probe, and only to an address of its
//! registered name. That happens when an administrator probes it, or when it asks from such an address and a
//! privileged port.

use std::net::{IpAddr, SocketAddr};

use gluster_api::{Refusal, Volume, outcome};
use gluster_engine::pool::Peer;

use super::PeerAdmin;
use crate::glusterd::peers::{
    self, Invitation, InvitationReply, PeerReply, PeerRequest, RejoinReply, RejoinRequest, Secret,
};
use crate::glusterd::replicas::DataLoss;
use crate::glusterd::resolve;

/// What the asking server would give up by taking the pool's definition of `volume`. Under GlusterFS both may have
/// changed, so a lower version does not prove that the pool has removed a brick.
fn loss_of_definition(request: &RejoinRequest, volume: &Volume) -> Option<String> {
    let name = &volume.name;
    let surplus: Vec<String> =
        request.outlines.iter().flat_map(|outline| outline.surplus_over(volume)).collect();
    if !surplus.is_empty() {
        return Some(format!(
            "the pool's volume {name} lacks {}, which this server's has",
            surplus.join(" and ")
        ));
    }
    let is_later = request.outlines.iter().any(|outline| outline.is_later_than(volume));
    is_later.then(|| format!("this server has a later version of the volume {name} than the pool"))
}

impl PeerAdmin {
    /// Handles a request from a server that has lost its state and wants to rejoin the trusted pool. The
    /// request is not authenticated, so only the caller's address and port can be trusted.
    pub fn handle_rejoin_request(&self, request: RejoinRequest, caller: SocketAddr) -> RejoinReply {
        let pool = self.local.pool();
        let address = caller.ip().to_canonical();
        let is_open = self.consensus.is_member() && !pool.is_handed_back;
        let Some(peer) = pool.peer(request.id).filter(|peer| is_open && peer.id != self.local.id) else {
            return RejoinReply::NotMissed;
        };
        // A server that has never been adopted waits for `gluster adopt` and its checks.
        if request.is_automatic
            && !request.volumes.is_empty()
            && !self.membership.roster(None).voters.contains(&peer.id)
        {
            return RejoinReply::NotMissed;
        }
        let name = peer.name();
        let is_named = peer.names.iter().any(|name| resolve::addresses(name).contains(&address));
        let is_known = |id| pool.volumes.iter().any(|volume| volume.id == id);
        let outcome = if !is_named || !peers::PRIVILEGED_PORTS.contains(&caller.port()) {
            Refusal::new(format!(
                "this server has the UUID of {name}, but does not call from a privileged port at an address of {name}. If it is \
                 {name}, correct the name, or run 'gluster peer probe {name}' on a server of the pool"
            ))
        } else if self.servers.has_log(peer.id) {
            return RejoinReply::NotMissed;
        } else if let Some(loss) = pool.volumes.iter().find_map(|volume| loss_of_definition(&request, volume))
        {
            Refusal::new(format!(
                "{loss}. Compare 'gluster volume info' on both. If the pool's is right, run 'gluster --accept-data-loss volume \
                 sync' here"
            ))
        } else if let Some((volume, _)) = request.volumes.iter().find(|(_, id)| !is_known(*id)) {
            Refusal::new(format!(
                "this server has the volume {volume}, which the pool does not have. If it is still in use, the pool's \
                 definitions are the outdated ones. Otherwise stop glusterd, move vols/{volume} out of its working directory, \
                 and try again"
            ))
        } else {
            self.invite_back(peer, address, Some(request.token), request.accepts_loss)
        };
        outcome.map_or_else(RejoinReply::Refused, |()| RejoinReply::Granted)
    }

    fn is_reachable(&self, peer: &Peer) -> bool {
        matches!(self.client.request(peer.id, &PeerRequest::Ping), Ok(PeerReply::Done))
    }

    fn invite_back(
        &self,
        peer: &Peer,
        address: IpAddr,
        token: Option<Vec<u8>>,
        accepts_loss: bool,
    ) -> Result<(), Refusal> {
        let name = peer.name();
        tracing::info!("readmitting {name} at {address}");
        let roster = self.membership.roster(token);
        let is_voter = roster.voters.contains(&peer.id);
        let invitation = Invitation {
            roster: Some(roster),
            accepts_loss,
            ..Invitation::new(self.local.id, self.secret.current())
        };
        match peers::send_invitation(self.client.route(address), &invitation) {
            Ok(InvitationReply::Member { id }) if id == peer.id && is_voter => Ok(()),
            Ok(InvitationReply::Joined { id, .. }) if id == peer.id => self.proposer.admit(peer.clone()),
            Ok(InvitationReply::Member { id }) if id == peer.id => Refusal::new(format!(
                "{name} still has a majority in the pool from before --force-new-pool, and has not noticed the new one. Try \
                 again in a few seconds, or stop glusterd on the other servers of the former pool"
            )),
            Ok(InvitationReply::Refused(refusal)) => Err(refusal),
            Ok(_) => Refusal::new(format!(
                "{name} is either already part of another cluster or having volumes configured"
            )),
            Err(error) => Refusal::new(format!("{name} cannot be reached at {address}: {error}")),
        }
    }

    /// A server that rejoins after `--force-new-pool` gives up its own configuration.
    pub(super) fn check_nothing_is_missed(
        &self,
        name: &str,
        address: IpAddr,
        loss: DataLoss,
    ) -> Result<(), Refusal> {
        let pool = self.local.pool();
        if loss == DataLoss::Accepted {
            return Ok(());
        }
        let Some(refounding) = pool.refounding else { return Ok(()) };
        let copy = peers::fetch_log(self.client.route(address), self.local.id, &self.secret.current());
        if !copy.is_some_and(|copy| copy.has_changes_missed_by(&refounding)) {
            return Ok(());
        }
        Refusal::new(format!(
            "{name} has changes of volumes that this pool lacks, because it did not answer at --force-new-pool. Nothing was \
             changed. Compare 'gluster volume info' on both, and probe from the server whose configuration is to stay, with \
             --accept-data-loss. To keep that of {name}, first restart its glusterd with --force-new-pool"
        ))
    }

    /// `peer probe` of a known peer. Returns true if the peer had lost its state and has now rejoined.
    pub(super) fn readmit(&self, peer: &Peer, loss: DataLoss) -> Result<bool, Refusal> {
        if !self.consensus.is_member() || self.local.pool().is_handed_back {
            return Ok(false);
        }
        let has_secret = self.is_reachable(peer);
        let roster = self.membership.roster(None);
        if has_secret && roster.voters.contains(&peer.id) && self.servers.has_log(peer.id) {
            return Ok(false);
        }
        // Use a throwaway secret until the other server's identity is known.
        let dry_run = Invitation {
            is_dry_run: true,
            roster: Some(roster),
            ..Invitation::new(self.local.id, Secret::new())
        };
        let mut addresses = peer.names.iter().flat_map(|name| resolve::addresses(name));
        match addresses.find_map(|address| {
            Some((address, peers::send_invitation(self.client.route(address), &dry_run).ok()?))
        }) {
            Some((_, InvitationReply::Joined { id, .. })) if id != peer.id => Refusal::new(format!(
                "{name} has the UUID {id}, and the pool knows it as {known}. If it was reinstalled, stop glusterd there, write \
                 UUID={known} into its glusterd.info, start glusterd, and probe again",
                name = peer.name(),
                known = peer.id,
            )),
            Some((address, reply)) if has_secret || matches!(reply, InvitationReply::Joined { .. }) => {
                self.check_nothing_is_missed(peer.name(), address, loss)?;
                self.invite_back(peer, address, None, loss == DataLoss::Accepted)?;
                self.await_member(peer.id, peer.name()).map(|()| true)
            }
            _ => Ok(false),
        }
    }

    /// Asks `host` to take this server back. The daemon asks by itself too, and either request may be the one that succeeds.
    fn rejoin(&self, host: &str, loss: DataLoss) -> Result<(), Refusal> {
        let was_member = self.consensus.is_member();
        let has_joined = || !was_member && self.consensus.is_member();
        match self.membership.request_rejoin(host, loss) {
            // A server that the pool admits anew gets its log from the leader after the admission.
            Ok(true) if !self.servers.await_log(self.local.id) => {
                let reason =
                    format!("{host} has taken this server back, but the configuration has not arrived");
                Err(outcome::unknown(reason, "Repeat the command to find out"))
            }
            Err(refusal) if !has_joined() => Err(refusal),
            Ok(_) | Err(_) => Ok(()),
        }
    }

    /// Handles `volume sync`. Raft keeps members of the pool up to date, so on a member this only rewrites
    /// the store files.
    pub fn sync(&self, host: &str, volume: Option<&str>, loss: DataLoss) -> Result<(), Refusal> {
        if resolve::peer_id(&self.local.pool(), self.local.id, host) == Ok(self.local.id) {
            return Refusal::new("sync from localhost not allowed");
        }
        self.rejoin(host, loss)?;
        let pool = self.local.pool();
        let peer = resolve::peer_id(&pool, self.local.id, host).ok().and_then(|id| pool.peer(id));
        let peer = peer.ok_or_else(|| Refusal(format!("{host}, is not a friend")))?;
        if !self.consensus.is_member() || !self.is_reachable(peer) {
            return Refusal::new(format!("{host}, is not connected at the moment"));
        }
        // Committing any change brings this server up to date and makes it write all its files.
        self.consensus.settle(&pool).map_err(outcome::of_preparation)?;
        self.local.configuration.wait_until_reconciled();
        volume.map_or(Ok(()), |name| self.local.pool().volume(name).map(drop))
    }
}
