//! Commits changes, and keeps from a server of an earlier release those that it would misread.
//!
//! [`Change::protocol`] says which servers those are.

use std::sync::Arc;

use gluster_api::{Refusal, Volume, outcome};
use gluster_engine::pool::{Change, Peer, Pool};
use threads::Instant;
use uuid::Uuid;

use super::consensus::{Consensus, Premise};
use super::local_server::LocalServer;
use super::pool_protocol::PoolProtocol;
use super::provisional::COMMIT_WITHIN;

/// Commits the changes that commands make to the pool's configuration.
pub struct Proposer {
    local: Arc<LocalServer>,
    consensus: Arc<Consensus>,
    protocol: Arc<PoolProtocol>,
}

impl Proposer {
    pub fn new(local: Arc<LocalServer>, consensus: Arc<Consensus>, protocol: Arc<PoolProtocol>) -> Self {
        Self { local, consensus, protocol }
    }

    /// Refuses unless every server understands the protocol `needed`, and names one that does not.
    pub fn require_protocol(&self, needed: u32) -> Result<(), Refusal> {
        // The commit explains what a pool that is not adopted yet needs.
        if self.consensus.is_member() { self.protocol.require(needed) } else { Ok(()) }
    }

    /// Tries a change on a copy of `pool`, and checks that every server can apply it.
    pub fn check_readable_by_all(&self, pool: &Pool, change: &Change) -> Result<(), Refusal> {
        pool.clone().apply(change)?;
        pool.check_proposal(change)?;
        self.require_protocol(change.protocol())
    }

    /// Makes a server that has accepted an invitation a member, unless it could not read the pool.
    pub fn admit(&self, peer: Peer) -> Result<(), Refusal> {
        let protocol = self.protocol.check_newcomer(&peer)?;
        let name = peer.name().to_owned();
        let premise = move |pool: &Pool| {
            if pool.required_protocol > protocol {
                return Refusal::new(format!("{name} runs an earlier release of Lockstep: upgrade it first"));
            }
            Ok(())
        };
        self.consensus.propose_if(Change::AddPeer(peer), Some(Box::new(premise)))?;
        self.protocol.try_to_raise();
        Ok(())
    }

    /// Commits a change through Raft. The change is first tried on a copy of `pool`, so that an invalid
    /// change is rejected even without quorum.
    pub fn propose(&self, pool: &Pool, change: Change) -> Result<(), Refusal> {
        self.check_readable_by_all(pool, &change)?;
        self.commit(change)
    }

    /// Commits a change to the pool's configuration through Raft. Then waits, up to a timeout, until this
    /// server has updated its files and processes to match and has notified its clients.
    pub fn commit(&self, change: Change) -> Result<(), Refusal> {
        self.commit_if(change, None)
    }

    /// Like [`Self::commit`], for a command that has looked at bricks, or taken provisional steps on them.
    pub fn commit_checked(&self, change: Change, checks: Checks) -> Result<(), Refusal> {
        self.commit_if(change, Some(Box::new(move |pool| checks.still_hold(pool))))
    }

    /// Sets an option that belongs to a change that has been committed.
    pub fn set_afterwards(&self, volume: &str, key: &str, value: &str) -> Result<(), Refusal> {
        let change =
            Change::Set { volume: volume.to_owned(), options: vec![(key.to_owned(), value.to_owned())] };
        self.commit(change).map_err(|failure| {
            outcome::partial(
                format!("only 'gluster volume set {volume} {key} {value}' is left to do"),
                &failure,
            )
        })
    }

    fn commit_if(&self, change: Change, premise: Option<Premise>) -> Result<(), Refusal> {
        self.require_protocol(change.protocol())?;
        self.consensus.propose_if(change, premise)?;
        self.local.configuration.wait_until_reconciled();
        Ok(())
    }

    /// Checks that the pool can be changed from here. A command can then fail early, instead of marking or stopping bricks
    /// for a change that cannot be committed.
    pub fn check_majority(&self, pool: &Pool) -> Result<(), Refusal> {
        pool.require_changeable()?;
        self.consensus.catch_up()
    }
}

/// What the checks and provisional steps of a command rely on until its change is applied. Two commands that each
/// remove one of two replicas are both safe alone, so the second must notice the first.
#[derive(Clone)]
pub struct Checks {
    /// The name, id and version of the volume that was checked.
    volume: Option<(String, Uuid, u32)>,
    deadline: Instant,
}

impl Checks {
    /// Call it before the first provisional step. `volume` is `None` if it does not exist yet.
    pub fn begin(volume: Option<&Volume>) -> Self {
        let volume = volume.map(|volume| (volume.name.clone(), volume.id, volume.version));
        Self { volume, deadline: Instant::now() + COMMIT_WITHIN }
    }

    fn still_hold(&self, pool: &Pool) -> Result<(), Refusal> {
        if Instant::now() > self.deadline {
            return Refusal::new(
                "The bricks' servers have taken too long to answer. Nothing was changed. Check 'gluster pool list', and try again",
            );
        }
        let Some((name, id, version)) = &self.volume else { return Ok(()) };
        let volume = pool.volume(name)?;
        if (volume.id, volume.version) != (*id, *version) {
            return Refusal::new(format!(
                "Another transaction has changed volume {name} meanwhile. This command has changed nothing. Check \
                 'gluster volume info {name}', and try again"
            ));
        }
        Ok(())
    }
}
