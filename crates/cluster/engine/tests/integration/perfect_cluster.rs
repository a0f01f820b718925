//! Nodes whose network and disks are perfect, except where a test says otherwise.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use cluster_engine::{Action, Event, Membership, Witness, WriteLease};
use cluster_format::{Config, Heartbeat, NodeId, QuorumRule, ViewId, WITNESS};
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
    /// Whether a node's heartbeat to this other node is lost.
    pub is_lost: fn(&Heartbeat, NodeId) -> bool,
    /// The disks of these nodes are stalled, so they save no view.
    pub stalled_disks: Vec<NodeId>,
    pub nodes: BTreeMap<NodeId, (Membership, WriteLease)>,
    pub witness: Option<Witness>,
    /// The nodes that have reported their eviction.
    pub evicted: BTreeSet<NodeId>,
}

impl Cluster {
    pub fn new(size: u32, waits_for_all: bool, running: &[NodeId]) -> Self {
        Self::with(Config { waits_for_all, ..config(size) }, running)
    }

    pub fn with(config: Config, running: &[NodeId]) -> Self {
        let mut cluster = Self {
            config,
            now: Instant(1),
            cuts: Vec::new(),
            is_lost: |_, _| false,
            stalled_disks: Vec::new(),
            nodes: BTreeMap::new(),
            witness: None,
            evicted: BTreeSet::new(),
        };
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
            if !self.stalled_disks.contains(&node) {
                membership.handle(self.now, Event::Persisted(membership.last_write_view()), &mut actions);
            }
            for action in actions {
                match action {
                    Action::Send(it) => {
                        events.extend(self.ask_witness(&it).map(|reply| (node, Event::Heartbeat(reply))));
                        events.extend(
                            self.nodes
                                .keys()
                                .filter(|to| !self.cuts.contains(&(node, **to)) && !(self.is_lost)(&it, **to))
                                .map(|to| (*to, Event::Heartbeat(it.clone()))),
                        );
                    }
                    Action::WriteLease(lease) => self.nodes.get_mut(&node).unwrap().1 = lease,
                    Action::Install { was_evicted, .. } => self.evicted.extend(was_evicted.then_some(node)),
                }
            }
        }
    }

    fn ask_witness(&mut self, heartbeat: &Heartbeat) -> Option<Heartbeat> {
        let node = heartbeat.from.node;
        let witness = self.witness.as_mut().filter(|_| !self.cuts.contains(&(node, WITNESS)))?;
        witness
            .handle_heartbeat(self.now, heartbeat.clone())
            .filter(|_| !self.cuts.contains(&(WITNESS, node)))
    }

    /// Lets one heartbeat interval pass.
    pub fn tick(&mut self) {
        self.now = self.now + TOKEN / 10;
        Vec::from_iter(self.nodes.keys().copied())
            .into_iter()
            .for_each(|node| self.handle(node, Event::Timeout));
    }

    /// The nodes with a write lease, once nothing changes any more.
    pub fn writers(&mut self) -> Vec<NodeId> {
        for _ in 0..50 {
            self.tick();
        }
        self.nodes.iter().filter(|(_, (_, lease))| lease.until > self.now).map(|(node, _)| *node).collect()
    }
}
