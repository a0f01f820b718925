//! What Corosync has reported about the cluster's nodes, its quorum and its Totem ring.

use std::collections::BTreeSet;

use cluster_format::NodeId;
use units::Instant;

use super::{ConfigChange, LeaveReason};

/// The state from the latest quorum notification.
#[derive(Debug, Default)]
pub(super) struct Cluster {
    ring: u64,
    quorate_since: Option<Instant>,
    members: BTreeSet<NodeId>,
    last_join: Instant,
}

impl Cluster {
    pub(super) fn update(&mut self, now: Instant, is_quorate: bool, ring: u64, members: Vec<NodeId>) {
        if members.iter().any(|node| !self.members.contains(node)) {
            self.last_join = now;
        }
        self.quorate_since = is_quorate.then(|| self.quorate_since.unwrap_or(now));
        self.ring = ring;
        self.members = members.into_iter().collect();
    }

    pub(super) fn ring(&self) -> u64 {
        self.ring
    }

    /// Since when this node has had quorum without a break, if it has it.
    pub(super) fn quorate_since(&self) -> Option<Instant> {
        self.quorate_since
    }

    pub(super) fn is_quorate(&self) -> bool {
        self.quorate_since.is_some()
    }

    /// When a node last joined the cluster.
    pub(super) fn last_join(&self) -> Instant {
        self.last_join
    }
}

/// The Totem ring that a group's events have reached. Each group and the quorum service have a connection of
/// their own, so their states belong together only while their rings are equal.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Ring {
    number: u64,
    /// A node was lost, and the ring without it has not been announced yet.
    is_outdated: bool,
}

impl Ring {
    pub(super) fn new(number: u64) -> Self {
        Self { number, is_outdated: false }
    }

    pub(super) fn note_change(&mut self, change: &ConfigChange) {
        self.is_outdated |= change.left.iter().any(|(_, reason)| *reason == LeaveReason::NodeDown);
    }

    pub(super) fn number(self) -> u64 {
        self.number
    }

    pub(super) fn is_current(self, cluster: &Cluster) -> bool {
        !self.is_outdated && self.number == cluster.ring
    }
}
