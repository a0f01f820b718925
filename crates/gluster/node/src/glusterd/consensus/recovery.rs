//! Rebuilds the log of a voter that has lost its own.
//!
//! Such a server must not return with an empty log. An entry may have been committed by a bare majority that
//! included it, and it could then help elect a leader that lacks the entry. So it collects logs from enough
//! other voters to intersect every majority, and continues from the most recent one.

use std::collections::BTreeMap;
use std::path::Path;

use gluster_api::Refusal;
use gluster_engine::pool::Peer;
use raft::eraftpb::{Message, MessageType};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::{RaftDriver, RaftStorage, raft_id};

/// A copy of one server's Raft log, sent to a server that has lost its own and is rebuilding it.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct LogCopy {
    /// The sender's Raft id.
    server: u64,
    /// The Raft id of the leader that the sender knows, or 0.
    leader: u64,
    voters: Vec<Peer>,
    /// The sender's Raft log, encoded as in its file on disk.
    log: Vec<u8>,
}

impl LogCopy {
    /// The voting servers, according to this log.
    pub fn voters(&self) -> &[Peer] {
        &self.voters
    }

    /// The log as the server `id` would have it at `path`.
    pub(super) fn decode(&self, path: &Path, id: Uuid) -> std::io::Result<RaftStorage> {
        RaftStorage::decode(path, id, &self.log)
    }
}

impl RaftDriver {
    pub(super) fn copy(&self) -> LogCopy {
        let storage = self.node.store();
        let voters = storage.pool().peers.iter().filter(|peer| storage.voters().contains(&raft_id(peer.id)));
        LogCopy {
            server: storage.raft_id(),
            leader: self.node.raft.leader_id,
            voters: voters.cloned().collect(),
            log: storage.compacted(),
        }
    }

    /// Answers a heartbeat that commits beyond the end of this server's log, which is then an old copy. A leader never
    /// resends entries that were acknowledged, so this asks it for a snapshot.
    ///
    /// A server without a log does not ask, because it has to be [recovered](RaftStorage::recovered).
    pub(super) fn request_lost_entries(&mut self, heartbeat: &Message) {
        if !self.node.store().is_member() || heartbeat.term < self.node.raft.term {
            return;
        }
        tracing::info!(
            "this server's log is an old copy, so it asks the leader for the pool's configuration"
        );
        // The library's own request names the end of this log, and the leader would take that for a delayed message.
        self.node.raft.msgs.push(Message {
            msg_type: MessageType::MsgAppendResponse.into(),
            from: heartbeat.to,
            to: heartbeat.from,
            term: heartbeat.term,
            index: heartbeat.commit,
            reject: true,
            request_snapshot: heartbeat.commit,
            ..Message::default()
        });
    }
}

impl RaftStorage {
    /// Rebuilds the lost Raft log of the server `id` from the other servers' `copies`, so that it can resume
    /// as a voter.
    ///
    /// # Errors
    /// If `copies` are too few to contain every committed entry, or lack the leader's.
    pub fn recovered(path: &Path, id: Uuid, copies: &[LogCopy]) -> Result<Self, Refusal> {
        let own = raft_id(id);
        let mut logs: BTreeMap<u64, Self> = BTreeMap::new();
        for copy in copies.iter().filter(|copy| copy.server != own) {
            let log = copy.decode(path, id);
            logs.insert(
                copy.server,
                log.map_err(|error| Refusal(format!("another server's log cannot be read: {error}")))?,
            );
        }
        let answered: Vec<u64> = logs.keys().copied().collect();
        let term = logs.values().map(|log| log.current_term()).max().unwrap_or_default();
        let latest = logs.into_values().max_by_key(Self::last_position).filter(Self::is_member);
        let mut storage =
            latest.ok_or_else(|| Refusal("the pool's membership is changing: try again".into()))?;
        let voters = storage.voters().len();
        let have = storage.voters().iter().filter(|voter| answered.contains(voter)).count();
        let needed = voters.div_ceil(2);
        if have < needed {
            return Refusal::new(format!(
                "a server that has lost its configuration needs it from {needed} of the pool's {voters} servers, and gets it from \
                 {have}. Start the others. If they have lost theirs too, restore current backups on all servers with --shared. Without \
                 those, run 'glusterd --force-new-pool' on one that is left, and try again"
            ));
        }
        // The leader relies on every entry that this server acknowledged, committed or not.
        if copies.iter().any(|copy| ![0, own].contains(&copy.leader) && !answered.contains(&copy.leader)) {
            return Refusal::new("the pool's leader does not answer: try again");
        }
        // This server may already have voted in the term, so it must not vote again.
        storage.resume_in_term(term);
        Ok(storage)
    }
}
