//! POSIX byte-range locks (plocks): those of local clients, and those on files that this node masters.
//!
//! A file's master is derived from the file number and the member list. During lockspace recovery, each
//! member reclaims its locks at the new masters and then repeats its unanswered requests. No master grants
//! anything until all members have reclaimed, so the locks of departed nodes simply disappear.

use std::collections::{BTreeMap, BTreeSet};

use cluster_format::NodeId;
use cluster_format::dlm::{RangeKind, RangeLock, RangeMessage, directory_node, name_hash};

use super::lockspace::Effect;
use super::manager::ProgramId;
use super::program::{FileRange, RangeAct, RangeAnswer};
use super::status::RangeStatus;

/// One node's POSIX lock state in a lockspace, both as a requester and as the master of some files.
#[derive(Clone, Debug)]
pub(super) struct Ranges {
    me: NodeId,
    members: Vec<NodeId>,
    /// All members have reclaimed their locks since the last membership change.
    is_complete: bool,
    /// The locks that local clients hold, by client and file.
    own: BTreeMap<(ProgramId, u64), Locks>,
    /// Requests without a reply, by request id.
    asked: BTreeMap<u64, Asked>,
    latest: u64,
    /// The ids of reclaim messages that the masters have not confirmed yet.
    untold: BTreeSet<u64>,
    /// The files that this node masters.
    files: BTreeMap<u64, File>,
    /// Requests that arrived during recovery.
    later: Vec<(NodeId, RangeMessage)>,
}

#[derive(Clone, Debug)]
struct Asked {
    program: ProgramId,
    /// The client's id for the request, or `None` if the client has disconnected.
    number: Option<u64>,
    is_cancelled: bool,
    message: RangeMessage,
}

#[derive(Clone, Debug, Default)]
struct File {
    locks: Locks,
    waiting: Vec<(NodeId, RangeMessage)>,
}

/// The granted locks on one file. No two of them conflict.
#[derive(Clone, Debug, Default)]
struct Locks(Vec<RangeLock>);

fn is_same_owner(one: &RangeLock, other: &RangeLock) -> bool {
    (one.node, one.owner) == (other.node, other.owner)
}

fn overlap(one: &RangeLock, other: &RangeLock) -> bool {
    one.start <= other.end && other.start <= one.end
}

impl Locks {
    /// A lock of another owner that conflicts with `wanted`.
    fn in_the_way_of(&self, wanted: &RangeLock) -> Option<&RangeLock> {
        let excludes = |lock: &&RangeLock| lock.exclusive == 1 || wanted.exclusive == 1;
        self.0.iter().filter(excludes).find(|lock| overlap(lock, wanted) && !is_same_owner(lock, wanted))
    }

    /// Locks or unlocks the range for its owner, splitting the owner's overlapping locks as POSIX requires.
    fn set(&mut self, lock: &RangeLock, has: bool) {
        let mut parts: Vec<RangeLock> = has.then_some(*lock).into_iter().collect();
        self.0.retain(|before| {
            let changes = is_same_owner(before, lock) && overlap(before, lock);
            if changes && before.start < lock.start {
                parts.push(RangeLock { end: (lock.start.get() - 1).into(), ..*before });
            }
            if changes && before.end > lock.end {
                parts.push(RangeLock { start: (lock.end.get() + 1).into(), ..*before });
            }
            !changes
        });
        parts.into_iter().for_each(|part| self.add(part));
    }

    /// Inserts a lock, merging it with adjacent locks of the same owner, process and type.
    fn add(&mut self, mut lock: RangeLock) {
        let follows =
            |one: &RangeLock, next: &RangeLock| one.end.get().checked_add(1) == Some(next.start.get());
        self.0.retain(|other| {
            let is_alike =
                is_same_owner(other, &lock) && (other.exclusive, other.pid) == (lock.exclusive, lock.pid);
            let joins = is_alike && (follows(other, &lock) || follows(&lock, other));
            if joins {
                lock.start = lock.start.get().min(other.start.get()).into();
                lock.end = lock.end.get().max(other.end.get()).into();
            }
            !joins
        });
        self.0.push(lock);
    }
}

impl Ranges {
    pub(super) fn new(me: NodeId, members: &[NodeId]) -> Self {
        Self {
            me,
            members: members.to_vec(),
            is_complete: true,
            own: BTreeMap::new(),
            asked: BTreeMap::new(),
            latest: 0,
            untold: BTreeSet::new(),
            files: BTreeMap::new(),
            later: Vec::new(),
        }
    }

    /// Stops granting locks until recovery has completed.
    pub(super) fn stop(&mut self) {
        self.is_complete = false;
        self.untold.clear();
    }

    /// Switches to the new member list and drops the master state. All members must have stopped.
    pub(super) fn start(&mut self, members: &[NodeId]) {
        (self.members, self.files) = (members.to_vec(), BTreeMap::new());
        assert!(!self.is_complete, "plocks are stopped before they are started");
    }

    /// Sends every local lock to its new master. All messages from before the membership change must have
    /// arrived.
    pub(super) fn tell_masters(&mut self, out: &mut Vec<Effect>) {
        self.later.clear();
        let locks: Vec<RangeLock> = self.own.values().flat_map(|locks| &locks.0).copied().collect();
        for lock in locks {
            self.latest += 1;
            self.untold.insert(self.latest);
            let message = RangeMessage { kind: RangeKind::Have, id: self.latest, lock };
            self.tell(self.master(&lock), message, out);
        }
    }

    /// Whether the masters have confirmed all reclaimed locks.
    pub(super) fn is_told(&self) -> bool {
        self.untold.is_empty()
    }

    /// Resumes once all members have reclaimed: repeats unanswered requests and handles deferred ones.
    pub(super) fn go_on(&mut self, out: &mut Vec<Effect>) {
        self.is_complete = true;
        for message in self.asked.values().map(|asked| asked.message).collect::<Vec<_>>() {
            self.tell(self.master(&message.lock), message, out);
        }
        for (from, message) in std::mem::take(&mut self.later) {
            self.receive(from, message, out);
        }
    }

    /// Starts a client's request. The completion carries the client's request id `number`.
    pub(super) fn order(
        &mut self,
        program: ProgramId,
        number: u64,
        act: RangeAct,
        range: &FileRange,
        out: &mut Vec<Effect>,
    ) {
        let kind = match act {
            RangeAct::Try => RangeKind::Try,
            RangeAct::Wait => RangeKind::Wait,
            RangeAct::Unlock => RangeKind::Unlock,
            RangeAct::Test => RangeKind::Test,
        };
        let lock = RangeLock {
            number: range.file.into(),
            start: range.start.into(),
            end: range.end.max(range.start).into(),
            owner: range.owner.into(),
            node: self.me.into(),
            pid: range.pid.into(),
            exclusive: u32::from(range.is_exclusive).into(),
        };
        self.ask(program, Some(number), kind, lock, out);
    }

    fn ask(
        &mut self,
        program: ProgramId,
        number: Option<u64>,
        kind: RangeKind,
        lock: RangeLock,
        out: &mut Vec<Effect>,
    ) {
        self.latest += 1;
        let message = RangeMessage { kind, id: self.latest, lock };
        self.asked.insert(self.latest, Asked { program, number, is_cancelled: false, message });
        if self.is_complete {
            self.tell(self.master(&lock), message, out);
        }
    }

    /// Cancels a client's waiting request. If the grant wins the race, the request succeeds.
    pub(super) fn cancel(&mut self, program: ProgramId, number: u64, out: &mut Vec<Effect>) {
        let is_meant = |asked: &&mut Asked| {
            (asked.program, asked.number, asked.message.kind) == (program, Some(number), RangeKind::Wait)
        };
        let Some(asked) = self.asked.values_mut().find(is_meant) else { return };
        // If recovery repeats the request, it must not wait again.
        (asked.message.kind, asked.is_cancelled) = (RangeKind::Try, true);
        let message = RangeMessage { kind: RangeKind::Cancel, ..asked.message };
        if self.is_complete {
            self.tell(self.master(&message.lock), message, out);
        }
    }

    /// Cancels the requests and releases the locks of a disconnected client.
    pub(super) fn end(&mut self, program: ProgramId, out: &mut Vec<Effect>) {
        let open = self.asked.values().filter(|asked| asked.program == program);
        let open: Vec<u64> = open.filter_map(|asked| asked.number).collect();
        for number in open {
            self.cancel(program, number, out);
        }
        for asked in self.asked.values_mut().filter(|asked| asked.program == program) {
            asked.number = None;
        }
        let own = self.own.range((program, 0)..=(program, u64::MAX));
        for lock in own.flat_map(|(_, locks)| &locks.0).copied().collect::<Vec<_>>() {
            self.ask(program, None, RangeKind::Unlock, lock, out);
        }
    }

    /// Handles a POSIX lock message from a member, which may be this node.
    pub(super) fn receive(&mut self, from: NodeId, message: RangeMessage, out: &mut Vec<Effect>) {
        match message.kind {
            // A reclaim in any other state is left over from an earlier membership.
            RangeKind::Have if !self.is_complete && self.master(&message.lock) == self.me => {
                self.files.entry(message.lock.number.get()).or_default().locks.set(&message.lock, true);
                self.tell(from, RangeMessage { kind: RangeKind::Done, ..message }, out);
            }
            RangeKind::Have => {}
            RangeKind::Done if self.untold.remove(&message.id) => {}
            RangeKind::Done | RangeKind::Busy | RangeKind::Cancelled => self.answered(message, out),
            _ if self.is_complete => self.decide(from, message, out),
            _ => self.later.push((from, message)),
        }
    }

    /// All locks and waiters on the files that this node masters, and the local locks on other files.
    pub(super) fn status(&self) -> Vec<RangeStatus> {
        let status = |lock: &RangeLock, is_waiting| RangeStatus {
            file: lock.number.get(),
            start: lock.start.get(),
            end: lock.end.get(),
            is_exclusive: lock.exclusive == 1,
            node: lock.node.get(),
            pid: lock.pid.get(),
            owner: lock.owner.get(),
            is_waiting,
        };
        let of_file = |file: &File| {
            let locks = file.locks.0.iter().map(|lock| status(lock, false));
            locks
                .chain(file.waiting.iter().map(|(_, message)| status(&message.lock, true)))
                .collect::<Vec<_>>()
        };
        let own = self.own.values().flat_map(|locks| &locks.0);
        let elsewhere = own.filter(|lock| self.master(lock) != self.me).map(|lock| status(lock, false));
        self.files.values().flat_map(of_file).chain(elsewhere).collect()
    }

    fn master(&self, lock: &RangeLock) -> NodeId {
        directory_node(name_hash(&lock.number.get().to_le_bytes()), &self.members)
    }

    fn tell(&mut self, to: NodeId, message: RangeMessage, out: &mut Vec<Effect>) {
        if to == self.me {
            self.receive(to, message, out);
        } else {
            out.push(Effect::Range { to, message });
        }
    }

    /// Handles a request as the file's master, then grants any waiters that it unblocks.
    fn decide(&mut self, from: NodeId, message: RangeMessage, out: &mut Vec<Effect>) {
        let RangeMessage { kind, lock, .. } = message;
        let answer = |kind, lock| RangeMessage { kind, lock, ..message };
        let file = self.files.entry(lock.number.get()).or_default();
        let answer = match (kind, file.locks.in_the_way_of(&lock)) {
            (RangeKind::Unlock, _) => {
                file.locks.set(&lock, false);
                Some(answer(RangeKind::Done, lock))
            }
            (RangeKind::Cancel, _) => {
                let before = file.waiting.len();
                file.waiting.retain(|(node, other)| (*node, other.id) != (from, message.id));
                // If it is no longer waiting, the request has already been answered.
                (file.waiting.len() < before).then(|| answer(RangeKind::Cancelled, lock))
            }
            (RangeKind::Wait, Some(_)) => {
                file.waiting.push((from, message));
                None
            }
            (_, Some(other)) => Some(answer(RangeKind::Busy, *other)),
            (RangeKind::Test, None) => Some(answer(RangeKind::Done, lock)),
            (_, None) => {
                file.locks.set(&lock, true);
                Some(answer(RangeKind::Done, lock))
            }
        };
        let mut answers: Vec<_> = answer.map(|answer| (from, answer)).into_iter().collect();
        // Grant waiters in order of arrival.
        while let Some(at) =
            file.waiting.iter().position(|(_, due)| file.locks.in_the_way_of(&due.lock).is_none())
        {
            let (node, due) = file.waiting.remove(at);
            file.locks.set(&due.lock, true);
            answers.push((node, RangeMessage { kind: RangeKind::Done, ..due }));
        }
        if file.locks.0.is_empty() && file.waiting.is_empty() {
            self.files.remove(&lock.number.get());
        }
        for (node, answer) in answers {
            self.tell(node, answer, out);
        }
    }

    fn answered(&mut self, message: RangeMessage, out: &mut Vec<Effect>) {
        let Some(asked) = self.asked.remove(&message.id) else { return };
        let Asked { program, number, is_cancelled, message: RangeMessage { kind, lock, .. } } = asked;
        let is_done = message.kind == RangeKind::Done;
        if is_done && kind != RangeKind::Test {
            let place = (program, lock.number.get());
            let locks = self.own.entry(place).or_default();
            locks.set(&lock, kind != RangeKind::Unlock);
            if locks.0.is_empty() {
                self.own.remove(&place);
            }
        }
        let answer = match message.kind {
            RangeKind::Done => RangeAnswer::Done,
            RangeKind::Busy if !is_cancelled => RangeAnswer::Busy {
                start: message.lock.start.get(),
                end: message.lock.end.get(),
                is_exclusive: message.lock.exclusive == 1,
                pid: if message.lock.node == self.me { message.lock.pid.get() } else { 0 },
            },
            _ => RangeAnswer::Cancelled,
        };
        match number {
            Some(number) => out.push(Effect::RangeDone { program, number, answer }),
            // The client has disconnected, so release the lock at once.
            None if is_done && matches!(kind, RangeKind::Try | RangeKind::Wait) => {
                self.ask(program, None, RangeKind::Unlock, lock, out);
            }
            None => {}
        }
    }
}
