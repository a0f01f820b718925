//! A log for a voter that has lost its own.
//!
//! Such a server must not come back empty. A committed entry may be on a bare majority that included it; with an empty log
//! it would elect a server that lacks the entry. So it first collects the logs of enough others to meet every majority, and
//! goes on from the most recent one.

use std::collections::BTreeMap;
use std::path::Path;

use gluster_engine::Refusal;
use gluster_engine::pool::Peer;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::{Kept, Member, number};

/// One server's log, for another server.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct LogCopy {
    /// Whose.
    server: u64,
    /// The server that it follows; 0 for none.
    leader: u64,
    /// The pool's servers that vote.
    voters: Vec<Peer>,
    /// In the form of the file.
    log: Vec<u8>,
}

impl LogCopy {
    /// The pool's servers that vote.
    pub fn voters(&self) -> &[Peer] {
        &self.voters
    }
}

impl Member {
    pub(super) fn copy(&self) -> LogCopy {
        let kept: &Kept = self.node.store();
        let voters = kept.pool.peers.iter().filter(|peer| kept.voters().contains(&number(peer.id)));
        LogCopy {
            server: kept.number,
            leader: self.node.raft.leader_id,
            voters: voters.cloned().collect(),
            log: kept.compacted(),
        }
    }
}

impl Kept {
    /// The log with which the server `id` takes its place again.
    ///
    /// # Errors
    /// If the `copies` are too few to have every committed entry.
    pub fn recovered(path: &Path, id: Uuid, copies: &[LogCopy]) -> Result<Self, Refusal> {
        let own: u64 = number(id);
        let mut logs: BTreeMap<u64, Self> = BTreeMap::new();
        for copy in copies.iter().filter(|copy| copy.server != own) {
            let log = Self::decode(path, id, &copy.log);
            logs.insert(
                copy.server,
                log.map_err(|error| Refusal(format!("another server's log cannot be read: {error}")))?,
            );
        }
        let answered: Vec<u64> = logs.keys().copied().collect();
        let term: u64 = logs.values().map(|log| log.hard.term).max().unwrap_or_default();
        let latest: Option<Self> = logs.into_values().max_by_key(Self::end).filter(Self::is_member);
        let mut kept: Self =
            latest.ok_or_else(|| Refusal("the pool's servers are being changed: try again".into()))?;
        let voters: usize = kept.voters().len();
        let (have, needed) =
            (kept.voters().iter().filter(|voter| answered.contains(voter)).count(), voters.div_ceil(2));
        if have < needed {
            return Refusal::new(format!(
                "a server that has lost its configuration needs it from {needed} of the pool's {voters} servers, and gets it from \
                 {have}. Start the others. If they are lost for good, run 'glusterd --force-new-pool' on one that is left, and try again"
            ));
        }
        // The leader counts on what this server has acknowledged, committed or not.
        if copies.iter().any(|copy| ![0, own].contains(&copy.leader) && !answered.contains(&copy.leader)) {
            return Refusal::new("the server that leads the pool does not answer: try again");
        }
        // It may have voted in this term.
        (kept.hard.term, kept.hard.vote) = (term, own);
        Ok(kept)
    }
}
