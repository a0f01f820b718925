//! The settings, inputs and results of [`Controld`](super::Controld).

use std::time::Duration;

use cluster_format::NodeId;
use cluster_format::controld::LeaveReason;
use cluster_format::controld::Message;
use units::Instant;

/// The settings of dlm.conf and corosync.conf that decide when to fence and when to start a lockspace.
#[derive(Clone, Debug)]
pub struct Options {
    pub me: NodeId,
    /// All nodes of corosync.conf.
    pub nodes: Vec<NodeId>,
    /// Corosync's `two_node` is in effect, so both sides of a split keep quorum.
    pub is_two_node: bool,
    pub enable_fencing: bool,
    pub enable_startup_fencing: bool,
    pub enable_concurrent_fencing: bool,
    pub repeat_failed_fencing: bool,
    pub enable_quorum_fencing: bool,
    pub enable_quorum_lockspace: bool,
    pub post_join_delay: Duration,
}

/// The current time on both clocks.
#[derive(Clone, Copy, Debug, Default)]
pub struct Time {
    pub monotonic: Instant,
    /// Seconds since 1970. Fence agents and other nodes get this time, and no decision depends on it.
    pub wall_s: u64,
}

/// One of the Corosync process groups of `dlm_controld`.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Group {
    Daemon,
    /// The group of the lockspace with this name.
    Lockspace(String),
}

/// A change of a group's members.
#[derive(Clone, Debug, Default)]
pub struct ConfigChange {
    pub members: Vec<NodeId>,
    pub left: Vec<(NodeId, LeaveReason)>,
    pub joined: Vec<NodeId>,
}

/// An input from Corosync or from a fence agent.
#[derive(Clone, Debug)]
pub enum Event {
    /// The nodes of the cluster and their quorum, in the Totem ring with this sequence number.
    Quorum {
        is_quorate: bool,
        ring: u64,
        members: Vec<NodeId>,
    },
    /// The group's later events belong to the Totem ring with this sequence number.
    Ring(Group, u64),
    ConfigChange(Group, ConfigChange),
    Message {
        group: Group,
        from: NodeId,
        bytes: Vec<u8>,
    },
    /// The outcome of [`Action::Fence`]: 0 if the node is fenced.
    FenceAgentExited {
        node: NodeId,
        status: i32,
    },
}

/// Something for the caller to do. The actions for one group must be performed in order.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Action {
    /// Joins the group of the named lockspace.
    Join(String),
    /// Leaves the group of the named lockspace. A last `ConfigChange`, without this node, confirms it.
    Leave(String),
    /// Frees the connection to a group that this node has left.
    Close(String),
    Multicast(Group, Message),
    /// Runs the fence agents for a node that failed at this time, in seconds since 1970.
    Fence {
        node: NodeId,
        failed_at_s: u64,
    },
    /// Ends the fence agent for this node without a result.
    CancelFence(NodeId),
    /// Shuts down Corosync on a node whose locks are no longer valid (`corosync_cfg_kill_node`).
    Kill(NodeId),
    /// Closes the DLM connections to a node.
    Disconnect(NodeId),
    Notice(Notice),
}

/// Something for the log.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Notice {
    /// A step in the ordinary course of events.
    Progress(String),
    /// A mount of this lockspace has ended with a dirty journal, so this node has itself fenced.
    DirtyJournal(String),
    InvalidMessage {
        from: NodeId,
        why: String,
    },
    /// The lockspace's clients were refused.
    Refused {
        lockspace: String,
        why: String,
    },
    /// A node has come back from a partition with its old locks.
    StatefulMerge(NodeId),
    /// The attempt of `actor` to fence `node` has failed.
    FencingFailed {
        node: NodeId,
        actor: NodeId,
        status: i32,
    },
    /// No member that saw the node fail is left to fence it.
    NoFenceActor(NodeId),
    /// A member of a lockspace in use turns out to run with `plock_ownership=1`.
    PlockOwnership {
        lockspace: String,
        node: NodeId,
    },
    /// A lockspace in use cannot recover while an incompatible node is a member.
    IncompatibleMember {
        lockspace: String,
        why: String,
    },
}
