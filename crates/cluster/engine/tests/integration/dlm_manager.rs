//! Several lock managers together, while clients come and go, nodes fail and rejoin, and connections break.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use cluster_engine::dlm::{
    ClientEvent, ClientId, ClientRequest, Flags, LVB_BYTES, LockResult, LockspaceCommand,
    LockspaceCoordinator, LockspaceReport, Manager, Mode, Output, changes,
};
use cluster_format::dlm::Packet;
use proptest::prelude::*;

const SPACES: [&str; 2] = ["web", "db"];
const VALUE: [u8; LVB_BYTES] = [0; LVB_BYTES];

/// A DLM client in the test, with the locks that it believes it holds.
#[derive(Default)]
struct Client {
    space: usize,
    /// For each lock id: the lock's resource, its granted mode, and whether an operation is pending.
    locks: BTreeMap<u64, (u8, Option<Mode>, bool)>,
    blocking: BTreeSet<u64>,
    recoveries: Vec<ClientEvent>,
    latest: u64,
}

struct Node {
    manager: Manager,
    clients: BTreeMap<ClientId, Client>,
    is_off: bool,
}

struct Cluster {
    nodes: Vec<Node>,
    channels: BTreeMap<(u32, u32), VecDeque<Packet>>,
    latest: ClientId,
}

impl Cluster {
    fn new(nodes: u32) -> Self {
        let node = |id| Node { manager: Manager::new(id), clients: BTreeMap::new(), is_off: false };
        Self { nodes: (1..=nodes).map(node).collect(), channels: BTreeMap::new(), latest: 0 }
    }

    /// Builds a test cluster of two nodes, each with one client that has joined the first lockspace.
    fn of_two() -> Self {
        let mut cluster = Self::new(2);
        for id in 1..=2 {
            cluster.connect_client(id, 0);
        }
        cluster.settle();
        cluster
    }

    fn node(&mut self, id: u32) -> &mut Node {
        &mut self.nodes[id as usize - 1]
    }

    fn take(&mut self, id: u32, out: Vec<Output>) {
        for output in out {
            match output {
                Output::Packet(to, packet) => {
                    if !self.node(to).is_off {
                        self.channels.entry((id, to)).or_default().push_back(packet);
                    }
                }
                Output::Disconnect(client) => drop(self.node(id).clients.remove(&client)),
                Output::Event(client, event) => {
                    let Some(client) = self.node(id).clients.get_mut(&client) else { continue };
                    match event {
                        ClientEvent::Joined { .. }
                        | ClientEvent::NodeFailed
                        | ClientEvent::WriteLease(_)
                        | ClientEvent::PlockCompletion { .. } => {}
                        ClientEvent::RecoveryStarted
                        | ClientEvent::RecoveryDone { .. }
                        | ClientEvent::EarlierDeparture { .. }
                        | ClientEvent::HeldLock { .. } => client.recoveries.push(event),
                        ClientEvent::Refused(why) => panic!("{why}"),
                        ClientEvent::Blocking { lock, .. } => drop(client.blocking.insert(lock)),
                        ClientEvent::Completion { lock, result, state } => {
                            if result == LockResult::Granted {
                                // If the lock still blocks a request, a new callback follows.
                                client.blocking.remove(&lock);
                            }
                            assert_eq!(
                                result == LockResult::Unlocked,
                                state.is_none() && client.locks[&lock].1.is_some()
                            );
                            match state {
                                Some(state) => {
                                    let known = client.locks.get_mut(&lock).unwrap();
                                    known.1 = state.mode;
                                    known.2 = false;
                                }
                                None => drop(client.locks.remove(&lock)),
                            }
                        }
                    }
                }
            }
        }
        self.check();
    }

    fn request(&mut self, id: u32, client: ClientId, request: ClientRequest) {
        let mut out = Vec::new();
        self.node(id).manager.handle_request(client, request, &mut out);
        self.take(id, out);
    }

    fn connect_client(&mut self, id: u32, space: usize) {
        self.latest += 1;
        let client = self.latest;
        self.node(id).clients.insert(client, Client { space, ..Client::default() });
        self.request(id, client, ClientRequest::Join(SPACES[space].to_owned()));
        if client.is_multiple_of(4) {
            // If this client dies, its locks stay held until the other nodes know.
            self.request(id, client, ClientRequest::RequireRecovery);
        }
    }

    fn disconnect_client(&mut self, id: u32, client: ClientId) {
        let mut out = Vec::new();
        self.node(id).clients.remove(&client);
        self.node(id).manager.disconnect_client(client, &mut out);
        self.take(id, out);
    }

    fn lock(&mut self, id: u32, client: ClientId, name: u8, mode: Mode) {
        let known = self.node(id).clients.get_mut(&client).unwrap();
        known.latest += 1;
        let lock = known.latest;
        known.locks.insert(lock, (name, None, true));
        let name = vec![b'a' + name];
        self.request(
            id,
            client,
            ClientRequest::Lock { lock, name, mode, flags: Flags::default(), wants_bast: true },
        );
    }

    /// Makes a test client convert one of its DLM locks to `mode`, or unlock it if `mode` is `None`. `which`
    /// selects among the locks that have no operation pending.
    fn change(&mut self, id: u32, client: ClientId, which: usize, mode: Option<Mode>) {
        let known = self.node(id).clients.get_mut(&client).unwrap();
        let idle: Vec<u64> =
            known.locks.iter().filter(|(_, (_, _, waits))| !waits).map(|(lock, _)| *lock).collect();
        let Some(&lock) = idle.get(which % idle.len().max(1)) else { return };
        known.locks.get_mut(&lock).unwrap().2 = true;
        let flags = Flags::default();
        self.request(
            id,
            client,
            match mode {
                Some(mode) => ClientRequest::Convert { lock, mode, flags, lvb: VALUE },
                None => ClientRequest::Unlock { lock, flags, lvb: VALUE },
            },
        );
    }

    /// Runs one round of the lockspace coordinator on the test cluster. Returns whether it issued any
    /// command.
    fn decide(&mut self) -> bool {
        self.decide_without(&[])
    }

    /// Like `decide`, but the updates for the nodes in `lost` do not arrive.
    fn decide_without(&mut self, lost: &[u32]) -> bool {
        let ids: Vec<u32> = (1..=self.nodes.len() as u32).filter(|id| !self.node(*id).is_off).collect();
        let mut coordinator = LockspaceCoordinator::new(ids.clone());
        for id in ids {
            coordinator.receive_report(id, 0, 0, self.node(id).manager.reports());
        }
        let mut is_busy = false;
        for (id, update) in coordinator.decide() {
            is_busy |= !update.changes.is_empty();
            for (space, change) in update.changes.into_iter().filter(|_| !lost.contains(&id)) {
                let mut out = Vec::new();
                self.node(id).manager.apply_change(&space, change, &mut out);
                self.take(id, out);
            }
        }
        is_busy
    }

    /// Completes the running recoveries, without the coordinator.
    fn recover(&mut self) {
        while self.nodes.iter().any(|node| node.manager.is_recovering()) {
            self.retry();
            while self.deliver(0) {}
        }
    }

    fn deliver(&mut self, which: usize) -> bool {
        self.channels.retain(|_, channel| !channel.is_empty());
        let ways: Vec<(u32, u32)> = self.channels.keys().copied().collect();
        let Some(&(from, to)) = ways.get(which % ways.len().max(1)) else { return false };
        let packet = self.channels.get_mut(&(from, to)).unwrap().pop_front().unwrap();
        // Pass the packet through its wire encoding.
        let (packet, _) = Packet::decode(&packet.encode()).unwrap().unwrap();
        let mut out = Vec::new();
        self.node(to).manager.receive(from, packet, &mut out);
        self.take(to, out);
        true
    }

    /// Breaks the connection between two test nodes, which loses the packets in flight, and retransmits on a
    /// new one.
    fn reconnect(&mut self, first: u32, second: u32) {
        for (from, to) in [(first, second), (second, first)] {
            if from != to && !self.node(from).is_off && !self.node(to).is_off {
                let repeated = self.node(from).manager.unacked(to).into();
                self.channels.insert((from, to), repeated);
            }
        }
    }

    /// Hands the node's state to a successor, whose connections are new.
    fn upgrade(&mut self, id: u32) {
        let manager = &mut self.node(id).manager;
        if manager.is_serializable() {
            let successor: Manager = serde_json::from_slice(&serde_json::to_vec(manager).unwrap()).unwrap();
            assert_eq!(format!("{successor:?}"), format!("{manager:?}"));
            *manager = successor;
            (1..=self.nodes.len() as u32).for_each(|other| self.reconnect(id, other));
        }
    }

    fn lose(&mut self, id: u32) {
        if self.nodes.iter().filter(|node| !node.is_off).count() > 1 {
            *self.node(id) = Node { manager: Manager::new(id), clients: BTreeMap::new(), is_off: true };
            self.channels.retain(|(from, to), _| *from != id && *to != id);
            self.nodes.iter_mut().for_each(|node| node.manager.remove_node(id));
        }
    }

    fn retry(&mut self) {
        for id in 1..=self.nodes.len() as u32 {
            let mut out = Vec::new();
            if !self.node(id).is_off {
                self.node(id).manager.retry(&mut out);
            }
            self.take(id, out);
        }
    }

    /// Asserts that no two DLM locks that the test's clients hold on one resource have conflicting modes.
    /// Locks with a pending operation are ignored.
    fn check(&self) {
        let mut granted: BTreeMap<(usize, u8), Vec<Mode>> = BTreeMap::new();
        for client in self.nodes.iter().flat_map(|node| node.clients.values()) {
            for (name, mode, _) in client.locks.values().filter(|(_, _, waits)| !waits) {
                granted.entry((client.space, *name)).or_default().extend(*mode);
            }
        }
        for modes in granted.values() {
            for (at, mode) in modes.iter().enumerate() {
                assert!(modes[..at].iter().all(|other| mode.is_compatible_with(*other)), "{modes:?}");
            }
        }
    }

    /// Runs the test cluster until no packet, lockspace command or recovery is outstanding.
    fn settle(&mut self) {
        let mut turns = (0..200_000_usize).map(|turn| turn.wrapping_mul(0x9e37_79b9) >> 16);
        let mut retries = 0;
        loop {
            assert!(
                !turns.all(|turn| self.deliver(turn)),
                "messages without end: {:?} {:?}",
                self.channels,
                self.nodes.iter().map(|node| &node.manager).collect::<Vec<_>>()
            );
            if !self.decide() {
                // A node reports no new lockspace while it closes a session.
                let is_closing = |manager: &Manager| manager.reports().len() < manager.status().len();
                if !self.nodes.iter().any(|node| node.manager.is_recovering() || is_closing(&node.manager)) {
                    return;
                }
                retries += 1;
                assert!(
                    retries < 1000,
                    "a recovery hangs: {:?}",
                    self.nodes.iter().map(|node| node.manager.status()).collect::<Vec<_>>()
                );
                self.retry();
            }
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, cases: 2000, ..ProptestConfig::default() })]

    #[test]
    fn client_locks_never_conflict_and_are_released_on_disconnect(
        steps in prop::collection::vec((0_u8..30, 1_u32..4, 0_usize..64, 0_usize..6), 1..150),
    ) {
        let mut cluster = Cluster::new(3);
        for (what, id, which, mode) in steps {
            if cluster.node(id).is_off {
                cluster.node(id).is_off = what != 0;
                continue;
            }
            let programs: Vec<ClientId> = cluster.node(id).clients.keys().copied().collect();
            let program = programs.get(which % programs.len().max(1)).copied();
            match (what, program) {
                (0..=1, _) if programs.len() < 3 => cluster.connect_client(id, which % 2),
                (2, Some(program)) => cluster.disconnect_client(id, program),
                (3..=6, Some(program)) => cluster.lock(id, program, (which / 8 % 3) as u8, Mode::ALL[mode]),
                (7..=8, Some(program)) => cluster.change(id, program, which / 8, Some(Mode::ALL[mode])),
                (9, Some(program)) => cluster.change(id, program, which / 8, None),
                (10, _) if which < 16 => cluster.lose(id),
                (11, _) => cluster.reconnect(id, which as u32 % 3 + 1),
                (12, _) => cluster.retry(),
                (13..=15, _) => {
                    cluster.decide();
                }
                (16..=17, _) => {
                    cluster.decide_without(&[id, which as u32 % 6]);
                }
                (18, _) if which < 16 => cluster.node(id).manager.pause(),
                (22, _) if which < 8 => cluster.upgrade(id),
                (19..=21, _) => {
                    for _ in 0..which % 12 {
                        cluster.retry();
                        (0..50).for_each(|turn| _ = cluster.deliver(which + turn));
                    }
                }
                _ => {
                    for turn in 0..4 {
                        cluster.deliver(which + turn);
                    }
                }
            }
        }
        cluster.settle();
        // Release every lock that blocks another.
        for _ in 0..200 {
            let nodes = cluster.nodes.iter_mut().zip(1..);
            let programs = nodes.flat_map(|(node, id)| node.clients.iter_mut().map(move |(program, known)| (id, *program, known)));
            let found = programs.into_iter().find_map(|(id, program, known)| {
                let is_idle = |lock: &u64| known.locks.get(lock).is_some_and(|(_, _, waits)| !waits);
                let lock = known.blocking.iter().copied().find(is_idle)?;
                known.blocking.remove(&lock);
                known.locks.get_mut(&lock).unwrap().2 = true;
                Some((id, program, lock))
            });
            let Some((id, program, lock)) = found else { break };
            cluster.request(id, program, ClientRequest::Unlock { lock, flags: Flags::default(), lvb: VALUE });
            cluster.settle();
        }
        for (node, id) in cluster.nodes.iter().zip(1..) {
            for (program, known) in &node.clients {
                prop_assert!(known.locks.values().all(|(_, _, waits)| !waits), "{id} {program}: {:?}", known.locks);
            }
        }
        for id in 1..=3 {
            for program in cluster.node(id).clients.keys().copied().collect::<Vec<_>>() {
                cluster.disconnect_client(id, program);
            }
        }
        cluster.settle();
        for _ in 0..100 {
            cluster.retry();
            while cluster.deliver(0) {}
        }
        for node in &cluster.nodes {
            prop_assert!(node.manager.is_idle(), "{:?}", node.manager);
        }
    }
}

/// A node rejoins the lockspace before the others have completed recovery without it. None of its old locks
/// may remain.
/// If this fails, keep the old form readable, or raise the version of the daemon's hand-over record.
#[test]
fn the_state_that_a_previous_daemon_hands_over_is_read_whole() {
    let saved: serde_json::Value = serde_json::from_str(include_str!("manager-1.json")).unwrap();
    let manager: Manager = serde_json::from_value(saved.clone()).unwrap();
    assert_eq!(serde_json::to_value(&manager).unwrap(), saved);
}

#[test]
fn a_node_that_rejoins_at_once_leaves_no_stale_locks() {
    for names in 0..8 {
        let mut cluster = Cluster::new(3);
        for id in 1..=3 {
            cluster.connect_client(id, 0);
        }
        cluster.connect_client(2, 0);
        cluster.settle();
        // Client 4 requires recovery. Some of these resources are mastered on its node, and some elsewhere.
        cluster.lock(2, 4, names, Mode::Ex);
        cluster.settle();
        cluster.lock(1, 1, names, Mode::Ex);
        cluster.lock(3, 3, names, Mode::Ex);
        while cluster.deliver(0) {}
        cluster.disconnect_client(2, 4);
        cluster.connect_client(2, 0);
        // The sequence is: stop, start without the node, stop, start with it.
        while cluster.decide() {}
        cluster.settle();
        let has = |id: u32, client| {
            let node = &cluster.nodes[id as usize - 1];
            node.clients[&client].locks.values().any(|(_, mode, _)| *mode == Some(Mode::Ex))
        };
        assert!(has(1, 1) != has(3, 3), "name {names}: exactly one waiter holds it now");
    }
}

/// A persistent lock becomes an orphan when its client disconnects. Another client adopts it, and a purge
/// finally releases it.
#[test]
fn a_watching_client_learns_the_slots_of_departed_members() {
    let mut cluster = Cluster::new(3);
    for id in 1..=3 {
        cluster.connect_client(id, 0);
    }
    cluster.settle();
    // Node 1 assigns the slots, and node 3 only receives the table.
    for id in [1, 3] {
        cluster.request(id, id.into(), ClientRequest::WatchRecovery);
    }
    cluster.lose(2);
    cluster.settle();
    for id in [1, 3] {
        assert_eq!(
            cluster.node(id).clients[&id.into()].recoveries,
            [
                ClientEvent::RecoveryDone { generation: 1, departed_slots: vec![] },
                ClientEvent::RecoveryStarted,
                ClientEvent::RecoveryDone { generation: 2, departed_slots: vec![2] },
            ]
        );
    }
}

#[test]
fn a_resumed_client_gets_its_locks_and_the_events_that_it_may_have_lost() {
    let mut cluster = Cluster::new(3);
    for id in 1..=3 {
        cluster.connect_client(id, 0);
    }
    cluster.settle();
    cluster.request(1, 1, ClientRequest::WatchRecovery);
    cluster.request(1, 1, ClientRequest::AllowResume(77));
    cluster.lose(3);
    for (id, name) in [(1, 0), (2, 1), (1, 1), (2, 0)] {
        cluster.lock(id, id.into(), name, Mode::Ex);
        cluster.settle();
    }
    assert_eq!([76, 77].map(|token| cluster.node(1).manager.resumable_client(token)), [None, Some(1)]);
    let client = cluster.node(1).clients.get_mut(&1).unwrap();
    (client.recoveries, client.blocking) = Default::default();
    cluster.request(1, 1, ClientRequest::Resume(77));
    cluster.settle();
    let client = &cluster.node(1).clients[&1];
    assert!(matches!(
        client.recoveries[..],
        [
            ClientEvent::HeldLock { lock: 1, state: Some(_), is_pending: false, .. },
            ClientEvent::HeldLock { lock: 2, state: None, is_pending: true, .. },
            ClientEvent::EarlierDeparture { generation: 2, slot: 3 },
            ClientEvent::RecoveryDone { generation: 2, .. },
        ]
    ));
    assert_eq!(client.blocking, BTreeSet::from([1]));
    assert_eq!(client.locks.keys().collect::<Vec<_>>(), [&1], "the waiting request is cancelled");
}

#[test]
fn a_lock_that_is_granted_during_its_cancel_can_be_released_at_once() {
    let mut cluster = Cluster::of_two();
    for id in 1..=2 {
        cluster.lock(id, id.into(), 0, Mode::Ex);
        cluster.settle();
    }
    cluster.change(1, 1, 0, None);
    cluster.request(2, 2, ClientRequest::Cancel(1));
    // The grant overtakes the cancel.
    while cluster.node(2).clients[&2].locks[&1].2 {
        cluster.deliver(0);
    }
    cluster.change(2, 2, 0, None);
    cluster.settle();
    assert!(cluster.node(2).clients[&2].locks.is_empty());
}

#[test]
fn a_persistent_lock_outlives_its_client() {
    let mut cluster = Cluster::new(2);
    for id in [1, 2, 1] {
        cluster.connect_client(id, 0);
    }
    cluster.settle();
    let locks = |cluster: &Cluster, id: usize, client| {
        cluster.nodes[id - 1].clients[&client].locks.values().map(|(_, mode, _)| *mode).collect::<Vec<_>>()
    };
    let request = |cluster: &mut Cluster, client: ClientId, flags| {
        cluster.node(1).clients.get_mut(&client).unwrap().locks.insert(1, (0, None, true));
        let name = vec![b'a'];
        let mode = Mode::Ex;
        cluster.request(1, client, ClientRequest::Lock { lock: 1, name, mode, flags, wants_bast: false });
        cluster.settle();
    };
    request(&mut cluster, 1, Flags::PERSISTENT);
    cluster.disconnect_client(1, 1);
    cluster.lock(2, 2, 0, Mode::Pr);
    cluster.settle();
    assert_eq!(locks(&cluster, 2, 2), [None], "the orphan still blocks");
    request(&mut cluster, 3, Flags::ORPHAN);
    assert_eq!(locks(&cluster, 1, 3), [Some(Mode::Ex)]);
    cluster.disconnect_client(1, 3);
    cluster.settle();
    assert_eq!(locks(&cluster, 2, 2), [None], "the adopted lock is still persistent");
    cluster.connect_client(1, 0);
    cluster.request(1, 4, ClientRequest::Purge);
    cluster.settle();
    assert_eq!(locks(&cluster, 2, 2), [Some(Mode::Pr)]);
}

/// An evicted node that has not noticed its eviction retransmits its DLM packets, which must have no effect.
#[test]
fn packets_from_an_evicted_node_are_ignored() {
    let mut cluster = Cluster::of_two();
    for names in 0..10 {
        cluster.lock(2, 2, names, Mode::Ex);
    }
    cluster.settle();
    for names in 10..20 {
        cluster.lock(2, 2, names, Mode::Ex);
    }
    let repeated = cluster.node(2).manager.unacked(1);
    assert!(!repeated.is_empty(), "some of these names have their master or directory on node 1");
    cluster.lose(2);
    cluster.settle();
    for packet in repeated {
        cluster.node(1).manager.receive(2, packet, &mut Vec::new());
    }
    cluster.disconnect_client(1, 1);
    cluster.settle();
    assert!(cluster.node(1).manager.is_idle(), "{:?}", cluster.node(1).manager);
}

/// A rejoining node must be told to drop its old lockspace state if the earlier `Drop` command was lost with
/// its connection.
#[test]
fn a_rejoining_node_drops_its_stale_lockspace() {
    let part = |is_started, members: &[u32], generation, ran_with: &[u32]| {
        let members = members.to_vec();
        let last_running_members = ran_with.to_vec();
        LockspaceReport {
            is_wanted: true,
            is_started,
            members,
            last_running_members,
            generation,
            stop_count: 0,
        }
    };
    let first = (1, part(true, &[1], 6, &[1]));
    let reports = BTreeMap::from([first.clone(), (2, part(false, &[1, 2], 5, &[1, 2]))]);
    assert_eq!(changes(&reports), BTreeMap::from([(2, LockspaceCommand::Drop)]));
    let reports = BTreeMap::from([first, (2, part(false, &[], 0, &[]))]);
    assert_eq!(changes(&reports), BTreeMap::from([(1, LockspaceCommand::Stop), (2, LockspaceCommand::Stop)]));
    // Its locks stay valid if no node has run without it since.
    let reports = BTreeMap::from([(1, part(false, &[1], 4, &[1])), (2, part(false, &[1, 2], 5, &[1, 2]))]);
    for change in changes(&reports).into_values() {
        assert!(
            matches!(&change, LockspaceCommand::Start { members, new, .. } if *members == [1, 2] && *new == [2]),
            "{change:?}"
        );
    }
}

/// The others have begun to recover without a node, whose `Drop` is lost. It must not return as the master of
/// resources that have a new one.
#[test]
fn a_node_that_misses_its_drop_gives_up_its_resources() {
    for deliveries in 0..60 {
        let mut cluster = Cluster::new(3);
        (1..=3).for_each(|id| cluster.connect_client(id, 0));
        cluster.settle();
        (0..8).for_each(|name| cluster.lock(2, 2, name, Mode::Nl));
        cluster.settle();
        (0..8).for_each(|name| cluster.lock(3, 3, name, Mode::Ex));
        cluster.settle();
        cluster.disconnect_client(2, 2);
        assert!(cluster.decide(), "all nodes stop");
        cluster.decide_without(&[2]);
        for _ in 0..deliveries {
            if !cluster.deliver(0) {
                cluster.retry();
            }
        }
        cluster.connect_client(2, 0);
        while cluster.decide() {}
        cluster.settle();
        for (id, client) in [(1, 1), (2, 4)] {
            (0..8).for_each(|name| cluster.lock(id, client, name, Mode::Pr));
            cluster.settle();
            let locks = &cluster.node(id).clients[&client].locks;
            assert!(locks.values().all(|(_, mode, _)| mode.is_none()), "after {deliveries}: {locks:?}");
        }
    }
}

#[test]
fn the_members_of_a_departed_node_make_no_running_node_new() {
    let mut cluster = Cluster::new(3);
    cluster.connect_client(1, 0);
    cluster.settle();
    cluster.disconnect_client(1, 1);
    cluster.connect_client(2, 0);
    cluster.connect_client(3, 0);
    cluster.decide();
    cluster.decide_without(&[1]);
    cluster.recover();
    for (id, mode) in [(2, Mode::Nl), (3, Mode::Ex)] {
        cluster.lock(id, id.into(), 0, mode);
        while cluster.deliver(0) {}
    }
    cluster.settle();
    cluster.lock(2, 2, 0, Mode::Ex);
    cluster.settle();
    assert_eq!(cluster.node(2).clients[&2].locks[&2], (0, None, true));
}

#[test]
fn both_sides_restart_a_session_after_a_lost_update_for_two_lockspaces() {
    for lost in [1, 2] {
        let mut cluster = Cluster::new(2);
        (0..2).for_each(|space| cluster.connect_client(1, space));
        cluster.settle();
        (0..2).for_each(|space| cluster.connect_client(2, space));
        cluster.decide();
        cluster.decide_without(&[lost]);
        cluster.settle();
        (0..8).for_each(|name| cluster.lock(2, 3, name, Mode::Ex));
        cluster.settle();
        assert!(cluster.node(2).clients[&3].locks.values().all(|(_, mode, _)| mode.is_some()));
    }
}

/// Another lockspace keeps the session alive, so the request arrives after its sender has joined again.
#[test]
fn a_request_from_before_a_rejoin_is_not_executed() {
    let mut cluster = Cluster::new(2);
    [(1, 0), (1, 1), (2, 1), (2, 0)].into_iter().for_each(|(id, space)| cluster.connect_client(id, space));
    for (id, client, mode) in [(1, 1, Mode::Nl), (2, 4, Mode::Nl), (2, 4, Mode::Ex)] {
        cluster.settle();
        cluster.lock(id, client, 0, mode);
    }
    cluster.disconnect_client(2, 4);
    cluster.connect_client(2, 0);
    while cluster.decide() {}
    cluster.settle();
    cluster.lock(1, 1, 0, Mode::Ex);
    cluster.settle();
    assert_eq!(cluster.node(1).clients[&1].locks[&2], (0, Some(Mode::Ex), false));
}

/// A node leaves the lockspace without having sent a packet, and its peer's packets arrive only afterwards.
/// When it rejoins, it must still get locks.
#[test]
fn a_rejoining_node_starts_a_new_session() {
    let mut cluster = Cluster::of_two();
    for names in 0..10 {
        cluster.lock(2, 2, names, Mode::Pr);
    }
    cluster.disconnect_client(1, 1);
    while cluster.decide() {}
    cluster.settle();
    cluster.connect_client(1, 0);
    cluster.settle();
    for names in 0..10 {
        cluster.lock(1, 3, names, Mode::Pr);
    }
    cluster.settle();
    let locks = cluster.node(1).clients[&3].locks.values();
    assert_eq!(locks.filter(|(_, mode, _)| *mode == Some(Mode::Pr)).count(), 10);
}

/// The nodes use one connection for each direction, and the one that carries the ACKs breaks. The session
/// must still close.
#[test]
fn a_lost_ack_does_not_block_closing() {
    let mut cluster = Cluster::of_two();
    for names in 0..3 {
        cluster.lock(1, 1, names, Mode::Ex);
    }
    cluster.settle();
    cluster.disconnect_client(1, 1);
    cluster.disconnect_client(2, 2);
    while cluster.decide() {}
    // Drop every ACK, including those of the FINs.
    while cluster.channels.values().any(|channel| !channel.is_empty()) {
        cluster.channels.values_mut().for_each(|channel| {
            let is_ack = |packet: &Packet| matches!(packet.body, cluster_format::dlm::Body::Ack(_));
            channel.retain(|packet| !is_ack(packet));
        });
        cluster.deliver(0);
    }
    assert!(!cluster.nodes.iter().all(|node| node.manager.is_idle()));
    for _ in 0..100 {
        cluster.retry();
        while cluster.deliver(0) {}
    }
    assert!(cluster.nodes.iter().all(|node| node.manager.is_idle()));
}

/// A node sends its first packet just as its peer leaves the lockspace. The peer then has no session and
/// never sends FIN, so the node must stop waiting for it.
#[test]
fn the_wait_for_fin_times_out() {
    let mut cluster = Cluster::of_two();
    for names in 0..10 {
        cluster.lock(2, 2, names, Mode::Ex);
    }
    assert!(!cluster.node(2).manager.unacked(1).is_empty());
    cluster.disconnect_client(1, 1);
    while cluster.decide() {}
    cluster.settle();
    cluster.disconnect_client(2, 2);
    cluster.settle();
    for _ in 0..100 {
        cluster.retry();
        while cluster.deliver(0) {}
    }
    assert!(cluster.nodes.iter().all(|node| node.manager.is_idle()));
}

/// A node without lockspaces must be told of departures too: it may be closing its session with the departed
/// peer, and joins no lockspace until it knows.
#[test]
fn a_node_without_lockspaces_learns_of_departures() {
    let mut coordinator = LockspaceCoordinator::new([1, 2]);
    for node in [1, 2] {
        coordinator.receive_report(node, 0, 10 + u64::from(node), BTreeMap::new());
    }
    let updates = coordinator.decide();
    assert_eq!(updates[&1].incarnations, BTreeMap::from([(1, 11), (2, 12)]));
    // Node 2 has rejoined, and node 3 has left.
    let mut incarnations = BTreeMap::from([(1, 11), (3, 13)]);
    assert_eq!(updates[&1].clone().apply(1, 11, &mut incarnations), ([2, 3].to_vec(), BTreeMap::new()));
    assert_eq!(incarnations, updates[&1].incarnations);
    for node in [1, 2] {
        coordinator.receive_report(node, 1, 10 + u64::from(node), BTreeMap::new());
    }
    assert!(coordinator.decide().is_empty(), "there is nothing new");
}

/// A restarted lock manager must ignore commands for its earlier incarnation, because the other nodes are
/// about to drop that incarnation and their sessions with it.
#[test]
fn commands_for_an_earlier_incarnation_are_ignored() {
    let wanted = LockspaceReport { is_wanted: true, ..LockspaceReport::default() };
    let mut coordinator = LockspaceCoordinator::new([1, 2]);
    for node in [1, 2] {
        coordinator.receive_report(
            node,
            0,
            10 + u64::from(node),
            BTreeMap::from([("a".to_owned(), wanted.clone())]),
        );
    }
    let updates = coordinator.decide().remove(&2).expect("node 2 gets a start command");
    let (_, changes) = updates.clone().apply(2, 12, &mut BTreeMap::new());
    assert!(matches!(changes["a"], LockspaceCommand::Start { .. }));
    let (_, changes) = updates.apply(2, 22, &mut BTreeMap::new());
    assert!(changes.is_empty(), "{changes:?}");
}
