//! Who says who is in the cluster: our own heartbeats, or a Corosync that runs here.

use cluster_engine::{Action, Event, Membership, Permit, View, WITNESS, corosync};
use cluster_format::{Member, NodeId, ViewId};
use units::Instant;

/// One of both.
pub enum Party {
    /// Ours.
    Own(Box<Membership>),
    /// Corosync's.
    Corosync(corosync::Membership),
}

impl Party {
    /// The view that this node is in.
    pub fn view(&self) -> &View {
        match self {
            Self::Own(own) => own.view(),
            Self::Corosync(theirs) => theirs.view(),
        }
    }

    /// The view that has to be remembered before its permit counts; none where Corosync counts votes.
    pub fn permitted(&self) -> Option<ViewId> {
        match self {
            Self::Own(own) => Some(own.permitted()),
            Self::Corosync(_) => None,
        }
    }

    /// Whether all members know that somebody may write in their view.
    pub fn is_agreed(&self) -> bool {
        match self {
            Self::Own(own) => own.is_agreed(),
            Self::Corosync(_) => true,
        }
    }

    /// The view's number for people (`Ring ID`).
    pub fn ring(&self) -> u64 {
        match self {
            Self::Own(own) => own.view().id.number,
            Self::Corosync(theirs) => theirs.ring(),
        }
    }

    /// Whether a node is heard.
    pub fn hears(&self, node: NodeId) -> bool {
        match self {
            Self::Own(own) => own.hears(node),
            Self::Corosync(theirs) => theirs.view().members.iter().any(|member| member.node == node),
        }
    }

    /// Whether the witness has given this node its vote. Corosync counts those of its own device by itself.
    pub fn has_witness(&self, now: Instant) -> bool {
        match self {
            Self::Own(own) => own.has_vote(now, WITNESS),
            Self::Corosync(_) => false,
        }
    }

    /// Whether a member has left in order, or is known to be off.
    pub fn is_gone(&self, member: Member) -> bool {
        match self {
            Self::Own(own) => own.is_gone(member),
            Self::Corosync(theirs) => theirs.is_off(member.node),
        }
    }

    /// Whether this node has a say in who is turned off.
    pub fn may_fence(&self) -> bool {
        match self {
            Self::Own(own) => own.may_fence(),
            Self::Corosync(theirs) => theirs.is_quorate(),
        }
    }

    /// Whether nobody writes after a loss before somebody has been turned off.
    pub fn waits_for_fencing(&self) -> bool {
        match self {
            Self::Own(own) => own.is_pair(),
            Self::Corosync(_) => true,
        }
    }

    /// Whether the others may go on without this node, which holds this permit.
    pub fn is_cut_off(&self, now: Instant, permit: &Permit) -> bool {
        match self {
            Self::Own(own) => !own.is_pair() && !is_valid(own.view(), now, permit),
            Self::Corosync(theirs) => !theirs.is_quorate(),
        }
    }

    /// A node in its last known life.
    pub fn last_life(&self, node: NodeId) -> Option<Member> {
        match self {
            Self::Own(own) => own.last_life(node),
            Self::Corosync(_) => Some(Member { node, life: 0 }),
        }
    }

    /// So much was said last.
    pub fn weight(&self) -> u32 {
        match self {
            Self::Own(own) => own.weight(),
            Self::Corosync(_) => 0,
        }
    }

    /// How much would have to move if this node were on the losing side.
    pub fn weigh(&mut self, weight: u32) {
        if let Self::Own(own) = self {
            own.weigh(weight);
        }
    }

    /// A member is off for sure.
    pub fn fenced(&mut self, now: Instant, member: Member, out: &mut Vec<Action>) {
        match self {
            Self::Own(own) => own.handle(now, Event::Fenced(member), out),
            Self::Corosync(theirs) => theirs.handle(now, corosync::News::Fenced(member.node), out),
        }
    }
}

/// Whether a permit is of this view, and has not ended.
pub fn is_valid(view: &View, now: Instant, permit: &Permit) -> bool {
    permit.view == view.id && permit.until > now
}
