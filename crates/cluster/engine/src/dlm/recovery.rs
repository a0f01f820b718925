//! Lockspace recovery after a membership change: rebuilds the directory and remasters the resources of
//! departed nodes.
//!
//! The steps are those of the kernel's `ls_recover`, with a barrier after each. The member with the lowest id
//! polls all others for their progress, and the others poll that member.

use std::collections::{BTreeMap, BTreeSet};

use cluster_format::NodeId;
use cluster_format::dlm::{
    LockRecord, Message, MessageKind, Recovery, RecoveryBody, Status, directory_node, name_hash,
};

use super::lockspace::{Effect, Held, Lockspace, Master, Place, lock_from_record, message};
use super::mode::Mode;
use super::resource::{Answer, Flags, Resource, VALUE_BYTES, Value};

/// For each step, the `DLM_RS_…` bits for "this node has finished" and "all nodes have finished". The steps
/// are members, directory, locks and done.
const STEPS: [(u32, u32); 4] = [(0x1, 0x2), (0x4, 0x8), (0x10, 0x20), (0x40, 0x80)];

/// Asks for the slot table in a status reply (`DLM_RSF_NEED_SLOTS`).
const NEEDS_SLOTS: u32 = 1;

/// Marks a master that has left. No node has this id.
const NOBODY: NodeId = 0;

/// The state of a lockspace from the time it is stopped until recovery completes.
#[derive(Clone, Debug, Default)]
pub(super) struct Recovering {
    /// The index into [`STEPS`], or `None` until the new members are known.
    step: Option<usize>,
    /// The latest `DLM_RS_…` bits that each other member has reported.
    reports: BTreeMap<NodeId, u32>,
    /// Recovery requests without a reply, by request id.
    open: BTreeMap<u64, Question>,
    /// The ids of the master copies of departed nodes' locks. They are tracked by lock, because such a node
    /// may rejoin before recovery completes.
    left: BTreeSet<u32>,
    /// Lock messages that arrived during recovery, with their senders.
    pub(super) later: Vec<(NodeId, Message)>,
    /// Conversions whose master died before replying, to be repeated after recovery.
    conversions: Vec<(u32, Mode, Flags, Value)>,
}

#[derive(Clone, Debug)]
enum Question {
    Names { node: NodeId, after: Vec<u8> },
    Master(Vec<u8>),
    Lock(u32),
}

impl Lockspace {
    /// Suspends locking for a membership change, until [`start`](Self::start) and the recovery that follows.
    pub fn stop(&mut self) {
        // Keep the work of an interrupted recovery: a second node may fail during it.
        let Recovering { later, conversions, left, .. } = self.recovering.take().unwrap_or_default();
        self.recovering = Some(Recovering { later, conversions, left, ..Recovering::default() });
        self.ranges.stop();
        self.status = 0;
        self.sequence += 1;
    }

    /// Whether lock operations are accepted, which is the case unless the lockspace is stopped or recovering.
    pub fn is_running(&self) -> bool {
        self.recovering.is_none()
    }

    /// Begins recovery with a new member list.
    ///
    /// The caller must ensure that all `members` have stopped and that former members can no longer write. A
    /// lost node may rejoin only after the others were started without it. All state about the nodes in `new`
    /// is discarded, and they send their locks again if they have any.
    pub fn start(&mut self, mut members: Vec<NodeId>, new: &[NodeId], out: &mut Vec<Effect>) {
        members.sort_unstable();
        assert!(members.contains(&self.me), "node {} is not one of {members:?}", self.me);
        let is_new = new.contains(&self.me);
        let is_known = |node: &NodeId| *node == self.me || !is_new && !new.contains(node);
        let known: Vec<NodeId> = members.iter().copied().filter(is_known).collect();
        self.bury(&known);
        self.recovering.as_mut().expect("the lockspace was stopped").step = Some(0);
        self.ranges.start(&members);
        self.slots.start();
        self.members = members;
        self.forget_directory();
        self.advance(out);
    }

    /// Discards the mastership and queued messages of nodes outside `members`, and marks their locks for
    /// removal.
    fn bury(&mut self, members: &[NodeId]) {
        let recovering = self.recovering.as_mut().expect("the lockspace was stopped");
        recovering.later.retain(|(from, _)| members.contains(from));
        for (number, held) in &mut self.locks {
            if !members.contains(&held.owner) {
                recovering.left.insert(*number);
            }
            if !members.contains(&held.master) {
                held.master = NOBODY;
            }
        }
        for place in self.places.values_mut() {
            if let Master::At(master) = &mut place.master
                && !members.contains(master)
            {
                *master = NOBODY;
            }
        }
    }

    /// Repeats unanswered names requests, or polls the members that this node waits for. Call it periodically
    /// during recovery.
    pub fn ask_again(&mut self, out: &mut Vec<Effect>) {
        let Some(Recovering { step: Some(step), reports, open, .. }) = &self.recovering else { return };
        if !open.is_empty() {
            // Midcomms retransmits all other recovery requests.
            for (id, question) in open {
                if let Question::Names { node, after } = question {
                    self.ask_member(*node, *id, RecoveryBody::Names { after: after.clone() }, out);
                }
            }
            return;
        }
        let (own, _) = STEPS[*step];
        let lowest = self.members[0];
        let behind: Vec<NodeId> = match lowest == self.me {
            true => {
                self.others().filter(|node| reports.get(node).is_none_or(|done| done & own == 0)).collect()
            }
            false => vec![lowest],
        };
        let flags = if *step == 0 && lowest != self.me { NEEDS_SLOTS } else { 0 };
        for to in behind {
            self.ask_member(to, 0, RecoveryBody::Status { flags }, out);
        }
    }

    /// Handles a recovery request or reply from another member.
    pub fn recover(&mut self, from: NodeId, said: Recovery, out: &mut Vec<Effect>) {
        let is_status = matches!(said.body, RecoveryBody::Status { .. });
        if !is_status && (self.is_running() || !self.members.contains(&from)) {
            return;
        }
        let answer = |result, body| Recovery {
            result,
            id: said.id,
            sequence: self.sequence,
            asked_sequence: said.sequence,
            body,
        };
        let reply = match said.body {
            RecoveryBody::Status { flags } => {
                let are_wanted = flags & NEEDS_SLOTS != 0;
                let status = Status {
                    value_bytes: VALUE_BYTES as u32,
                    flags: 0,
                    slot: self.slots.own,
                    generation: self.slots.generation,
                    slots: if are_wanted { self.slots.all.clone() } else { Vec::new() },
                };
                answer(self.status, RecoveryBody::StatusReply(status))
            }
            RecoveryBody::Names { after } => {
                let is_theirs = |name: &&Vec<u8>| {
                    **name > after && directory_node(name_hash(name), &self.members) == from
                };
                let mine = self.places.iter().filter(|(_, place)| place.is_at(self.me)).map(|(name, _)| name);
                answer(0, RecoveryBody::names_reply(mine.filter(is_theirs)))
            }
            RecoveryBody::Lookup { name } => {
                let reply = answer(0, RecoveryBody::LookupReply);
                Recovery { result: self.successor(&name, from), ..reply }
            }
            RecoveryBody::Lock(mut record, value) => {
                let reply = answer(0, RecoveryBody::LookupReply);
                record.remote_id = self.adopt(from, &record, &value).into();
                Recovery { body: RecoveryBody::LockReply(record, value), ..reply }
            }
            _ if said.asked_sequence != self.sequence => return,
            body => return self.answered(from, said.id, said.result, body, out),
        };
        out.push(Effect::Recover { to: from, recovery: reply });
    }

    fn others(&self) -> impl Iterator<Item = NodeId> {
        let me = self.me;
        self.members.iter().copied().filter(move |node| *node != me)
    }

    fn ask_member(&self, to: NodeId, id: u64, body: RecoveryBody, out: &mut Vec<Effect>) {
        let recovery = Recovery { result: 0, id, sequence: self.sequence, asked_sequence: 0, body };
        out.push(Effect::Recover { to, recovery });
    }

    fn question(&mut self, to: NodeId, question: Question, body: RecoveryBody, out: &mut Vec<Effect>) {
        self.questions += 1;
        let id = self.questions;
        self.ask_member(to, id, body, out);
        self.recovering.as_mut().expect("the lockspace is recovering").open.insert(id, question);
    }

    fn ask_names(&mut self, node: NodeId, after: Vec<u8>, out: &mut Vec<Effect>) {
        let body = RecoveryBody::Names { after: after.clone() };
        self.question(node, Question::Names { node, after }, body, out);
    }

    /// Drops the directory, keeping only the masters of resources on which this node has locks. Marks
    /// requests that may have been lost for resending.
    fn forget_directory(&mut self) {
        let members = &self.members;
        for held in self.locks.values_mut().filter(|held| held.away.is_some() && held.remote_id == 0) {
            let is_on_its_way = held.asked == Some(MessageKind::Request) && members.contains(&held.master);
            held.is_lost = !is_on_its_way;
        }
        let used: BTreeSet<_> =
            self.locks.values().filter(|held| held.remote_id != 0).map(|held| &held.name).collect();
        let me = self.me;
        self.places.retain(|name, place| match place.master {
            // Masters will report this node's directory entries again. An old entry may be stale, because its
            // `Remove` may have been lost.
            Master::At(master) => {
                master == me || used.contains(name) && directory_node(name_hash(name), members) != me
            }
            Master::Sought { .. } => false,
        });
    }

    fn answered(&mut self, from: NodeId, id: u64, result: u32, body: RecoveryBody, out: &mut Vec<Effect>) {
        let Some(recovering) = &mut self.recovering else { return };
        if let RecoveryBody::StatusReply(status) = body {
            recovering.reports.insert(from, result);
            self.slots.hear(from, status.slot, status.generation);
            self.slots.learn(self.me, status.generation, &status.slots);
            return self.advance(out);
        }
        match (recovering.open.remove(&id), body) {
            (Some(Question::Names { node, .. }), RecoveryBody::NamesReply { names, is_last }) => {
                let after = names.last().cloned();
                self.learn(node, names);
                if let Some(after) = after.filter(|_| !is_last) {
                    self.ask_names(node, after, out);
                }
            }
            (Some(Question::Master(name)), RecoveryBody::LookupReply) => self.move_locks(&name, result, out),
            (Some(Question::Lock(number)), RecoveryBody::LockReply(record, _)) => {
                if let Some(held) = self.locks.get_mut(&number) {
                    (held.master, held.remote_id) = (from, record.remote_id.get());
                }
            }
            _ => {}
        }
        self.advance(out);
    }

    /// Runs as many recovery steps as the progress of the other members allows.
    pub(super) fn advance(&mut self, out: &mut Vec<Effect>) {
        while let Some(Recovering { step: Some(step), reports, open, .. }) = &mut self.recovering {
            if !open.is_empty() || !self.ranges.is_told() {
                return;
            }
            let (own, all) = STEPS[*step];
            let is_news = self.status & own == 0;
            self.status |= own;
            let lowest = self.members[0];
            let says = |node: &NodeId, what| reports.get(node).is_some_and(|done| done & what != 0);
            let is_finished = match lowest == self.me {
                true => self.members.iter().all(|node| *node == lowest || says(node, own)),
                false => says(&lowest, all),
            };
            if !is_finished {
                if is_news {
                    self.ask_again(out);
                }
                return;
            }
            if *step == 0 && lowest == self.me {
                self.slots.assign(self.me, &self.members);
            }
            self.status |= all;
            *step += 1;
            match *step {
                1 => {
                    for node in self.others().collect::<Vec<_>>() {
                        self.ask_names(node, Vec::new(), out);
                    }
                }
                2 => {
                    self.ranges.tell_masters(out);
                    self.find_successors(out);
                }
                3 => self.settle_resources(out),
                _ => return self.go_on(out),
            }
        }
    }

    /// Finds new masters for the resources whose master has left and on which this node has locks.
    fn find_successors(&mut self, out: &mut Vec<Effect>) {
        let members = self.members.clone();
        let recovering = self.recovering.as_mut().expect("the lockspace is recovering");
        // All earlier messages have arrived by now. Directory messages are obsolete, because lookups are
        // repeated.
        recovering.later.retain(|(from, message)| {
            let is_directory =
                matches!(message.kind, MessageKind::Lookup | MessageKind::LookupReply | MessageKind::Remove);
            members.contains(from) && !is_directory
        });
        let (mut names, mut ended) = (BTreeSet::new(), Vec::new());
        let orphans =
            self.locks.iter_mut().filter(|(_, held)| held.remote_id != 0 && !members.contains(&held.master));
        for (number, held) in orphans {
            let Some(lock) = &mut held.away else { continue };
            match held.asked.take() {
                Some(MessageKind::Unlock) => {
                    ended.push((*number, Answer::Unlocked));
                    continue;
                }
                Some(MessageKind::Cancel) => {
                    lock.requested = None;
                    ended.push((*number, Answer::Cancelled));
                    if lock.granted.is_none() {
                        continue;
                    }
                }
                Some(MessageKind::Convert) => {
                    if let Some(mode) = lock.requested.take() {
                        recovering.conversions.push((*number, mode, lock.flags, lock.value));
                        if matches!(
                            (lock.granted, mode),
                            (Some(Mode::Pr), Mode::Cw) | (Some(Mode::Cw), Mode::Pr)
                        ) {
                            // The old master may have granted others a mode that is compatible only with the
                            // new one.
                            lock.granted = Some(Mode::Cr);
                        }
                    }
                }
                _ => {}
            }
            names.insert(held.name.clone());
        }
        for (number, answer) in ended {
            self.finish(number, answer, out);
        }
        self.places.retain(|name, place| match place.master {
            Master::At(master) => members.contains(&master) || names.contains(name),
            Master::Sought { .. } => true,
        });
        for name in names {
            let directory = directory_node(name_hash(&name), &self.members);
            if directory == self.me {
                let master = self.successor(&name, self.me);
                self.move_locks(&name, master, out);
            } else {
                let body = RecoveryBody::Lookup { name: name.clone() };
                self.question(directory, Question::Master(name), body, out);
            }
        }
    }

    /// As the directory node, returns a resource's master. If the old one has left, the first requester
    /// becomes the master.
    fn successor(&mut self, name: &[u8], asks: NodeId) -> NodeId {
        match self.places.get(name).map(|place| &place.master) {
            Some(Master::At(master)) if self.members.contains(master) => *master,
            _ => {
                self.places.insert(name.to_vec(), Place::at(asks));
                asks
            }
        }
    }

    /// Transfers this node's locks on a resource to the resource's new master.
    fn move_locks(&mut self, name: &[u8], master: NodeId, out: &mut Vec<Effect>) {
        if !self.places.get(name).is_some_and(|place| place.is_at(master)) {
            self.places.insert(name.to_vec(), Place::at(master));
        }
        let members = self.members.clone();
        let is_orphan = |held: &Held| {
            held.name == name && held.away.is_some() && held.remote_id != 0 && !members.contains(&held.master)
        };
        let numbers: Vec<u32> =
            self.locks.iter().filter(|(_, held)| is_orphan(held)).map(|(number, _)| *number).collect();
        for number in numbers {
            let held = self.locks.get_mut(&number).expect("just found");
            if master == self.me {
                held.remote_id = 0;
                let lock = held.away.take().expect("the lock had a remote master");
                self.resource(number).recover(lock);
            } else if let Some(lock) = &held.away {
                let record = LockRecord::new(&message(number, held, lock), name);
                let is_known = held.has_value && !lock.is_value_invalid;
                let value = if is_known { lock.value.to_vec() } else { Vec::new() };
                self.question(
                    master,
                    Question::Lock(number),
                    RecoveryBody::Lock(Box::new(record), value),
                    out,
                );
            }
        }
    }

    /// As the new master, creates the master copy of a recovered lock and returns its id.
    fn adopt(&mut self, from: NodeId, record: &LockRecord, value: &[u8]) -> u32 {
        let name = record.name().to_vec();
        if !self.places.get(&name).is_some_and(|place| place.is_at(self.me)) {
            self.places.insert(name.clone(), Place::at(self.me));
        }
        let is_known = |(_, held): &(&u32, &Held)| {
            held.owner == from && held.remote_id == record.id.get() && held.name == name
        };
        if let Some((number, _)) = self.locks.iter().find(is_known) {
            // An interrupted recovery has already transferred this lock.
            return *number;
        }
        let number = self.new_number();
        let has_value = !value.is_empty();
        let held = Held {
            pid: record.pid.get(),
            remote_id: record.id.get(),
            has_value,
            owners_notes: record.internal_flags.get() & 0xffff,
            ..Held::new(&name, from)
        };
        self.locks.insert(number, held);
        self.resource(number).recover(lock_from_record((from, number), record, value));
        number
    }

    /// Removes the locks of departed nodes, recovers the value blocks, and grants what has become grantable.
    fn settle_resources(&mut self, out: &mut Vec<Effect>) {
        let left = std::mem::take(&mut self.recovering.as_mut().expect("the lockspace is recovering").left);
        let me = self.me;
        let mut all = Vec::new();
        for place in self.places.values_mut().filter(|place| place.is_at(me)) {
            let mut notices = Vec::new();
            place.resource.settle(&left, &mut notices);
            all.extend(notices);
        }
        self.locks.retain(|number, _| !left.contains(number));
        self.tell(all, out);
    }

    /// Resumes locking: handles the deferred messages first, then resends lost requests and conversions.
    fn go_on(&mut self, out: &mut Vec<Effect>) {
        let recovering = self.recovering.take().expect("the lockspace is recovering");
        self.ranges.go_on(out);
        for (from, message) in recovering.later {
            self.receive(from, message, out);
        }
        let lost: Vec<u32> =
            self.locks.iter().filter(|(_, held)| held.is_lost).map(|(number, _)| *number).collect();
        for number in lost {
            let held = self.locks.get_mut(&number).expect("just found");
            (held.is_lost, held.asked) = (false, None);
            self.find_master(number, out);
        }
        for (number, mode, flags, value) in recovering.conversions {
            let pid = self.locks.get(&number).map_or(0, |held| held.pid);
            if self.convert(number, mode, flags, value, pid, out).is_err() {
                out.push(Effect::Done(number, Answer::Cancelled));
            }
        }
    }
}

impl Place {
    pub(super) fn at(master: NodeId) -> Self {
        Self { master: Master::At(master), resource: Resource::default() }
    }

    pub(super) fn is_at(&self, node: NodeId) -> bool {
        matches!(self.master, Master::At(master) if master == node)
    }
}
