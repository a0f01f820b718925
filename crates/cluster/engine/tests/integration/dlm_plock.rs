//! POSIX byte-range locks among nodes that fail and rejoin.

use std::collections::{BTreeMap, VecDeque};

use cluster_engine::dlm::{Effect, FileRange, Lockspace, PlockOp, PlockResult};
use cluster_format::dlm::{Body, Packet, PlockMessage, Rcom};
use proptest::prelude::*;

/// The size of each file on which the test takes byte-range locks.
const BYTES: u64 = 6;

/// The bytes that one POSIX lock owner believes it has locked, by file and offset. The value is `true` for an
/// exclusive lock.
type Bytes = BTreeMap<(u64, u64), bool>;

enum InFlight {
    Range(PlockMessage),
    Recovery(Rcom),
}

struct Node {
    lockspace: Lockspace,
    is_off: bool,
    latest: u64,
    /// The bytes that each lock owner on this test node has locked.
    held: BTreeMap<u64, Bytes>,
    /// The node's POSIX lock requests that have not completed yet, by request id.
    pending: BTreeMap<u64, (PlockOp, FileRange)>,
}

struct Cluster {
    nodes: Vec<Node>,
    channels: BTreeMap<(u32, u32), VecDeque<InFlight>>,
}

impl Cluster {
    fn new(count: u32) -> Self {
        let node = |id| Node {
            lockspace: Lockspace::new(id, (1..=count).collect()),
            is_off: false,
            latest: 0,
            held: BTreeMap::new(),
            pending: BTreeMap::new(),
        };
        Self { nodes: (1..=count).map(node).collect(), channels: BTreeMap::new() }
    }

    fn node(&mut self, id: u32) -> &mut Node {
        &mut self.nodes[id as usize - 1]
    }

    fn take(&mut self, id: u32, effects: Vec<Effect>) {
        for effect in effects {
            let (to, in_flight) = match effect {
                Effect::SendPlock { to, message } => {
                    // Pass the packet through its wire encoding.
                    let packet =
                        Packet { from: id, sequence: None, body: Body::Plock { lockspace: 7, message } };
                    let (same, _) = Packet::decode(&packet.encode()).unwrap().unwrap();
                    assert_eq!(same, packet);
                    (to, InFlight::Range(message))
                }
                Effect::SendRcom { to, rcom } => (to, InFlight::Recovery(rcom)),
                Effect::PlockCompletion { number, result, .. } => {
                    self.node(id).done(number, result);
                    continue;
                }
                _ => unreachable!("nothing else is locked"),
            };
            if !self.node(to).is_off {
                self.channels.entry((id, to)).or_default().push_back(in_flight);
            }
        }
        self.check();
    }

    /// Asserts that no byte of a test file is locked exclusively by one owner and also locked by another. An
    /// owner's lock is ignored while that owner has a pending request to change it.
    fn check(&self) {
        let mut all: BTreeMap<(u64, u64), Vec<bool>> = BTreeMap::new();
        for node in self.nodes.iter().filter(|node| !node.is_off) {
            for (owner, bytes) in &node.held {
                for (place, is_exclusive) in bytes {
                    let is_changing = node.pending.values().any(|(op, range)| {
                        let is_theirs = (range.owner, range.file) == (*owner, place.0);
                        is_theirs && *op != PlockOp::Test && (range.start..=range.end).contains(&place.1)
                    });
                    if !is_changing {
                        all.entry(*place).or_default().push(*is_exclusive);
                    }
                }
            }
        }
        for (place, owners) in all {
            assert!(owners.len() == 1 || !owners.contains(&true), "{place:?}: {owners:?}");
        }
    }

    fn request(&mut self, id: u32, op: PlockOp, range: FileRange) {
        let node = self.node(id);
        // An owner has at most one request pending.
        if node.is_off || node.pending.values().any(|(_, open)| open.owner == range.owner) {
            return;
        }
        node.latest += 1;
        node.pending.insert(node.latest, (op, range));
        let mut out = Vec::new();
        node.lockspace.request_plock(1, node.latest, op, &range, &mut out);
        self.take(id, out);
    }

    fn cancel(&mut self, id: u32) {
        let mut out = Vec::new();
        let node = self.node(id);
        if let Some(number) = node.pending.keys().next().copied()
            && !node.is_off
        {
            node.lockspace.cancel_plock(1, number, &mut out);
        }
        self.take(id, out);
    }

    fn deliver(&mut self, which: usize) -> bool {
        self.channels.retain(|_, channel| !channel.is_empty());
        let ways: Vec<(u32, u32)> = self.channels.keys().copied().collect();
        let Some(&(from, to)) = ways.get(which % ways.len().max(1)) else { return false };
        let mut out = Vec::new();
        match self.channels.get_mut(&(from, to)).unwrap().pop_front().unwrap() {
            InFlight::Range(message) => self.node(to).lockspace.receive_plock(from, message, &mut out),
            InFlight::Recovery(recovery) => self.node(to).lockspace.receive_rcom(from, recovery, &mut out),
        }
        self.take(to, out);
        true
    }

    fn settle(&mut self) {
        loop {
            while self.deliver(0) {}
            let due: Vec<u32> = (1..)
                .zip(&self.nodes)
                .filter(|(_, node)| !node.is_off && !node.lockspace.is_running())
                .map(|(id, _)| id)
                .collect();
            if due.is_empty() {
                return;
            }
            for id in due {
                let mut out = Vec::new();
                self.node(id).lockspace.retry_recovery(&mut out);
                self.take(id, out);
            }
        }
    }

    fn lose(&mut self, id: u32) {
        if self.nodes.iter().filter(|node| !node.is_off).count() > 1 {
            let node = self.node(id);
            node.lockspace = Lockspace::new(id, vec![id]);
            node.is_off = true;
            node.held = BTreeMap::new();
            node.pending = BTreeMap::new();
            self.channels.retain(|(from, to), _| *from != id && *to != id);
        }
    }

    /// Stops the lockspace on all live test nodes, then restarts it with those nodes as its members.
    fn change(&mut self) {
        let up = (1..).zip(&self.nodes).filter(|(_, node)| !node.is_off);
        let members: Vec<u32> = up.map(|(id, _)| id).collect();
        members.iter().for_each(|id| self.node(*id).lockspace.stop());
        for id in &members {
            let mut out = Vec::new();
            self.node(*id).lockspace.start(members.clone(), &[], &mut out);
            self.take(*id, out);
        }
    }
}

impl Node {
    fn done(&mut self, number: u64, result: PlockResult) {
        let (op, range) = self.pending.remove(&number).expect("the request is pending");
        if result != PlockResult::Done || op == PlockOp::Test {
            return;
        }
        let bytes = self.held.entry(range.owner).or_default();
        for at in range.start..=range.end {
            match op {
                PlockOp::Unlock => drop(bytes.remove(&(range.file, at))),
                _ => drop(bytes.insert((range.file, at), range.is_exclusive)),
            }
        }
    }
}

fn range(file: u64, start: u64, end: u64, owner: u64, is_exclusive: bool) -> FileRange {
    FileRange { file, start, end, owner, pid: 1, is_exclusive }
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, cases: 3000, ..ProptestConfig::default() })]

    #[test]
    fn an_exclusive_plock_is_never_shared(
        steps in prop::collection::vec((0_u8..24, 1_u32..4, 0_u64..2, 0_u64..BYTES, 0_u64..4, any::<bool>()), 1..120),
    ) {
        let mut cluster = Cluster::new(3);
        for (what, id, file, start, len, exclusive) in steps {
            let wanted = range(file, start, (start + len).min(BYTES - 1), len % 2, exclusive);
            match what {
                0..=3 => cluster.request(id, PlockOp::Try, wanted),
                4..=7 => cluster.request(id, PlockOp::Wait, wanted),
                8..=10 => cluster.request(id, PlockOp::Unlock, wanted),
                11 => cluster.request(id, PlockOp::Test, wanted),
                12 => cluster.cancel(id),
                13 if start == 0 => {
                    cluster.lose(id);
                    cluster.change();
                }
                14 if start == 0 => {
                    cluster.node(id).is_off = false;
                    cluster.change();
                }
                _ => {
                    for turn in 0..4 {
                        cluster.deliver(start as usize + turn);
                    }
                }
            }
        }
        cluster.settle();
        let ids: Vec<u32> = (1..=3).filter(|id| !cluster.node(*id).is_off).collect();
        for id in &ids {
            // Two owners may be deadlocked, so cancel both.
            for _ in 0..2 {
                cluster.cancel(*id);
                cluster.settle();
            }
            prop_assert!(cluster.node(*id).pending.is_empty(), "{id}: {:?}", cluster.node(*id).pending);
        }
        for (id, owner, file) in ids.iter().flat_map(|id| (0..4).map(move |which| (*id, which % 2, which / 2))) {
            cluster.request(id, PlockOp::Unlock, range(file, 0, BYTES, owner, false));
            cluster.settle();
        }
        for id in &ids {
            prop_assert_eq!(cluster.node(*id).lockspace.plock_status(), []);
        }
        // No stale lock remains: every node can lock every file completely.
        for (id, file) in ids.iter().flat_map(|id| [(*id, 0), (*id, 1)]) {
            cluster.request(id, PlockOp::Try, range(file, 0, BYTES - 1, 0, true));
            cluster.settle();
            let has = cluster.node(id).held[&0].keys().filter(|(known, _)| *known == file).count();
            prop_assert_eq!(has as u64, BYTES);
            cluster.request(id, PlockOp::Unlock, range(file, 0, BYTES, 0, false));
            cluster.settle();
        }
    }
}
