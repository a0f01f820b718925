//! The messages between the coordinator and the members.

use std::collections::{BTreeMap, BTreeSet};

use cluster_controller::{LockTable, Task};
use cluster_engine::dlm::LockspaceUpdate;
use cluster_format::{NodeId, ViewId};
use cluster_manager_api::{AttributeUpdate, NodeAttributes, Reply, Report, Request};
use serde::{Deserialize, Serialize};

use crate::dlm::LockspaceReports;
use crate::node::{AbsenceStates, SbdSlots};

/// A view's id: the node and the incarnation of its coordinator, and its number.
pub type WireViewId = (u32, u64, u64);

pub fn wire_view_id(view: ViewId) -> WireViewId {
    (view.coordinator.node, view.coordinator.incarnation, view.number)
}

/// `CleanUp`, `Task`, `SetAttribute` and `Fail` share one sequence of numbers on each connection,
/// counted from 1.
#[derive(Debug, Deserialize, Serialize)]
pub enum CoordinatorMessage {
    /// The first message of a coordinator's connection.
    #[serde(rename = "Lead")]
    Hello(WireViewId),
    #[serde(rename = "Keep")]
    StoreCib(String),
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
    Absent(Absent),
    /// A member of release 0.3.0 forwards no request about attributes or failures until it has received this.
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
    ShutdownLocks(LockTable),
    /// The first and only message of a connection from another node's fencer.
    Fencer(crate::node::FencerMessage),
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
    /// The slots of members and absent nodes. Release 0.3.0 does not send this.
    #[serde(default)]
    pub sbd_slots: SbdSlots,
}

/// A member's part in `shutdown-lock`.
#[derive(Debug, Default, Deserialize, Serialize)]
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
        /// What it knows of absent nodes.
        #[serde(rename = "fates")]
        absence_states: AbsenceStates,
        attributes: NodeAttributes,
        /// The numbers of the tasks that have not ended.
        pending: BTreeSet<u64>,
        shutdown: ShutdownReport,
        /// Its own slot, and those of absent nodes. Release 0.3.0 does not send this.
        #[serde(default)]
        sbd_slots: SbdSlots,
    },
    /// The node's CIB. It is sent first, and again whenever the node has stored another.
    #[serde(rename = "Has")]
    StoredCib {
        cib: String,
        /// The others have gone on without this node since it stored the CIB.
        is_stale: bool,
        /// The node has the CIB only in memory, because its disk has failed.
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
