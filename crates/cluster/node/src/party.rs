//! One interface over the two sources of membership: Lockstep's own heartbeats, or a local Corosync.

use cluster_engine::{Action, Event, Membership, Permit, View, WITNESS, corosync};
use cluster_format::{Member, NodeId, ViewId};
use units::Instant;

/// The state machine that decides this node's view and write lease.
pub enum Party {
    /// Lockstep's heartbeat protocol, with vote leases.
    Own(Box<Membership>),
    /// Membership and quorum from a local Corosync.
    Corosync(corosync::Membership),
}

impl Party {
    /// The currently installed view.
    pub fn view(&self) -> &View {
        match self {
            Self::Own(own) => own.view(),
            Self::Corosync(theirs) => theirs.view(),
        }
    }

    /// The view that must be saved before its write lease takes effect. `None` with Corosync, which needs no
    /// saved views.
    pub fn permitted(&self) -> Option<ViewId> {
        match self {
            Self::Own(own) => Some(own.permitted()),
            Self::Corosync(_) => None,
        }
    }

    /// Whether all members have recorded a write lease in the current view. Always true with Corosync.
    pub fn is_agreed(&self) -> bool {
        match self {
            Self::Own(own) => own.is_agreed(),
            Self::Corosync(_) => true,
        }
    }

    /// The view number that tools show as the `Ring ID`.
    pub fn ring(&self) -> u64 {
        match self {
            Self::Own(own) => own.view().id.number,
            Self::Corosync(theirs) => theirs.ring(),
        }
    }

    /// Whether heartbeats arrive from `node`. With Corosync, whether it is a member.
    pub fn hears(&self, node: NodeId) -> bool {
        match self {
            Self::Own(own) => own.hears(node),
            Self::Corosync(theirs) => theirs.view().members.iter().any(|member| member.node == node),
        }
    }

    /// Whether this node holds the witness's vote. Always false with Corosync, which counts its quorum device
    /// itself.
    pub fn has_witness(&self, now: Instant) -> bool {
        match self {
            Self::Own(own) => own.has_vote(now, WITNESS),
            Self::Corosync(_) => false,
        }
    }

    /// Whether `member` has left cleanly or was fenced.
    pub fn is_gone(&self, member: Member) -> bool {
        match self {
            Self::Own(own) => own.is_gone(member),
            Self::Corosync(theirs) => theirs.is_off(member.node),
        }
    }

    /// Whether this node's partition is entitled to fence other nodes.
    pub fn may_fence(&self) -> bool {
        match self {
            Self::Own(own) => own.may_fence(),
            Self::Corosync(theirs) => theirs.is_quorate(),
        }
    }

    /// Whether a lost node must be fenced before any node gets a write lease again.
    pub fn waits_for_fencing(&self) -> bool {
        match self {
            Self::Own(own) => own.is_pair(),
            Self::Corosync(_) => true,
        }
    }

    /// Whether the other nodes may continue without this one, given its current write lease.
    pub fn is_cut_off(&self, now: Instant, permit: &Permit) -> bool {
        match self {
            Self::Own(own) => !own.is_pair() && !is_valid(own.view(), now, permit),
            Self::Corosync(theirs) => !theirs.is_quorate(),
        }
    }

    /// The latest known incarnation of `node`. With Corosync, it is always the unknown incarnation 0.
    pub fn last_life(&self, node: NodeId) -> Option<Member> {
        match self {
            Self::Own(own) => own.last_life(node),
            Self::Corosync(_) => Some(Member { node, life: 0 }),
        }
    }

    /// The tie-breaking weight that this node announces. Always 0 with Corosync.
    pub fn weight(&self) -> u32 {
        match self {
            Self::Own(own) => own.weight(),
            Self::Corosync(_) => 0,
        }
    }

    /// Sets the cost of moving this node's resources, which the witness uses to break ties.
    pub fn weigh(&mut self, weight: u32) {
        if let Self::Own(own) = self {
            own.weigh(weight);
        }
    }

    /// Tells the state machine that `member` was fenced.
    pub fn fenced(&mut self, now: Instant, member: Member, out: &mut Vec<Action>) {
        match self {
            Self::Own(own) => own.handle(now, Event::Fenced(member), out),
            Self::Corosync(theirs) => theirs.handle(now, corosync::News::Fenced(member.node), out),
        }
    }
}

/// Whether a write lease belongs to `view` and has not expired.
pub fn is_valid(view: &View, now: Instant, permit: &Permit) -> bool {
    permit.view == view.id && permit.until > now
}
