//! Finds out what the pool has decided about this server while it was away.
//!
//! The remaining replicas record no changes for a brick that has left their set. If that brick ran again under its former
//! configuration, it would pass for current, and heals would copy its old files over the new ones.

use std::sync::Arc;
use std::time::Duration;

use gluster_api::{Brick, Volume, VolumeState};
use gluster_engine::pool::Pool;
use serde::{Deserialize, Serialize};
use threads::Instant;
use threads::mpsc::channel;
use uuid::Uuid;

use super::consensus::Consensus;
use super::local_server::LocalServer;
use super::membership::Membership;
use super::peer_client::PeerClient;
use super::peers::{PeerReply, PeerRequest};

/// How long silent peers delay the start of this server's bricks.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(4);

const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// The bricks that one server has in a version of a volume.
#[derive(Debug, Deserialize, Serialize)]
struct Share {
    volume_id: Uuid,
    version: u32,
    paths: Vec<String>,
}

/// What a member's configuration says about another server.
#[derive(Debug, Default, Deserialize, Serialize)]
pub struct Standing {
    /// A majority has confirmed that the pool no longer has the server.
    is_detached: bool,
    shares: Vec<Share>,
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
        Self { is_detached, shares: local.pool().volumes.iter().map(share).collect() }
    }

    /// Whether a later version of the volume lacks this brick of the server.
    pub fn has_removed(&self, volume: &Volume, brick: &Brick) -> bool {
        self.shares.iter().any(|share| {
            share.volume_id == volume.id
                && share.version > volume.version
                && !share.paths.contains(&brick.path)
        })
    }
}

/// Asks the other servers for this one's [`Standing`].
pub struct StandingCheck {
    pub(super) local: Arc<LocalServer>,
    pub(super) consensus: Arc<Consensus>,
    pub(super) client: Arc<PeerClient>,
    pub(super) membership: Arc<Membership>,
}

impl StandingCheck {
    /// Returns the answers once they make a majority with this server. A server that hears a leader asks no peer,
    /// because the leader keeps its configuration current.
    fn ask(&self, pool: &Pool) -> Vec<Standing> {
        if !self.consensus.is_member() || self.consensus.has_leader() || pool.protocol() == 0 {
            return Vec::new();
        }
        let (own, (sender, answers)) = (self.local.id, channel());
        for peer in pool.peers.iter().map(|peer| peer.id).filter(|peer| *peer != own) {
            let (client, sender) = (Arc::clone(&self.client), sender.clone());
            threads::spawn(move || {
                if let Ok(PeerReply::Standing(standing)) =
                    client.request(peer, &PeerRequest::Standing { server: own })
                {
                    // The asker may have stopped waiting.
                    let _ = sender.send(standing);
                }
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

    /// Leaves the pool if this server has been detached without being told. Never returns.
    pub fn watch(&self) {
        loop {
            let pool = self.local.pool();
            if self.ask(&pool).iter().any(|standing| standing.is_detached) {
                self.membership.leave_unless_changed(&pool);
            }
            threads::sleep(CHECK_INTERVAL);
        }
    }
}
