//! Begins a new log after a majority of the servers was lost for good (`--force-new-pool`).
//!
//! The server that does this may have missed changes. It takes them from the survivors that answer, and a later probe
//! does not overwrite those of the others.

use gluster_engine::pool::{Peer, Pool, Refounding};
use raft::eraftpb::Message;
use uuid::Uuid;

use super::storage::Position;
use super::{LogCopy, Proposal, RaftDriver, RaftStorage, raft_id};
use crate::glusterd::takeover::volumes_digest;

/// The other servers keep the secret and the former log. Their terms must stay below the new log's, or one of them could
/// be elected, and replace it.
const TERM_GAP: u64 = 1 << 20;

impl RaftStorage {
    /// The configuration with the entries that are not known to be committed, because a lost majority may have done that.
    pub fn latest_pool(&self) -> Pool {
        let mut pool = Pool::clone(self.pool());
        for proposal in self.unapplied_entries().filter_map(Proposal::decode) {
            let _ = pool.apply(&proposal.change);
        }
        pool
    }

    /// The other servers, whose copies [`Self::into_new_pool`] should be given.
    pub fn other_servers(&self) -> Vec<Peer> {
        self.latest_pool().peers.into_iter().filter(|peer| raft_id(peer.id) != self.raft_id()).collect()
    }

    /// Creates a log with the server `id` as its only voter, from the most recent of this log and the `copies` in which
    /// that server votes. It is later than all of them, and than a known `successor`. Other servers rejoin through
    /// `peer probe`.
    pub fn into_new_pool(self, id: Uuid, copies: &[LogCopy], successor: Option<&Refounding>) -> Self {
        let path = self.path().to_owned();
        let others = copies.iter().filter_map(|copy| copy.decode(&path, id).ok());
        let logs: Vec<Self> = others.chain([self]).collect();
        let terms = logs.iter().map(Self::current_term).chain(successor.map(|it| it.term));
        let term = terms.max().unwrap_or_default().saturating_add(TERM_GAP);
        let voted_in = logs.iter().filter(|log| log.is_member());
        let latest = voted_in.max_by_key(|log| log.last_position()).expect("this log is among them");
        let mut pool = latest.latest_pool();
        let Position { term: last_term, index: last_index } = latest.last_position();
        let volumes_digest = volumes_digest(&pool);
        pool.refounding = Some(Refounding { term, founder: id, last_term, last_index, volumes_digest });
        pool.unreturned = pool.peers.iter().map(|peer| peer.id).filter(|peer| *peer != id).collect();
        Self::founded_in_term(&path, id, pool, term)
    }
}

impl RaftDriver {
    /// Such a message gets no reply, which would tell the former log's servers the new term.
    pub(super) fn is_from_former_log(&self, message: &Message) -> bool {
        // A proposal that a follower forwards has no term.
        let refounding = self.node.store().pool().refounding;
        refounding.is_some_and(|refounding| (1..refounding.term).contains(&message.term))
    }
}

impl LogCopy {
    /// Whether this log of a server that has yet to rejoin has changes of volumes that a new pool was founded without.
    pub fn has_changes_missed_by(&self, refounding: &Refounding) -> bool {
        let taken = Position { term: refounding.last_term, index: refounding.last_index };
        self.decode(std::path::Path::new(""), Uuid::nil()).is_ok_and(|log| {
            log.pool().refounding.as_ref() != Some(refounding)
                && log.last_position() > taken
                && volumes_digest(&log.latest_pool()) != refounding.volumes_digest
        })
    }
}
