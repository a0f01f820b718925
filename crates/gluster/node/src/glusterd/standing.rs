//! Finds out what the pool has decided about this server while it was away.
//!
//! The remaining replicas record no changes for a brick that has left their set. If that brick ran again under its former
//! configuration, it would pass for current, and heals would copy its old files over the new ones.

use std::sync::Arc;
use std::time::Duration;

use gluster_api::{Brick, Volume, VolumeState};
use gluster_engine::pool::{Bypass, Pool, Refounding};
use serde::{Deserialize, Serialize};
use threads::Instant;
use threads::mpsc::channel;
use uuid::Uuid;

use super::brick_supervisor::BrickSupervisor;
use super::consensus::Consensus;
use super::local_server::LocalServer;
use super::membership::Membership;
use super::peer_client::PeerClient;
use super::peers::{PeerReply, PeerRequest};
use super::succession::Successor;
use super::workers::Wake;

/// How long silent peers delay the start of this server's bricks.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(4);

const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// A leader keeps this server's configuration current, so only a new pool remains to be found.
const LED_CHECK_INTERVAL: Duration = Duration::from_secs(6);

/// The bricks that one server has in a version of a volume.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub struct Share {
    volume_id: Uuid,
    version: u32,
    paths: Vec<String>,
}

impl Share {
    /// Whether this is a version of `volume` without the server's `brick`.
    pub fn lacks(&self, volume: &Volume, brick: &Brick) -> bool {
        self.volume_id == volume.id && !self.paths.contains(&brick.path)
    }
}

/// What a member's configuration says about another server.
#[derive(Debug, Default, Deserialize, Serialize)]
pub struct Standing {
    /// A majority has confirmed that the pool no longer has the server.
    is_detached: bool,
    shares: Vec<Share>,
    refounding: Option<Refounding>,
    bypasses: Vec<Bypass>,
}

impl Standing {
    pub fn of(server: Uuid, local: &LocalServer, consensus: &Consensus) -> Self {
        let is_absent = || local.pool().peer(server).is_none();
        // This server may have yet to learn that the other has joined.
        let is_detached =
            is_absent() && consensus.has_leader() && consensus.catch_up().is_ok() && is_absent();
        let share = |volume: &Volume| {
            let own = volume.bricks.iter().filter(|brick| brick.server == server);
            Share {
                volume_id: volume.id,
                version: volume.version,
                paths: own.map(|it| it.path.clone()).collect(),
            }
        };
        let pool = local.pool();
        Self {
            is_detached,
            shares: pool.volumes.iter().map(share).collect(),
            refounding: pool.refounding,
            bypasses: pool.bypasses.iter().filter(|bypass| bypass.server == server).cloned().collect(),
        }
    }

    /// Whether a later version of the volume lacks this brick of the server.
    pub fn has_removed(&self, volume: &Volume, brick: &Brick) -> bool {
        self.shares.iter().any(|share| share.version > volume.version && share.lacks(volume, brick))
    }
}

/// Asks the other servers for this one's [`Standing`].
pub struct StandingCheck {
    pub(super) local: Arc<LocalServer>,
    pub(super) consensus: Arc<Consensus>,
    pub(super) client: Arc<PeerClient>,
    pub(super) membership: Arc<Membership>,
    pub(super) bricks: Arc<BrickSupervisor>,
}

/// What [`StandingCheck::watch`] remembers between its rounds.
#[derive(Default)]
pub struct Checks {
    asked_at: Option<Instant>,
    /// No stray brick has run since this server last found its pool's leader.
    has_swept: bool,
}

impl StandingCheck {
    /// Returns the answers once they make a majority with this server. One that tells of a new pool is recorded even
    /// if it comes later.
    fn ask(&self, pool: &Pool) -> Vec<Standing> {
        if !self.consensus.is_member() || pool.protocol() == 0 {
            return Vec::new();
        }
        let own = self.local.id;
        let (sender, answers) = channel();
        for peer in pool.peers.iter().map(|peer| peer.id).filter(|peer| *peer != own) {
            let local = Arc::clone(&self.local);
            let client = Arc::clone(&self.client);
            let bricks = Arc::clone(&self.bricks);
            let sender = sender.clone();
            threads::spawn(move || {
                let reply = client.request(peer, &PeerRequest::Standing { server: own });
                let Ok(PeerReply::Standing(standing)) = reply else { return };
                bricks.bypassed.learn(&standing.bypasses);
                if let Some(refounding) = standing.refounding {
                    let successor = Successor { server: peer, refounding, shares: standing.shares.clone() };
                    local.succession.record(&local.pool(), successor);
                }
                // The asker may have stopped waiting.
                let _ = sender.send(standing);
            });
        }
        drop(sender);
        let until = Instant::now() + ANSWER_TIMEOUT;
        let next = || answers.recv_timeout(until.saturating_duration_since(Instant::now())).ok();
        std::iter::from_fn(next).take(pool.peers.len() / 2).collect()
    }

    /// Must precede the first start of bricks under the stored configuration `pool`.
    pub fn before_starting(&self, pool: &Pool) -> Vec<Standing> {
        let has_replica = |volume: &Volume| {
            volume.state == VolumeState::Started
                && volume.is_redundant()
                && self.local.bricks(volume).next().is_some()
        };
        if pool.volumes.iter().any(has_replica) { self.ask(pool) } else { Vec::new() }
    }

    /// Whether leaving would lose the only record of changes that a new pool was founded without.
    fn has_own_changes(&self) -> bool {
        self.local.successor().is_some_and(|successor| {
            self.consensus.copy_log().is_some_and(|log| log.has_changes_missed_by(&successor.refounding))
        })
    }

    /// Leaves the pool if this server has been detached without being told, and stops the bricks that a new pool has
    /// removed, that were bypassed, or that run without being configured to.
    pub fn watch(&self, checks: &mut Checks) -> Wake {
        let pool = self.local.pool();
        self.local.succession.forget_unless_replaced(&pool);
        let is_led = self.consensus.has_leader() && self.local.successor().is_none();
        if !is_led || checks.asked_at.is_none_or(|at| at.elapsed() >= LED_CHECK_INTERVAL) {
            checks.asked_at = Some(Instant::now());
            let is_detached = self.ask(&pool).iter().any(|standing| standing.is_detached);
            if is_detached && !is_led && !self.has_own_changes() {
                self.membership.leave_unless_changed(&pool);
            }
        }
        // A server that is alone may have lost its pool, and its bricks serve until it has rejoined.
        let is_in_pool = is_led && self.consensus.is_member() && pool.peers.len() > 1 && !pool.is_handed_back;
        checks.has_swept = is_in_pool && (checks.has_swept || self.bricks.stop_strays(&self.consensus));
        self.bricks.stop_removed_by_successor();
        self.bricks.stop_bypassed();
        Wake::After(CHECK_INTERVAL)
    }
}
