//! Takes a pool over from GlusterFS's `glusterd`, and hands it back. Bricks of either implementation keep
//! running throughout.
//!
//! A server that finds GlusterFS's store serves its volumes and accepts no changes. Once all servers do so,
//! one of them founds a Raft log from the store and adds the others. Handing back is a last change in that
//! log, after which the store is authoritative again.

use std::sync::Arc;
use std::time::Duration;

use gluster_api::Refusal;
use gluster_conf::findings::Finding;
use gluster_conf::options::OP_VERSION_11;
use gluster_engine::pool::{Change, Peer, Pool};
use threads::Instant;

use super::consensus::{Consensus, RaftStorage};
use super::local_server::LocalServer;
use super::membership::Membership;
use super::peer_client::PeerClient;
use super::peers::{self, Invitation, InvitationReply, PeerReply, PeerRequest, Secret};
use super::pool_secret::PoolSecret;
use super::proposer::Proposer;
use super::replicas::DataLoss;
use super::servers::Servers;
use super::takeover::{self, volumes_digest};
use super::{holding, raft_log_path, resolve, snapshots};

/// How long `hand-back` waits for all servers to write their stores.
const HAND_BACK_TIMEOUT: Duration = Duration::from_secs(10);

/// The interval at which `gluster hand-back` asks the servers whether they have written their store files.
const POLL: Duration = Duration::from_millis(100);

/// What to know before GlusterFS takes the pool back, if there is anything.
fn describe_limits(pool: &Pool) -> Option<String> {
    let mut limits = Vec::new();
    if pool.op_version() >= OP_VERSION_11 {
        limits.push(format!("That must be GlusterFS 11, because the op-version is {}", pool.op_version()));
    }
    let hidden = pool.snapshots.iter().filter(|snapshot| !snapshot.suits_glusterfs());
    let names: Vec<&str> = hidden.map(|snapshot| snapshot.name.as_str()).collect();
    if !names.is_empty() {
        limits.push(format!(
            "That will not list these snapshots, which keep their space and return with the next adoption: {}",
            names.join(", ")
        ));
    }
    if limits.is_empty() {
        return None;
    }
    Some(format!(
        "stop this glusterd on each server and start GlusterFS's in its place. {}",
        limits.join(". ")
    ))
}

/// Executes `gluster adopt` and `gluster hand-back` for the whole pool.
pub struct Adoption {
    local: Arc<LocalServer>,
    consensus: Arc<Consensus>,
    secret: Arc<PoolSecret>,
    client: Arc<PeerClient>,
    membership: Arc<Membership>,
    servers: Arc<Servers>,
    proposer: Arc<Proposer>,
}

impl Adoption {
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

    /// `gluster adopt`: makes GlusterFS's store this pool's configuration. With `force`, unreachable servers
    /// are skipped if the rest are a majority, and a later `adopt` adds them. Returns a remark that lists those.
    ///
    /// # Errors
    /// If the pool uses unsupported settings, or a server is not ready. Nothing is changed then, unless the message
    /// says otherwise.
    pub fn adopt(&self, force: bool, loss: DataLoss) -> Result<Option<String>, Refusal> {
        let pool = self.local.pool();
        let others: Vec<&Peer> = pool.peers.iter().filter(|peer| peer.id != self.local.id).collect();
        if pool.is_handed_back {
            self.consensus.propose(Change::Adopt).map_err(|refusal| {
                Refusal(format!(
                    "{refusal}\nIf the glusterd of other servers has been restarted or replaced since the hand-back, restart it on \
                     the remaining ones too, and adopt again"
                ))
            })?;
        } else if !self.consensus.is_member() {
            self.check_adoptable(&pool)?;
            let mut own_name = None;
            let mut problems = Vec::new();
            let mut skipped: Vec<&str> = Vec::new();
            for peer in &others {
                match self.invite(peer, true) {
                    Ok(InvitationReply::Joined { caller, .. }) => own_name = own_name.or(Some(caller)),
                    Ok(InvitationReply::Refused(refusal)) => {
                        problems.extend(refusal.0.lines().map(|line| format!("{}: {line}", peer.name())));
                    }
                    Ok(_) => problems.push(format!(
                        "{0}: it belongs to an adopted pool. If that is this one, and its volumes are the current ones, run 'gluster \
                         volume sync {0}' here. If GlusterFS has changed the volumes since, stop the glusterd on {0}, and run \
                         'gluster adopt force'",
                        peer.name()
                    )),
                    Err(error) if error.kind() == std::io::ErrorKind::InvalidData => {
                        problems.push(format!("{}: GlusterFS's own glusterd is running there", peer.name()));
                    }
                    Err(_) if force => skipped.push(peer.name()),
                    Err(error) => problems.push(format!("{}: {error}", peer.name())),
                }
            }
            if !problems.is_empty() {
                return Refusal::new(format!(
                    "nothing is taken over. All servers of the pool have to run this glusterd, with the same volumes (versions here: {}):\n{}",
                    takeover::versions(&pool),
                    problems.join("\n")
                ));
            }
            if 2 * skipped.len() >= pool.peers.len() && loss == DataLoss::Refused {
                return Refusal::new(format!(
                    "nothing is taken over, because no majority answers, and these servers may have later changes: {}. Start \
                     their glusterd. If they are lost for good, add --accept-data-loss",
                    skipped.join(", ")
                ));
            }
            let secret = Secret::new();
            let mut pool = (*pool).clone();
            if let Some(own) =
                pool.peers.iter_mut().find(|peer| peer.id == self.local.id && peer.names.is_empty())
            {
                own.names.extend(own_name);
            }
            tracing::info!("adopting the pool stored in {}", self.local.settings.directory.display());
            self.membership.change_pool(
                secret,
                RaftStorage::founded(&raft_log_path(&self.local.settings), self.local.id, pool),
            );
        }
        let mut missing: Vec<String> = Vec::new();
        let mut is_expected = force;
        for peer in others {
            let reply = self.invite(peer, false);
            let has_answered = reply.is_ok();
            let outcome = match reply {
                Ok(InvitationReply::Member { .. }) => Ok(()),
                Ok(InvitationReply::Joined { .. }) => self.admit(peer),
                Ok(InvitationReply::Refused(refusal)) => Err(refusal),
                Ok(_) => Refusal::new(format!(
                    "it belongs to another pool, or to another adoption of this one. This server may be the outdated one: compare \
                     'version' in vols/*/info on both. Only on the server with the lower versions, stop glusterd, remove {} \
                     there, and start it again before the sync",
                    raft_log_path(&self.local.settings).display()
                )),
                Err(error) => Refusal::new(error.to_string()),
            };
            if let Err(refusal) = outcome {
                missing.push(format!("{}: {refusal}", peer.name()));
                is_expected &= !has_answered;
            }
        }
        if missing.is_empty() {
            return Ok(None);
        }
        let remark = format!(
            "the pool is taken over (versions: {}), except for these servers. Run 'gluster adopt' again to add them. On one \
             whose volumes are outdated, run 'gluster volume sync' instead:\n{}",
            takeover::versions(&self.local.pool()),
            missing.join("\n")
        );
        if is_expected { Ok(Some(remark)) } else { Refusal::new(remark) }
    }

    fn admit(&self, peer: &Peer) -> Result<(), Refusal> {
        self.proposer.admit(peer.clone())?;
        if self.servers.await_log(peer.id) {
            Ok(())
        } else {
            Refusal::new("it has not stored the configuration")
        }
    }

    /// Invites a peer listed in GlusterFS's /var/lib/glusterd store to join this server's pool, during
    /// `gluster adopt`. With `is_dry_run`, only asks whether it would join.
    fn invite(&self, peer: &Peer, is_dry_run: bool) -> std::io::Result<InvitationReply> {
        match self.send_invitation(peer, true)? {
            // An empty server accepts any invitation. It would answer in the peer's name, and serve none of its bricks.
            InvitationReply::Joined { id, .. } | InvitationReply::Member { id } if id != peer.id => {
                Ok(InvitationReply::Refused(Refusal(format!(
                    "its glusterd has the UUID {id} instead of {}. Restore its /var/lib/glusterd, or stop that glusterd and \
                     run 'gluster adopt force'",
                    peer.id
                ))))
            }
            InvitationReply::Joined { .. } if !is_dry_run => self.send_invitation(peer, false),
            reply => Ok(reply),
        }
    }

    fn send_invitation(&self, peer: &Peer, is_dry_run: bool) -> std::io::Result<InvitationReply> {
        let invitation = Invitation {
            from: self.local.id,
            secret: self.secret.current(),
            volumes_digest: Some(volumes_digest(&self.local.pool())),
            is_dry_run,
            // A server on which GlusterFS has run since a hand-back has lost its log, but still counts as a voter.
            roster: self.consensus.is_member().then(|| self.membership.roster(None)),
            accepts_loss: false,
        };
        let mut last = std::io::Error::new(std::io::ErrorKind::NotFound, "its name does not resolve");
        for address in peer.names.iter().flat_map(|name| resolve::addresses(name)) {
            match peers::send_invitation(self.client.route(address), &invitation) {
                Ok(invitation_reply) => {
                    self.client.record_address(peer.id, address);
                    return Ok(invitation_reply);
                }
                Err(error) => last = error,
            }
        }
        Err(last)
    }

    /// `gluster hand-back`: after this succeeds, GlusterFS's `glusterd` can replace this one on every server.
    /// Returns a remark on what that needs, and will not see.
    ///
    /// # Errors
    /// If some servers have not written their stores. The message names them.
    pub fn hand_back(&self) -> Result<Option<String>, Refusal> {
        // A repeated command asks too, because a server may have been down for the first.
        let servers: Vec<_> = self.local.pool().peers.iter().map(|peer| peer.id).collect();
        for (_, reply) in self.servers.request_all(servers.into_iter(), |_| PeerRequest::CheckHandBack) {
            if let Ok(PeerReply::Refused(refusal)) = reply {
                return Err(refusal);
            }
        }
        if !self.local.pool().is_handed_back {
            self.local.pool().check_proposal(&Change::HandBack)?;
            self.consensus.propose(Change::HandBack)?;
        }
        let pool = self.local.pool();
        let until = Instant::now() + HAND_BACK_TIMEOUT;
        loop {
            let replies =
                self.servers.request_all(pool.peers.iter().map(|peer| peer.id), |_| PeerRequest::HandBack);
            let late = replies.iter().filter(|(_, reply)| !matches!(reply, Ok(PeerReply::Done)));
            let late: Vec<&str> = late.filter_map(|(id, _)| Some(pool.peer(*id)?.name())).collect();
            if late.is_empty() {
                return Ok(describe_limits(&pool));
            }
            if Instant::now() > until {
                return Refusal::new(format!(
                    "these servers have not confirmed the hand-back: {}. The configuration is frozen; start their glusterd and \
                     hand back again, or run 'gluster adopt' to cancel",
                    late.join(", ")
                ));
            }
            threads::sleep(POLL);
        }
    }

    /// Refuses to take over a GlusterFS pool that uses any unsupported setting. The other servers check their
    /// own local files when they are invited.
    fn check_adoptable(&self, pool: &Pool) -> Result<(), Refusal> {
        let own = pool.findings().into_iter().chain(holding::server_findings(&self.local));
        let mut lines: Vec<String> = own.map(|finding| finding.setting.to_string()).collect();
        lines.extend(takeover::peer_problems(&self.local.settings, pool));
        lines.extend(takeover::unfit_definitions(&self.local, pool));
        lines.extend(snapshots::reuse_problems(&self.local.settings, pool));
        for volume in &pool.volumes {
            let named = |finding: Finding| format!("volume {}: {}", volume.name, finding.setting);
            lines.extend(volume.findings().into_iter().map(named));
        }
        if lines.is_empty() {
            return Ok(());
        }
        Refusal::new(format!(
            "nothing is taken over, because Lockstep would not serve all of the pool:\n{}",
            lines.join("\n")
        ))
    }
}
