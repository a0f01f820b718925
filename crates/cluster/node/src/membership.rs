//! One interface over the two sources of membership: Lockstep's own heartbeats, or a local Corosync.

use std::time::Duration;

use cluster_engine::{Action, Config, Event, Membership, View, WITNESS, WriteLease, corosync};
use cluster_format::{Member, NodeId, QuorumRule, ViewId};
use units::Instant;

/// The state machine that decides this node's view and write lease.
pub enum MembershipBackend {
    /// Lockstep's heartbeat protocol, with vote leases.
    Builtin(Box<Membership>),
    /// Membership and quorum from a local Corosync.
    Corosync(Box<corosync::Membership>),
}

impl MembershipBackend {
    pub fn view(&self) -> &View {
        match self {
            Self::Builtin(builtin) => builtin.view(),
            Self::Corosync(theirs) => theirs.view(),
        }
    }

    /// The id of the membership view that must be saved to disk before its write lease takes effect. `None`
    /// with Corosync, which needs no saved views.
    pub fn last_write_view(&self) -> Option<ViewId> {
        match self {
            Self::Builtin(builtin) => Some(builtin.last_write_view()),
            Self::Corosync(_) => None,
        }
    }

    /// Whether all members have recorded a write lease in the current view. Always true with Corosync.
    pub fn is_agreed(&self) -> bool {
        match self {
            Self::Builtin(builtin) => builtin.is_agreed(),
            Self::Corosync(_) => true,
        }
    }

    /// The view number that tools show as the `Ring ID`.
    pub fn ring(&self) -> u64 {
        match self {
            Self::Builtin(builtin) => builtin.view().id.number,
            Self::Corosync(theirs) => theirs.ring(),
        }
    }

    /// Whether heartbeats arrive from `node`. With Corosync, whether it is a member.
    pub fn is_reachable(&self, node: NodeId) -> bool {
        match self {
            Self::Builtin(builtin) => builtin.is_reachable(node),
            Self::Corosync(theirs) => theirs.view().members.iter().any(|member| member.node == node),
        }
    }

    /// Whether this node holds the witness's vote. Always false with Corosync, which counts its quorum device
    /// itself.
    pub fn has_witness(&self, now: Instant) -> bool {
        match self {
            Self::Builtin(builtin) => builtin.has_vote(now, WITNESS),
            Self::Corosync(_) => false,
        }
    }

    /// The built-in state machine, unless Corosync provides the membership.
    pub fn builtin(&self) -> Option<&Membership> {
        match self {
            Self::Builtin(builtin) => Some(builtin),
            Self::Corosync(_) => None,
        }
    }

    /// Whether `member` has left cleanly or was fenced.
    pub fn is_gone(&self, member: Member) -> bool {
        match self {
            Self::Builtin(builtin) => builtin.is_gone(member),
            Self::Corosync(theirs) => theirs.is_fenced(member.node),
        }
    }

    /// Whether this node's partition is entitled to fence other nodes.
    pub fn may_fence(&self) -> bool {
        match self {
            Self::Builtin(builtin) => builtin.may_fence(),
            Self::Corosync(theirs) => theirs.is_quorate(),
        }
    }

    /// Whether a lost node must be fenced before any node gets a write lease again.
    pub fn waits_for_fencing(&self) -> bool {
        match self {
            Self::Builtin(builtin) => builtin.is_pair(),
            Self::Corosync(_) => true,
        }
    }

    /// Whether this node has lost quorum, so that the other nodes may continue without it. With built-in
    /// membership, this means that `lease` is not valid, except in a two-node cluster without a witness.
    pub fn is_cut_off(&self, now: Instant, lease: &WriteLease) -> bool {
        match self {
            Self::Builtin(builtin) => !builtin.is_pair() && !is_lease_valid(builtin.view(), now, lease),
            Self::Corosync(theirs) => !theirs.is_quorate(),
        }
    }

    /// The latest known incarnation of `node`. With Corosync, it is always the unknown incarnation 0.
    pub fn last_incarnation(&self, node: NodeId) -> Option<Member> {
        match self {
            Self::Builtin(builtin) => builtin.last_incarnation(node),
            Self::Corosync(_) => Some(Member { node, incarnation: 0 }),
        }
    }

    /// The tie-breaking weight that this node announces. Always 0 with Corosync.
    pub fn weight(&self) -> u32 {
        match self {
            Self::Builtin(builtin) => builtin.weight(),
            Self::Corosync(_) => 0,
        }
    }

    /// Sets the cost of moving this node's resources, which the witness uses to break ties.
    pub fn set_weight(&mut self, weight: u32) {
        if let Self::Builtin(builtin) = self {
            builtin.set_weight(weight);
        }
    }

    pub fn reconfigure(&mut self, now: Instant, config: Config, out: &mut Vec<Action>) {
        match self {
            Self::Builtin(builtin) => builtin.handle(now, Event::Reconfigure(config), out),
            Self::Corosync(theirs) => theirs.reconfigure(config),
        }
    }

    /// A node that is silent for this long is lost. While the members differ in it, the longest.
    pub fn token(&self) -> Duration {
        match self {
            Self::Builtin(builtin) => builtin.longest_token(),
            Self::Corosync(theirs) => theirs.config().token,
        }
    }

    /// The time between heartbeats while nothing changes.
    pub fn heartbeat_interval(&self) -> Duration {
        match self {
            Self::Builtin(builtin) => builtin.heartbeat_interval(),
            Self::Corosync(theirs) => theirs.config().heartbeat_interval,
        }
    }

    /// The rule by which this node counts votes now.
    pub fn rule(&self) -> &QuorumRule {
        match self {
            Self::Builtin(builtin) => builtin.rule(),
            Self::Corosync(theirs) => &theirs.config().rule,
        }
    }

    /// This node and its incarnation.
    pub fn me(&self) -> Member {
        match self {
            Self::Builtin(builtin) => builtin.me(),
            Self::Corosync(theirs) => theirs.me(),
        }
    }

    /// Tells the state machine that `member` was fenced.
    pub fn mark_fenced(&mut self, now: Instant, member: Member, out: &mut Vec<Action>) {
        match self {
            Self::Builtin(builtin) => builtin.handle(now, Event::Fenced(member), out),
            Self::Corosync(theirs) => theirs.handle(now, corosync::CorosyncEvent::Fenced(member.node), out),
        }
    }
}

/// Whether a write lease belongs to `view` and has not expired.
pub fn is_lease_valid(view: &View, now: Instant, lease: &WriteLease) -> bool {
    lease.view == view.id && lease.until > now
}
