//! The membership changes of a lockspace since it last started, and the members' start messages for them.
//!
//! Corosync does not number changes, so a message is matched by its counts and members to the oldest change
//! that its sender has not answered. A sender that skips a change which looks like a later one says so with
//! a nack.

use std::collections::{BTreeMap, BTreeSet};

use cluster_format::NodeId;
use cluster_format::controld::{ChangeCounts, ChangeReport};

use super::{ConfigChange, LeaveReason};

/// The most changes that are kept for matching. Dropping the oldest can at worst start this node early,
/// and it then waits in the DLM's own recovery barrier.
const CHANGES_MAX: usize = 1024;

/// One change of a lockspace's members.
#[derive(Clone, Debug)]
pub(super) struct Change {
    sequence: u32,
    counts: ChangeCounts,
    members: BTreeSet<NodeId>,
    /// The members whose start message has arrived, and whether each has the POSIX locks.
    started: BTreeMap<NodeId, bool>,
    /// This node has sent a start message or a nack for it.
    is_answered: bool,
}

impl Change {
    pub(super) fn sequence(&self) -> u32 {
        self.sequence
    }

    pub(super) fn counts(&self) -> ChangeCounts {
        self.counts
    }

    pub(super) fn members(&self) -> Vec<NodeId> {
        self.members.iter().copied().collect()
    }

    pub(super) fn is_answered(&self) -> bool {
        self.is_answered
    }

    /// The number of members whose start message is missing.
    pub(super) fn missing(&self) -> usize {
        self.members.len() - self.started.len()
    }

    /// The member that sends the POSIX locks to those without them.
    pub(super) fn plock_source(&self) -> Option<NodeId> {
        self.started.iter().find(|(_, has_plocks)| **has_plocks).map(|(node, _)| *node)
    }

    pub(super) fn have_all_plocks(&self) -> bool {
        self.started.values().all(|has_plocks| *has_plocks)
    }

    pub(super) fn is_described_by(&self, report: &ChangeReport) -> bool {
        self.counts == report.counts && self.members == report.members.iter().copied().collect()
    }
}

/// The pending changes of one lockspace. Only the latest can start it.
#[derive(Debug, Default)]
pub(super) struct Changes {
    /// Oldest first.
    pending: Vec<Change>,
    last_sequence: u32,
    /// For each node, the lowest sequence number that its next message can be for.
    earliest: BTreeMap<NodeId, u32>,
    /// The nodes that have joined in any pending change.
    joined: BTreeSet<NodeId>,
}

impl Changes {
    pub(super) fn latest(&self) -> Option<&Change> {
        self.pending.last()
    }

    pub(super) fn oldest(&self) -> Option<&Change> {
        self.pending.first()
    }

    pub(super) fn push(&mut self, change: &ConfigChange) {
        self.last_sequence += 1;
        let counts = ChangeCounts {
            members: change.members.len() as u32,
            joined: change.joined.len() as u32,
            removed: change.left.len() as u32,
            failed: change.left.iter().filter(|(_, reason)| *reason != LeaveReason::Left).count() as u32,
        };
        self.earliest.extend(change.joined.iter().map(|node| (*node, self.last_sequence)));
        self.joined.extend(&change.joined);
        if self.pending.len() == CHANGES_MAX {
            self.pending.remove(0);
        }
        self.pending.push(Change {
            sequence: self.last_sequence,
            counts,
            members: change.members.iter().copied().collect(),
            started: BTreeMap::new(),
            is_answered: false,
        });
    }

    /// Marks the latest change as answered. Returns the skipped changes that need a nack, and then that one.
    pub(super) fn answer(&mut self) -> Vec<Change> {
        let Some(latest) = self.pending.last().cloned() else { return Vec::new() };
        let is_due = |change: &Change| {
            !change.is_answered && (change.counts, &change.members) == (latest.counts, &latest.members)
        };
        let mut answered: Vec<Change> = Vec::new();
        for change in self.pending.iter_mut().filter(|change| is_due(change)) {
            change.is_answered = true;
            answered.push(change.clone());
        }
        answered
    }

    /// Records a start message or a nack. Returns whether it was a start message that counts.
    ///
    /// If this node `has_started`, a node that has joined since must not have: it would bring locks from
    /// another partition.
    pub(super) fn receive(&mut self, from: NodeId, report: &ChangeReport, has_started: bool) -> bool {
        let earliest = self.earliest.get(&from).copied().unwrap_or_default();
        // A nack is always for a change that another has followed.
        let candidates = self.pending.len().saturating_sub(usize::from(report.is_nack));
        let is_meant = |change: &&mut Change| {
            change.sequence >= earliest && change.members.contains(&from) && change.is_described_by(report)
        };
        let Some(change) = self.pending[..candidates].iter_mut().find(is_meant) else { return false };
        self.earliest.insert(from, change.sequence + 1);
        let is_merged = has_started && report.started_count > 0 && self.joined.contains(&from);
        if !report.is_nack && !is_merged {
            change.started.insert(from, report.has_plocks);
        }
        !report.is_nack && !is_merged
    }

    /// If all members have sent their start messages for the latest change, ends all pending changes. Returns
    /// that change and the nodes that joined in any of them.
    pub(super) fn take_complete(&mut self) -> Option<(Change, BTreeSet<NodeId>)> {
        let latest = self.pending.pop_if(|latest| latest.missing() == 0)?;
        self.pending.clear();
        Some((latest, std::mem::take(&mut self.joined)))
    }
}
