//! Excludes a member whose heartbeats arrive, but with which no connection is possible, as after a wrong certificate or
//! with a filtered port. The coordinator would otherwise wait for its report forever.
//!
//! Its heartbeats are then ignored, so it is lost like any silent node. That is done only if a quorum remains.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use cluster_format::{Config, NodeId};

use super::Node;
use crate::channel::Channels;
use crate::clock::now;

const INTERVAL: Duration = Duration::from_millis(500);

/// Failures are counted instead of timed, so that a pause of this process does not count.
const FAILURES_UNTIL_REPORT: u32 = 4;
const FAILURES_UNTIL_EXCLUSION: u32 = 12;

pub(super) struct Exclusions {
    me: NodeId,
    /// For each node that this one needs and cannot connect to: the number of failures in a row, and the last.
    failures: BTreeMap<NodeId, (u32, String)>,
    ignored: BTreeSet<NodeId>,
    /// This node is the sick one. It sends no heartbeats and asks for no vote.
    is_withdrawn: bool,
}

impl Exclusions {
    /// A node that the others do not need stays away until it has connected to itself. If it joined first, it would be
    /// lost and fenced after every start.
    pub(super) fn new(me: NodeId, config: &Config) -> Self {
        let is_withdrawn: bool = config.configured_votes() - config.votes_of(me) >= config.quorum();
        Self { me, failures: BTreeMap::new(), ignored: BTreeSet::new(), is_withdrawn }
    }

    pub(super) fn is_withdrawn(&self) -> bool {
        self.is_withdrawn
    }

    pub(super) fn contains(&self, node: NodeId) -> bool {
        self.is_withdrawn || self.ignored.contains(&node)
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
    fn decide(&mut self, members: &[NodeId], config: &Config, witness_votes: u32) -> bool {
        let is_due =
            |node| self.failures.get(node).is_some_and(|(count, _)| *count >= FAILURES_UNTIL_EXCLUSION);
        let has_quorum = |nodes: &[NodeId]| {
            nodes.iter().map(|node| config.votes_of(*node)).sum::<u32>() + witness_votes >= config.quorum()
        };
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
    /// Watches the connections between the coordinator and the members, until the shutdown flag is set.
    pub fn watch_connections(&self, channels: &Channels, shutdown: &AtomicBool) {
        while !shutdown.load(Relaxed) {
            let probe = |node| Some((node, channels.probe(&self.links.addresses_of(node)).err()?));
            let failed = self.nodes_to_probe(channels).into_iter().filter_map(probe).collect();
            let mut state = self.state();
            state.exclusions.record(failed);
            let config: Config = self.settings.config();
            let members: Vec<NodeId> =
                state.backend.view().members.iter().map(|member| member.node).collect();
            let witness_votes = if state.backend.has_witness(now()) { config.witness_votes } else { 0 };
            // Corosync would keep the node a member.
            if state.backend.builtin().is_some() && state.exclusions.decide(&members, &config, witness_votes)
            {
                tracing::error!(
                    "ignoring a node's heartbeats until a TCP connection is possible again; see `lockstep status`"
                );
            }
            drop(state);
            std::thread::sleep(INTERVAL);
        }
    }

    pub fn is_withdrawn(&self) -> bool {
        self.state().exclusions.is_withdrawn()
    }

    /// The ignored nodes, and those to which this one lacks a connection that resource management needs.
    fn nodes_to_probe(&self, channels: &Channels) -> BTreeSet<NodeId> {
        let state = self.state();
        let (view, mut nodes) = (state.backend.view().clone(), state.exclusions.ignored.clone());
        nodes.extend(state.exclusions.is_withdrawn.then_some(self.id));
        drop(state);
        let coordinator: NodeId = view.id.coordinator.node;
        let needed =
            view.members.iter().map(|it| it.node).filter(|node| [self.id, *node].contains(&coordinator));
        nodes.extend(needed.filter(|node| !channels.is_linked(&self.links.addresses_of(*node))));
        if !nodes.is_empty() {
            nodes.insert(self.id);
        }
        nodes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(nodes: u32, witness_votes: u32) -> Config {
        Config {
            votes: (1..=nodes).map(|node| (node, 1)).collect(),
            witness_votes,
            expected_votes: 0,
            token: INTERVAL,
            consensus: INTERVAL,
            heartbeat_interval: INTERVAL,
            waits_for_all: false,
        }
    }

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
            let (config, members) = (config(nodes, witness_votes), Vec::from_iter(1..=nodes));
            let mut exclusions = Exclusions::new(1, &config);
            record(&mut exclusions, &[]);
            for round in 1..=FAILURES_UNTIL_EXCLUSION + 1 {
                record(&mut exclusions, failed);
                let is_due = round == FAILURES_UNTIL_EXCLUSION && !expected.is_empty();
                assert_eq!(exclusions.decide(&members, &config, witness_votes), is_due, "{nodes} {failed:?}");
            }
            assert!((1..=nodes).filter(|node| exclusions.contains(*node)).eq(expected.iter().copied()));
            record(&mut exclusions, &[]);
            assert!(!members.iter().any(|node| exclusions.contains(*node)));
        }
    }

    #[test]
    fn a_node_that_the_others_do_not_need_joins_only_once_it_reaches_itself() {
        for nodes in [1, 2, 3] {
            let mut exclusions = Exclusions::new(1, &config(nodes, 0));
            record(&mut exclusions, &[1]);
            assert_eq!(exclusions.is_withdrawn(), nodes == 3);
        }
    }
}
