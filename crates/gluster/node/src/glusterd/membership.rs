//! This server's own membership: it accepts an invitation to a pool, leaves after `peer detach`, and asks
//! to be taken back after it has lost its state.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use gluster_api::Refusal;
use gluster_engine::pool::Pool;
use threads::{Instant, Mutex};

use super::consensus::{Consensus, LogCopy, RaftStorage};
use super::local_server::LocalServer;
use super::peer_client::PeerClient;
use super::peers::{self, Invitation, InvitationReply, RejoinReply, RejoinRequest, Roster, Secret};
use super::pool_secret::PoolSecret;
use super::replicas::DataLoss;
use super::takeover::{self, volumes_digest};
use super::workers::Wake;
use super::{holding, parallel, raft_log_path, resolve};
use crate::outline::{self, Outline};

/// The interval at which a server that has lost its state asks its peers to take it back into the pool.
const RETRY: Duration = Duration::from_secs(3);

/// The longest such interval for a server with volumes. That is usually not adopted yet, and GlusterFS logs each request.
const UNADOPTED_RETRY_MAX: Duration = Duration::from_secs(60);

/// How long a server that has accepted an invitation refuses its own commands while it waits for the pool's log.
const INVITATION_TIMEOUT: Duration = Duration::from_secs(60);

/// Who wants this server to rejoin its pool. Only an administrator can give up changes that the pool lacks.
#[derive(Clone, Copy, Eq, PartialEq)]
enum Initiative {
    Administrator(DataLoss),
    Daemon,
}

/// The last attempt to rejoin the pool.
#[derive(Default)]
pub struct Rejoining {
    refusal: Option<Refusal>,
    /// The pause that follows it.
    delay: Duration,
}

/// Decides which pool this server belongs to. It alone changes the pool's secret while the daemon runs.
pub struct Membership {
    local: Arc<LocalServer>,
    consensus: Arc<Consensus>,
    secret: Arc<PoolSecret>,
    client: Arc<PeerClient>,
    /// When this server last gave up an empty pool of its own for an invitation.
    invited_at: Mutex<Option<Instant>>,
}

impl Membership {
    pub fn new(
        local: Arc<LocalServer>,
        consensus: Arc<Consensus>,
        secret: Arc<PoolSecret>,
        client: Arc<PeerClient>,
    ) -> Self {
        Self { local, consensus, secret, client, invited_at: Mutex::default() }
    }

    /// Handles an invitation to join a pool. This server accepts if it has no pool, if it is being taken over
    /// from GlusterFS together with the inviter, or if it is a member of the inviter's pool that has lost its
    /// state.
    pub fn handle_invitation(&self, invitation: &Invitation, from: Option<IpAddr>) -> InvitationReply {
        if invitation.from == self.local.id {
            return InvitationReply::Yourself;
        }
        let _guard = self.secret.lock_for_invitation();
        let pool = self.local.pool();
        let is_same = self.secret.current() == invitation.secret;
        let roster = invitation.roster.as_ref().filter(|roster| roster.members.contains(&self.local.id));
        let is_voter = roster.is_some_and(|roster| roster.voters.contains(&self.local.id));
        // After `--force-new-pool` on both, two servers have the same secret, and neither votes in the other's pool.
        let is_apart = || {
            let votes_here = |copy: LogCopy| copy.voters().iter().any(|peer| peer.id == invitation.from);
            roster.is_some() && !is_voter && !self.consensus.copy_log().is_some_and(votes_here)
        };
        let is_led = self.consensus.has_leader() && self.local.successor().is_none();
        if is_same && (is_led && !is_apart() || is_voter && self.consensus.is_member()) {
            return InvitationReply::Member { id: self.local.id };
        }
        let is_free = pool.peers.len() == 1 && pool.volumes.is_empty();
        // Adoption: both servers have the same GlusterFS store, and this one's names the inviter.
        let inviter = if self.consensus.is_member() { None } else { pool.peer(invitation.from) };
        let is_adopted = inviter.is_some() && invitation.volumes_digest == Some(volumes_digest(&pool));
        let is_returning = roster.is_some_and(|roster| match &roster.token {
            Some(token) => *token == self.secret.current().token() && self.may_rejoin(),
            None => pool.volumes.is_empty() && !self.consensus.is_member(),
        });
        if !is_same && !is_free && !is_adopted && !is_returning {
            if inviter.is_some() && invitation.volumes_digest.is_some() {
                return InvitationReply::Refused(Refusal(format!(
                    "its volumes differ from this server's, and have these versions: {}. Compare vols/*/info in glusterd's \
                     working directory on both",
                    takeover::versions(&pool)
                )));
            }
            return InvitationReply::Taken;
        }
        if is_adopted && let found @ [_, ..] = &holding::server_findings(&self.local)[..] {
            return InvitationReply::Refused(Refusal(gluster_conf::findings::lines(found)));
        }
        if is_adopted && let problems @ [_, ..] = &takeover::peer_problems(&self.local.settings, &pool)[..] {
            return InvitationReply::Refused(Refusal(problems.join("\n")));
        }
        if is_adopted && let unfit @ [_, ..] = &takeover::unfit_definitions(&self.local, &pool)[..] {
            return InvitationReply::Refused(Refusal(unfit.join("\n")));
        }
        if let Some(address) = from {
            self.client.record_address(invitation.from, address.to_canonical());
        }
        if invitation.accepts_loss
            && !invitation.is_dry_run
            && let Err(refusal) = self.forget_outlines(&pool)
        {
            return InvitationReply::Refused(refusal);
        }
        if let Some(address) = from
            && is_voter
            && !invitation.is_dry_run
        {
            let recovered = self.recover(&invitation.secret, address.to_canonical());
            return recovered
                .map_or_else(InvitationReply::Refused, |()| InvitationReply::Member { id: self.local.id });
        }
        if !invitation.is_dry_run {
            tracing::info!("joining the pool of {}", invitation.from);
            let storage =
                RaftStorage::non_voter(&raft_log_path(&self.local.settings), self.local.id, (*pool).clone());
            *self.invited_at.lock() = is_free.then(Instant::now);
            self.change_pool(invitation.secret.clone(), storage);
        }
        let name = inviter.map(|inviter| inviter.name().to_owned());
        InvitationReply::Joined {
            id: self.local.id,
            caller: name.or(from.map(resolve::host_name)).unwrap_or_default(),
        }
    }

    /// Lets this server's bricks start with earlier definitions than those of `pool`, which it gives up.
    fn forget_outlines(&self, pool: &Pool) -> Result<(), Refusal> {
        for brick in pool.volumes.iter().flat_map(|volume| self.local.bricks(volume)) {
            outline::forget(brick).map_err(|error| Refusal(format!("{brick}: {error}")))?;
        }
        Ok(())
    }

    /// Lists the UUIDs of the trusted pool's members and Raft voters, to be sent to a server that is invited
    /// to join.
    pub fn roster(&self, token: Option<Vec<u8>>) -> Roster {
        let voters = self.consensus.copy_log().map(|copy| copy.voters().iter().map(|peer| peer.id).collect());
        Roster {
            members: self.local.pool().peers.iter().map(|peer| peer.id).collect(),
            voters: voters.unwrap_or_default(),
            token,
        }
    }

    /// Moves this server to another trusted pool, by replacing the pool's shared secret and the Raft log.
    pub fn change_pool(&self, secret: Secret, storage: RaftStorage) {
        self.secret.replace(secret);
        self.consensus.replace_log(storage);
    }

    /// Resets this server to an empty pool of its own after it was detached.
    pub fn leave(&self) {
        tracing::info!("this server was removed from the pool");
        self.change_pool(Secret::new(), self.log_of_own_pool());
    }

    /// Like [`Self::leave`], unless an invitation or the pool's log has replaced the configuration `pool`.
    pub fn leave_unless_changed(&self, pool: &Arc<Pool>) {
        let _guard = self.secret.lock_for_invitation();
        if Arc::ptr_eq(pool, &self.local.pool()) {
            self.leave();
        }
    }

    fn log_of_own_pool(&self) -> RaftStorage {
        RaftStorage::alone(&raft_log_path(&self.local.settings), self.local.id, self.local.pool().op_version)
    }

    /// Returns to a pool of its own if this server has accepted an invitation, and the inviter's log has not followed.
    /// Only a command of its own calls for that: until then, the inviter can still complete the probe.
    ///
    /// # Errors
    /// If the probe may still be running.
    pub fn end_stale_invitation(&self) -> Result<(), Refusal> {
        if self.invited_at.lock().is_none() {
            return Ok(());
        }
        let _guard = self.secret.lock_for_invitation();
        let mut invited_at = self.invited_at.lock();
        let Some(waited) = invited_at.map(|at| at.elapsed()) else { return Ok(()) };
        // The Raft thread answers this only after the messages that it has received.
        let lacks_log = || self.consensus.copy_log().is_none();
        if waited < INVITATION_TIMEOUT && lacks_log() {
            return Refusal::new(format!(
                "Another server has probed this one, and has not sent its pool's configuration yet. Unless it does, this \
                 server accepts commands again in {} s",
                (INVITATION_TIMEOUT - waited).as_secs() + 1
            ));
        }
        if self.secret.replace_if(Secret::new(), lacks_log) {
            tracing::info!("giving up an invitation, because the pool's configuration has not arrived");
            self.consensus.replace_log(self.log_of_own_pool());
        }
        *invited_at = None;
        Ok(())
    }

    /// Rejoins the trusted pool after this server has lost its log. If glusterd's `peers` directory names other servers,
    /// keeps asking those to take this one back.
    pub fn rejoin_if_lost(&self, last: &mut Rejoining) -> Wake {
        let pool = self.local.pool();
        let hosts = self.stored_hosts();
        if hosts.is_empty()
            || self.consensus.is_member() && (pool.peers.len() > 1 || !pool.volumes.is_empty())
        {
            return Wake::Never;
        }
        let mut refusal: Option<Refusal> = None;
        for host in &hosts {
            match self.ask_to_rejoin(host, Initiative::Daemon) {
                Ok(true) => return Wake::Never,
                Ok(false) => {}
                Err(new) => refusal = refusal.or(Some(new)),
            }
        }
        if let Some(why) = &refusal
            && refusal != last.refusal
        {
            tracing::warn!("cannot rejoin its pool yet: {why}");
        }
        let longest = if pool.volumes.is_empty() { RETRY } else { UNADOPTED_RETRY_MAX };
        *last = Rejoining { refusal, delay: (last.delay * 2).clamp(RETRY, longest) };
        Wake::After(last.delay)
    }

    fn stored_hosts(&self) -> Vec<String> {
        let files = takeover::peer_files(&self.local.settings).into_iter().filter_map(|(_, read)| read.ok());
        let peers = files.filter(|(_, state)| *state == gluster_api::PEER_IN_CLUSTER).map(|(peer, _)| peer);
        peers.filter(|peer| peer.id != self.local.id).flat_map(|peer| peer.names).collect()
    }

    /// Whether this server can abandon its current pool, because it is not a voter or has no volumes.
    fn may_rejoin(&self) -> bool {
        !self.consensus.is_member() || self.local.pool().volumes.is_empty()
    }

    /// Asks the server `host` to take this one back. Returns false if that server is unreachable or its pool
    /// is not missing this one.
    pub fn request_rejoin(&self, host: &str, loss: DataLoss) -> Result<bool, Refusal> {
        self.ask_to_rejoin(host, Initiative::Administrator(loss))
    }

    fn ask_to_rejoin(&self, host: &str, initiative: Initiative) -> Result<bool, Refusal> {
        if !self.may_rejoin() {
            return Ok(false);
        }
        let pool = self.local.pool();
        let mut request = RejoinRequest {
            id: self.local.id,
            token: self.secret.current().token(),
            volumes: pool.volumes.iter().map(|volume| (volume.name.clone(), volume.id)).collect(),
            outlines: Vec::new(),
            is_automatic: initiative == Initiative::Daemon,
            accepts_loss: initiative == Initiative::Administrator(DataLoss::Accepted),
        };
        if !request.accepts_loss {
            request.outlines = pool.volumes.iter().map(Outline::of).collect();
        }
        for address in resolve::addresses(host) {
            match peers::send_rejoin_request(self.client.route(address), &request) {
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

    /// Rebuilds this server's lost Raft log from the other servers' copies, and resumes as a Raft voter.
    /// `inviter` is the address of the first server to ask.
    fn recover(&self, secret: &Secret, inviter: IpAddr) -> Result<(), Refusal> {
        let client = Arc::clone(&self.client);
        let own = self.local.id;
        let key = secret.clone();
        let fetch = move |address: IpAddr| peers::fetch_log(client.route(address), own, &key);
        let first =
            fetch(inviter).ok_or_else(|| Refusal(format!("cannot fetch the pool's log from {inviter}")))?;
        let others = first.voters().iter().filter(|peer| peer.id != own).cloned();
        let fetched = parallel::map(others, move |peer| {
            peer.names.iter().flat_map(|name| resolve::addresses(name)).find_map(&fetch)
        });
        let mut copies: Vec<LogCopy> = fetched.into_iter().flatten().collect();
        copies.insert(0, first);
        let path = raft_log_path(&self.local.settings);
        let storage = RaftStorage::recovered(&path, self.local.id, &copies)?;
        // The pool's messages must reach only the recovered log, and a crash must not leave the pool's secret
        // beside a single-server log.
        let stop_voting = || {
            if self.consensus.is_member() {
                self.consensus.replace_log(RaftStorage::non_voter(
                    &path,
                    self.local.id,
                    Pool::clone(&self.local.pool()),
                ));
            }
        };
        self.secret
            .replace_between(secret, stop_voting, || self.consensus.replace_log(storage))
            .map_err(|error| Refusal(format!("cannot save the pool's secret: {error}")))?;
        tracing::info!("this server has rejoined its pool");
        Ok(())
    }
}
