//! Three lock managers on a model of Corosync, while nodes join, leave, fail and are fenced.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use cluster_engine::dlm::controld::{
    Action, ConfigChange, Controld, Event, Group, LeaveReason, Notice, Options, Step, Time,
};
use cluster_engine::dlm::{
    ClientEvent, ClientRequest, FileRange, Flags, LockResult, Manager, Mode, Output, PlockOp, PlockResult,
};
use cluster_format::controld::{Body, Message, Protocol, Version};
use cluster_format::dlm::Packet;
use proptest::prelude::*;
use units::Instant;

const NAME: &str = "data";

struct Node {
    controld: Controld,
    manager: Manager,
    inbox: VecDeque<Event>,
    outbox: VecDeque<Action>,
    client: Option<u64>,
    has_joined: bool,
    has_asked: bool,
    is_plock_pending: bool,
    /// Whether the client holds the exclusive lock, and the POSIX lock.
    holds: [bool; 2],
    refusal: Option<String>,
}

#[derive(Default)]
struct Cluster {
    nodes: BTreeMap<u32, Node>,
    groups: BTreeMap<Group, Vec<u32>>,
    packets: BTreeMap<(u32, u32), VecDeque<Packet>>,
    /// What the nodes that have failed still hold, until they are fenced or restart.
    unfenced: BTreeMap<u32, [bool; 2]>,
    ring: u64,
    now_s: u64,
    last_client: u64,
    fences_unseen: bool,
}

impl Cluster {
    fn boot(&mut self, me: u32) {
        let options = Options {
            me,
            nodes: vec![1, 2, 3],
            is_two_node: false,
            enable_fencing: true,
            enable_startup_fencing: self.fences_unseen,
            enable_concurrent_fencing: false,
            repeat_failed_fencing: true,
            enable_quorum_fencing: true,
            enable_quorum_lockspace: true,
            post_join_delay: Duration::from_secs(2),
        };
        let node = Node {
            controld: Controld::new(options),
            manager: Manager::with_kernel_peers(me),
            inbox: VecDeque::new(),
            outbox: VecDeque::new(),
            client: None,
            has_joined: false,
            has_asked: false,
            is_plock_pending: false,
            holds: [false; 2],
            refusal: None,
        };
        self.unfenced.remove(&me);
        self.nodes.insert(me, node);
        self.new_ring();
        self.join(Group::Daemon, me);
    }

    fn fail(&mut self, id: u32) {
        self.unfenced.insert(id, self.nodes.remove(&id).unwrap().holds);
        self.packets.retain(|(from, to), _| *from != id && *to != id);
        for group in self.groups.keys().cloned().collect::<Vec<_>>() {
            self.leave(&group, id, LeaveReason::NodeDown);
        }
        self.new_ring();
    }

    fn new_ring(&mut self) {
        self.ring += 1;
        for group in self.groups.keys().cloned().collect::<Vec<_>>() {
            self.broadcast(&group, &Event::Ring(group.clone(), self.ring));
        }
        let members: Vec<u32> = self.nodes.keys().copied().collect();
        let event = Event::Quorum { is_quorate: members.len() > 1, ring: self.ring, members };
        self.nodes.values_mut().for_each(|node| node.inbox.push_back(event.clone()));
    }

    fn broadcast(&mut self, group: &Group, event: &Event) {
        for id in &self.groups[group] {
            self.nodes.get_mut(id).unwrap().inbox.push_back(event.clone());
        }
    }

    fn join(&mut self, group: Group, id: u32) {
        self.groups.entry(group.clone()).or_default().push(id);
        let change =
            ConfigChange { members: self.groups[&group].clone(), left: Vec::new(), joined: vec![id] };
        self.broadcast(&group, &Event::ConfigChange(group.clone(), change));
        self.nodes.get_mut(&id).unwrap().inbox.push_back(Event::Ring(group, self.ring));
    }

    fn leave(&mut self, group: &Group, id: u32, reason: LeaveReason) {
        let members = self.groups.get_mut(group).unwrap();
        if members.extract_if(.., |member| *member == id).count() > 0 {
            let change =
                ConfigChange { members: members.clone(), left: vec![(id, reason)], joined: Vec::new() };
            let event = Event::ConfigChange(group.clone(), change);
            self.broadcast(group, &event);
            self.nodes.get_mut(&id).into_iter().for_each(|node| node.inbox.push_back(event.clone()));
        }
    }

    /// Lets a node act and poll, and checks that no lock has two holders.
    fn step(&mut self, id: u32, act: impl FnOnce(&mut Controld, &mut Step<'_>)) {
        let Some(node) = self.nodes.get_mut(&id) else { return };
        let now = Time { monotonic: Instant(0) + Duration::from_secs(self.now_s), wall_s: self.now_s };
        let mut outputs = Vec::new();
        let mut actions = Vec::new();
        let mut step = Step { now, manager: &mut node.manager, outputs: &mut outputs, actions: &mut actions };
        act(&mut node.controld, &mut step);
        node.controld.poll(&mut step);
        node.outbox.extend(actions);
        for output in outputs {
            match output {
                Output::Packet(to, packet) => self.packets.entry((id, to)).or_default().push_back(packet),
                Output::Event(client, _) if Some(client) != node.client => {}
                Output::Event(_, ClientEvent::Joined { .. }) => node.has_joined = true,
                Output::Event(_, ClientEvent::Completion { result, .. }) => {
                    node.holds[0] = result == LockResult::Granted
                }
                Output::Event(_, ClientEvent::PlockCompletion { number, result }) => {
                    (node.holds[1], node.is_plock_pending) =
                        (number == 1 && result == PlockResult::Done, false);
                }
                Output::Event(_, ClientEvent::Refused(why)) => node.refusal = Some(why),
                _ => {}
            }
        }
        for lock in 0..2 {
            let all = self.nodes.values().map(|node| &node.holds).chain(self.unfenced.values());
            assert!(all.filter(|holds| holds[lock]).count() <= 1, "lock {lock} has two holders");
        }
    }

    fn receive(&mut self, id: u32) {
        let events = self.nodes.get_mut(&id).map(|node| std::mem::take(&mut node.inbox)).unwrap_or_default();
        self.step(id, |controld, step| events.into_iter().for_each(|event| controld.handle(event, step)));
    }

    fn perform(&mut self, id: u32, does_fencing_work: bool) -> bool {
        let Some(action) = self.nodes.get_mut(&id).and_then(|node| node.outbox.pop_front()) else {
            return false;
        };
        match action {
            Action::Join(name) => self.join(Group::Lockspace(name), id),
            Action::Leave(name) => self.leave(&Group::Lockspace(name), id, LeaveReason::Left),
            Action::Multicast(group, message) => {
                assert_eq!(Message::decode(&message.encode()).as_ref(), Ok(&message));
                self.broadcast(
                    &group,
                    &Event::Message { group: group.clone(), from: id, bytes: message.encode() },
                );
            }
            Action::Fence { node, .. } => {
                let is_fenced = does_fencing_work && !self.nodes.contains_key(&node);
                self.unfenced.retain(|other, _| !is_fenced || *other != node);
                let event = Event::FenceAgentExited { node, status: i32::from(!is_fenced) };
                self.nodes.get_mut(&id).unwrap().inbox.push_back(event);
            }
            Action::Notice(notice @ (Notice::InvalidMessage { .. } | Notice::StatefulMerge(_))) => {
                panic!("{notice:?}")
            }
            _ => {}
        }
        true
    }

    fn deliver_packets(&mut self, id: u32) {
        for from in 1..=3 {
            for packet in self.packets.remove(&(from, id)).unwrap_or_default() {
                self.step(id, |_, step| step.manager.receive(from, packet, step.outputs));
            }
        }
    }

    fn ask(&mut self, id: u32, request: ClientRequest) {
        let client = self.nodes[&id].client.unwrap();
        self.step(id, |_, step| step.manager.handle_request(client, request, step.outputs));
    }

    fn mount(&mut self, id: u32) {
        self.last_client += 1;
        self.nodes.get_mut(&id).unwrap().client = Some(self.last_client);
        self.ask(id, ClientRequest::Join(NAME.to_owned()));
    }

    fn unmount(&mut self, id: u32) {
        let node = self.nodes.get_mut(&id).unwrap();
        let Some(client) = node.client.take() else { return };
        node.has_joined = false;
        node.has_asked = false;
        node.is_plock_pending = false;
        node.holds = [false; 2];
        self.step(id, |_, step| step.manager.disconnect_client(client, step.outputs));
    }

    /// Asks for the exclusive lock, or takes, cancels or releases the POSIX lock.
    fn work(&mut self, id: u32, is_plock: bool) {
        let node = self.nodes.get_mut(&id).unwrap();
        let range =
            FileRange { file: 9, start: 0, end: 9, owner: node.client.unwrap(), pid: 1, is_exclusive: true };
        let request = match is_plock {
            false if std::mem::replace(&mut node.has_asked, true) => return,
            false => ClientRequest::Lock {
                lock: 1,
                name: vec![1],
                mode: Mode::Ex,
                flags: Flags::default(),
                wants_bast: false,
            },
            true if std::mem::replace(&mut node.is_plock_pending, true) => ClientRequest::CancelPlock(1),
            true if std::mem::take(&mut node.holds[1]) => {
                ClientRequest::Plock { number: 2, op: PlockOp::Unlock, range }
            }
            true => ClientRequest::Plock { number: 1, op: PlockOp::Wait, range },
        };
        self.ask(id, request);
    }

    fn settle(&mut self, rounds: usize) {
        for id in (1..=3).cycle().take(3 * rounds) {
            self.now_s += 1;
            self.receive(id);
            while self.perform(id, true) {}
            self.deliver_packets(id);
            self.step(id, |_, step| step.manager.retry(step.outputs));
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, cases: 100, ..ProptestConfig::default() })]

    /// Afterwards all nodes must be able to join, have the same POSIX locks, and get both locks.
    #[test]
    fn no_lock_is_given_away_before_its_holder_is_fenced(
        steps in prop::collection::vec((0_u8..40, 1_u32..4), 50..400),
        fences_unseen: bool,
    ) {
        let mut cluster = Cluster { fences_unseen, ..Cluster::default() };
        (1..=3).for_each(|id| cluster.boot(id));
        cluster.settle(5);
        for (what, id) in steps {
            let Some(node) = cluster.nodes.get(&id) else {
                if what < 4 {
                    // A reboot takes longer than the others need to see the failure.
                    (1..=3).for_each(|id| cluster.receive(id));
                    cluster.packets.retain(|(_, to), _| *to != id);
                    cluster.boot(id);
                    cluster.settle(3);
                }
                continue;
            };
            match what {
                0 if cluster.nodes.len() == 3 => cluster.fail(id),
                1 => cluster.unmount(id),
                2..=5 if node.client.is_none() => cluster.mount(id),
                2..=9 if node.has_joined => cluster.work(id, what % 2 == 0),
                10..=12 => cluster.settle(4),
                13..=20 => cluster.receive(id),
                21..=34 => drop(cluster.perform(id, what % 2 == 0)),
                _ => cluster.deliver_packets(id),
            }
        }
        cluster.settle(60);
        let ids: Vec<u32> = cluster.nodes.keys().copied().collect();
        for &id in &ids {
            if cluster.nodes[&id].client.is_none() {
                cluster.mount(id);
            }
        }
        cluster.settle(80);
        let tables: BTreeSet<String> = cluster.nodes.values().map(|node| format!("{:?}", node.controld.plocks(NAME))).collect();
        prop_assert_eq!(tables.len(), 1, "{:?}", tables);
        for node in cluster.nodes.values() {
            prop_assert!(node.has_joined && node.refusal.is_none(), "{:?} {:?}", node.controld, node.manager);
        }
        ids.iter().for_each(|id| cluster.unmount(*id));
        cluster.mount(ids[0]);
        cluster.settle(80);
        [false, true].into_iter().for_each(|is_plock| cluster.work(ids[0], is_plock));
        cluster.settle(10);
        prop_assert_eq!(cluster.nodes[&ids[0]].holds, [true; 2]);
    }
}

#[test]
fn a_node_whose_mount_dies_with_a_dirty_journal_fails_unless_it_is_alone() {
    for (members, expected) in [(1, Action::Leave(NAME.to_owned())), (2, Action::Kill(1))] {
        let mut cluster = Cluster::default();
        (1..=3).for_each(|id| cluster.boot(id));
        cluster.settle(5);
        (1..=members).for_each(|id| cluster.mount(id));
        cluster.settle(40);
        cluster.ask(1, ClientRequest::RequireFencing);
        cluster.unmount(1);
        let actions = cluster.nodes[&1]
            .outbox
            .iter()
            .filter(|action| matches!(action, Action::Leave(_) | Action::Kill(_)));
        assert_eq!(actions.collect::<Vec<_>>(), [&expected]);
    }
}

#[test]
fn a_cluster_with_another_protocol_is_refused_by_name() {
    let mut cluster = Cluster::default();
    cluster.boot(1);
    let versions = [Version([2, 1, 1]), Version([1, 1, 1])];
    let body = Body::Protocol(Protocol { max: versions, run: Some(versions), is_stateful: true });
    let bytes = Message { version: Version::default(), from: 2, lockspace: 0, body }.encode();
    let change = ConfigChange { members: vec![1, 2], left: Vec::new(), joined: vec![2] };
    cluster.broadcast(&Group::Daemon, &Event::ConfigChange(Group::Daemon, change));
    cluster.broadcast(&Group::Daemon, &Event::Message { group: Group::Daemon, from: 2, bytes });
    cluster.receive(1);
    cluster.mount(1);
    assert!(cluster.nodes[&1].refusal.as_ref().unwrap().contains("daemon protocol 2.1.1"));
}

/// The grant overtakes the cancel, and the master leaves without an answer to that.
#[test]
fn a_lock_that_is_granted_after_its_client_has_gone_is_released_in_recovery() {
    let mut cluster = Cluster::default();
    (1..=2).for_each(|id| cluster.boot(id));
    cluster.settle(5);
    for id in [2, 1] {
        cluster.mount(id);
        cluster.settle(30);
        cluster.work(id, false);
        cluster.settle(5);
    }
    [1, 2].into_iter().for_each(|id| cluster.unmount(id));
    cluster.mount(1);
    cluster.deliver_packets(1);
    while cluster.perform(2, true) {}
    cluster.receive(2);
    cluster.settle(30);
    cluster.work(1, false);
    assert!(cluster.nodes[&1].holds[0]);
}

/// Nodes 1 and 2 have started at second 100, and node 3 stays away.
fn without_the_third_node() -> Cluster {
    let mut cluster = Cluster { fences_unseen: true, now_s: 100, ..Cluster::default() };
    (1..=2).for_each(|id| cluster.boot(id));
    for id in [1, 2].repeat(4) {
        cluster.receive(id);
        while cluster.perform(id, true) {}
    }
    cluster
}

/// `dlm_stonith` fences again unless Pacemaker has done so since this time, as it does when it starts.
#[test]
fn an_unseen_node_has_failed_before_the_daemon_started() {
    let mut cluster = without_the_third_node();
    cluster.now_s += 2;
    cluster.receive(1);
    assert_eq!(cluster.nodes[&1].outbox, [Action::Fence { node: 3, failed_at_s: 99 }]);
}

#[test]
fn a_failed_startup_fencing_counts_before_this_nodes_delay_has_ended() {
    let mut cluster = without_the_third_node();
    cluster.now_s += 2;
    for _ in 0..2 {
        cluster.receive(1);
        while cluster.perform(1, false) {}
    }
    cluster.now_s -= 1;
    cluster.receive(2);
    cluster.now_s += 1;
    cluster.receive(2);
    assert!(cluster.nodes[&2].outbox.iter().any(|action| matches!(action, Action::Fence { node: 3, .. })));
}
