//! A lockspace sends the same messages as the kernel for the same operations, and a group of lockspaces keeps
//! the locking rules.

use std::collections::{BTreeMap, VecDeque};

use cluster_engine::dlm::{Answer, Effect, Flags, Lockspace, Mode, VALUE_BYTES};
use cluster_format::dlm::{
    Body, LockRecord, LockState, Message, MessageKind, Packet, Recovery, RecoveryBody, Status,
    directory_node, name_hash,
};
use proptest::prelude::*;

#[path = "../../format/tests/captures/read.rs"]
mod read;

/// The messages that a node sends about its own locks.
const ORDERS: [MessageKind; 4] =
    [MessageKind::Lookup, MessageKind::Request, MessageKind::Convert, MessageKind::Unlock];

/// The messages that a node receives about its own locks.
const ANSWERS: [MessageKind; 6] = [
    MessageKind::LookupReply,
    MessageKind::RequestReply,
    MessageKind::ConvertReply,
    MessageKind::UnlockReply,
    MessageKind::Grant,
    MessageKind::Blocking,
];

/// Puts our lockspace in the place of one captured kernel, and feeds it that kernel's operations and received
/// messages.
struct Stand {
    ours: Lockspace,
    /// Maps the kernel's lock ids to ours.
    numbers: BTreeMap<u32, u32>,
    /// Lock messages that our lockspace has sent and that have not appeared in the capture yet.
    ahead: Vec<Message>,
    /// Recovery messages that our lockspace has sent and that have not appeared in the capture yet.
    recovering: Vec<Recovery>,
    compared: usize,
}

impl Stand {
    fn new(node: u32, members: Vec<u32>) -> Self {
        let ours = Lockspace::new(node, members);
        Self { ours, numbers: BTreeMap::new(), ahead: Vec::new(), recovering: Vec::new(), compared: 0 }
    }

    fn take(&mut self, effects: Vec<Effect>) {
        for effect in effects {
            match effect {
                Effect::Send { message, .. } => self.ahead.push(message),
                Effect::Recover { recovery, .. } => self.recovering.push(recovery),
                _ => {}
            }
        }
    }

    /// Replays the traffic of the kernel `node` from a part of the capture without node failures.
    fn play(&mut self, node: u32, packets: &[(u32, Vec<u8>, Packet)]) {
        for (at, (to, _, packet)) in packets.iter().enumerate() {
            if packet.from != node && *to != node {
                continue;
            }
            let message = match &packet.body {
                Body::Message { message, .. } if message.kind == MessageKind::Remove => break,
                Body::Message { message, .. } => message.clone(),
                Body::Recovery {
                    recovery: Recovery { body: RecoveryBody::NamesReply { names, .. }, .. },
                    ..
                } if *to == node => {
                    self.ours.learn(packet.from, names.iter().cloned());
                    continue;
                }
                _ => continue,
            };
            // A master's local locks never appear on the wire, so its replies as the master cannot be
            // predicted.
            let asked = message.lock.id;
            let is_answered_by_directory = || {
                packets[at..].iter().find_map(|(back, _, later)| match &later.body {
                    Body::Message { message, .. } if (later.from, *back) == (*to, packet.from) => {
                        match message.kind {
                            MessageKind::LookupReply => (message.lock.id == asked).then_some(true),
                            MessageKind::RequestReply => (message.lock.remote_id == asked).then_some(false),
                            _ => None,
                        }
                    }
                    _ => None,
                }) == Some(true)
            };
            let kind = message.kind;
            if packet.from == node && (ORDERS.contains(&kind) || kind == MessageKind::LookupReply) {
                self.sent(message);
            } else if *to == node
                && (ANSWERS.contains(&kind) || kind == MessageKind::Lookup && is_answered_by_directory())
            {
                self.got(packet.from, message);
            }
        }
    }

    /// Checks that our lockspace sends this message too, issuing the lock operation first if necessary.
    fn sent(&mut self, Message { kind, lock, extra }: Message) {
        let theirs = lock.id.get();
        let is_ahead = self.numbers.get(&theirs).is_some_and(|ours| {
            self.ahead.iter().any(|sent| sent.kind == kind && sent.lock.id.get() == *ours)
        });
        if !is_ahead && ORDERS.contains(&kind) {
            let (mode, flags) = (lock.requested.get().max(0) as usize, Flags(lock.flags.get()));
            let value = extra.as_slice().try_into().unwrap_or([0; VALUE_BYTES]);
            let (pid, mut out) = (lock.pid.get(), Vec::new());
            match kind {
                MessageKind::Convert => {
                    let ours = self.numbers[&theirs];
                    self.ours
                        .convert(ours, Mode::ALL[mode], flags, value, pid, &mut out)
                        .expect("as the kernel");
                }
                MessageKind::Unlock => {
                    let ours = self.numbers[&theirs];
                    self.ours.unlock(ours, flags, value, pid, &mut out).expect("as the kernel");
                }
                _ => {
                    let wants_notice = lock.notices.get() & 2 != 0;
                    let ours = self.ours.request(&extra, Mode::ALL[mode], flags, wants_notice, pid, &mut out);
                    self.numbers.insert(theirs, ours.expect("a name"));
                }
            }
            self.take(out);
        }
        let is_same = |ours: &Message| match kind {
            _ if ours.kind != kind => false,
            MessageKind::LookupReply => ours.lock.id == lock.id,
            _ if ORDERS.contains(&kind) => ours.lock.id.get() == self.numbers[&theirs],
            _ => ours.lock.remote_id == lock.remote_id,
        };
        let at = self.ahead.iter().position(is_same);
        let at = at.unwrap_or_else(|| panic!("{kind:?} {lock:?}, and not {:?}", self.ahead));
        let ours = self.ahead.remove(at);
        // The kernel sets a flag on the locks of user-space clients.
        let state = LockState { id: lock.id, internal_flags: lock.internal_flags, ..ours.lock };
        assert_eq!((state, ours.extra), (lock, extra), "{kind:?}");
        self.compared += 1;
    }

    /// Delivers a message that the kernel received, with the lock ids translated.
    fn got(&mut self, from: u32, mut message: Message) {
        if ANSWERS.contains(&message.kind) {
            let is_lookup = message.kind == MessageKind::LookupReply;
            let theirs = if is_lookup { &mut message.lock.id } else { &mut message.lock.remote_id };
            *theirs = self.numbers[&theirs.get()].into();
        }
        let mut out = Vec::new();
        self.ours.receive(from, message, &mut out);
        self.take(out);
    }
}

/// Replays each mount up to the first `Remove`, whose timing is internal to the kernel.
#[test]
fn the_same_orders_lead_to_the_same_messages_as_in_the_kernel() {
    let gfs2 = read::captured("dlm-two-mount-gfs2");
    let is_mounted_again =
        gfs2.iter().rposition(|(_, _, packet)| packet.body == Body::Fin).expect("unmounted");
    let (first, second) = gfs2.split_at(is_mounted_again);
    let three = read::captured("dlm-one-of-three-dies");
    let is_recovery = |body: &Body| matches!(body, Body::Recovery { recovery, .. } if recovery.body == RecoveryBody::LookupReply);
    let dies = three.iter().position(|(_, _, packet)| is_recovery(&packet.body)).expect("the others recover");
    for (node, members, packets, compared) in [
        (1, vec![1, 2], first, 209),
        (2, vec![1, 2], first, 173),
        (1, vec![1, 2], second, 107),
        (2, vec![1, 2], second, 146),
        (1, vec![1, 2, 3], &three[..dies], 22),
        (2, vec![1, 2, 3], &three[..dies], 13),
        (3, vec![1, 2, 3], &three[..dies], 31),
    ] {
        let mut stand = Stand::new(node, members);
        stand.play(node, packets);
        assert_eq!(stand.ahead, [], "node {node}");
        assert_eq!(stand.compared, compared, "node {node}");
    }
}

/// After node 2 dies, our lockspace in the place of either survivor looks up the same masters, sends them the
/// same locks, and ends with the same value blocks.
#[test]
fn recovery_ends_as_in_the_kernel() {
    let packets = read::captured("dlm-one-of-three-dies");
    let is_lookup = |packet: &Packet| match &packet.body {
        Body::Recovery { recovery, .. } => matches!(recovery.body, RecoveryBody::Lookup { .. }),
        _ => false,
    };
    let lookup = packets.iter().position(|(_, _, packet)| is_lookup(packet)).expect("the others recover");
    let is_message = |packet: &Packet| matches!(packet.body, Body::Message { .. });
    let death = 1 + packets[..lookup].iter().rposition(|(_, _, packet)| is_message(packet)).expect("before");
    for (node, compared) in [(1, 43), (3, 43)] {
        let mut stand = Stand::new(node, vec![1, 2, 3]);
        stand.play(node, &packets[..death]);
        (stand.compared, stand.recovering) = (0, Vec::new());
        let mut out = Vec::new();
        stand.ours.stop();
        stand.ours.start(vec![1, 3], &[], &mut out);
        stand.take(out);
        let sequence = stand.recovering[0].sequence;
        // Maps the kernel's recovery request ids to ours.
        let mut questions = BTreeMap::new();
        for (to, _, packet) in packets[death..].iter().filter(|(to, _, packet)| *to != 2 && packet.from != 2)
        {
            match &packet.body {
                Body::Recovery { recovery, .. } if packet.from == node => {
                    let is_same = |ours: &Recovery| match (&ours.body, &recovery.body) {
                        (RecoveryBody::Lookup { name }, RecoveryBody::Lookup { name: theirs }) => {
                            name == theirs
                        }
                        (RecoveryBody::Lock(lock, _), RecoveryBody::Lock(theirs, _)) => {
                            lock.name() == theirs.name()
                        }
                        (RecoveryBody::Names { .. }, RecoveryBody::Names { .. }) => true,
                        (RecoveryBody::LookupReply, RecoveryBody::LookupReply)
                        | (RecoveryBody::LockReply(..), RecoveryBody::LockReply(..)) => {
                            ours.id == recovery.id
                        }
                        _ => false,
                    };
                    if matches!(
                        recovery.body,
                        RecoveryBody::Status { .. }
                            | RecoveryBody::StatusReply(_)
                            | RecoveryBody::NamesReply { .. }
                    ) {
                        continue;
                    }
                    let at = stand.recovering.iter().position(is_same);
                    let at = at.unwrap_or_else(|| panic!("{recovery:?}, and not {:?}", stand.recovering));
                    let ours = stand.recovering.remove(at);
                    questions.insert(recovery.id, ours.id);
                    match (ours.body, &recovery.body) {
                        (RecoveryBody::Lock(mut lock, value), RecoveryBody::Lock(theirs, their_value)) => {
                            lock.id = theirs.id;
                            lock.internal_flags = theirs.internal_flags;
                            assert_eq!((&lock, &value), (theirs, their_value));
                        }
                        _ => assert_eq!(ours.result, recovery.result, "{recovery:?}"),
                    }
                    stand.compared += 1;
                }
                Body::Recovery { recovery, .. } => {
                    let mut recovery = recovery.clone();
                    recovery.asked_sequence = sequence;
                    let is_answer = matches!(
                        recovery.body,
                        RecoveryBody::NamesReply { .. }
                            | RecoveryBody::LookupReply
                            | RecoveryBody::LockReply(..)
                    );
                    if is_answer {
                        recovery.id = questions[&recovery.id];
                    }
                    let mut out = Vec::new();
                    stand.ours.recover(packet.from, recovery, &mut out);
                    stand.take(out);
                }
                Body::Message { message, .. } if *to == node => stand.got(packet.from, message.clone()),
                Body::Message { message, .. } => stand.sent(message.clone()),
                _ => {}
            }
        }
        assert_eq!(stand.compared, compared, "node {node}");
    }
}

/// A message in flight between two nodes.
enum Said {
    OfLocks(Message),
    OfMembers(Recovery),
}

/// The lockspaces of several nodes, and the messages in flight between them.
struct Cluster {
    nodes: Vec<Lockspace>,
    is_off: Vec<bool>,
    wires: BTreeMap<(usize, usize), VecDeque<Said>>,
    /// Locks that have received a blocking callback.
    in_the_way: Vec<(usize, u32)>,
}

impl Cluster {
    fn new(count: usize) -> Self {
        let members: Vec<u32> = (1..=count as u32).collect();
        let nodes = members.iter().map(|me| Lockspace::new(*me, members.clone())).collect();
        Self { nodes, is_off: vec![false; count], wires: BTreeMap::new(), in_the_way: Vec::new() }
    }

    fn take(&mut self, node: usize, effects: Vec<Effect>) {
        for effect in effects {
            match effect {
                Effect::Send { to, message } => {
                    let wire = self.wires.entry((node, to as usize - 1)).or_default();
                    wire.push_back(Said::OfLocks(message));
                }
                Effect::Recover { to, recovery } => {
                    let wire = self.wires.entry((node, to as usize - 1)).or_default();
                    wire.push_back(Said::OfMembers(recovery));
                }
                Effect::Blocking(lock, _) => self.in_the_way.push((node, lock)),
                Effect::Done(_, answer) => assert!(answer != Answer::Queued),
                Effect::Range { .. } | Effect::RangeDone { .. } => unreachable!("this test uses no plocks"),
            }
        }
        self.check();
    }

    /// Delivers one message, from the channel that `chance` selects. Returns whether any was in flight.
    fn deliver(&mut self, chance: usize) -> bool {
        let busy: Vec<_> =
            self.wires.iter().filter(|(_, wire)| !wire.is_empty()).map(|(ends, _)| *ends).collect();
        let Some((from, to)) = busy.get(chance % busy.len().max(1)).copied() else { return false };
        let mut out = Vec::new();
        let sender = from as u32 + 1;
        match self.wires.get_mut(&(from, to)).unwrap().pop_front().unwrap() {
            Said::OfLocks(message) => {
                self.nodes[to].receive(sender, message, &mut out);
            }
            Said::OfMembers(recovery) => self.nodes[to].recover(sender, recovery, &mut out),
        }
        self.take(to, out);
        true
    }

    /// Fails a node and restarts the others without it. All stop before any starts.
    fn lose(&mut self, node: usize) {
        if self.is_off.iter().filter(|is_off| !**is_off).count() == 1 || self.is_off[node] {
            return;
        }
        self.is_off[node] = true;
        self.wires.retain(|(from, to), _| *from != node && *to != node);
        self.in_the_way.retain(|(owner, _)| *owner != node);
        self.change();
    }

    /// Adds a failed node again with empty state, if the others have finished recovery.
    fn join(&mut self, node: usize) {
        let is_ready = |(node, is_off): (&Lockspace, &bool)| *is_off || node.is_running();
        if self.is_off[node] && self.nodes.iter().zip(&self.is_off).all(is_ready) {
            self.nodes[node] = Lockspace::new(node as u32 + 1, vec![node as u32 + 1]);
            self.is_off[node] = false;
            self.change();
        }
    }

    fn change(&mut self) {
        let left: Vec<usize> = (0..self.nodes.len()).filter(|node| !self.is_off[*node]).collect();
        left.iter().for_each(|node| self.nodes[*node].stop());
        for node in &left {
            let mut out = Vec::new();
            self.nodes[*node].start(left.iter().map(|node| *node as u32 + 1).collect(), &[], &mut out);
            self.take(*node, out);
        }
    }

    /// Fires the retry timer on every node.
    fn ask_again(&mut self) {
        for node in 0..self.nodes.len() {
            let mut out = Vec::new();
            if !self.is_off[node] {
                self.nodes[node].ask_again(&mut out);
            }
            self.take(node, out);
        }
    }

    /// Runs until all nodes have completed recovery.
    fn recover(&mut self) {
        while self.nodes.iter().zip(&self.is_off).any(|(node, is_off)| !is_off && !node.is_running()) {
            while self.deliver(0) {}
            self.ask_again();
        }
    }

    /// Asserts that the modes that owners believe they hold never conflict, whatever is in flight.
    fn check(&self) {
        let mut granted: BTreeMap<&[u8], Vec<Mode>> = BTreeMap::new();
        for (node, _) in self.nodes.iter().zip(&self.is_off).filter(|(_, is_off)| !**is_off) {
            for number in node.own() {
                let lock = node.lock(number).unwrap();
                let mode = match (lock.granted, lock.requested) {
                    (Some(Mode::Pr), Some(Mode::Cw)) | (Some(Mode::Cw), Some(Mode::Pr)) => Some(Mode::Cr),
                    (granted, _) => granted,
                };
                granted.entry(node.name(number).unwrap()).or_default().extend(mode);
            }
        }
        for (name, modes) in granted {
            for (at, mode) in modes.iter().enumerate() {
                assert!(
                    modes[..at].iter().all(|other| mode.allows(*other)),
                    "{}: {modes:?}",
                    name.escape_ascii()
                );
            }
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, cases: 2000, ..ProptestConfig::default() })]

    /// Four nodes, some of which fail and rejoin, lock three resources. Once all blocking locks are released,
    /// no request still waits.
    #[test]
    fn granted_locks_never_conflict_and_no_request_starves(
        steps in prop::collection::vec((0_u8..18, 0_usize..4, 0_usize..64, 0_usize..6), 1..120),
    ) {
        let mut cluster = Cluster::new(4);
        let value = [0; VALUE_BYTES];
        for (what, node, which, mode) in steps {
            let (mode, mut out) = (Mode::ALL[mode], Vec::new());
            if cluster.is_off[node] {
                if what == 8 {
                    cluster.join(node);
                }
                continue;
            }
            let ours = &mut cluster.nodes[node];
            let own: Vec<u32> = ours.own().collect();
            let lock = own.get(which % own.len().max(1)).copied().unwrap_or(0);
            // As in the kernel, an operation on a busy lock is refused.
            match what {
                0..=1 => drop(ours.request(&[b'a' + (which % 3) as u8], mode, Flags::default(), true, 0, &mut out)),
                2 => drop(ours.request(&[b'a' + (which % 3) as u8], mode, Flags::NO_QUEUE, true, 0, &mut out)),
                3..=4 => drop(ours.convert(lock, mode, Flags::default(), value, 0, &mut out)),
                5 => drop(ours.unlock(lock, Flags::default(), value, 0, &mut out)),
                6 => drop(ours.cancel(lock, &mut out)),
                7 => ours.forget_unused(&mut out),
                8 if which < 16 => cluster.lose(node),
                9 => cluster.ask_again(),
                _ => drop(cluster.deliver(which)),
            }
            cluster.take(node, out);
        }
        for _ in 0..1000 {
            // Vary the order: a node that does not yet know it is the master is otherwise asked again for
            // ever.
            let mut turns = (0..20_000_usize).map(|turn| turn.wrapping_mul(0x9e37_79b9) >> 16);
            loop {
                let is_busy = turns.all(|turn| cluster.deliver(turn));
                prop_assert!(!is_busy, "messages without end");
                if cluster.nodes.iter().zip(&cluster.is_off).all(|(node, is_off)| *is_off || node.is_running()) {
                    break;
                }
                cluster.ask_again();
            }
            let Some((node, lock)) = cluster.in_the_way.pop() else { break };
            let mut out = Vec::new();
            // A lock that is itself waiting gets another callback when it is granted.
            let _ = cluster.nodes[node].unlock(lock, Flags::default(), value, 0, &mut out);
            cluster.take(node, out);
        }
        for (node, _) in cluster.nodes.iter().zip(&cluster.is_off).filter(|(_, is_off)| !**is_off) {
            for lock in node.own() {
                let state = node.lock(lock).unwrap();
                prop_assert!(state.requested.is_none(), "{state:?} of {:?}", cluster.nodes);
            }
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, cases: 2000, ..ProptestConfig::default() })]

    /// Another member may send any message at any time.
    #[test]
    fn arbitrary_messages_cause_no_panic(
        steps in prop::collection::vec(
            (0_usize..26, 1_u32..4, (0_u32..6, 0_u32..6), (-2_i32..8, -2_i32..8), 0_usize..8, 0_usize..34),
            1..80,
        ),
    ) {
        let mut ours = Lockspace::new(1, vec![1, 2, 3]);
        let results = [0, -115, -11, -35, -53, -22, -0x1_0001, -0x1_0002];
        let kinds = [ORDERS.as_slice(), &ANSWERS, &[MessageKind::Cancel, MessageKind::CancelReply, MessageKind::Remove]].concat();
        for (what, from, (id, remote_id), (granted, requested), result, length) in steps {
            let (value, mut out) = ([0; VALUE_BYTES], Vec::new());
            let mode = Mode::ALL[granted.clamp(0, 5) as usize];
            let lock = LockState {
                node: (from as i32).into(),
                id: id.into(),
                remote_id: remote_id.into(),
                granted: granted.into(),
                requested: requested.into(),
                blocking: requested.into(),
                result: results[result].into(),
                ..LockState::default()
            };
            match what.checked_sub(kinds.len()) {
                None => {
                    let message = Message { kind: kinds[what], lock, extra: vec![b'a'; length] };
                    ours.receive(from.max(2), message, &mut out);
                }
                Some(0) => drop(ours.convert(id, mode, Flags::default(), value, 0, &mut out)),
                Some(1) => drop(ours.unlock(id, Flags::default(), value, 0, &mut out)),
                Some(2) => drop(ours.cancel(id, &mut out)),
                Some(3) => ours.forget_unused(&mut out),
                Some(4) => ours.stop(),
                Some(5) if !ours.is_running() => ours.start((1..=from).collect(), &[], &mut out),
                Some(6..=9) => {
                    let name = vec![b'a'; length + 1];
                    let record = Box::new(LockRecord::new(&lock, &name));
                    let status = Status {
                        value_bytes: 32,
                        flags: 0,
                        slot: id as u16,
                        generation: remote_id.wrapping_sub(1),
                        slots: vec![(from, id as u16); length % 3],
                    };
                    let body = match requested {
                        -2 => RecoveryBody::Status { flags: 0 },
                        -1..=1 => RecoveryBody::StatusReply(status),
                        2 => RecoveryBody::Names { after: name },
                        3 => RecoveryBody::NamesReply { names: vec![name], is_last: id > 1 },
                        4 => RecoveryBody::Lookup { name },
                        5 => RecoveryBody::LookupReply,
                        6 => RecoveryBody::Lock(record, Vec::new()),
                        _ => RecoveryBody::LockReply(record, Vec::new()),
                    };
                    let result = if requested < 2 { 0xff } else { remote_id };
                    let asked_sequence = granted.unsigned_abs().into();
                    let said = Recovery { result, id: id.into(), sequence: 0, asked_sequence, body };
                    ours.recover(from.max(2), said, &mut out);
                }
                _ => drop(ours.request(&vec![b'a'; length], mode, Flags::default(), true, 0, &mut out)),
            }
        }
    }
}

/// GFS2 derives its journal number from the slot.
#[test]
fn members_keep_their_slots() {
    let mut cluster = Cluster::new(4);
    cluster.change();
    for (lost, back, slots) in [
        (0, None, [0, 2, 3, 4]),
        (2, None, [0, 2, 0, 4]),
        (3, Some(2), [0, 2, 1, 0]),
        (1, Some(3), [0, 0, 1, 2]),
        (3, Some(0), [2, 0, 1, 0]),
    ] {
        cluster.recover();
        cluster.lose(lost);
        cluster.recover();
        back.into_iter().for_each(|node| cluster.join(node));
        cluster.recover();
        let known = cluster.nodes.iter().zip(&cluster.is_off);
        let known: Vec<u16> = known.map(|(node, is_off)| if *is_off { 0 } else { node.slot() }).collect();
        assert_eq!(known, slots);
    }
}

/// Without the echo, a kernel would forget that the lock belongs to a user-space client.
#[test]
fn owners_get_their_notes_back() {
    let mut ours = Lockspace::new(1, vec![1, 2]);
    let is_ours = |name: &[u8; 1]| directory_node(name_hash(name), &[1, 2]) == 1;
    let name = (b'a'..).map(|letter| [letter]).find(is_ours).unwrap();
    let lock = LockState { id: 7.into(), internal_flags: 1.into(), ..LockState::default() };
    let mut out = Vec::new();
    ours.request(&name, Mode::Pr, Flags::default(), true, 0, &mut out).unwrap();
    ours.receive(2, Message { kind: MessageKind::Request, lock, extra: name.to_vec() }, &mut out);
    let notes = out.into_iter().filter_map(|effect| match effect {
        Effect::Send { message, .. } if message.kind == MessageKind::RequestReply => {
            Some(message.lock.internal_flags.get())
        }
        _ => None,
    });
    assert_eq!(notes.collect::<Vec<_>>(), [0x1_0001]);
}
