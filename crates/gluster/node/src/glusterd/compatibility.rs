//! Keeps from a server of Lockstep's first release the changes and pools that it would misread.
//!
//! A pool for which [`Pool::excludes_first_release`] holds has no such server: a change that makes it so needs
//! every server's confirmation, and so does a server that joins afterwards.

use gluster_api::Refusal;
use gluster_engine::pool::{Change, Peer, Pool};
use uuid::Uuid;

use super::peers::{PeerReply, PeerRequest};
use super::server::Glusterd;

impl Glusterd {
    /// Returns one of `servers` that is down or runs the first release.
    fn find_outdated(&self, servers: impl Iterator<Item = Uuid>) -> Option<Uuid> {
        let mut replies = self.request_all(servers, |_| PeerRequest::KnowsAllKeys).into_iter();
        replies.find(|(_, reply)| !matches!(reply, Ok(PeerReply::Done))).map(|(id, _)| id)
    }

    /// Refuses unless every server is known to run this release. `action` continues to "only while…" in the
    /// message.
    pub(super) fn require_current_release(&self, pool: &Pool, action: &str) -> Result<(), Refusal> {
        if pool.excludes_first_release() {
            return Ok(());
        }
        match self.find_outdated(pool.peers.iter().map(|peer| peer.id)).and_then(|id| pool.peer(id)) {
            None => Ok(()),
            Some(peer) => Refusal::new(format!(
                "{action} only while all servers are up and run this release; {} does not",
                peer.name()
            )),
        }
    }

    /// Tries a change on a copy of `pool`, and checks that every server can apply it.
    pub(super) fn check_readable_by_all(&self, pool: &Pool, change: &Change) -> Result<(), Refusal> {
        let mut after = pool.clone();
        after.apply(change)?;
        pool.check_proposal(change)?;
        match change {
            // The commit explains what a pool that is not adopted yet needs.
            _ if !self.consensus().is_member() => Ok(()),
            Change::RaiseOpVersion(_) => self.require_current_release(pool, "the op-version can be raised"),
            Change::Create(new) if new.geometry.data_bricks().is_some() => {
                self.require_current_release(pool, "the first dispersed volume can be created")
            }
            Change::Create(new) if new.thin_arbiter.is_some() => {
                self.require_current_release(pool, "the first volume with a thin arbiter can be created")
            }
            Change::Quota { .. } => self.require_current_release(pool, "quota can be switched"),
            Change::Set { .. } if after.excludes_first_release() => {
                self.require_current_release(pool, "file-level WORM and mandatory locking can be switched on")
            }
            _ => Ok(()),
        }
    }

    /// Makes a server that has accepted an invitation a member, unless it could not read the pool.
    pub(super) fn admit(&self, peer: Peer) -> Result<(), Refusal> {
        if self.pool().excludes_first_release() && self.find_outdated([peer.id].into_iter()).is_some() {
            return Refusal::new(format!(
                "{} runs a release of Lockstep without dispersed volumes, quota, thin arbiters and op-version 110000, or has stopped \
                 answering: upgrade it first",
                peer.name()
            ));
        }
        self.consensus().propose(Change::AddPeer(peer))
    }
}
