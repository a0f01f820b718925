//! What who decides and members say to each other.

use std::collections::{BTreeMap, BTreeSet};

use cluster_engine::dlm::Told;
use cluster_format::{NodeId, ViewId};
use cluster_resources::admin::{Reply, Request};
use cluster_resources::{Command, Report};
use serde::{Deserialize, Serialize};

use crate::locks::Parts;
use crate::node::Fates;

/// A view's name: node and life of its representative, and its number.
pub type View = (u32, u64, u64);

pub fn named(view: ViewId) -> View {
    (view.representative.node, view.representative.life, view.number)
}

/// From who decides.
#[derive(Debug, Deserialize, Serialize)]
pub enum Order {
    /// First of all: for which view.
    Lead(View),
    /// The configuration from now on.
    Keep(String),
    /// To be done now.
    Do {
        /// Counted from 1 on each link.
        number: u64,
        /// What.
        command: Command,
    },
    /// Another instance of what runs here, too, has been started on that node, or runs there no more.
    Other {
        /// The primitive.
        resource: String,
        /// Where.
        node: String,
        /// Which of both.
        is_up: bool,
    },
    /// An evicted node has released its resources. Neighbours may still send a moved address's traffic to it.
    Announce,
    /// Failures are forgotten, and everything, or this one, is looked for anew.
    CleanUp(Option<String>),
    /// Of a question.
    Answer(u64, Reply),
    /// Of lockspaces; whatever is done, it is answered.
    Lockspaces(Told),
    /// Only for members whose reports have `fates`.
    Absent(Absent),
}

/// What every member has to know of absent nodes, in case it is the next coordinator.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct Absent {
    /// The best that any member knows.
    pub fates: Fates,
    /// What each member would leave running if it left now.
    pub unmanaged: BTreeMap<NodeId, BTreeSet<String>>,
    /// The unclean nodes that something waits for.
    pub awaited: BTreeSet<NodeId>,
}

/// From a member.
#[derive(Debug, Deserialize, Serialize)]
pub enum Word {
    /// How things are.
    Report {
        /// The last order that this takes into account.
        number: u64,
        /// What is here.
        report: Report,
        /// It is about to leave: nothing may be started here, and everything is to be stopped.
        leaves: bool,
        /// It was lost, and stops what it had run: the others have gone on without it.
        is_left_over: bool,
        /// What it knows of absent nodes; none from an older release.
        #[serde(default)]
        fates: Option<Fates>,
    },
    /// The configuration that it has; said first, and whenever it has kept another.
    Has {
        /// The whole `<cib>`.
        cib: String,
        /// The others have gone on without this node since.
        is_stale: bool,
    },
    /// A local client's request, forwarded to the coordinator with an id for the reply.
    Ask(u64, Request),
    /// What lockspaces there are here.
    Lockspaces {
        /// The last order that this takes into account.
        number: u64,
        /// This node's lock manager: another number when it has forgotten all that it knew.
        life: u64,
        /// What is here.
        parts: Parts,
    },
}
