//! Membership parameters that must be identical on all nodes.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::{Member, NodeId};

/// The node id reserved for the witness.
pub const WITNESS: NodeId = 0;

/// The assumed bound on the clock drift of a machine, in thousandths.
const DRIFT_PERMILLE: u32 = 10;

/// The votes and timeouts of a cluster. All nodes and the witness must use identical values.
#[derive(Clone, Debug)]
pub struct Config {
    /// Each node's votes (`quorum_votes`).
    pub votes: BTreeMap<NodeId, u32>,
    /// The votes of the witness, or 0 without a witness.
    pub witness_votes: u32,
    /// The configured `expected_votes`. It takes effect only if it exceeds the sum of all votes.
    pub expected_votes: u32,
    /// A node that is silent for this long is lost (`token`). A vote is valid for the same period.
    pub token: Duration,
    /// How long to wait for a peer that proposes a view without this node (`consensus`).
    pub consensus: Duration,
    /// The time between heartbeats while nothing changes.
    pub heartbeat_interval: Duration,
    /// A starting node withholds its vote until it has seen all nodes, or one that was already admitted
    /// (`wait_for_all`).
    pub waits_for_all: bool,
}

impl Config {
    /// The sum of the votes of all nodes and the witness.
    pub fn configured_votes(&self) -> u32 {
        self.votes.values().sum::<u32>() + self.witness_votes
    }

    /// The effective `expected_votes`. It is never below the sum of all votes, or two views could both have
    /// quorum.
    pub fn expected_votes(&self) -> u32 {
        self.expected_votes.max(self.configured_votes())
    }

    /// The smallest number of votes that two disjoint views cannot both have.
    pub fn quorum(&self) -> u32 {
        self.expected_votes() / 2 + 1
    }

    /// How long a voter must honour a vote that it gave: the token timeout plus a margin for clock drift, so
    /// that it outlasts the token timeout on any other clock.
    pub fn vote_lease_duration(&self) -> Duration {
        self.token + self.token * (2 * DRIFT_PERMILLE) / 1000
    }

    /// Whether this is a two-node cluster without a witness. Neither node has quorum alone, so one continues
    /// only after the other was fenced or left cleanly.
    pub fn is_pair(&self) -> bool {
        self.votes.len() == 2 && self.witness_votes == 0 && self.expected_votes() == self.configured_votes()
    }

    /// The votes of a node or the witness, or 0 if it is not configured.
    pub fn votes_of(&self, node: NodeId) -> u32 {
        if node == WITNESS { self.witness_votes } else { self.votes.get(&node).copied().unwrap_or_default() }
    }

    /// The sum of the votes of `members`.
    pub fn votes_of_all(&self, members: &[Member]) -> u32 {
        members.iter().map(|member| self.votes_of(member.node)).sum()
    }
}
