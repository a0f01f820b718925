//! A view that goes on without quorum, because all other nodes are off.

use std::collections::BTreeMap;
use std::time::Duration;

use cluster_engine::{Action, Event, Membership, WriteLease};
use cluster_format::{Config, NodeId, ViewId};
use units::Instant;

const TOKEN: Duration = Duration::from_secs(1);

/// Nodes on a perfect network, with perfect disks.
struct Cluster {
    config: Config,
    now: Instant,
    nodes: BTreeMap<NodeId, (Membership, WriteLease)>,
}

impl Cluster {
    fn new(size: u32, waits_for_all: bool, running: &[NodeId]) -> Self {
        let config = Config {
            votes: (1..=size).map(|node| (node, 1)).collect(),
            witness_votes: 0,
            expected_votes: 0,
            token: TOKEN,
            consensus: TOKEN,
            heartbeat_interval: TOKEN / 10,
            waits_for_all,
        };
        let mut cluster = Self { config, now: Instant(1), nodes: BTreeMap::new() };
        running.iter().for_each(|node| cluster.start(*node));
        cluster
    }

    fn start(&mut self, node: NodeId) {
        let membership = Membership::new(self.config.clone(), node, self.now.0, self.now, ViewId::default());
        self.nodes.insert(node, (membership, WriteLease::default()));
    }

    fn handle(&mut self, node: NodeId, event: Event) {
        let mut events = vec![(node, event)];
        while let Some((node, event)) = events.pop() {
            let mut actions = Vec::new();
            self.now = self.now + Duration::from_micros(1);
            self.nodes.get_mut(&node).unwrap().0.handle(self.now, event, &mut actions);
            for action in actions {
                match action {
                    Action::Send(it) => {
                        events.extend(self.nodes.keys().map(|to| (*to, Event::Heartbeat(it.clone()))))
                    }
                    Action::WriteLease(lease) => self.nodes.get_mut(&node).unwrap().1 = lease,
                    Action::Install { .. } => {}
                }
            }
        }
    }

    /// The nodes with a write lease, once nothing changes any more.
    fn writers(&mut self) -> Vec<NodeId> {
        for _ in 0..50 {
            self.now = self.now + TOKEN / 10;
            Vec::from_iter(self.nodes.keys().copied())
                .into_iter()
                .for_each(|node| self.handle(node, Event::Timeout));
        }
        self.nodes.iter().filter(|(_, (_, lease))| lease.until > self.now).map(|(node, _)| *node).collect()
    }
}

#[test]
fn one_of_two_writes_only_after_the_word_that_the_other_is_off() {
    for waits_for_all in [false, true] {
        let mut cluster = Cluster::new(2, waits_for_all, &[1]);
        assert!(!cluster.nodes[&1].0.may_fence() && cluster.writers().is_empty());
        assert_eq!(cluster.nodes[&1].0.may_fence(), !waits_for_all);
        cluster.handle(1, Event::Admit);
        assert!(cluster.writers().is_empty() && cluster.nodes[&1].0.may_fence());
        cluster.handle(1, Event::OthersOff);
        assert_eq!(cluster.writers(), [1]);
        cluster.start(2);
        assert_eq!(cluster.writers(), [1, 2]);
        cluster.nodes.remove(&2);
        assert!(cluster.writers().is_empty());
    }
}

#[test]
fn a_sole_view_survives_a_join_but_no_loss() {
    let mut cluster = Cluster::new(7, true, &[2, 3]);
    assert!(cluster.writers().is_empty());
    cluster.handle(3, Event::OthersOff);
    assert_eq!(cluster.writers(), [2, 3]);
    cluster.start(1);
    assert_eq!(cluster.writers(), [1, 2, 3]);
    cluster.nodes.remove(&3);
    assert!(cluster.writers().is_empty());
}

#[test]
fn a_quorum_ends_a_sole_view() {
    let mut cluster = Cluster::new(3, true, &[1, 2]);
    assert!(cluster.writers().is_empty());
    cluster.handle(1, Event::OthersOff);
    assert_eq!(cluster.writers(), [1, 2]);
    assert!(cluster.nodes.values().all(|(node, _)| !node.is_sole()));
}
