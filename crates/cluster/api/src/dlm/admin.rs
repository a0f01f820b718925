//! The administration protocol of the lock manager, used by `dlm_tool` and the `controld` resource agent.

use cluster_format::NodeId;
use serde::{Deserialize, Serialize};

use super::lock::Lvb;
use super::mode::Mode;

/// An administrative request to a node's lock manager.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub enum Request {
    /// Starts the lock manager.
    Start,
    /// Stops the lock manager. Refused while a lockspace is in use.
    Stop,
    /// Keeps this node in the named lockspace even without a client (`dlm_tool join`).
    Join(String),
    /// Withdraws an earlier `Join` of the named lockspace, so that only clients keep this node in it
    /// (`dlm_tool leave`).
    Leave(String),
    /// Asks for the status of all lockspaces.
    Status,
    /// Asks for the locked resources of the named lockspace.
    Resources(String),
    /// Asks for the POSIX locks that this node knows in the named lockspace.
    #[serde(rename = "Ranges")]
    Plocks(String),
    /// Asks for the log of recent lockspace events.
    Events,
    /// Asks for the cluster's state as the lock manager has it from Corosync.
    Controld,
    /// Confirms that a node which is waited for has been fenced (`dlm_tool fence_ack`).
    FenceAck(NodeId),
}

/// The lock manager's reply to a [`Request`].
#[derive(Clone, Debug, Deserialize, Serialize)]
pub enum Reply {
    Done,
    /// All lockspaces of this node, or `None` if the lock manager is not running.
    Status(Option<Vec<LockspaceStatus>>),
    /// The locked resources of the requested lockspace.
    Resources(Vec<ResourceStatus>),
    /// The POSIX locks of the requested lockspace.
    #[serde(rename = "Ranges")]
    Plocks(Vec<PlockStatus>),
    /// Recent lockspace events, each with its time in seconds of `CLOCK_BOOTTIME`.
    Events(Vec<String>),
    /// `None` unless the lock manager runs and speaks `dlm_controld`'s protocol.
    Controld(Option<ControldStatus>),
    /// The request was rejected, with a reason for the user.
    Refused(String),
}

/// The state of one lockspace on one node, as `dlm_tool ls` shows it.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct LockspaceStatus {
    pub name: String,
    /// The lockspace's global id in DLM packets.
    pub id: u32,
    /// What this node reports about the lockspace to the coordinator.
    #[serde(rename = "part")]
    pub report: LockspaceReport,
    /// Recovery from the last membership change is complete, so locks can be granted.
    pub is_running: bool,
    /// The number of membership changes since this node joined.
    pub changes: u64,
    /// How many nodes joined, left and failed in the latest change of the lockspace's membership.
    pub last_change: MembersChange,
    /// The number of local clients that have joined the lockspace.
    #[serde(rename = "programs")]
    pub clients: usize,
    /// The membership change that the lockspace is stopped for. Only `dlm_controld`'s protocol reports it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pending: Option<PendingChange>,
}

/// A membership change for which a lockspace has not been started yet.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct PendingChange {
    pub members: Vec<NodeId>,
    pub change: MembersChange,
    /// The numbers of the oldest and the latest change since the last start.
    pub sequences: (u32, u32),
    pub wait: Wait,
    /// The number of members that have not agreed to start.
    pub missing_messages: usize,
}

/// What a stopped lockspace waits for, in the order in which it does.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub enum Wait {
    /// Corosync's services have not all reported the same Totem ring.
    Ring,
    Quorum,
    Fencing,
    /// The other members' start messages.
    Messages,
}

/// The cluster as a lock manager that speaks `dlm_controld`'s protocol sees it.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct ControldStatus {
    /// The cluster's name.
    pub cluster: String,
    pub node: NodeId,
    pub is_quorate: bool,
    /// The Totem ring of the latest quorum notification.
    pub cluster_ring: u64,
    /// The Totem ring that the daemon group has reached.
    pub daemon_ring: u64,
    /// The node has not learnt yet whether others are fencing (`fence_in_progress_unknown`).
    pub is_fencing_unknown: bool,
    /// Most members have merged with locks of their own, and only restarts resolve that
    /// (`stateful_merge_wait`).
    pub is_merge_stuck: bool,
    pub nodes: Vec<ControldNode>,
}

/// One node in a [`ControldStatus`]. Times are in seconds of `CLOCK_BOOTTIME`, and 0 stands for never.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct ControldNode {
    pub id: NodeId,
    /// Its daemon is in the daemon group.
    pub is_member: bool,
    /// It has merged with locks of its own, and this node has decided to shut down its Corosync.
    pub is_killed: bool,
    pub added_s: u64,
    pub removed_s: u64,
    pub fencing: FenceStatus,
}

/// A node's latest failure. Wall times are in seconds since 1970.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct FenceStatus {
    /// Startup fencing will fence the node unless it joins.
    pub is_unseen: bool,
    /// Why the node must be fenced, until it is.
    pub needed_for: Option<FenceCause>,
    /// The node that fences it or has done so.
    pub actor: Option<NodeId>,
    pub failed_s: u64,
    pub failed_wall_s: u64,
    pub fenced_s: u64,
    pub fenced_wall_s: u64,
}

/// Why a node must be fenced.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub enum FenceCause {
    /// It has not been seen since the cluster started.
    Startup,
    NodeDown,
    /// Its daemon has exited without leaving.
    ProcessDown,
}

/// One node's report to the coordinator about one of its lockspaces.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct LockspaceReport {
    /// The reporting node wants to be a member of the lockspace, because it has clients or orphan locks in
    /// it.
    pub is_wanted: bool,
    /// The lockspace was started with [`members`](Self::members) and has not been stopped since.
    pub is_started: bool,
    /// The members with which the lockspace was last started, or empty if it was never started.
    pub members: Vec<NodeId>,
    /// The members with which the lockspace last completed recovery, and so last granted locks.
    #[serde(rename = "ran_with")]
    pub last_running_members: Vec<NodeId>,
    /// The slot generation of the lockspace's last completed recovery. Later recoveries have higher values.
    pub generation: u32,
    /// How many times locking in this lockspace has been stopped for a membership change on the reporting
    /// node.
    #[serde(rename = "changes")]
    pub stop_count: u64,
}

/// How many nodes joined, left and failed in one change of a lockspace's membership.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct MembersChange {
    /// The number of nodes that joined the lockspace in this membership change.
    pub joined: usize,
    /// The number of nodes that left the lockspace cleanly in this membership change.
    pub left: usize,
    /// The number of nodes that dropped out of the lockspace in this membership change without leaving it
    /// cleanly.
    pub failed: usize,
}

/// A resource and its locks, as one node knows them.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct ResourceStatus {
    /// The resource name, 1 to 64 bytes.
    pub name: Vec<u8>,
    /// The master node, or `None` while the lookup is in progress.
    pub master: Option<NodeId>,
    /// The lock value block, if this node is the master and the block is valid.
    #[serde(rename = "value")]
    pub lvb: Option<Lvb>,
    /// All locks if this node is the master, otherwise only the local ones.
    pub locks: Vec<LockStatus>,
}

/// One lock on a resource, as `dlm_tool lockdebug` shows it.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct LockStatus {
    /// The lock id on the reporting node.
    pub id: u32,
    /// The node that owns the lock.
    pub node: NodeId,
    /// The lock id on the other node (the owner or the master), or 0 if there is none.
    pub remote_id: u32,
    /// The granted mode, or `None` while a new request waits.
    pub granted: Option<Mode>,
    /// The mode that a pending request or conversion waits for.
    pub requested: Option<Mode>,
}

/// A granted or waiting POSIX lock, as `dlm_tool plocks` shows it.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct PlockStatus {
    /// The number that identifies the file within the lockspace.
    pub file: u64,
    /// The file offset of the first byte that the POSIX lock covers.
    pub start: u64,
    /// The offset of the last byte (inclusive).
    pub end: u64,
    /// `true` for a write lock, `false` for a read lock.
    pub is_exclusive: bool,
    /// The node that runs the process that holds or waits for the POSIX lock.
    pub node: NodeId,
    /// The owner's process id on that node.
    pub pid: u32,
    /// The lock owner token, unique on the owner's node.
    pub owner: u64,
    /// The request is waiting and has not been granted.
    pub is_waiting: bool,
}
