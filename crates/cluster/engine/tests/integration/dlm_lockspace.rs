//! A lockspace sends the same messages as the kernel for the same operations, and a group of lockspaces keeps
//! the locking rules.

use std::collections::{BTreeMap, VecDeque};

use cluster_engine::dlm::{Effect, Flags, LVB_BYTES, LockResult, Lockspace, Mode};
use cluster_format::dlm::{
    Body, LockState, Message, MessageKind, Packet, Rcom, RcomBody, RcomConfig, RcomLock, directory_node,
    name_hash,
};
use proptest::prelude::*;

use crate::read;

/// The messages that a node sends about its own locks.
const REQUESTS: [MessageKind; 4] =
    [MessageKind::Lookup, MessageKind::Request, MessageKind::Convert, MessageKind::Unlock];

/// The messages that a node receives about its own locks.
const REPLIES: [MessageKind; 6] = [
    MessageKind::LookupReply,
    MessageKind::RequestReply,
    MessageKind::ConvertReply,
    MessageKind::UnlockReply,
    MessageKind::Grant,
    MessageKind::Bast,
];

/// Replays a capture of kernel DLM traffic with Lockstep's lockspace in the place of one kernel. The
/// lockspace gets that kernel's lock operations and received messages.
struct KernelReplay {
    ours: Lockspace,
    /// Maps the lock ids in the captured kernel traffic to those of the lockspace under test.
    numbers: BTreeMap<u32, u32>,
    /// Lock messages that the lockspace under test has sent and that the replay has not yet reached in the
    /// kernel's capture.
    ahead: Vec<Message>,
    /// Recovery messages that the lockspace under test has sent and that the replay has not yet reached in
    /// the kernel's capture.
    recovering: Vec<Rcom>,
    compared: usize,
}

impl KernelReplay {
    fn new(node: u32, members: Vec<u32>) -> Self {
        let ours = Lockspace::new(node, members);
        Self { ours, numbers: BTreeMap::new(), ahead: Vec::new(), recovering: Vec::new(), compared: 0 }
    }

    fn take(&mut self, effects: Vec<Effect>) {
        for effect in effects {
            match effect {
                Effect::Send { message, .. } => self.ahead.push(message),
                Effect::SendRcom { rcom, .. } => self.recovering.push(rcom),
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
                Body::Rcom { rcom: Rcom { body: RcomBody::NamesReply { names, .. }, .. }, .. }
                    if *to == node =>
                {
                    self.ours.record_masters(packet.from, names.iter().cloned());
                    continue;
                }
                _ => continue,
            };
            // A master's local locks never appear on the wire, so its replies as the master cannot be
            // predicted.
            let lock_id = message.lock.id;
            let is_answered_by_directory = || {
                packets[at..].iter().find_map(|(back, _, later)| match &later.body {
                    Body::Message { message, .. } if (later.from, *back) == (*to, packet.from) => {
                        match message.kind {
                            MessageKind::LookupReply => (message.lock.id == lock_id).then_some(true),
                            MessageKind::RequestReply => (message.lock.remote_id == lock_id).then_some(false),
                            _ => None,
                        }
                    }
                    _ => None,
                }) == Some(true)
            };
            let kind = message.kind;
            if packet.from == node && (REQUESTS.contains(&kind) || kind == MessageKind::LookupReply) {
                self.sent(message);
            } else if *to == node
                && (REPLIES.contains(&kind) || kind == MessageKind::Lookup && is_answered_by_directory())
            {
                self.received(packet.from, message);
            }
        }
    }

    /// Checks that the lockspace under test sends the message that the captured kernel sent, first issuing
    /// the lock operation that causes it if necessary.
    fn sent(&mut self, Message { kind, lock, extra }: Message) {
        let theirs = lock.id.get();
        let is_ahead = self.numbers.get(&theirs).is_some_and(|ours| {
            self.ahead.iter().any(|sent| sent.kind == kind && sent.lock.id.get() == *ours)
        });
        if !is_ahead && REQUESTS.contains(&kind) {
            let mode = lock.requested.get().max(0) as usize;
            let flags = Flags(lock.flags.get());
            let value = extra.as_slice().try_into().unwrap_or([0; LVB_BYTES]);
            let pid = lock.pid.get();
            let mut out = Vec::new();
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
                    let wants_bast = lock.asts.get() & 2 != 0;
                    let ours = self.ours.request(&extra, Mode::ALL[mode], flags, wants_bast, pid, &mut out);
                    self.numbers.insert(theirs, ours.expect("a name"));
                }
            }
            self.take(out);
        }
        let is_same = |ours: &Message| match kind {
            _ if ours.kind != kind => false,
            MessageKind::LookupReply => ours.lock.id == lock.id,
            _ if REQUESTS.contains(&kind) => ours.lock.id.get() == self.numbers[&theirs],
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

    /// Delivers a message that the captured kernel received to the lockspace under test, with the lock ids
    /// translated.
    fn received(&mut self, from: u32, mut message: Message) {
        if REPLIES.contains(&message.kind) {
            let is_lookup = message.kind == MessageKind::LookupReply;
            let theirs = if is_lookup { &mut message.lock.id } else { &mut message.lock.remote_id };
            *theirs = self.numbers[&theirs.get()].into();
        }
        let mut out = Vec::new();
        self.ours.receive(from, message, &mut out);
        self.take(out);
    }
}

/// Replays the captured kernel traffic of each GFS2 mount, up to the first `Remove` message. The timing of
/// that message is internal to the kernel and cannot be reproduced.
#[test]
fn the_same_operations_send_the_same_messages_as_the_kernel() {
    let gfs2 = read::captured("dlm-two-mount-gfs2");
    let is_mounted_again =
        gfs2.iter().rposition(|(_, _, packet)| packet.body == Body::Fin).expect("unmounted");
    let (first, second) = gfs2.split_at(is_mounted_again);
    let three = read::captured("dlm-one-of-three-dies");
    let is_recovery =
        |body: &Body| matches!(body, Body::Rcom { rcom, .. } if rcom.body == RcomBody::LookupReply);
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
        let mut replay = KernelReplay::new(node, members);
        replay.play(node, packets);
        assert_eq!(replay.ahead, [], "node {node}");
        assert_eq!(replay.compared, compared, "node {node}");
    }
}

/// Replays a capture in which node 2 dies. In the place of either surviving kernel, Lockstep's lockspace must
/// look up the same masters, send them the same locks, and end with the same value blocks.
#[test]
fn recovery_ends_as_in_the_kernel() {
    let packets = read::captured("dlm-one-of-three-dies");
    let is_lookup = |packet: &Packet| match &packet.body {
        Body::Rcom { rcom, .. } => matches!(rcom.body, RcomBody::Lookup { .. }),
        _ => false,
    };
    let lookup = packets.iter().position(|(_, _, packet)| is_lookup(packet)).expect("the others recover");
    let is_message = |packet: &Packet| matches!(packet.body, Body::Message { .. });
    let death = 1 + packets[..lookup].iter().rposition(|(_, _, packet)| is_message(packet)).expect("before");
    for (node, compared) in [(1, 43), (3, 43)] {
        let mut replay = KernelReplay::new(node, vec![1, 2, 3]);
        replay.play(node, &packets[..death]);
        replay.compared = 0;
        replay.recovering = Vec::new();
        let mut out = Vec::new();
        replay.ours.stop();
        replay.ours.start(vec![1, 3], &[], &mut out);
        replay.take(out);
        let sequence = replay.recovering[0].sequence;
        // Maps the kernel's recovery request ids to ours.
        let mut request_ids = BTreeMap::new();
        for (to, _, packet) in packets[death..].iter().filter(|(to, _, packet)| *to != 2 && packet.from != 2)
        {
            match &packet.body {
                Body::Rcom { rcom, .. } if packet.from == node => {
                    let is_same = |ours: &Rcom| match (&ours.body, &rcom.body) {
                        (RcomBody::Lookup { name }, RcomBody::Lookup { name: theirs }) => name == theirs,
                        (RcomBody::Lock(lock, _), RcomBody::Lock(theirs, _)) => lock.name() == theirs.name(),
                        (RcomBody::Names { .. }, RcomBody::Names { .. }) => true,
                        (RcomBody::LookupReply, RcomBody::LookupReply)
                        | (RcomBody::LockReply(..), RcomBody::LockReply(..)) => ours.id == rcom.id,
                        _ => false,
                    };
                    if matches!(
                        rcom.body,
                        RcomBody::Status { .. } | RcomBody::StatusReply(_) | RcomBody::NamesReply { .. }
                    ) {
                        continue;
                    }
                    let at = replay.recovering.iter().position(is_same);
                    let at = at.unwrap_or_else(|| panic!("{rcom:?}, and not {:?}", replay.recovering));
                    let ours = replay.recovering.remove(at);
                    request_ids.insert(rcom.id, ours.id);
                    match (ours.body, &rcom.body) {
                        (RcomBody::Lock(mut lock, value), RcomBody::Lock(theirs, their_value)) => {
                            lock.id = theirs.id;
                            lock.internal_flags = theirs.internal_flags;
                            assert_eq!((&lock, &value), (theirs, their_value));
                        }
                        _ => assert_eq!(ours.result, rcom.result, "{rcom:?}"),
                    }
                    replay.compared += 1;
                }
                Body::Rcom { rcom, .. } => {
                    let mut recovery = rcom.clone();
                    recovery.reply_sequence = sequence;
                    let is_answer = matches!(
                        recovery.body,
                        RcomBody::NamesReply { .. } | RcomBody::LookupReply | RcomBody::LockReply(..)
                    );
                    if is_answer {
                        recovery.id = request_ids[&recovery.id];
                    }
                    let mut out = Vec::new();
                    replay.ours.receive_rcom(packet.from, recovery, &mut out);
                    replay.take(out);
                }
                Body::Message { message, .. } if *to == node => replay.received(packet.from, message.clone()),
                Body::Message { message, .. } => replay.sent(message.clone()),
                _ => {}
            }
        }
        assert_eq!(replay.compared, compared, "node {node}");
    }
}

/// A DLM message in flight between two test nodes.
enum InFlight {
    Message(Message),
    Rcom(Rcom),
}

/// The lockspaces of several nodes, and the messages in flight between them.
struct Cluster {
    nodes: Vec<Lockspace>,
    is_off: Vec<bool>,
    channels: BTreeMap<(usize, usize), VecDeque<InFlight>>,
    /// The locks that have received a blocking callback, as node index and lock id.
    blocking: Vec<(usize, u32)>,
}

impl Cluster {
    fn new(count: usize) -> Self {
        let members: Vec<u32> = (1..=count as u32).collect();
        let nodes = members.iter().map(|me| Lockspace::new(*me, members.clone())).collect();
        Self { nodes, is_off: vec![false; count], channels: BTreeMap::new(), blocking: Vec::new() }
    }

    fn expect_kernel_peers(&mut self, has_kernel_peers: bool) {
        self.nodes.iter_mut().filter(|_| has_kernel_peers).for_each(Lockspace::expect_kernel_peers);
    }

    fn take(&mut self, node: usize, effects: Vec<Effect>) {
        for effect in effects {
            match effect {
                Effect::Send { to, message } => {
                    let channel = self.channels.entry((node, to as usize - 1)).or_default();
                    channel.push_back(InFlight::Message(message));
                }
                Effect::SendRcom { to, rcom } => {
                    let channel = self.channels.entry((node, to as usize - 1)).or_default();
                    channel.push_back(InFlight::Rcom(rcom));
                }
                Effect::Blocking(lock, _) => self.blocking.push((node, lock)),
                Effect::Completion(_, result) => assert!(result != LockResult::Queued),
                Effect::SendPlock { .. } | Effect::PlockCompletion { .. } => {
                    unreachable!("this test uses no plocks")
                }
            }
        }
        self.check();
    }

    /// Delivers one message between test nodes, from the non-empty channel that the random number `chance`
    /// selects. Returns `false` if no message was in flight.
    fn deliver(&mut self, chance: usize) -> bool {
        let busy: Vec<_> =
            self.channels.iter().filter(|(_, channel)| !channel.is_empty()).map(|(ends, _)| *ends).collect();
        let Some((from, to)) = busy.get(chance % busy.len().max(1)).copied() else { return false };
        let mut out = Vec::new();
        let sender = from as u32 + 1;
        match self.channels.get_mut(&(from, to)).unwrap().pop_front().unwrap() {
            InFlight::Message(message) => {
                self.nodes[to].receive(sender, message, &mut out);
            }
            InFlight::Rcom(recovery) => self.nodes[to].receive_rcom(sender, recovery, &mut out),
        }
        self.take(to, out);
        true
    }

    /// Fails a test node and restarts the lockspace on the others without it. All nodes stop locking before
    /// any restarts.
    fn lose(&mut self, node: usize) {
        if self.is_off.iter().filter(|is_off| !**is_off).count() == 1 || self.is_off[node] {
            return;
        }
        self.is_off[node] = true;
        self.channels.retain(|(from, to), _| *from != node && *to != node);
        self.blocking.retain(|(owner, _)| *owner != node);
        self.change();
    }

    /// Adds a failed test node to the lockspace again with empty state, if the others have finished recovery.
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

    /// Repeats the unanswered recovery requests of every live test node, as the retry timer would.
    fn retry(&mut self) {
        for node in 0..self.nodes.len() {
            let mut out = Vec::new();
            if !self.is_off[node] {
                self.nodes[node].retry_recovery(&mut out);
            }
            self.take(node, out);
        }
    }

    /// Delivers messages and retries until all live test nodes have completed lockspace recovery.
    fn recover(&mut self) {
        while self.nodes.iter().zip(&self.is_off).any(|(node, is_off)| !is_off && !node.is_running()) {
            while self.deliver(0) {}
            self.retry();
        }
    }

    /// Asserts that the lock modes that the test nodes believe they hold never conflict, whichever messages
    /// are still in flight.
    fn check(&self) {
        let mut granted: BTreeMap<&[u8], Vec<Mode>> = BTreeMap::new();
        for (node, _) in self.nodes.iter().zip(&self.is_off).filter(|(_, is_off)| !**is_off) {
            for number in node.local_lock_ids() {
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
                    modes[..at].iter().all(|other| mode.is_compatible_with(*other)),
                    "{}: {modes:?}",
                    name.escape_ascii()
                );
            }
        }
    }
}

/// The new master may learn of a conversion before it learns of the conversion that must be granted first.
#[test]
fn conversions_do_not_deadlock_after_their_master_has_failed() {
    for (first, second) in [(1, 2), (2, 1), (1, 3), (3, 1), (2, 3), (3, 2)] {
        let mut cluster = Cluster::new(4);
        let reader = 6 - first - second;
        let mut run = |node: usize, operation: &dyn Fn(&mut Lockspace, u32, &mut Vec<Effect>)| {
            let mut out = Vec::new();
            let lock = cluster.nodes[node].local_lock_ids().next().unwrap_or(0);
            operation(&mut cluster.nodes[node], lock, &mut out);
            cluster.take(node, out);
            while cluster.deliver(0) {}
        };
        for (node, mode) in [(0, Mode::Nl), (reader, Mode::Pr), (first, Mode::Pr), (second, Mode::Nl)] {
            run(node, &|ours, _, out| {
                assert!(ours.request(b"a", mode, Flags::default(), true, 0, out).is_ok())
            });
        }
        for node in [first, second] {
            run(node, &|ours, lock, out| {
                assert!(ours.convert(lock, Mode::Ex, Flags::default(), [0; LVB_BYTES], 0, out).is_ok())
            });
        }
        cluster.lose(0);
        cluster.recover();
        let lock = cluster.nodes[reader].local_lock_ids().next().unwrap();
        let mut out = Vec::new();
        assert!(cluster.nodes[reader].unlock(lock, Flags::default(), [0; LVB_BYTES], 0, &mut out).is_ok());
        cluster.take(reader, out);
        while cluster.deliver(0) {}
        let lock = cluster.nodes[first].local_lock_ids().next().unwrap();
        assert_eq!(
            cluster.nodes[first].lock(lock).unwrap().granted,
            Some(Mode::Ex),
            "{first} before {second}"
        );
    }
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, cases: 2000, ..ProptestConfig::default() })]

    /// Four nodes, some of which fail and rejoin, lock three resources. Once all blocking locks are released,
    /// no request still waits.
    #[test]
    fn granted_locks_never_conflict_and_no_request_starves(
        steps in prop::collection::vec((0_u8..18, 0_usize..4, 0_usize..64, 0_usize..6), 1..120),
        has_kernel_peers: bool,
    ) {
        let mut cluster = Cluster::new(4);
        cluster.expect_kernel_peers(has_kernel_peers);
        let value = [0; LVB_BYTES];
        for (what, node, which, mode) in steps {
            let mode = Mode::ALL[mode];
            let mut out = Vec::new();
            if cluster.is_off[node] {
                if what == 8 {
                    cluster.join(node);
                    cluster.expect_kernel_peers(has_kernel_peers);
                }
                continue;
            }
            let ours = &mut cluster.nodes[node];
            let own: Vec<u32> = ours.local_lock_ids().collect();
            let lock = own.get(which % own.len().max(1)).copied().unwrap_or(0);
            // As in the kernel, an operation on a busy lock is refused.
            match what {
                0..=1 => drop(ours.request(&[b'a' + (which % 3) as u8], mode, Flags::default(), true, 0, &mut out)),
                2 => drop(ours.request(&[b'a' + (which % 3) as u8], mode, Flags::NO_QUEUE, true, 0, &mut out)),
                3..=4 => drop(ours.convert(lock, mode, Flags::default(), value, 0, &mut out)),
                5 => drop(ours.unlock(lock, Flags::default(), value, 0, &mut out)),
                6 => drop(ours.cancel(lock, &mut out)),
                7 => ours.drop_unused_resources(&mut out),
                8 if which < 16 => cluster.lose(node),
                9 => cluster.retry(),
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
                cluster.retry();
            }
            let Some((node, lock)) = cluster.blocking.pop() else { break };
            let mut out = Vec::new();
            // A lock that is itself waiting gets another callback when it is granted.
            let _ = cluster.nodes[node].unlock(lock, Flags::default(), value, 0, &mut out);
            cluster.take(node, out);
        }
        for (node, _) in cluster.nodes.iter().zip(&cluster.is_off).filter(|(_, is_off)| !**is_off) {
            for lock in node.local_lock_ids() {
                let state = node.lock(lock).unwrap();
                prop_assert!(state.requested.is_none(), "{state:?} of {:?}", cluster.nodes);
            }
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, cases: 2000, ..ProptestConfig::default() })]

    /// A lockspace must not panic, whichever messages another member sends and in whatever order.
    #[test]
    fn arbitrary_messages_cause_no_panic(
        steps in prop::collection::vec(
            (0_usize..26, 1_u32..4, (0_u32..6, 0_u32..6), (-2_i32..8, -2_i32..8), 0_usize..8, 0_usize..34),
            1..80,
        ),
    ) {
        let mut ours = Lockspace::new(1, vec![1, 2, 3]);
        let results = [0, -115, -11, -35, -53, -22, -0x1_0001, -0x1_0002];
        let kinds = [REQUESTS.as_slice(), &REPLIES, &[MessageKind::Cancel, MessageKind::CancelReply, MessageKind::Remove]].concat();
        for (what, from, (id, remote_id), (granted, requested), result, length) in steps {
            let value = [0; LVB_BYTES];
            let mut out = Vec::new();
            let mode = Mode::ALL[granted.clamp(0, 5) as usize];
            let lock = LockState {
                node: (from as i32).into(),
                id: id.into(),
                remote_id: remote_id.into(),
                granted: granted.into(),
                requested: requested.into(),
                bast_mode: requested.into(),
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
                Some(3) => ours.drop_unused_resources(&mut out),
                Some(4) => ours.stop(),
                Some(5) if !ours.is_running() => drop(ours.start((1..=from).collect(), &[], &mut out)),
                Some(6..=9) => {
                    let name = vec![b'a'; length + 1];
                    let record = Box::new(RcomLock::new(&lock, &name));
                    let status = RcomConfig {
                        lvb_bytes: 32,
                        flags: 0,
                        slot: id as u16,
                        generation: remote_id.wrapping_sub(1),
                        slots: vec![(from, id as u16); length % 3],
                    };
                    let body = match requested {
                        -2 => RcomBody::Status { flags: 0 },
                        -1..=1 => RcomBody::StatusReply(status),
                        2 => RcomBody::Names { after: name },
                        3 => RcomBody::NamesReply { names: vec![name], is_last: id > 1 },
                        4 => RcomBody::Lookup { name },
                        5 => RcomBody::LookupReply,
                        6 => RcomBody::Lock(record, Vec::new()),
                        _ => RcomBody::LockReply(record, Vec::new()),
                    };
                    let result = if requested < 2 { 0xff } else { remote_id };
                    let asked_sequence = granted.unsigned_abs().into();
                    let rcom = Rcom { result, id: id.into(), sequence: 0, reply_sequence: asked_sequence, body };
                    ours.receive_rcom(from.max(2), rcom, &mut out);
                }
                _ => drop(ours.request(&vec![b'a'; length], mode, Flags::default(), true, 0, &mut out)),
            }
        }
    }
}

/// Members must keep their slot numbers across recoveries, because GFS2 derives its journal number from the
/// slot.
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

/// The master must return the owner's flags in its replies. Otherwise a kernel would forget that the lock
/// belongs to a user-space client.
#[test]
fn the_master_echoes_the_owners_external_flags() {
    let mut ours = Lockspace::new(1, vec![1, 2]);
    let is_ours = |name: &[u8; 1]| directory_node(name_hash(name), &[1, 2]) == 1;
    let name = (b'a'..).map(|letter| [letter]).find(is_ours).unwrap();
    let lock = LockState { id: 7.into(), internal_flags: 1.into(), ..LockState::default() };
    let mut out = Vec::new();
    ours.request(&name, Mode::Pr, Flags::default(), true, 0, &mut out).unwrap();
    ours.receive(2, Message { kind: MessageKind::Request, lock, extra: name.to_vec() }, &mut out);
    let flags = out.into_iter().filter_map(|effect| match effect {
        Effect::Send { message, .. } if message.kind == MessageKind::RequestReply => {
            Some(message.lock.internal_flags.get())
        }
        _ => None,
    });
    assert_eq!(flags.collect::<Vec<_>>(), [0x1_0001]);
}
