//! One node's state of a lockspace: its own locks, the resources that it masters, and its share of the
//! resource directory.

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

/// An action that results from a lock operation or a received message, for the [`Manager`](super::Manager) to
/// perform.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Effect {
    /// Sends a lock message. Messages between two nodes must arrive reliably and in order.
    Send {
        to: NodeId,
        message: Message,
    },
    /// Sends a recovery message (`struct dlm_rcom`) on the same channel as lock messages.
    Recover {
        to: NodeId,
        recovery: Recovery,
    },
    /// Sends a POSIX lock message on the same channel as lock messages. The kernel DLM does not understand
    /// it.
    Range {
        to: NodeId,
        message: RangeMessage,
    },
    /// A client's POSIX lock request has completed.
    RangeDone {
        program: ProgramId,
        /// The id that the client gave to the request.
        number: u64,
        answer: RangeAnswer,
    },
    /// The completion AST for a local lock. The result is never [`LockResult::Queued`]. It is
    /// [`LockResult::NoOp`] only if a cancel came too late, and then the grant has already been reported.
    Done(u32, Answer),
    /// The blocking AST for a local lock, with the mode of the request that it blocks.
    Blocking(u32, Mode),
}

/// Why a lock operation was rejected without being attempted.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
pub enum Refused {
    /// The lockspace is recovering from a membership change. Retry afterwards.
    #[error("the lockspace is recovering")]
    Recovering,
    /// The resource name is empty or too long (`EINVAL`).
    #[error("a resource name must have 1 to {NAME_BYTES_MAX} bytes, not {0}")]
    Name(usize),
    /// This node has no lock with that id (`ENOENT`).
    #[error("there is no lock {0}")]
    Unknown(u32),
    /// Another operation on the lock is still in progress (`EBUSY`).
    #[error("lock {0} is busy: its previous operation has not completed")]
    Busy(u32),
}

/// One node's state of a lockspace (`struct dlm_ls`).
///
/// The caller passes in local lock operations and messages from other members, and performs the [`Effect`]s
/// that are appended to `out`. On a membership change, all members must [`stop`](Self::stop) before any is
/// [`start`](Self::start)ed. Until recovery completes, lock operations are rejected and lock messages are
/// queued.
///
/// Only a resource's master grants locks on it. The state of a lock is either in the master's queues or, on
/// its owner's node if that is not the master, in a process copy.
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
    /// This node's recovery progress (`DLM_RS_…`).
    pub(super) status: u32,
    /// Counts recoveries, so that replies from an earlier one can be ignored.
    pub(super) sequence: u64,
    /// The id of the latest recovery request that this node sent.
    pub(super) questions: u64,
}

/// A lock known to this node (`struct dlm_lkb`): a local lock, or the master copy of another node's lock.
#[derive(Clone, Debug)]
pub(super) struct Held {
    pub(super) name: Vec<u8>,
    pub(super) owner: NodeId,
    pub(super) pid: u32,
    /// The lock id on the other node, or 0 if there is none or it is not known yet.
    pub(super) remote_id: u32,
    /// The state of a local lock whose master is remote or still unknown. The state of any other lock is in
    /// its resource's [`LockQueues`].
    pub(super) away: Option<Lock>,
    /// The node that this lock's latest message went to: the directory node at first, then the master.
    pub(super) master: NodeId,
    /// The message that was sent for this lock and has no reply yet.
    pub(super) asked: Option<MessageKind>,
    /// Messages about this lock carry the lock value block.
    pub(super) has_value: bool,
    /// Flags of a remote owner that must be echoed in every reply (the lower half of `m_flags`).
    pub(super) owners_notes: u32,
    /// The request is to be cancelled as soon as the master has queued it.
    pub(super) is_unwanted: bool,
    /// The request must be sent again after recovery, unless a reply arrives first.
    pub(super) is_lost: bool,
}

/// A resource known to this node (`struct dlm_rsb`). It also serves as the directory entry.
#[derive(Clone, Debug)]
pub(super) struct Place {
    pub(super) master: Master,
    /// The resource's lock queues, which are empty unless this node is the master.
    pub(super) resource: Resource,
}

/// The master of a resource, as far as this node knows.
#[derive(Clone, Debug)]
pub(super) enum Master {
    At(NodeId),
    /// The lock `first` is looking up the master, and the `others` wait for the result.
    Sought {
        first: u32,
        others: Vec<u32>,
    },
}

/// In `m_flags`: the sender holds the master copy of the lock.
const MASTER_COPY: u32 = 0x1_0000;

/// Bits of `m_sbflags` (`DLM_SBF_…`).
const DEMOTED: u32 = 1;
const VALUE_INVALID: u32 = 2;
const ALTERNATIVE: u32 = 4;

/// The `m_result` of a node that receives a request but is not the master (`EBADR`).
const NOT_THE_MASTER: i32 = -53;

/// The `m_result` code of each result.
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
    /// Creates an empty, running lockspace. `members` must include `me`.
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

    /// The state of a local lock, or `None` if this node has no lock with that id.
    pub fn lock(&self, number: u32) -> Option<&Lock> {
        self.locks.get(&number).filter(|held| held.owner == self.me).and_then(|held| self.state(number, held))
    }

    /// The name of the resource that a lock is on.
    pub fn name(&self, number: u32) -> Option<&[u8]> {
        self.locks.get(&number).map(|held| &held.name[..])
    }

    /// The ids of the locks that this node owns, without master copies.
    pub fn own(&self) -> impl Iterator<Item = u32> {
        self.locks.iter().filter(|(_, held)| held.owner == self.me).map(|(number, _)| *number)
    }

    /// The members of the lockspace, sorted by node id.
    pub fn members(&self) -> &[NodeId] {
        &self.members
    }

    /// Increases with each membership change that reached slot assignment (`ls_generation`).
    pub fn generation(&self) -> u32 {
        self.slots.generation
    }

    /// This node's slot, from 1 up, or 0 before the first assignment.
    pub fn slot(&self) -> u16 {
        self.slots.own
    }

    /// How many times the lockspace has been stopped for a membership change.
    pub fn changes(&self) -> u64 {
        self.sequence
    }

    /// Every resource on which this node knows a lock, for `dlm_tool lockdebug`.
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

    /// The number of local locks, and how many of them wait for a grant.
    pub fn lock_counts(&self) -> (usize, usize) {
        // Avoid a lookup by name for each lock: locking is blocked while this runs.
        let own = || self.locks.values().filter(|held| held.owner == self.me);
        let elsewhere = own().filter_map(|held| held.away.as_ref()?.requested).count();
        let here: usize = self.places.values().map(|place| place.resource.waiting_of(self.me)).sum();
        (own().count(), elsewhere + here)
    }

    /// Records `master` as the master of `names` in the directory, except for resources that this node
    /// masters.
    pub fn learn(&mut self, master: NodeId, names: impl IntoIterator<Item = Vec<u8>>) {
        for name in names {
            if !self.places.get(&name).is_some_and(|place| place.is_at(self.me)) {
                self.places.insert(name, Place::at(master));
            }
        }
    }

    /// Requests a new lock and returns its id. The result follows as an [`Effect::Completion`].
    ///
    /// # Errors
    /// If the name is empty or too long, or the lockspace is recovering.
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

    /// Converts a granted lock to `mode`. A PW or EX holder may store `lvb` with it. During a conversion
    /// between PR and CW, the lock protects no more than CR.
    ///
    /// # Errors
    /// If the lock is unknown or has an operation in progress, or the lockspace is recovering.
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
            let held = self.locks.get_mut(&number).expect("the lock was just looked up");
            let lock = held.away.as_mut().expect("the lock has a remote master");
            (lock.granted, lock.requested, held.asked) = (Some(mode), None, None);
            out.push(Effect::Done(number, Answer::Granted));
        }
        Ok(())
    }

    /// Releases a granted lock. A PW or EX holder may store `lvb` with it.
    ///
    /// # Errors
    /// If the lock is unknown or has an operation in progress (cancel that first), or the lockspace is
    /// recovering.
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
            // The master may grant the resource to others before it replies.
            let away = self.locks.get_mut(&number).and_then(|held| held.away.as_mut());
            away.expect("the lock was just looked up").granted = None;
        } else {
            self.act_here(number, |resource, id, told| resource.unlock(id, flags, value, told), out);
        }
        Ok(())
    }

    /// Cancels a waiting request or conversion. If the grant wins the race, only the grant is reported.
    ///
    /// # Errors
    /// If the lock is unknown, or the lockspace is recovering.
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

    /// Drops resources without locks. For those that this node masters, it notifies their directory nodes.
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

    /// Processes a lock message from another member, or queues it during recovery. Invalid messages are
    /// ignored.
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
            // Orphans are purged on their own node, so there is nothing to do for a remote purge.
            MessageKind::Purge => {}
            _ => self.take_answer(from, &message, out),
        }
    }

    /// Processes a POSIX lock message. Messages from non-members are ignored.
    pub fn receive_range(&mut self, from: NodeId, message: RangeMessage, out: &mut Vec<Effect>) {
        if self.members.contains(&from) {
            self.ranges.receive(from, message, out);
            self.advance(out);
        }
    }

    /// Starts a POSIX lock operation for `client`. The completion carries the client's request id `number`.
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

    /// Cancels a client's waiting POSIX lock request.
    pub fn cancel_range(&mut self, program: ProgramId, number: u64, out: &mut Vec<Effect>) {
        self.ranges.cancel(program, number, out);
    }

    /// Releases all POSIX locks and requests of a client that has disconnected.
    pub fn end_ranges(&mut self, program: ProgramId, out: &mut Vec<Effect>) {
        self.ranges.end(program, out);
    }

    /// The POSIX locks that this node knows, for `dlm_tool plocks`.
    pub fn locked_ranges(&self) -> Vec<RangeStatus> {
        self.ranges.status()
    }

    /// Routes a new local request to its master, looking the master up first if it is unknown.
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

    /// Handles the directory's reply to a lookup. The master may be this node.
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

    /// Records the confirmed master of a lock's resource, and sends the requests that waited for the lookup.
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

    /// Handles a new local request on a resource that this node masters.
    fn request_here(&mut self, number: u32, out: &mut Vec<Effect>) {
        let held = self.locks.get_mut(&number).expect("the lock exists");
        // A reply from a node that is not the master may already have ended the request.
        let Some(mode) = held.away.as_ref().and_then(|lock| lock.requested) else { return };
        let lock = held.away.take().expect("the lock has a pending request");
        let resource = &mut self.places.get_mut(&held.name).expect("this node masters the resource").resource;
        let mut notices = Vec::new();
        let answer = resource.request(lock.id, mode, lock.flags, lock.wants_notice, &mut notices);
        let is_unwanted = std::mem::take(&mut held.is_unwanted) && answer == Answer::Queued;
        self.finish(number, answer, out);
        self.tell(notices, out);
        if is_unwanted {
            self.act_here(number, |resource, id, told| resource.cancel(id, told), out);
        }
    }

    /// Applies an operation to a local lock on a resource that this node masters, and delivers the callbacks.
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
        &mut self.places.get_mut(&self.locks[&number].name).expect("this node masters the resource").resource
    }

    /// Answers a master lookup as the directory node. The requester becomes the master if there is none.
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
            // A directory node never looks up its own resources.
            Master::Sought { .. } => {}
        }
    }

    /// Handles another node's request for a new lock. Replies with `EBADR` if this node is not the master.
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

    /// Handles another node's conversion, unlock or cancel as the master.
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
                // The reply to a refused conversion still carries the requested mode.
                state.requested = mode(lock.requested.get());
            }
            out.push(answer_message(from, kind, number, &held, &state, answer));
        }
        if self.resource(number).lock(id).is_none() {
            self.locks.remove(&number);
        }
        self.tell(notices, out);
    }

    /// Handles the master's reply, grant or blocking AST for a local lock.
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
            // A cancel may have been sent since the conversion.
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

    /// Finds the master again after the presumed master replied that it has dropped the resource.
    fn seek_anew(&mut self, number: u32, from: NodeId, out: &mut Vec<Effect>) {
        let name = self.locks[&number].name.clone();
        if directory_node(name_hash(&name), &self.members) == self.me {
            // That node's `Remove` arrived before this reply. If the directory lists it again, it has looked
            // the name up since and is about to become the master.
            return self.find_master(number, out);
        }
        let mut due = vec![number];
        match self.places.get_mut(&name).map(|place| &mut place.master) {
            Some(Master::Sought { first, others }) if *first == number => due.append(others),
            Some(Master::At(master)) if *master == from => {}
            // Another lock has already discovered the stale master.
            _ => return self.find_master(number, out),
        }
        self.places.remove(&name);
        due.into_iter().for_each(|number| self.find_master(number, out));
    }

    /// Emits the completion AST for a local lock unless it is still queued, and frees a lock that has no mode
    /// left.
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

    /// Delivers grants and blocking ASTs: as effects for local locks, and as messages for remote ones.
    pub(super) fn tell(&self, notices: Vec<Notice>, out: &mut Vec<Effect>) {
        for notice in notices {
            let (Notice::Granted(id) | Notice::Blocking(id, _)) = notice;
            let held = &self.locks[&id.1];
            let lock = self.state(id.1, held).expect("a callback refers to an existing lock");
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

    /// Sends a conversion, unlock or cancel to the lock's master.
    fn ask(&mut self, number: u32, kind: MessageKind, out: &mut Vec<Effect>) {
        self.ask_of(self.locks[&number].master, number, kind, out);
    }

    fn ask_of(&mut self, to: NodeId, number: u32, kind: MessageKind, out: &mut Vec<Effect>) {
        let held = self.locks.get_mut(&number).expect("the lock exists");
        (held.asked, held.master) = (Some(kind), to);
        let lock = held.away.as_ref().expect("the lock has a remote master");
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

    /// Looks up a local lock that is granted and has no operation in progress.
    fn idle(&mut self, number: u32) -> Result<&mut Held, Refused> {
        if !self.is_running() {
            return Err(Refused::Recovering);
        }
        let lock = self.lock(number).ok_or(Refused::Unknown(number))?;
        let is_idle = lock.requested.is_none();
        let held = self.locks.get_mut(&number).expect("the lock exists");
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

/// Rebuilds another node's lock from the record that it sent to this node as the new master.
pub(super) fn lock_from_record(id: LockId, record: &LockRecord, value: &[u8]) -> Lock {
    let flags = Flags(record.flags.get());
    let wanted = mode(record.requested.into());
    Lock {
        granted: mode(record.granted.into()),
        requested: wanted,
        value: value.try_into().unwrap_or_default(),
        value_sequence: record.value_sequence.get(),
        // An owner that knows its value block to be invalid does not send it.
        is_value_invalid: value.is_empty(),
        ..Lock::new(id, Mode::Nl, flags, record.notices & 2 != 0)
    }
}

/// Builds the master's reply or grant message to a lock's owner.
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

/// Converts a lock to its wire form, for either direction between owner and master.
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

/// Converts a mode from its wire form, in which −1 means none.
fn mode(number: i32) -> Option<Mode> {
    Mode::ALL.get(usize::try_from(number).ok()?).copied()
}
