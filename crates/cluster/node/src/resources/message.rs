//! The messages between the coordinator and the members.
//!
//! A node of release 0.1.0 drops the connection over a variant that it does not know. The later variants are
//! therefore sent only to a node that has shown that it knows them.

use std::collections::{BTreeMap, BTreeSet};

use cluster_controller::{LockTable, Task};
use cluster_engine::dlm::LockspaceUpdate;
use cluster_format::{NodeId, ViewId};
use cluster_manager_api::{AttributeUpdate, NodeAttributes, Reply, Report, Request, Verb};
use serde::{Deserialize, Serialize};

use crate::dlm::LockspaceReports;
use crate::node::{AbsenceStates, SbdSlots};

/// A view's id: the node and the incarnation of its coordinator, and its number.
pub type WireViewId = (u32, u64, u64);

pub fn wire_view_id(view: ViewId) -> WireViewId {
    (view.coordinator.node, view.coordinator.incarnation, view.number)
}

/// `Execute`, `CleanUp`, `Task`, `SetAttribute` and `Fail` share one sequence of numbers on each connection,
/// counted from 1.
#[derive(Debug, Deserialize, Serialize)]
pub enum CoordinatorMessage {
    /// The first message of a coordinator's connection.
    #[serde(rename = "Lead")]
    Hello(WireViewId),
    #[serde(rename = "Keep")]
    StoreCib(String),
    /// Release 0.1.0's form of a task.
    #[serde(rename = "Do")]
    Execute {
        number: u64,
        command: Command,
    },
    /// Asks for a notification that another instance of a primitive has started or is gone.
    #[serde(rename = "Other")]
    PeerChanged {
        resource: String,
        node: String,
        is_up: bool,
    },
    /// An evicted node has released its resources. Neighbours may still send a moved address's traffic to it.
    #[serde(rename = "Announce")]
    AnnounceAddresses,
    /// Forgets the history of one resource, or of all. It takes the next number.
    CleanUp(Option<String>),
    /// The reply to the request with this id.
    #[serde(rename = "Answer")]
    Reply(u64, Reply),
    /// The member always answers it with a report of its lockspaces.
    Lockspaces(LockspaceUpdate),
    /// Only for members whose reports have `absence_states`.
    Absent(Absent),
    /// The coordinator is later than release 0.1.0. This variant and those below are only for members whose
    /// reports have `attributes`.
    Capable,
    Task {
        number: u64,
        task: Task,
    },
    SetAttribute {
        number: u64,
        update: AttributeUpdate,
    },
    Fail {
        number: u64,
        resource: String,
    },
    /// Only for members whose reports have `shutdown`.
    ShutdownLocks(LockTable),
    /// The first and only message of a connection from another node's fencer.
    Fencer(crate::node::FencerMessage),
}

#[derive(Debug, Deserialize, Serialize)]
pub struct Command {
    pub node: String,
    pub resource: String,
    pub operation: Verb,
}

/// What every member has to know of absent nodes, in case it is the next coordinator.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct Absent {
    /// The best that any member knows.
    #[serde(rename = "fates")]
    pub absence_states: AbsenceStates,
    /// What each member would leave running if it left now.
    pub unmanaged: BTreeMap<NodeId, BTreeSet<String>>,
    /// The unclean nodes that something waits for.
    pub awaited: BTreeSet<NodeId>,
    /// The slots of members and absent nodes. Releases up to 0.3.0 do not send this.
    #[serde(default)]
    pub sbd_slots: SbdSlots,
}

/// A member's part in `shutdown-lock`.
#[derive(Debug, Deserialize, Serialize)]
pub struct ShutdownReport {
    /// It is leaving because it was told to, and not because it has lost quorum.
    pub is_shutting_down: bool,
    pub locks: LockTable,
}

#[derive(Debug, Deserialize, Serialize)]
pub enum MemberMessage {
    Report {
        /// The number of the last message that this report reflects.
        number: u64,
        report: Report,
        /// The node is about to leave, so everything on it is to be moved away or stopped.
        #[serde(rename = "leaves")]
        is_leaving: bool,
        /// The node was lost, and is stopping what the others have taken over.
        #[serde(rename = "is_left_over")]
        is_evicted: bool,
        /// What it knows of absent nodes. Release 0.1.0 sends neither this nor the following fields.
        #[serde(default, rename = "fates")]
        absence_states: Option<AbsenceStates>,
        #[serde(default)]
        attributes: Option<NodeAttributes>,
        /// The numbers of the tasks that have not ended.
        #[serde(default)]
        pending: Option<BTreeSet<u64>>,
        /// Releases up to 0.2.0 do not send this.
        #[serde(default)]
        shutdown: Option<ShutdownReport>,
        /// Its own slot, and those of absent nodes. Releases up to 0.3.0 do not send this.
        #[serde(default)]
        sbd_slots: SbdSlots,
    },
    /// The node's CIB. It is sent first, and again whenever the node has stored another.
    #[serde(rename = "Has")]
    StoredCib {
        cib: String,
        /// The others have gone on without this node since it stored the CIB.
        is_stale: bool,
        /// The node has the CIB only in memory, because its disk has failed. Releases up to 0.2.0 never do.
        #[serde(default)]
        is_unsaved: bool,
    },
    /// A local client's request, with an id for the reply.
    #[serde(rename = "Ask")]
    Request(u64, Request),
    Lockspaces {
        /// The number of the last update that this report reflects.
        number: u64,
        /// It changes when the node's lock manager has lost its state.
        #[serde(rename = "life")]
        incarnation: u64,
        #[serde(rename = "parts")]
        reports: LockspaceReports,
    },
    /// A `SetAttribute` or `Fail` had no effect. This precedes the report that has its number.
    Refused { number: u64, why: String },
}
