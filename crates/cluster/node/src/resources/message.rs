//! What who decides and members say to each other.

use std::collections::{BTreeMap, BTreeSet};

use cluster_engine::dlm::LockspaceUpdate;
use cluster_format::{NodeId, ViewId};
use cluster_resources::admin::{Reply, Request};
use cluster_resources::{Command, Report};
use serde::{Deserialize, Serialize};

use crate::dlm::LockspaceReports;
use crate::node::AbsenceStates;

/// A view's name: node and life of its representative, and its number.
pub type WireViewId = (u32, u64, u64);

pub fn wire_view_id(view: ViewId) -> WireViewId {
    (view.coordinator.node, view.coordinator.incarnation, view.number)
}

/// From who decides.
#[derive(Debug, Deserialize, Serialize)]
pub enum CoordinatorMessage {
    /// First of all: for which view.
    #[serde(rename = "Lead")]
    Hello(WireViewId),
    /// The configuration from now on.
    #[serde(rename = "Keep")]
    StoreCib(String),
    /// To be done now.
    #[serde(rename = "Do")]
    Execute {
        /// Counted from 1 on each link.
        number: u64,
        command: Command,
    },
    /// Another instance of what runs here, too, has been started on that node, or runs there no more.
    #[serde(rename = "Other")]
    PeerChanged {
        /// The primitive.
        resource: String,
        node: String,
        /// Which of both.
        is_up: bool,
    },
    /// An evicted node has released its resources. Neighbours may still send a moved address's traffic to it.
    #[serde(rename = "Announce")]
    AnnounceAddresses,
    /// Failures are forgotten, and everything, or this one, is looked for anew.
    CleanUp(Option<String>),
    /// Of a question.
    #[serde(rename = "Answer")]
    Reply(u64, Reply),
    /// Of lockspaces; whatever is done, it is answered.
    Lockspaces(LockspaceUpdate),
    /// Only for members whose reports have `absence_states`.
    Absent(Absent),
    /// In place of `Hello`: the caller is another member's fencer.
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
}

/// From a member.
#[derive(Debug, Deserialize, Serialize)]
pub enum ExecutorMessage {
    /// How things are.
    Report {
        /// The last order that this takes into account.
        number: u64,
        /// What is here.
        report: Report,
        /// It is about to leave: nothing may be started here, and everything is to be stopped.
        #[serde(rename = "leaves")]
        is_leaving: bool,
        /// It was lost, and stops what it had run: the others have gone on without it.
        #[serde(rename = "is_left_over")]
        is_evicted: bool,
        /// What it knows of absent nodes; none from an older release.
        #[serde(default, rename = "fates")]
        absence_states: Option<AbsenceStates>,
    },
    /// The configuration that it has; said first, and whenever it has kept another.
    #[serde(rename = "Has")]
    StoredCib {
        /// The whole `<cib>`.
        cib: String,
        /// The others have gone on without this node since.
        is_stale: bool,
    },
    /// A local client's request, forwarded to the coordinator with an id for the reply.
    #[serde(rename = "Ask")]
    Request(u64, Request),
    /// What lockspaces there are here.
    Lockspaces {
        /// The last order that this takes into account.
        number: u64,
        /// This node's lock manager: another number when it has forgotten all that it knew.
        #[serde(rename = "life")]
        incarnation: u64,
        /// What is here.
        #[serde(rename = "parts")]
        reports: LockspaceReports,
    },
}
