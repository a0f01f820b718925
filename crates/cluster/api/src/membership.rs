//! The administration protocol between command-line tools and a node's cluster daemon.

use serde::{Deserialize, Serialize};

/// A request from a tool to the cluster daemon.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub enum Request {
    /// Asks for the membership and quorum status.
    Status,
    /// The administrator confirms that the node with this id is powered off.
    Fenced(u32),
    Fencing(crate::fencing::Request),
    /// The administrator lowers `expected_votes`, because the absent nodes are off.
    ExpectVotes(u32),
    CancelWaitForAll,
    /// All members are to read corosync.conf and the key again.
    Reload,
    /// The daemon is to execute the installed binary, which reads this version of its state. Success closes the connection.
    Upgrade {
        reads_format: u32,
    },
}

/// The cluster daemon's reply to a [`Request`].
#[derive(Clone, Debug, Deserialize, Serialize)]
pub enum Reply {
    /// Answers [`Request::Status`].
    Status(Status),
    Done,
    /// The request was rejected, with a reason for the user.
    Refused(String),
    Fencing(crate::fencing::Reply),
}

/// The membership and quorum status, as one node sees it.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub struct Status {
    /// The `cluster_name` from the configuration.
    pub cluster: String,
    /// The id of the reporting node.
    pub node: u32,
    /// The current view, as its coordinator's id and its sequence number.
    pub view: (u32, u64),
    /// All configured nodes, sorted by id.
    pub nodes: Vec<NodeStatus>,
    /// The number of votes that the witness has, if one is configured.
    pub witness_votes: Option<u32>,
    /// The witness currently votes for this node.
    pub has_witness: bool,
    /// The total number of votes in the cluster (`expected_votes`).
    pub expected_votes: u32,
    /// The number of votes that make a quorum.
    pub quorum: u32,
    /// The remaining time of this node's write lease in milliseconds, or `None` without a lease. While the
    /// lease lasts, no node outside the view writes.
    #[serde(rename = "permit_ms")]
    pub write_lease_ms: Option<u64>,
    /// The `two_node` option of corosync.conf is set.
    pub two_node: bool,
    /// The `wait_for_all` option is in effect.
    pub waits_for_all: bool,
    /// Corosync would call the partition quorate, but it gets no write lease until the absent nodes are fenced.
    #[serde(default)]
    pub awaits_fencing: bool,
    /// `wait_for_all` still keeps this node from voting.
    #[serde(default)]
    pub is_waiting_for_all: bool,
    /// A running Corosync provides the membership.
    #[serde(default)]
    pub is_on_corosync: bool,
    #[serde(default)]
    pub token_ms: Option<u64>,
    #[serde(default)]
    pub consensus_ms: Option<u64>,
    /// The node that `auto_tie_breaker` favours.
    #[serde(default)]
    pub tie_breaker: Option<u32>,
    #[serde(default)]
    pub last_man_standing: bool,
    /// Changes when the daemon is restarted or upgraded.
    #[serde(default)]
    pub daemon_id: Option<u64>,
    /// Shared storage waits until a node is fenced that no member has seen.
    #[serde(default)]
    pub awaits_startup_fencing: bool,
    /// The settings of `totem` and `quorum` as the daemon has read them, under their dotted names.
    #[serde(default)]
    pub settings: Vec<(String, String)>,
    /// How many times the other nodes have continued without this one since its daemon started.
    #[serde(default)]
    pub evictions: u64,
}

impl Status {
    /// Whether the partition has quorum as Corosync defines it. That alone does not permit writes.
    pub fn is_quorate(&self) -> bool {
        self.write_lease_ms.is_some() || self.awaits_fencing
    }

    /// Finds a node by its id, or else by its name.
    pub fn find(&self, node: &str) -> Option<&NodeStatus> {
        let by_id = self.nodes.iter().find(|own| node.parse() == Ok(own.id));
        by_id.or_else(|| self.nodes.iter().find(|own| own.name.eq_ignore_ascii_case(node)))
    }

    /// The votes of all members, plus those of the witness if it votes for this node.
    pub fn total_votes(&self) -> u32 {
        let members = self.nodes.iter().filter(|node| node.is_member);
        members.map(|node| node.votes).chain(self.witness_votes.filter(|_| self.has_witness)).sum()
    }

    /// The number of votes that a partition needs in order to be quorate: `quorum`, or 1 in a `two_node` cluster
    /// without a witness.
    pub fn needed_votes(&self) -> u32 {
        if self.two_node && self.witness_votes.is_none() { 1 } else { self.quorum }
    }
}

/// The state of one configured node, as the reporting node sees it.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct NodeStatus {
    /// The node's `nodeid` in the cluster configuration.
    pub id: u32,
    /// The node name from the configuration.
    pub name: String,
    /// The address of each link (ring), and whether heartbeats arrive from that address.
    pub links: Vec<(String, bool)>,
    /// The node's `quorum_votes`.
    pub votes: u32,
    /// The node belongs to the current view.
    pub is_member: bool,
    /// The node's heartbeats arrive on at least one link.
    #[serde(rename = "is_heard")]
    pub is_reachable: bool,
    /// When the node last joined, left, was lost and was fenced.
    #[serde(rename = "seen")]
    pub times: NodeTimes,
}

/// The times of a node's latest membership events, in seconds of `CLOCK_BOOTTIME`. 0 means that the event has
/// not occurred since the daemon started.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct NodeTimes {
    /// When the node last joined the cluster, in seconds of `CLOCK_BOOTTIME`. 0 means never.
    pub joined_s: u64,
    /// When the node last dropped out of the cluster, cleanly or not, in seconds of `CLOCK_BOOTTIME`. 0 means
    /// never.
    pub gone_s: u64,
    /// When the node last dropped out of the cluster without announcing it, in seconds of `CLOCK_BOOTTIME`. 0
    /// means never.
    pub lost_s: u64,
    /// When the node was last confirmed to be fenced, in seconds of `CLOCK_BOOTTIME`. 0 means never.
    pub fenced_s: u64,
}
