//! One node's part of a lockspace: its own locks, the resources that it is the master of, and its part of the directory.

use std::collections::BTreeMap;

use cluster_format::NodeId;
use cluster_format::dlm::{
    LockRecord, LockState, Message, MessageKind, NAME_BYTES_MAX, RangeMessage, Recovery, directory_node,
    name_hash,
};

use super::manager::ProgramId;
use super::mode::Mode;
use super::program::{FileRange, RangeAct, RangeAnswer};
use super::ranges::Ranges;
use super::recovery::Recovering;
use super::resource::{Answer, Flags, Lock, LockId, Notice, Resource, Value};
use super::slots::Slots;
use super::status::{LockStatus, RangeStatus, ResourceStatus};

/// What follows from an order or a message.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Effect {
    /// Between two nodes no message may be lost, and none may overtake another.
    Send {
        /// For whom.
        to: NodeId,
        /// About a lock.
        message: Message,
    },
    /// A step of recovery (`struct dlm_rcom`), on the same way as messages.
    Recover {
        /// For whom.
        to: NodeId,
        /// A question or an answer.
        recovery: Recovery,
    },
    /// Something about bytes of a file, on the same way as messages. No kernel understands it.
    Range {
        /// For whom.
        to: NodeId,
        /// What.
        message: RangeMessage,
    },
    /// A program's order about bytes of a file has its end.
    RangeDone {
        /// Whose.
        program: ProgramId,
        /// His number for it.
        number: u64,
        /// What came of it.
        answer: RangeAnswer,
    },
    /// An order of this node has its end (completion AST). It is never [`Answer::Queued`], and [`Answer::Nothing`] only if the lock was granted
    /// before it could be cancelled, which has been said.
    Done(u32, Answer),
    /// A lock of this node is in the way of somebody who wants this mode (blocking AST).
    Blocking(u32, Mode),
}

/// Why an order is not even tried.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
pub enum Refused {
    /// Members change; to be tried again when that is over.
    #[error("the lockspace recovers")]
    Recovering,
    /// `EINVAL`
    #[error("a resource's name has 1 to {NAME_BYTES_MAX} bytes, not {0}")]
    Name(usize),
    /// `ENOENT`
    #[error("there is no lock {0}")]
    Unknown(u32),
    /// `EBUSY`
    #[error("lock {0} still waits for the order before")]
    Busy(u32),
}

/// `struct dlm_ls`.
#[derive(Clone, Debug)]
pub struct Lockspace {
    pub(super) me: NodeId,
    pub(super) members: Vec<NodeId>,
    pub(super) locks: BTreeMap<u32, Held>,
    pub(super) places: BTreeMap<Vec<u8>, Place>,
    latest: u32,
    pub(super) ranges: Ranges,
    pub(super) slots: Slots,
    pub(super) recovering: Option<Recovering>,
    /// How far recovery is (`DLM_RS_…`).
    pub(super) status: u32,
    /// Which recovery that is.
    pub(super) sequence: u64,
    /// The last question's number.
    pub(super) questions: u64,
}

/// A lock that this node has, or that another one has and this one is the master of.
#[derive(Clone, Debug)]
pub(super) struct Held {
    pub(super) name: Vec<u8>,
    pub(super) owner: NodeId,
    pub(super) pid: u32,
    /// Its number on the other node; 0: that has none, or it is not known yet.
    pub(super) remote_id: u32,
    /// This node's own lock whose master is another one, or is still sought. All others are with their [`Resource`].
    pub(super) away: Option<Lock>,
    /// Whom this node has asked about it last: later the master.
    pub(super) master: NodeId,
    /// What has been sent for it and not been answered.
    pub(super) asked: Option<MessageKind>,
    /// Values go with it.
    pub(super) has_value: bool,
    /// What another owner has noted about it, and wants to have back with every answer (the lower half of `m_flags`).
    pub(super) owners_notes: u32,
    /// It is to be cancelled as soon as its master knows it.
    pub(super) is_unwanted: bool,
    /// While the lockspace recovers: its order has to be given again unless an answer is on its way.
    pub(super) is_lost: bool,
}

/// What this node knows of a name (`struct dlm_rsb`).
#[derive(Clone, Debug)]
pub(super) struct Place {
    pub(super) master: Master,
    /// Empty unless this node is the master.
    pub(super) resource: Resource,
}

#[derive(Clone, Debug)]
pub(super) enum Master {
    At(NodeId),
    /// The first of this node's locks here looks for him, the others wait for what it finds.
    Sought {
        first: u32,
        others: Vec<u32>,
    },
}

/// Of `m_flags`: the sender is the lock's master.
const MASTER_COPY: u32 = 0x1_0000;

/// Of `m_sbflags` (`DLM_SBF_…`).
const DEMOTED: u32 = 1;
const VALUE_INVALID: u32 = 2;
const ALTERNATIVE: u32 = 4;

/// `m_result` of one who is asked as the master and is not (`EBADR`).
const NOT_THE_MASTER: i32 = -53;

/// What becomes of orders, as `m_result`.
const RESULTS: [(Answer, i32); 7] = [
    (Answer::Granted, 0),
    (Answer::Queued, -115),
    (Answer::Busy, -11),
    (Answer::Deadlock, -35),
    (Answer::Unlocked, -0x1_0002),
    (Answer::Cancelled, -0x1_0001),
    (Answer::Nothing, -22),
];

impl Lockspace {
    /// An empty one. `members` are all nodes that have it, this one among them.
    pub fn new(me: NodeId, mut members: Vec<NodeId>) -> Self {
        members.sort_unstable();
        assert!(members.contains(&me), "node {me} is not one of {members:?}");
        Self {
            me,
            ranges: Ranges::new(me, &members),
            slots: Slots::default(),
            members,
            locks: BTreeMap::new(),
            places: BTreeMap::new(),
            latest: 0,
            recovering: None,
            status: 0,
            sequence: 0,
            questions: 0,
        }
    }

    /// A lock of this node; none: it does not exist (any more).
    pub fn lock(&self, number: u32) -> Option<&Lock> {
        self.locks.get(&number).filter(|held| held.owner == self.me).and_then(|held| self.state(number, held))
    }

    /// What such a lock is on.
    pub fn name(&self, number: u32) -> Option<&[u8]> {
        self.locks.get(&number).map(|held| &held.name[..])
    }

    /// Numbers of this node's locks.
    pub fn own(&self) -> impl Iterator<Item = u32> {
        self.locks.iter().filter(|(_, held)| held.owner == self.me).map(|(number, _)| *number)
    }

    /// All nodes that have it, by number.
    pub fn members(&self) -> &[NodeId] {
        &self.members
    }

    /// Grows with each change of members that all have heard of (`ls_generation`).
    pub fn generation(&self) -> u32 {
        self.slots.generation
    }

    /// What this node has among them, from 1 on; 0: nothing yet.
    pub fn slot(&self) -> u16 {
        self.slots.own
    }

    /// How often they have changed.
    pub fn changes(&self) -> u64 {
        self.sequence
    }

    /// All that is locked, as this node knows it.
    pub fn resources(&self) -> Vec<ResourceStatus> {
        let mut locks: BTreeMap<&[u8], Vec<LockStatus>> = BTreeMap::new();
        for (number, held) in &self.locks {
            let Some(lock) = self.state(*number, held) else { continue };
            locks.entry(&held.name).or_default().push(LockStatus {
                id: *number,
                node: held.owner,
                remote_id: held.remote_id,
                granted: lock.granted,
                requested: lock.requested,
            });
        }
        let resources = locks.into_iter().map(|(name, locks)| {
            let place = self.places.get(name);
            let master = place.and_then(|place| match place.master {
                Master::At(node) => Some(node),
                Master::Sought { .. } => None,
            });
            let value = place.and_then(|place| place.resource.value()).copied();
            ResourceStatus { name: name.to_vec(), master, value, locks }
        });
        resources.collect()
    }

    /// How many locks this node has, and how many of them wait.
    pub fn lock_counts(&self) -> (usize, usize) {
        // No lookup by name for each lock: locking waits while this runs.
        let own = || self.locks.values().filter(|held| held.owner == self.me);
        let elsewhere = own().filter_map(|held| held.away.as_ref()?.requested).count();
        let here: usize = self.places.values().map(|place| place.resource.waiting_of(self.me)).sum();
        (own().count(), elsewhere + here)
    }

    /// This node's part of the directory is told who is the master of some names.
    pub fn learn(&mut self, master: NodeId, names: impl IntoIterator<Item = Vec<u8>>) {
        for name in names {
            if !self.places.get(&name).is_some_and(|place| place.is_at(self.me)) {
                self.places.insert(name, Place::at(master));
            }
        }
    }

    /// Orders a new lock, and gives its number.
    ///
    /// # Errors
    /// If the name is none.
    pub fn request(
        &mut self,
        name: &[u8],
        mode: Mode,
        flags: Flags,
        wants_notice: bool,
        pid: u32,
        out: &mut Vec<Effect>,
    ) -> Result<u32, Refused> {
        if !(1..=NAME_BYTES_MAX).contains(&name.len()) {
            return Err(Refused::Name(name.len()));
        }
        if !self.is_running() {
            return Err(Refused::Recovering);
        }
        let number = self.new_number();
        let lock = Lock::new((self.me, number), mode, flags, wants_notice);
        let has_value = flags.has(Flags::VALUE);
        let held = Held { pid, away: Some(lock), has_value, ..Held::new(name, self.me) };
        self.locks.insert(number, held);
        self.find_master(number, out);
        Ok(number)
    }

    /// Orders another mode for a lock. `value` is for the next one if the lock could write it. Between PR and CW the lock is worth no more than
    /// CR until the order is done.
    ///
    /// # Errors
    /// If it is not granted, or has another order.
    pub fn convert(
        &mut self,
        number: u32,
        mode: Mode,
        flags: Flags,
        value: Value,
        pid: u32,
        out: &mut Vec<Effect>,
    ) -> Result<(), Refused> {
        let held = self.idle(number)?;
        let flags = flags.and(Flags::CONVERSION);
        held.pid = pid;
        held.has_value |= flags.has(Flags::VALUE);
        let Some(lock) = &mut held.away else {
            self.act_here(number, |resource, id, told| resource.convert(id, mode, flags, value, told), out);
            return Ok(());
        };
        lock.is_value_invalid &= !(flags.has(Flags::VALUE) && lock.granted >= Some(Mode::Pw));
        (lock.requested, lock.flags, lock.value) = (Some(mode), flags, value);
        let is_weaker = lock.granted.is_some_and(|granted| mode.is_weaker_than(granted));
        self.ask(number, MessageKind::Convert, out);
        if is_weaker {
            let held = self.locks.get_mut(&number).expect("just asked for");
            let lock = held.away.as_mut().expect("its master is elsewhere");
            (lock.granted, lock.requested, held.asked) = (Some(mode), None, None);
            out.push(Effect::Done(number, Answer::Granted));
        }
        Ok(())
    }

    /// Gives a lock up. `value` is for the next one if the lock could write it.
    ///
    /// # Errors
    /// If it is not granted, or has another order: that can be cancelled.
    pub fn unlock(
        &mut self,
        number: u32,
        flags: Flags,
        value: Value,
        pid: u32,
        out: &mut Vec<Effect>,
    ) -> Result<(), Refused> {
        let held = self.idle(number)?;
        held.pid = pid;
        if let Some(lock) = &mut held.away {
            (lock.flags, lock.value) = (lock.flags.and(flags), value);
            self.ask(number, MessageKind::Unlock, out);
            // Its master may grant others something before he answers.
            let away = self.locks.get_mut(&number).and_then(|held| held.away.as_mut());
            away.expect("just asked for").granted = None;
        } else {
            self.act_here(number, |resource, id, told| resource.unlock(id, flags, value, told), out);
        }
        Ok(())
    }

    /// Ends a lock's waiting. If it is granted meanwhile, nothing more is said about it.
    ///
    /// # Errors
    /// If there is no such lock.
    pub fn cancel(&mut self, number: u32, out: &mut Vec<Effect>) -> Result<(), Refused> {
        if !self.is_running() {
            return Err(Refused::Recovering);
        }
        let me = self.me;
        let held =
            self.locks.get_mut(&number).filter(|held| held.owner == me).ok_or(Refused::Unknown(number))?;
        match (&held.away, held.asked) {
            (None, _) => self.act_here(number, |resource, id, told| resource.cancel(id, told), out),
            (Some(_), Some(MessageKind::Convert)) => self.ask(number, MessageKind::Cancel, out),
            (Some(lock), None) if lock.requested.is_some() && held.remote_id != 0 => {
                self.ask(number, MessageKind::Cancel, out);
            }
            (Some(lock), _) => held.is_unwanted = lock.granted.is_none(),
        }
        Ok(())
    }

    /// Forgets names that nobody locks, and says so to their directories.
    pub fn forget_unused(&mut self, out: &mut Vec<Effect>) {
        if !self.is_running() {
            return;
        }
        let (me, members) = (self.me, &self.members);
        let used: std::collections::BTreeSet<_> = self.locks.values().map(|held| &held.name).collect();
        self.places.retain(|name, place| {
            let hash = name_hash(name);
            let directory = directory_node(hash, members);
            match place.master {
                Master::At(master) if !used.contains(name) && (master == me || directory != me) => {
                    if master == me && directory != me {
                        let lock = LockState { hash: hash.into(), ..LockState::default() };
                        let message = Message { kind: MessageKind::Remove, lock, extra: name.clone() };
                        out.push(Effect::Send { to: directory, message });
                    }
                    false
                }
                _ => true,
            }
        });
    }

    /// Takes a message from another member. What makes no sense is ignored.
    pub fn receive(&mut self, from: NodeId, message: Message, out: &mut Vec<Effect>) {
        if !self.members.contains(&from) {
            return;
        }
        if let Some(recovering) = &mut self.recovering {
            return recovering.later.push((from, message));
        }
        match message.kind {
            MessageKind::Lookup => self.look_up(from, &message, out),
            MessageKind::Request => self.take_request(from, &message, out),
            MessageKind::Convert | MessageKind::Unlock | MessageKind::Cancel => {
                self.take_order(from, &message, out);
            }
            MessageKind::LookupReply => {
                self.found(message.lock.id.get(), message.lock.node.get() as NodeId, out);
            }
            MessageKind::Remove => {
                if self.places.get(&message.extra).is_some_and(|place| place.is_at(from)) {
                    self.places.remove(&message.extra);
                }
            }
            // All locks have an owner here.
            MessageKind::Purge => {}
            _ => self.take_answer(from, &message, out),
        }
    }

    /// Takes what another member says about bytes of files.
    pub fn receive_range(&mut self, from: NodeId, message: RangeMessage, out: &mut Vec<Effect>) {
        if self.members.contains(&from) {
            self.ranges.receive(from, message, out);
            self.advance(out);
        }
    }

    /// Does something about bytes of a file for a program, which has this number for it.
    pub fn order_range(
        &mut self,
        program: ProgramId,
        number: u64,
        act: RangeAct,
        range: &FileRange,
        out: &mut Vec<Effect>,
    ) {
        self.ranges.order(program, number, act, range, out);
    }

    /// Such an order is not waited for any more.
    pub fn cancel_range(&mut self, program: ProgramId, number: u64, out: &mut Vec<Effect>) {
        self.ranges.cancel(program, number, out);
    }

    /// A program has ended: what bytes it had locked is anybody's.
    pub fn end_ranges(&mut self, program: ProgramId, out: &mut Vec<Effect>) {
        self.ranges.end(program, out);
    }

    /// Bytes of files that are locked, as this node knows it.
    pub fn locked_ranges(&self) -> Vec<RangeStatus> {
        self.ranges.status()
    }

    /// Brings a new lock of this node to its master, or asks who that is.
    pub(super) fn find_master(&mut self, number: u32, out: &mut Vec<Effect>) {
        let name = &self.locks[&number].name;
        let directory = directory_node(name_hash(name), &self.members);
        let start = match directory == self.me {
            true => Master::At(self.me),
            false => Master::Sought { first: number, others: Vec::new() },
        };
        let place = self.places.entry(name.clone());
        let place = place.or_insert_with(|| Place { master: start, resource: Resource::default() });
        match &mut place.master {
            Master::At(master) if *master == self.me => self.request_here(number, out),
            Master::At(master) => {
                let master = *master;
                self.ask_of(master, number, MessageKind::Request, out);
            }
            Master::Sought { first, .. } if *first == number => {
                self.ask_of(directory, number, MessageKind::Lookup, out);
            }
            Master::Sought { others, .. } => others.push(number),
        }
    }

    /// The directory has named the master: whoever asked may be it.
    fn found(&mut self, number: u32, master: NodeId, out: &mut Vec<Effect>) {
        let Some(held) = self.locks.get_mut(&number).filter(|held| held.asked == Some(MessageKind::Lookup))
        else {
            return;
        };
        held.asked = None;
        if master == self.me {
            self.settle(number, master, out);
        } else if self.members.contains(&master) {
            self.ask_of(master, number, MessageKind::Request, out);
        }
    }

    /// The master of a lock's resource is known for certain: those who waited for that go there.
    fn settle(&mut self, number: u32, master: NodeId, out: &mut Vec<Effect>) {
        let Some(place) = self.places.get_mut(&self.locks[&number].name) else { return };
        let Master::Sought { first, others } = &mut place.master else { return };
        let (first, others) = (*first, std::mem::take(others));
        place.master = Master::At(master);
        let is_first_due = master == self.me;
        for waiting in is_first_due.then_some(first).into_iter().chain(others) {
            self.find_master(waiting, out);
        }
    }

    /// A new lock of this node, which is the master.
    fn request_here(&mut self, number: u32, out: &mut Vec<Effect>) {
        let held = self.locks.get_mut(&number).expect("a lock of this node");
        // If somebody has answered for a master that he is not, there is nothing to be asked for any more.
        let Some(mode) = held.away.as_ref().and_then(|lock| lock.requested) else { return };
        let lock = held.away.take().expect("it wants something");
        let resource = &mut self.places.get_mut(&held.name).expect("its master is here").resource;
        let mut notices = Vec::new();
        let answer = resource.request(lock.id, mode, lock.flags, lock.wants_notice, &mut notices);
        let is_unwanted = std::mem::take(&mut held.is_unwanted) && answer == Answer::Queued;
        self.finish(number, answer, out);
        self.tell(notices, out);
        if is_unwanted {
            self.act_here(number, |resource, id, told| resource.cancel(id, told), out);
        }
    }

    /// Carries out an order for a lock of this node, which is its master.
    fn act_here(
        &mut self,
        number: u32,
        order: impl FnOnce(&mut Resource, LockId, &mut Vec<Notice>) -> Answer,
        out: &mut Vec<Effect>,
    ) {
        let (id, mut notices) = ((self.me, number), Vec::new());
        let answer = order(self.resource(number), id, &mut notices);
        self.finish(number, answer, out);
        self.tell(notices, out);
    }

    pub(super) fn resource(&mut self, number: u32) -> &mut Resource {
        &mut self.places.get_mut(&self.locks[&number].name).expect("its master is here").resource
    }

    /// This node's part of the directory is asked for a name's master.
    fn look_up(&mut self, from: NodeId, message: &Message, out: &mut Vec<Effect>) {
        let place = self.places.entry(message.extra.clone()).or_insert_with(|| Place::at(from));
        match place.master {
            Master::At(master) if master == self.me => self.take_request(from, message, out),
            Master::At(master) => {
                let node = (master as i32).into();
                let lock = LockState { node, id: message.lock.id, ..LockState::default() };
                let message = Message { kind: MessageKind::LookupReply, lock, extra: Vec::new() };
                out.push(Effect::Send { to: from, message });
            }
            // Only who is not its directory seeks a master.
            Master::Sought { .. } => {}
        }
    }

    /// Another node wants a lock of this one.
    fn take_request(&mut self, from: NodeId, message: &Message, out: &mut Vec<Effect>) {
        let Message { lock, extra: name, .. } = message;
        let kind = MessageKind::RequestReply;
        let place = self.places.get_mut(name).filter(|place| place.is_at(self.me));
        let (Some(place), Some(mode)) = (place, mode(lock.requested.get())) else {
            let (remote_id, result) = (lock.id, NOT_THE_MASTER.into());
            let lock = LockState { node: (from as i32).into(), remote_id, result, ..LockState::default() };
            let message = Message { kind, lock, extra: Vec::new() };
            return out.push(Effect::Send { to: from, message });
        };
        let (flags, mut notices) = (Flags(lock.flags.get()), Vec::new());
        let number = self.latest + 1;
        let id = (from, number);
        let answer = place.resource.request(id, mode, flags, lock.notices.get() & 2 != 0, &mut notices);
        let (remote_id, pid) = (lock.id.get(), lock.pid.get());
        let (has_value, owners_notes) = (flags.has(Flags::VALUE), lock.internal_flags.get() & 0xffff);
        let held = Held { remote_id, pid, has_value, owners_notes, ..Held::new(name, from) };
        let refused = Lock::new(id, mode, flags, false);
        let state = place.resource.lock(id).unwrap_or(&refused);
        out.push(answer_message(from, kind, number, &held, state, answer));
        if answer != Answer::Busy {
            self.latest = number;
            self.locks.insert(number, held);
        }
        self.tell(notices, out);
    }

    /// Another node wants something else for a lock that this one is the master of.
    fn take_order(&mut self, from: NodeId, message: &Message, out: &mut Vec<Effect>) {
        let Message { kind, lock, extra } = message;
        let number = lock.remote_id.get();
        let id = (from, number);
        let Some(held) = self.locks.get_mut(&number).filter(|held| held.owner == from) else { return };
        held.has_value |= *kind == MessageKind::Convert && lock.flags.get() & Flags::VALUE.0 != 0;
        held.owners_notes = lock.internal_flags.get() & 0xffff;
        let held = held.clone();
        let Some(before) = self.resource(number).lock(id).cloned() else { return };
        let (flags, mut notices) = (Flags(lock.flags.get()), Vec::new());
        let value = extra[..].try_into().unwrap_or(before.value);
        let resource = self.resource(number);
        let (reply, answer) = match kind {
            MessageKind::Convert => {
                let Some(mode) = mode(lock.requested.get()) else { return };
                let answer = resource.convert(id, mode, flags, value, &mut notices);
                let is_weaker = before.granted.is_some_and(|granted| mode.is_weaker_than(granted));
                (Some(MessageKind::ConvertReply).filter(|_| !is_weaker), answer)
            }
            MessageKind::Unlock => {
                (Some(MessageKind::UnlockReply), resource.unlock(id, flags, value, &mut notices))
            }
            _ => (Some(MessageKind::CancelReply), resource.cancel(id, &mut notices)),
        };
        if let Some(kind) = reply {
            let mut state = resource.lock(id).cloned().unwrap_or_else(|| before.gone(flags));
            if matches!(answer, Answer::Busy | Answer::Deadlock) {
                // Refused, it still says what was wanted.
                state.requested = mode(lock.requested.get());
            }
            out.push(answer_message(from, kind, number, &held, &state, answer));
        }
        if self.resource(number).lock(id).is_none() {
            self.locks.remove(&number);
        }
        self.tell(notices, out);
    }

    /// The master has decided about a lock of this node.
    fn take_answer(&mut self, from: NodeId, message: &Message, out: &mut Vec<Effect>) {
        let Message { kind, lock, extra } = message;
        let kind = *kind;
        let number = lock.remote_id.get();
        let Some(held) = self.locks.get_mut(&number).filter(|held| held.owner == self.me) else { return };
        let Some(away) = &mut held.away else { return };
        let is_awaited = match kind {
            MessageKind::RequestReply => {
                matches!(held.asked, Some(MessageKind::Lookup | MessageKind::Request))
            }
            // It may have been cancelled since.
            MessageKind::ConvertReply => {
                matches!(held.asked, Some(MessageKind::Convert | MessageKind::Cancel))
            }
            MessageKind::UnlockReply => held.asked == Some(MessageKind::Unlock),
            MessageKind::CancelReply => held.asked == Some(MessageKind::Cancel),
            _ => held.remote_id != 0 && held.master == from,
        };
        if !is_awaited {
            return;
        }
        held.is_lost = false;
        if kind == MessageKind::Blocking {
            return out.extend(mode(lock.blocking.get()).map(|mode| Effect::Blocking(number, mode)));
        }
        let is_open = kind == MessageKind::Grant
            || (kind, held.asked) == (MessageKind::ConvertReply, Some(MessageKind::Cancel));
        if !is_open {
            held.asked = None;
        }
        if kind == MessageKind::RequestReply && lock.result == NOT_THE_MASTER {
            return self.seek_anew(number, from, out);
        }
        let Some((answer, _)) = RESULTS.into_iter().find(|(_, result)| lock.result == *result) else {
            return;
        };
        match answer {
            Answer::Granted | Answer::Queued if kind != MessageKind::CancelReply => {
                (held.remote_id, away.granted) = (lock.id.get(), mode(lock.granted.get()));
                away.requested = mode(lock.requested.get());
                away.value = extra[..].try_into().unwrap_or(away.value);
                away.value_sequence = lock.value_sequence.get();
                let says = |flag| lock.status_flags.get() & flag != 0;
                away.is_demoted = says(DEMOTED);
                away.is_value_invalid = says(VALUE_INVALID);
                away.is_alternative = says(ALTERNATIVE);
            }
            Answer::Busy | Answer::Deadlock | Answer::Cancelled => away.requested = None,
            _ => {}
        }
        let is_unwanted = std::mem::take(&mut held.is_unwanted) && answer == Answer::Queued;
        if kind == MessageKind::RequestReply {
            self.settle(number, from, out);
        }
        if is_unwanted {
            self.ask(number, MessageKind::Cancel, out);
        }
        if kind != MessageKind::CancelReply || answer == Answer::Cancelled {
            self.finish(number, answer, out);
        } else {
            out.push(Effect::Done(number, Answer::Nothing));
        }
    }

    /// Who was thought to be the master has forgotten the resource.
    fn seek_anew(&mut self, number: u32, from: NodeId, out: &mut Vec<Effect>) {
        let name = self.locks[&number].name.clone();
        if directory_node(name_hash(&name), &self.members) == self.me {
            // He said so before: if he is in the directory again, he has asked for it since, and will soon hear that he is the master.
            return self.find_master(number, out);
        }
        let mut due = vec![number];
        match self.places.get_mut(&name).map(|place| &mut place.master) {
            Some(Master::Sought { first, others }) if *first == number => due.append(others),
            Some(Master::At(master)) if *master == from => {}
            // Another lock has found that out before.
            _ => return self.find_master(number, out),
        }
        self.places.remove(&name);
        due.into_iter().for_each(|number| self.find_master(number, out));
    }

    /// The lock's owner hears what has become of his order, unless it waits; a lock that is none is forgotten.
    pub(super) fn finish(&mut self, number: u32, answer: Answer, out: &mut Vec<Effect>) {
        if !matches!(answer, Answer::Queued | Answer::Nothing) && self.locks[&number].owner == self.me {
            out.push(Effect::Done(number, answer));
        }
        let held = &self.locks[&number];
        let is_gone = match self.state(number, held) {
            Some(lock) => lock.granted.is_none() && lock.requested.is_none(),
            None => true,
        };
        if is_gone || answer == Answer::Unlocked {
            self.locks.remove(&number);
        }
    }

    /// Tells owners what has become of their locks here.
    pub(super) fn tell(&self, notices: Vec<Notice>, out: &mut Vec<Effect>) {
        for notice in notices {
            let (Notice::Granted(id) | Notice::Blocking(id, _)) = notice;
            let held = &self.locks[&id.1];
            let lock = self.state(id.1, held).expect("it was just told of");
            out.push(match notice {
                Notice::Granted(_) if id.0 == self.me => Effect::Done(id.1, Answer::Granted),
                Notice::Blocking(_, mode) if id.0 == self.me => Effect::Blocking(id.1, mode),
                Notice::Granted(_) => {
                    answer_message(id.0, MessageKind::Grant, id.1, held, lock, Answer::Granted)
                }
                Notice::Blocking(_, mode) => {
                    let lock = LockState { blocking: (mode as i32).into(), ..message(id.1, held, lock) };
                    let message = Message { kind: MessageKind::Blocking, lock, extra: Vec::new() };
                    Effect::Send { to: id.0, message }
                }
            });
        }
    }

    /// Sends an order to the lock's master.
    fn ask(&mut self, number: u32, kind: MessageKind, out: &mut Vec<Effect>) {
        self.ask_of(self.locks[&number].master, number, kind, out);
    }

    fn ask_of(&mut self, to: NodeId, number: u32, kind: MessageKind, out: &mut Vec<Effect>) {
        let held = self.locks.get_mut(&number).expect("a lock of this node");
        (held.asked, held.master) = (Some(kind), to);
        let lock = held.away.as_ref().expect("its master is elsewhere");
        let is_new = matches!(kind, MessageKind::Lookup | MessageKind::Request);
        let has_value = held.has_value && kind != MessageKind::Cancel;
        let extra = match (is_new, has_value) {
            (true, _) => held.name.clone(),
            (false, true) => lock.value.to_vec(),
            (false, false) => Vec::new(),
        };
        let node = if kind == MessageKind::Lookup { -1 } else { to as i32 };
        let queue = if is_new { 0 } else { 2 };
        let lock = LockState { node: node.into(), queue: queue.into(), ..message(number, held, lock) };
        out.push(Effect::Send { to, message: Message { kind, lock, extra } });
    }

    /// A lock of this node that is granted and has no order.
    fn idle(&mut self, number: u32) -> Result<&mut Held, Refused> {
        if !self.is_running() {
            return Err(Refused::Recovering);
        }
        let lock = self.lock(number).ok_or(Refused::Unknown(number))?;
        let is_idle = lock.requested.is_none();
        let held = self.locks.get_mut(&number).expect("it has a state");
        if is_idle && held.asked.is_none() { Ok(held) } else { Err(Refused::Busy(number)) }
    }

    fn state<'a>(&'a self, number: u32, held: &'a Held) -> Option<&'a Lock> {
        held.away.as_ref().or_else(|| self.places.get(&held.name)?.resource.lock((held.owner, number)))
    }

    pub(super) fn new_number(&mut self) -> u32 {
        self.latest += 1;
        self.latest
    }
}

impl Held {
    pub(super) fn new(name: &[u8], owner: NodeId) -> Self {
        Self {
            name: name.to_vec(),
            owner,
            pid: 0,
            remote_id: 0,
            away: None,
            master: 0,
            asked: None,
            has_value: false,
            owners_notes: 0,
            is_unwanted: false,
            is_lost: false,
        }
    }
}

/// Another node's lock whose master this one becomes.
pub(super) fn lock_from_record(id: LockId, record: &LockRecord, value: &[u8]) -> Lock {
    let flags = Flags(record.flags.get());
    let wanted = mode(record.requested.into());
    Lock {
        granted: mode(record.granted.into()),
        requested: wanted,
        value: value.try_into().unwrap_or_default(),
        value_sequence: record.value_sequence.get(),
        // Nothing is sent of what the owner knows to be lost.
        is_value_invalid: value.is_empty(),
        ..Lock::new(id, Mode::Nl, flags, record.notices & 2 != 0)
    }
}

/// What the master says about a lock to its owner.
fn answer_message(
    to: NodeId,
    kind: MessageKind,
    number: u32,
    held: &Held,
    lock: &Lock,
    answer: Answer,
) -> Effect {
    let result = RESULTS.into_iter().find(|(known, _)| *known == answer).map_or(0, |(_, result)| result);
    let has_value = held.has_value && !matches!(kind, MessageKind::UnlockReply | MessageKind::CancelReply);
    let extra = if has_value { lock.value.to_vec() } else { Vec::new() };
    let lock = LockState { result: result.into(), ..message(number, held, lock) };
    Effect::Send { to, message: Message { kind, lock, extra } }
}

/// All that is known of a lock, from one side for the other.
pub(super) fn message(number: u32, held: &Held, lock: &Lock) -> LockState {
    let is_copy = held.away.is_none();
    let number_of = |mode: Option<Mode>| mode.map_or(-1, |mode| mode as i32).into();
    let flags = [
        (lock.is_demoted, DEMOTED),
        (lock.is_value_invalid, VALUE_INVALID),
        (lock.is_alternative, ALTERNATIVE),
    ];
    let queue = match (lock.granted, lock.requested) {
        (None, None) => 0,
        (None, Some(_)) => 1,
        (Some(_), None) => 2,
        (Some(_), Some(_)) => 3,
    };
    LockState {
        node: (held.owner as i32).into(),
        pid: held.pid.into(),
        id: number.into(),
        remote_id: held.remote_id.into(),
        flags: lock.flags.0.into(),
        status_flags: flags.into_iter().filter(|(holds, _)| *holds).map(|(_, flag)| flag).sum::<u32>().into(),
        internal_flags: (held.owners_notes | if is_copy { MASTER_COPY } else { 0 }).into(),
        value_sequence: lock.value_sequence.into(),
        hash: name_hash(&held.name).into(),
        queue: queue.into(),
        granted: number_of(lock.granted),
        requested: number_of(lock.requested),
        notices: if lock.wants_notice { 3 } else { 1 }.into(),
        ..LockState::default()
    }
}

/// −1 is none.
fn mode(number: i32) -> Option<Mode> {
    Mode::ALL.get(usize::try_from(number).ok()?).copied()
}
