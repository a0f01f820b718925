//! Excludes a member whose heartbeats arrive, but with which no connection is possible, as after a wrong certificate or
//! with a filtered port. The coordinator would otherwise wait for its report forever.
//!
//! Its heartbeats are then ignored, so it is lost like any silent node. That is done only if a quorum remains. Otherwise it is
//! fenced while it is still a member, so that a fence device that fails costs no member its write lease.
//!
//! Nodes that hold a write lease let another one join only after a trial connection. A newcomer makes one too if it would
//! become their coordinator.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use cluster_engine::{Event, WriteLease};
use cluster_format::{Heartbeat, NodeId, QuorumRule, WITNESS};

use super::{Node, State};
use crate::clock::now;
use crate::shutdown::Shutdown;

const INTERVAL: Duration = Duration::from_millis(500);

/// Failures are counted instead of timed, so that a pause of this process does not count.
const FAILURES_UNTIL_REPORT: u32 = 4;
const FAILURES_UNTIL_EXCLUSION: u32 = 12;
/// A coordinator that knows the member to be the sick one has fenced it long before.
const NEGLECTS_UNTIL_FENCING: u32 = 6 * FAILURES_UNTIL_EXCLUSION;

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

    /// The member to fence, because it can be neither reached nor excluded. The members take turns, the
    /// coordinator first. It is this node if that reaches all but itself.
    fn victim(&self, members: &[NodeId]) -> Option<NodeId> {
        let rank = members.iter().position(|node| *node == self.me)? as u32;
        let due = FAILURES_UNTIL_EXCLUSION * (1 + 2 * rank);
        let sick: Vec<_> =
            members.iter().filter_map(|node| Some((*node, self.failures.get(node)?.0))).collect();
        let (node, count, due) = match (&sick[..], self.neglected_by) {
            (&[(node, count)], _) => (node, count, due),
            ([], Some((node, count))) if members.len() == 2 => (node, count, NEGLECTS_UNTIL_FENCING),
            _ => return None,
        };
        let is_open = members.len() > 1 && !self.contains(node) && !self.fenced.contains(&node);
        (is_open && count.is_multiple_of(due)).then_some(node)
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

impl Node {
    /// The event for a heartbeat, which may have to be ignored, or to wait for a trial connection.
    pub(super) fn screen(&self, state: &mut State, heartbeat: Heartbeat) -> Event {
        let (from, has_written) = (heartbeat.from, heartbeat.has_written());
        let node = from.node;
        // This node would become the coordinator of a working cluster, and then be fenced if it reaches no member.
        let would_lead = has_written && self.id < node && state.write_lease == WriteLease::default();
        let is_applicant = node != WITNESS
            && state.backend.rule().lists(node)
            && !heartbeat.is_leaving
            && (state.write_lease.until > now() || would_lead)
            && !state.backend.is_reachable(node)
            && !state.member_ids().contains(&node)
            && !state.exclusions.cleared.contains(&node);
        if state.exclusions.contains(node) {
            return Event::Timeout;
        } else if !is_applicant {
            return Event::Heartbeat(heartbeat);
        }
        if state.exclusions.applicants.insert(node, heartbeat).is_none() {
            self.changed.notify_all();
        }
        if would_lead { Event::Overheard { from, has_written } } else { Event::Timeout }
    }

    /// Watches the connections between the coordinator and the members, until the shutdown flag is set.
    /// `stuck_peers` returns the members that the lock manager cannot reach, and why.
    pub fn watch_connections(&self, stuck_peers: impl Fn() -> BTreeMap<NodeId, String>, shutdown: &Shutdown) {
        while !shutdown.is_set() {
            let probed = self.nodes_to_probe();
            let mut failed = stuck_peers();
            for node in &probed {
                let addresses = self.state().links.addresses_of(*node);
                failed.extend(self.channels.probe(&addresses).err().map(|why| (*node, why)));
            }
            self.clear_applicants(|node| probed.contains(&node) && !failed.contains_key(&node));
            let mut state = self.state();
            let (members, rule) = (state.member_ids(), state.backend.rule().clone());
            let (has_witness, is_builtin) = (
                state.backend.has_witness(now()) || state.has_idle_quorum_disk(),
                state.backend.builtin().is_some(),
            );
            state.exclusions.fenced.retain(|node| !members.contains(node) || failed.contains_key(node));
            let coordinator = state.backend.view().id.coordinator.node;
            let is_neglecting = coordinator != self.id && probed.contains(&coordinator) && failed.is_empty();
            state.exclusions.record_neglect(is_neglecting.then_some(coordinator));
            state.exclusions.record(failed);
            // Corosync would keep the node a member.
            if is_builtin && state.exclusions.decide(&members, &rule, has_witness) {
                tracing::error!(
                    "ignoring a node's heartbeats until a TCP connection is possible again; see `lockstep status`"
                );
            }
            let may_fence = state.options.is_fencing_enabled
                && !state.options.is_in_maintenance
                && state.write_lease.until > now();
            let victim = state.exclusions.victim(&members).filter(|_| may_fence);
            drop(state);
            victim.into_iter().for_each(|node| self.fence_unconnected(node));
            let all_tried =
                |state: &mut State| state.exclusions.applicants.keys().all(|node| probed.contains(node));
            drop(self.wait_while(INTERVAL, all_tried));
        }
    }

    fn clear_applicants(&self, has_passed: impl Fn(NodeId) -> bool) {
        let mut state = self.state();
        let State { exclusions: Exclusions { applicants, cleared, .. }, links, backend, .. } = &mut *state;
        let passed: Vec<_> = applicants.extract_if(.., |node, _| has_passed(*node)).collect();
        applicants.retain(|node, _| links.is_heard(*node, backend.token()));
        cleared.extend(passed.iter().map(|(node, _)| *node));
        passed
            .into_iter()
            .for_each(|(_, heartbeat)| self.handle_locked(&mut state, Event::Heartbeat(heartbeat)));
    }

    fn fence_unconnected(&self, node: NodeId) {
        let Some((_, name)) = self.names().find(|(id, name)| *id == node && self.can_fence(name)) else {
            return;
        };
        tracing::error!(
            node = name,
            "fencing a member to which no TCP connection is possible; see `lockstep status`"
        );
        let action = self.state().options.fence_action;
        // A failure is in the fencing history, and the next attempt follows after as many trials.
        if self.fence_member(&name, action, Duration::ZERO).is_ok() {
            self.state().exclusions.fenced.insert(node);
        }
    }

    pub fn is_withdrawn(&self) -> bool {
        self.state().exclusions.is_withdrawn()
    }

    /// The nodes that run but are no members, and those to which this one lacks a connection that resource management needs.
    fn nodes_to_probe(&self) -> BTreeSet<NodeId> {
        let state = self.state();
        let (view, mut nodes) = (state.backend.view().clone(), state.exclusions.ignored.clone());
        nodes.extend(state.exclusions.is_withdrawn.then_some(self.id));
        nodes.extend(state.exclusions.applicants.keys());
        let is_outside =
            |node: &NodeId| state.backend.is_reachable(*node) && !state.member_ids().contains(node);
        nodes.extend(state.backend.rule().votes.keys().copied().filter(is_outside));
        let coordinator: NodeId = view.id.coordinator.node;
        let needed =
            view.members.iter().map(|it| it.node).filter(|node| [self.id, *node].contains(&coordinator));
        nodes.extend(needed.filter(|node| !self.channels.is_linked(&state.links.addresses_of(*node))));
        if !nodes.is_empty() {
            nodes.insert(self.id);
        }
        nodes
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
            let (config, members) = (QuorumRule::of_equals(nodes, witness_votes), Vec::from_iter(1..=nodes));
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
    fn one_of_two_is_fenced_only_if_the_other_is_reached_and_the_coordinator_goes_first() {
        for (me, failed, round) in
            [(1, vec![2], Some(1)), (2, vec![1], Some(3)), (1, vec![1, 2], None), (1, vec![1], Some(1))]
        {
            let mut exclusions = Exclusions::new(me, &QuorumRule::of_equals(2, 0));
            let first = (1..100).find(|_| {
                record(&mut exclusions, &failed);
                exclusions.victim(&[1, 2]).is_some_and(|victim| failed == [victim])
            });
            assert_eq!(first, round.map(|round| round * FAILURES_UNTIL_EXCLUSION));
        }
    }

    #[test]
    fn one_of_two_fences_a_coordinator_that_never_connects_to_it() {
        for (members, round) in [(&[1, 2][..], Some(NEGLECTS_UNTIL_FENCING)), (&[1, 2, 3], None)] {
            let mut exclusions = Exclusions::of_member(2);
            let first = (1..200).find(|_| {
                exclusions.record_neglect(Some(1));
                exclusions.victim(members) == Some(1)
            });
            assert_eq!((first, exclusions.neglecting_coordinator()), (round, Some(1)));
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
