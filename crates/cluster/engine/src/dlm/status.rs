//! What a lock manager says of itself to people.

use cluster_format::NodeId;
use serde::{Deserialize, Serialize};

use super::mode::Mode;
use super::resource::Value;
use super::sharing::Part;

/// What is asked of a node's lock manager.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub enum Request {
    /// It is to run.
    Start,
    /// It is to run no more: refused as long as somebody uses a lockspace.
    Stop,
    /// A lockspace is to be there, also without a program.
    Join(String),
    /// That is not needed any more.
    Leave(String),
    /// How things are.
    Status,
    /// All that is locked in a lockspace.
    Resources(String),
    /// Which bytes of files are locked, as far as this node knows.
    Ranges(String),
    /// What has happened to lockspaces.
    Events,
}

/// The answer.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub enum Reply {
    /// It is done.
    Done,
    /// All lockspaces of this node; none: the lock manager does not run.
    Status(Option<Vec<LockspaceStatus>>),
    /// What is locked.
    Resources(Vec<ResourceStatus>),
    /// Locks of bytes of files.
    Ranges(Vec<RangeStatus>),
    /// The latest, each with its second of `CLOCK_BOOTTIME`.
    Events(Vec<String>),
    /// Why not.
    Refused(String),
}

/// A lockspace.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct LockspaceStatus {
    /// Its name.
    pub name: String,
    /// Its number on the wire.
    pub id: u32,
    /// This node's part in it.
    pub part: Part,
    /// It locks: the last change of members is over.
    pub is_running: bool,
    /// How often its members have changed while this node was one.
    pub changes: u64,
    /// What that was last.
    pub last_change: MembersChange,
    /// How many programs use it here.
    pub programs: usize,
}

/// How many members came and went.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct MembersChange {
    /// That were none before.
    pub joined: usize,
    /// That are none any more.
    pub left: usize,
    /// Of those, that were lost.
    pub failed: usize,
}

/// A name that is locked.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct ResourceStatus {
    /// 1 to 64 bytes.
    pub name: Vec<u8>,
    /// Who decides about it; none: that is being found out.
    pub master: Option<NodeId>,
    /// What was last written there, if its master is here and it holds.
    pub value: Option<Value>,
    /// All of them if the master is here, otherwise those of this node.
    pub locks: Vec<LockStatus>,
}

/// A lock.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct LockStatus {
    /// This node's number for it.
    pub id: u32,
    /// Whose it is.
    pub node: NodeId,
    /// The number that the other node has for it: its owner, or the master; 0: there is none.
    pub remote_id: u32,
    /// What it has.
    pub granted: Option<Mode>,
    /// What it waits for.
    pub requested: Option<Mode>,
}

/// Bytes of a file that somebody has locked.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct RangeStatus {
    /// The file.
    pub file: u64,
    /// The first byte.
    pub start: u64,
    /// The last one.
    pub end: u64,
    /// He has them alone.
    pub is_exclusive: bool,
    /// His node.
    pub node: NodeId,
    /// His process there.
    pub pid: u32,
    /// What the node tells those apart by who have locks there.
    pub owner: u64,
    /// He has not got them yet.
    pub is_waiting: bool,
}
