//! Nodes on a perfect network, with perfect disks.

use std::collections::BTreeMap;
use std::time::Duration;

use cluster_engine::{Action, Event, Membership, WriteLease};
use cluster_format::{Config, NodeId, QuorumRule, ViewId};
use units::Instant;

pub const TOKEN: Duration = Duration::from_secs(1);

pub fn config(size: u32) -> Config {
    Config {
        rule: QuorumRule::of_equals(size, 0),
        token: TOKEN,
        consensus: TOKEN,
        heartbeat_interval: TOKEN / 10,
        ..Config::default()
    }
}

pub struct Cluster {
    /// For the nodes that start from now on.
    pub config: Config,
    pub now: Instant,
    /// Heartbeats from the first to the second are lost.
    pub cuts: Vec<(NodeId, NodeId)>,
    pub nodes: BTreeMap<NodeId, (Membership, WriteLease)>,
}

impl Cluster {
    pub fn new(size: u32, waits_for_all: bool, running: &[NodeId]) -> Self {
        Self::with(Config { waits_for_all, ..config(size) }, running)
    }

    pub fn with(config: Config, running: &[NodeId]) -> Self {
        let mut cluster = Self { config, now: Instant(1), cuts: Vec::new(), nodes: BTreeMap::new() };
        running.iter().for_each(|node| cluster.start(*node));
        cluster
    }

    pub fn start(&mut self, node: NodeId) {
        let membership = Membership::new(self.config.clone(), node, self.now.0, self.now, ViewId::default());
        self.nodes.insert(node, (membership, WriteLease::default()));
    }

    pub fn handle(&mut self, node: NodeId, event: Event) {
        let mut events = vec![(node, event)];
        while let Some((node, event)) = events.pop() {
            let mut actions = Vec::new();
            self.now = self.now + Duration::from_micros(1);
            let membership = &mut self.nodes.get_mut(&node).unwrap().0;
            membership.handle(self.now, event, &mut actions);
            membership.handle(self.now, Event::Persisted(membership.last_write_view()), &mut actions);
            for action in actions {
                match action {
                    Action::Send(it) => events.extend(
                        self.nodes
                            .keys()
                            .filter(|to| !self.cuts.contains(&(node, **to)))
                            .map(|to| (*to, Event::Heartbeat(it.clone()))),
                    ),
                    Action::WriteLease(lease) => self.nodes.get_mut(&node).unwrap().1 = lease,
                    Action::Install { .. } => {}
                }
            }
        }
    }

    /// The nodes with a write lease, once nothing changes any more.
    pub fn writers(&mut self) -> Vec<NodeId> {
        for _ in 0..50 {
            self.now = self.now + TOKEN / 10;
            Vec::from_iter(self.nodes.keys().copied())
                .into_iter()
                .for_each(|node| self.handle(node, Event::Timeout));
        }
        self.nodes.iter().filter(|(_, (_, lease))| lease.until > self.now).map(|(node, _)| *node).collect()
    }
}
