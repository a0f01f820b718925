//! The membership heartbeat. Each one carries the sender's complete state, so any of them may be lost.

use std::sync::Arc;

use crate::{Member, Terms, ViewHistory, ViewId};

/// The membership state of one node, with a [`PeerEntry`] for each member that it knows about.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Heartbeat {
    /// The sending node and its incarnation.
    pub from: Member,
    /// The send time on the sender's clock, in nanoseconds.
    pub sent_ns: u64,
    /// The sender's current view.
    pub view: ViewId,
    /// The id of a proposed view that the sender has accepted. A node that accepts a view no longer takes
    /// part in the previous one.
    pub accepted: Option<ViewId>,
    /// The latest views in which, to the sender's knowledge, a member held a write lease.
    pub write_history: ViewHistory,
    /// The sender is shutting down cleanly and has stopped writing.
    pub is_leaving: bool,
    /// The heartbeat's sender may vote for quorum: it has met the condition of Corosync's `wait_for_all`
    /// option, or that option is off.
    pub is_admitted: bool,
    /// Every unexpired quorum vote that the heartbeat's sender has given went to a node in its current
    /// membership view.
    pub is_unbound: bool,
    /// The sender's view needs no quorum, because all nodes outside it are off.
    pub is_sole: bool,
    /// The cost of moving the sender's resources. When the cluster splits evenly, the heavier partition is
    /// preferred.
    pub weight: u32,
    /// What the heartbeat's sender knows about each cluster member, sorted by member.
    pub entries: Vec<PeerEntry>,
    /// The sender's token timeout and quorum rule. Release 0.3.0 omits them until the receiver has set `reads_terms`.
    pub terms: Option<Arc<Terms>>,
    /// Every supported release sets this.
    pub reads_terms: bool,
    /// The sender's daemon is about to be replaced, so a longer silence is no loss.
    pub is_pausing: bool,
}

/// What the sender of a heartbeat knows about one member, which may be the sender itself.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct PeerEntry {
    /// The cluster member that this entry of a heartbeat describes.
    pub member: Member,
    /// The sender receives this member's heartbeats.
    pub is_reachable: bool,
    /// The heartbeat's sender wants this member in the next membership view.
    pub is_proposed: bool,
    /// The member belongs to the sender's installed view.
    pub is_in_view: bool,
    /// The member was fenced or left cleanly, so it no longer writes.
    pub is_gone: bool,
    /// Set if the sender votes for this member. The value is the send time of the member's latest heartbeat,
    /// from which the vote's validity is counted.
    pub granted_ns: Option<u64>,
}

impl Heartbeat {
    /// The cluster members whose entries in this heartbeat satisfy `predicate`.
    pub fn members<'a>(
        &'a self,
        predicate: impl Fn(&PeerEntry) -> bool + 'a,
    ) -> impl Iterator<Item = Member> + 'a {
        self.entries.iter().filter(move |entry| predicate(entry)).map(|entry| entry.member)
    }

    /// Whether the sender's view has held a write lease.
    pub fn has_written(&self) -> bool {
        self.write_history.views().any(|view| view == self.view)
    }

    /// Looks up the entry for `member`. Relies on the entries being sorted.
    pub fn entry(&self, member: Member) -> Option<&PeerEntry> {
        self.entries.binary_search_by_key(&member, |entry| entry.member).ok().map(|at| &self.entries[at])
    }
}
