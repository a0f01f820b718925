//! What every node of a cluster has to know alike.

use std::collections::BTreeMap;
use std::time::Duration;

use cluster_format::{Member, NodeId};

/// The witness's number: no node has it.
pub const WITNESS: NodeId = 0;

/// Clocks of two machines that both move drift apart by less than so many thousandths.
const DRIFT_PERMILLE: u32 = 10;

/// The cluster, as all its nodes are told.
#[derive(Clone, Debug)]
pub struct Config {
    /// Each node's votes (`quorum_votes`).
    pub votes: BTreeMap<NodeId, u32>,
    /// The witness's; 0 if there is none.
    pub witness_votes: u32,
    /// At least so many are expected (`expected_votes`), also if there are fewer.
    pub expected_votes: u32,
    /// A node that was not heard for so long is lost (`token`). A vote is given for as long.
    pub token: Duration,
    /// Whoever wants to be in a view without us for so long is not waited for (`consensus`).
    pub consensus: Duration,
    /// Between two beats, if nothing has changed.
    pub beat_interval: Duration,
    /// Nodes that start give no votes before all are there, or one that was in the cluster before (`wait_for_all`).
    pub waits_for_all: bool,
}

impl Config {
    /// Of all nodes and the witness.
    pub fn votes_there_are(&self) -> u32 {
        self.votes.values().sum::<u32>() + self.witness_votes
    }

    /// Never less than there are: two views could have quorum otherwise.
    pub fn expected_votes(&self) -> u32 {
        self.expected_votes.max(self.votes_there_are())
    }

    /// The least number of votes that no two views can have.
    pub fn quorum(&self) -> u32 {
        self.expected_votes() / 2 + 1
    }

    /// How long a promise binds whoever gave it: by any clock longer than `token` is by any other.
    pub fn binding(&self) -> Duration {
        self.token + self.token * (2 * DRIFT_PERMILLE) / 1000
    }

    /// Two nodes without a witness: neither has a majority, so one goes on alone if the other is known to be off.
    pub fn is_pair(&self) -> bool {
        self.votes.len() == 2 && self.witness_votes == 0 && self.expected_votes() == self.votes_there_are()
    }

    pub(crate) fn votes_of(&self, node: NodeId) -> u32 {
        if node == WITNESS { self.witness_votes } else { self.votes.get(&node).copied().unwrap_or_default() }
    }

    pub(crate) fn votes_of_all(&self, members: &[Member]) -> u32 {
        members.iter().map(|member| self.votes_of(member.node)).sum()
    }
}
