//! Excludes a member whose heartbeats arrive, but with which no connection is possible, as after a wrong certificate or
//! with a filtered port. The coordinator would otherwise wait for its report forever.
//!
//! Its heartbeats are then ignored, so it is lost like any silent node. That is done only if a quorum remains. Otherwise it is
//! fenced while it is still a member, so that a fence device that fails costs no member its write lease.
//!
//! Nodes that hold a write lease let another one join only after a trial connection. A newcomer makes one too if it would
//! become their coordinator.

mod trials;

use std::collections::{BTreeMap, BTreeSet};

use cluster_format::{Heartbeat, NodeId, QuorumRule, WITNESS};

/// Failures are counted instead of timed, so that a pause of this process does not count.
const FAILURES_UNTIL_REPORT: u32 = 4;
const FAILURES_UNTIL_EXCLUSION: u32 = 12;

#[derive(Default)]
pub(super) struct Exclusions {
    me: NodeId,
    /// For each node that this one needs and cannot connect to: the number of failures in a row, and the last.
    failures: BTreeMap<NodeId, (u32, String)>,
    ignored: BTreeSet<NodeId>,
    /// This node is the sick one. It sends no heartbeats and asks for no vote.
    is_withdrawn: bool,
    /// The latest heartbeat of each node that waits for a trial connection before it may join.
    applicants: BTreeMap<NodeId, Heartbeat>,
    /// The nodes that have passed it in this view.
    cleared: BTreeSet<NodeId>,
    /// The nodes that this one has fenced, and not connected to since. Corosync lets them back in as they are.
    fenced: BTreeSet<NodeId>,
    /// The coordinator, and for how many trials it has not connected to this node, although both accept connections.
    neglected_by: Option<(NodeId, u32)>,
}

impl Exclusions {
    /// A node that the others do not need stays away until it has connected to itself. If it joined first, it would be
    /// lost and fenced after every start.
    pub(super) fn new(me: NodeId, rule: &QuorumRule) -> Self {
        let is_withdrawn =
            rule.is_quorum(rule.votes.keys().copied().filter(|node| *node != me).chain([WITNESS]));
        Self { is_withdrawn, ..Self::of_member(me) }
    }

    pub(super) fn of_member(me: NodeId) -> Self {
        Self { me, ..Self::default() }
    }

    pub(super) fn install_view(&mut self) {
        self.cleared.clear();
        self.neglected_by = None;
    }

    pub(super) fn retain(&mut self, is_configured: impl Fn(NodeId) -> bool) {
        self.ignored.retain(|node| is_configured(*node));
        self.applicants.retain(|node, _| is_configured(*node));
    }

    /// The other member to fence, because it can be neither reached nor excluded. The members take turns, the coordinator
    /// first.
    fn victim(&self, members: &[NodeId]) -> Option<NodeId> {
        let rank = members.iter().position(|node| *node == self.me)? as u32;
        let due = FAILURES_UNTIL_EXCLUSION * (1 + 2 * rank);
        let sick: Vec<_> =
            members.iter().filter_map(|node| Some((*node, self.failures.get(node)?.0))).collect();
        let [(node, count)] = sick[..] else { return None };
        let is_open = node != self.me && !self.contains(node) && !self.fenced.contains(&node);
        (is_open && count.is_multiple_of(due)).then_some(node)
    }

    /// Whether this node has long failed to connect to itself, although it has not withdrawn.
    fn is_sick(&self) -> bool {
        !self.is_withdrawn
            && self.failures.get(&self.me).is_some_and(|(count, _)| *count >= FAILURES_UNTIL_EXCLUSION)
    }

    /// Whether this is a round in which one of two asks its coordinator if that is the sick one.
    fn doubts_coordinator(&self, members: &[NodeId]) -> bool {
        members.len() == 2
            && self.neglected_by.is_some_and(|(_, count)| count.is_multiple_of(FAILURES_UNTIL_EXCLUSION))
    }

    pub(super) fn is_withdrawn(&self) -> bool {
        self.is_withdrawn
    }

    fn contains(&self, node: NodeId) -> bool {
        self.is_withdrawn || self.ignored.contains(&node)
    }

    /// The coordinator, if it has not connected to this node for longer than it takes to exclude one.
    pub(super) fn neglecting_coordinator(&self) -> Option<NodeId> {
        self.neglected_by.filter(|(_, count)| *count >= FAILURES_UNTIL_EXCLUSION).map(|(node, _)| node)
    }

    /// `coordinator` is `None` unless it is neglecting this node in this round.
    fn record_neglect(&mut self, coordinator: Option<NodeId>) {
        let before =
            self.neglected_by.filter(|(node, _)| Some(*node) == coordinator).map_or(0, |(_, count)| count);
        self.neglected_by = coordinator.map(|node| (node, before.saturating_add(1)));
    }

    pub(super) fn reasons(&self) -> impl Iterator<Item = (NodeId, &str)> {
        let lasting = self.failures.iter().filter(|(_, (count, _))| *count >= FAILURES_UNTIL_REPORT);
        lasting.map(|(node, (_, why))| (*node, why.as_str()))
    }

    /// Takes in a round of trial connections.
    fn record(&mut self, failed: BTreeMap<NodeId, String>) {
        let reaches_none =
            !self.ignored.is_empty() && self.ignored.iter().all(|node| failed.contains_key(node));
        self.is_withdrawn &= failed.contains_key(&self.me) || reaches_none;
        self.ignored.retain(|node| failed.contains_key(node));
        let count = |node| self.failures.get(&node).map_or(1, |(count, _)| count.saturating_add(1));
        self.failures = failed.into_iter().map(|(node, why)| (node, (count(node), why))).collect();
    }

    /// Ignores the members that have failed for long, or else withdraws if the others have quorum. Returns whether it has.
    fn decide(&mut self, members: &[NodeId], rule: &QuorumRule, has_witness: bool) -> bool {
        let is_due =
            |node| self.failures.get(node).is_some_and(|(count, _)| *count >= FAILURES_UNTIL_EXCLUSION);
        let has_quorum =
            |nodes: &[NodeId]| rule.is_quorum(nodes.iter().copied().chain(has_witness.then_some(WITNESS)));
        let (sick, rest): (Vec<NodeId>, Vec<NodeId>) =
            members.iter().partition(|node| self.failures.contains_key(node));
        let others: Vec<NodeId> = members.iter().copied().filter(|node| *node != self.me).collect();
        if sick.iter().all(|node| self.contains(*node)) || !sick.iter().all(is_due) {
            return false;
        }
        if sick.contains(&self.me) || !has_quorum(&rest) {
            self.is_withdrawn = (sick.contains(&self.me) || sick == others) && has_quorum(&others);
            if !self.is_withdrawn {
                return false;
            }
        }
        self.ignored.extend(sick.into_iter().filter(|node| *node != self.me));
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(exclusions: &mut Exclusions, failed: &[NodeId]) {
        exclusions.record(failed.iter().map(|node| (*node, String::new())).collect());
    }

    #[test]
    fn nodes_are_excluded_only_if_a_quorum_remains() {
        let rows: [(u32, u32, &[NodeId], &[NodeId]); 8] = [
            (3, 0, &[3], &[3]),
            (3, 0, &[2, 3], &[1, 2, 3]),
            (3, 0, &[1], &[1, 2, 3]),
            (4, 0, &[2, 3], &[]),
            (2, 0, &[2], &[]),
            (2, 0, &[1], &[]),
            (2, 1, &[2], &[2]),
            (2, 1, &[1], &[1, 2]),
        ];
        for (nodes, witness_votes, failed, expected) in rows {
            let config = QuorumRule::of_equals(nodes, witness_votes);
            let members = Vec::from_iter(1..=nodes);
            let mut exclusions = Exclusions::new(1, &config);
            record(&mut exclusions, &[]);
            for round in 1..=FAILURES_UNTIL_EXCLUSION + 1 {
                record(&mut exclusions, failed);
                let is_due = round == FAILURES_UNTIL_EXCLUSION && !expected.is_empty();
                assert_eq!(
                    exclusions.decide(&members, &config, witness_votes > 0),
                    is_due,
                    "{nodes} {failed:?}"
                );
            }
            assert!((1..=nodes).filter(|node| exclusions.contains(*node)).eq(expected.iter().copied()));
            record(&mut exclusions, &[]);
            assert!(!members.iter().any(|node| exclusions.contains(*node)));
        }
    }

    #[test]
    fn one_of_two_fences_the_other_only_if_it_reaches_itself_and_the_coordinator_goes_first() {
        for (me, failed, round) in
            [(1, vec![2], Some(1)), (2, vec![1], Some(3)), (1, vec![1, 2], None), (1, vec![1], None)]
        {
            let mut exclusions = Exclusions::new(me, &QuorumRule::of_equals(2, 0));
            let first = (1..100).find(|_| {
                record(&mut exclusions, &failed);
                exclusions.victim(&[1, 2]) == Some(3 - me)
            });
            assert_eq!(first, round.map(|round| round * FAILURES_UNTIL_EXCLUSION));
        }
    }

    #[test]
    fn a_coordinator_that_does_not_connect_is_reported_and_in_a_pair_doubted() {
        for (members, round) in [(&[1, 2][..], Some(FAILURES_UNTIL_EXCLUSION)), (&[1, 2, 3], None)] {
            let mut exclusions = Exclusions::of_member(2);
            let first = (1..100).find(|_| {
                exclusions.record_neglect(Some(1));
                exclusions.doubts_coordinator(members)
            });
            assert_eq!((first, exclusions.neglecting_coordinator()), (round, Some(1)));
            exclusions.record_neglect(None);
            assert_eq!(exclusions.neglecting_coordinator(), None);
        }
    }

    #[test]
    fn a_node_that_the_others_do_not_need_joins_only_once_it_reaches_itself() {
        for nodes in [1, 2, 3] {
            let mut exclusions = Exclusions::new(1, &QuorumRule::of_equals(nodes, 0));
            record(&mut exclusions, &[1]);
            assert_eq!(exclusions.is_withdrawn(), nodes == 3);
        }
    }
}
