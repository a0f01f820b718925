//! What tools ask a node's daemon.

use serde::{Deserialize, Serialize};

/// A question or an order.
#[derive(Clone, Copy, Debug, Deserialize, Serialize)]
pub enum Request {
    /// How things are.
    Status,
    /// A node is off for sure: somebody has looked.
    Fenced(u32),
}

/// The answer.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub enum Reply {
    /// How things are.
    Status(Status),
    /// It is done.
    Done,
    /// Why not.
    Refused(String),
}

/// The cluster as one node sees it.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Status {
    /// The cluster's name.
    pub cluster: String,
    /// The node that says this.
    pub node: u32,
    /// The view: who proposed it, and its number.
    pub view: (u32, u64),
    /// All that are configured, ordered by number.
    pub nodes: Vec<NodeStatus>,
    /// The tie-breaker's votes, if there is one.
    pub witness_votes: Option<u32>,
    /// That it has given its vote to this node.
    pub has_witness: bool,
    /// All there are.
    pub expected_votes: u32,
    /// How many are needed.
    pub quorum: u32,
    /// For how long this node may write, in milliseconds, if nothing else is heard; none if it may not. While it may, nobody outside
    /// the view does.
    pub permit_ms: Option<u64>,
    /// `two_node`.
    pub two_node: bool,
    /// `wait_for_all`.
    pub waits_for_all: bool,
}

impl Status {
    /// The votes of the members, and the witness's if it has given them.
    pub fn total_votes(&self) -> u32 {
        let members = self.nodes.iter().filter(|node| node.is_member);
        members.map(|node| node.votes).chain(self.witness_votes.filter(|_| self.has_witness)).sum()
    }

    /// The votes that suffice: one of two nodes may go on alone.
    pub fn needed_votes(&self) -> u32 {
        if self.two_node && self.witness_votes.is_none() { 1 } else { self.quorum }
    }
}

/// A node as another one sees it.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct NodeStatus {
    /// Its number.
    pub id: u32,
    /// Its name.
    pub name: String,
    /// Where its heartbeats go, and whether any arrive from there.
    pub links: Vec<(String, bool)>,
    /// Its votes.
    pub votes: u32,
    /// It is in the view.
    pub is_member: bool,
    /// Its heartbeats arrive.
    pub is_heard: bool,
    /// When it came and went.
    pub seen: Seen,
}

/// What has become of a node, in seconds of `CLOCK_BOOTTIME`; 0: that has not happened since this daemon runs.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct Seen {
    /// It was a member from then on.
    pub joined_s: u64,
    /// It was none any more.
    pub gone_s: u64,
    /// The same, and it did not say so before.
    pub lost_s: u64,
    /// It was off for sure.
    pub fenced_s: u64,
}
