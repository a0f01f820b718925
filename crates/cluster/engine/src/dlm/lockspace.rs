//! One node's state of a lockspace: its own locks, the resources that it masters, and its share of the
//! resource directory.

use std::collections::BTreeMap;

use cluster_api::dlm::admin::{LockStatus, PlockStatus, ResourceStatus};
use cluster_api::dlm::{FileRange, Flags, LockResult, Lvb, Mode, PlockOp, PlockResult};
use cluster_format::NodeId;
use cluster_format::dlm::{
    LockState, Message, MessageKind, NAME_BYTES_MAX, PlockMessage, Rcom, RcomLock, directory_node, name_hash,
};

use super::manager::ClientId;
use super::plock::Plocks;
use super::recovery::Recovering;
use super::resource::{Callback, Lock, LockId, LockQueues};
use super::slots::Slots;

/// An action that results from a lock operation or a received message, for the [`Manager`](super::Manager) to
/// perform.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Effect {
    /// Sends a lock message. Messages between two nodes must arrive reliably and in order.
    Send { to: NodeId, message: Message },
    /// Sends a recovery message (`struct dlm_rcom`) on the same channel as lock messages.
    SendRcom { to: NodeId, rcom: Rcom },
    /// Sends a POSIX lock message on the same channel as lock messages. The kernel DLM does not understand
    /// it.
    SendPlock { to: NodeId, message: PlockMessage },
    /// A client's POSIX lock request has completed.
    PlockCompletion {
        client: ClientId,
        /// The id that the client gave to the request.
        number: u64,
        result: PlockResult,
    },
    /// The completion AST for a local lock. The result is never [`LockResult::Queued`]. It is
    /// [`LockResult::NoOp`] only if a cancel came too late, and then the grant has already been reported.
    Completion(u32, LockResult),
    /// The blocking AST for a local lock, with the mode of the request that it blocks.
    Blocking(u32, Mode),
}

/// Why a lock operation was rejected without being attempted.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
pub enum LockError {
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
    pub(super) locks: BTreeMap<u32, Lkb>,
    pub(super) rsbs: BTreeMap<Vec<u8>, Rsb>,
    last_lock_id: u32,
    pub(super) plocks: Plocks,
    pub(super) slots: Slots,
    pub(super) recovering: Option<Recovering>,
    /// This node's recovery progress (`DLM_RS_…`).
    pub(super) recovery_status: u32,
    /// Counts recoveries, so that replies from an earlier one can be ignored.
    pub(super) recovery_sequence: u64,
    /// The id of the latest recovery request that this node sent.
    pub(super) last_rcom_id: u64,
}

/// A lock known to this node (`struct dlm_lkb`): a local lock, or the master copy of another node's lock.
#[derive(Clone, Debug)]
pub(super) struct Lkb {
    pub(super) name: Vec<u8>,
    pub(super) owner: NodeId,
    pub(super) pid: u32,
    /// The lock id on the other node, or 0 if there is none or it is not known yet.
    pub(super) remote_id: u32,
    /// The state of a local lock whose master is remote or still unknown. The state of any other lock is in
    /// its resource's [`LockQueues`].
    pub(super) process_copy: Option<Lock>,
    /// The node that this lock's latest message went to: the directory node at first, then the master.
    pub(super) master: NodeId,
    /// The message that was sent for this lock and has no reply yet.
    pub(super) awaiting_reply: Option<MessageKind>,
    /// Messages about this lock carry the lock value block.
    pub(super) has_lvb: bool,
    /// Flags of a remote owner that must be echoed in every reply (the lower half of `m_flags`).
    pub(super) external_flags: u32,
    /// The request is to be cancelled as soon as the master has queued it.
    pub(super) cancel_pending: bool,
    /// The request must be sent again after recovery, unless a reply arrives first.
    pub(super) needs_resend: bool,
}

/// A resource known to this node (`struct dlm_rsb`). It also serves as the directory entry.
#[derive(Clone, Debug)]
pub(super) struct Rsb {
    pub(super) master: Master,
    /// The resource's lock queues, which are empty unless this node is the master.
    pub(super) queues: LockQueues,
}

/// The master of a resource, as far as this node knows.
#[derive(Clone, Debug)]
pub(super) enum Master {
    At(NodeId),
    /// The lock `first` is looking up the master, and the `others` wait for the result.
    LookupPending {
        first: u32,
        others: Vec<u32>,
    },
}

/// In `m_flags`: the sender holds the master copy of the lock.
const MASTER_COPY: u32 = 0x1_0000;

/// Bits of `m_sbflags` (`DLM_SBF_…`).
const DEMOTED: u32 = 1;
const VALNOTVALID: u32 = 2;
const ALTMODE: u32 = 4;

/// The `m_result` of a node that receives a request but is not the master (`EBADR`).
const NOT_THE_MASTER: i32 = -53;

/// The `m_result` code of each result.
const RESULTS: [(LockResult, i32); 7] = [
    (LockResult::Granted, 0),
    (LockResult::Queued, -115),
    (LockResult::Busy, -11),
    (LockResult::Deadlock, -35),
    (LockResult::Unlocked, -0x1_0002),
    (LockResult::Cancelled, -0x1_0001),
    (LockResult::NoOp, -22),
];

impl Lockspace {
    /// Creates an empty, running lockspace. `members` must include `me`.
    pub fn new(me: NodeId, mut members: Vec<NodeId>) -> Self {
        members.sort_unstable();
        assert!(members.contains(&me), "node {me} is not one of {members:?}");
        Self {
            me,
            plocks: Plocks::new(me, &members),
            slots: Slots::default(),
            members,
            locks: BTreeMap::new(),
            rsbs: BTreeMap::new(),
            last_lock_id: 0,
            recovering: None,
            recovery_status: 0,
            recovery_sequence: 0,
            last_rcom_id: 0,
        }
    }

    /// The state of a local lock, or `None` if this node has no lock with that id.
    pub fn lock(&self, number: u32) -> Option<&Lock> {
        self.locks.get(&number).filter(|lkb| lkb.owner == self.me).and_then(|lkb| self.state(number, lkb))
    }

    /// The name of the resource that a lock is on.
    pub fn name(&self, number: u32) -> Option<&[u8]> {
        self.locks.get(&number).map(|lkb| &lkb.name[..])
    }

    /// The ids of the locks that this node owns, without master copies.
    pub fn local_lock_ids(&self) -> impl Iterator<Item = u32> {
        self.locks.iter().filter(|(_, lkb)| lkb.owner == self.me).map(|(number, _)| *number)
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
    pub fn change_count(&self) -> u64 {
        self.recovery_sequence
    }

    /// Every resource on which this node knows a lock, for `dlm_tool lockdebug`.
    pub fn resources(&self) -> Vec<ResourceStatus> {
        let mut locks: BTreeMap<&[u8], Vec<LockStatus>> = BTreeMap::new();
        for (number, lkb) in &self.locks {
            let Some(lock) = self.state(*number, lkb) else { continue };
            locks.entry(&lkb.name).or_default().push(LockStatus {
                id: *number,
                node: lkb.owner,
                remote_id: lkb.remote_id,
                granted: lock.granted,
                requested: lock.requested,
            });
        }
        let resources = locks.into_iter().map(|(name, locks)| {
            let rsb = self.rsbs.get(name);
            let master = rsb.and_then(|rsb| match rsb.master {
                Master::At(node) => Some(node),
                Master::LookupPending { .. } => None,
            });
            let lvb = rsb.and_then(|rsb| rsb.queues.lvb()).copied();
            ResourceStatus { name: name.to_vec(), master, lvb, locks }
        });
        resources.collect()
    }

    /// The number of local locks, and how many of them wait for a grant.
    pub fn lock_counts(&self) -> (usize, usize) {
        // Avoid a lookup by name for each lock: locking is blocked while this runs.
        let own = || self.locks.values().filter(|lkb| lkb.owner == self.me);
        let elsewhere = own().filter_map(|lkb| lkb.process_copy.as_ref()?.requested).count();
        let here: usize = self.rsbs.values().map(|rsb| rsb.queues.waiting_count(self.me)).sum();
        (own().count(), elsewhere + here)
    }

    /// Records `master` as the master of `names` in the directory, except for resources that this node
    /// masters.
    pub fn record_masters(&mut self, master: NodeId, names: impl IntoIterator<Item = Vec<u8>>) {
        for name in names {
            if !self.rsbs.get(&name).is_some_and(|rsb| rsb.is_at(self.me)) {
                self.rsbs.insert(name, Rsb::at(master));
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
        wants_bast: bool,
        pid: u32,
        out: &mut Vec<Effect>,
    ) -> Result<u32, LockError> {
        if !(1..=NAME_BYTES_MAX).contains(&name.len()) {
            return Err(LockError::Name(name.len()));
        }
        if !self.is_running() {
            return Err(LockError::Recovering);
        }
        let number = self.allocate_lock_id();
        let lock = Lock::new((self.me, number), mode, flags, wants_bast);
        let has_lvb = flags.has(Flags::VALBLK);
        let lkb = Lkb { pid, process_copy: Some(lock), has_lvb, ..Lkb::new(name, self.me) };
        self.locks.insert(number, lkb);
        self.send_to_master(number, out);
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
        lvb: Lvb,
        pid: u32,
        out: &mut Vec<Effect>,
    ) -> Result<(), LockError> {
        let lkb = self.idle_lock(number)?;
        let flags = flags.union(Flags::CONVERSION);
        lkb.pid = pid;
        lkb.has_lvb |= flags.has(Flags::VALBLK);
        let Some(lock) = &mut lkb.process_copy else {
            self.apply_locally(
                number,
                |resource, id, callbacks| resource.convert(id, mode, flags, lvb, callbacks),
                out,
            );
            return Ok(());
        };
        lock.is_lvb_invalid &= !(flags.has(Flags::VALBLK) && lock.granted >= Some(Mode::Pw));
        (lock.requested, lock.flags, lock.lvb) = (Some(mode), flags, lvb);
        let is_weaker = lock.granted.is_some_and(|granted| mode.is_down_conversion_from(granted));
        self.send_operation(number, MessageKind::Convert, out);
        if is_weaker {
            let lkb = self.locks.get_mut(&number).expect("the lock was just looked up");
            let lock = lkb.process_copy.as_mut().expect("the lock has a remote master");
            (lock.granted, lock.requested, lkb.awaiting_reply) = (Some(mode), None, None);
            out.push(Effect::Completion(number, LockResult::Granted));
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
        lvb: Lvb,
        pid: u32,
        out: &mut Vec<Effect>,
    ) -> Result<(), LockError> {
        let lkb = self.idle_lock(number)?;
        lkb.pid = pid;
        if let Some(lock) = &mut lkb.process_copy {
            (lock.flags, lock.lvb) = (lock.flags.union(flags), lvb);
            self.send_operation(number, MessageKind::Unlock, out);
            // The master may grant the resource to others before it replies.
            let process_copy = self.locks.get_mut(&number).and_then(|lkb| lkb.process_copy.as_mut());
            process_copy.expect("the lock was just looked up").granted = None;
        } else {
            self.apply_locally(
                number,
                |resource, id, callbacks| resource.unlock(id, flags, lvb, callbacks),
                out,
            );
        }
        Ok(())
    }

    /// Cancels a waiting request or conversion. If the grant wins the race, only the grant is reported.
    ///
    /// # Errors
    /// If the lock is unknown, or the lockspace is recovering.
    pub fn cancel(&mut self, number: u32, out: &mut Vec<Effect>) -> Result<(), LockError> {
        if !self.is_running() {
            return Err(LockError::Recovering);
        }
        let me = self.me;
        let lkb =
            self.locks.get_mut(&number).filter(|lkb| lkb.owner == me).ok_or(LockError::Unknown(number))?;
        match (&lkb.process_copy, lkb.awaiting_reply) {
            (None, _) => {
                self.apply_locally(number, |resource, id, callbacks| resource.cancel(id, callbacks), out)
            }
            (Some(_), Some(MessageKind::Convert)) => self.send_operation(number, MessageKind::Cancel, out),
            (Some(lock), None) if lock.requested.is_some() && lkb.remote_id != 0 => {
                self.send_operation(number, MessageKind::Cancel, out);
            }
            (Some(lock), _) => lkb.cancel_pending = lock.granted.is_none(),
        }
        Ok(())
    }

    /// Drops resources without locks. For those that this node masters, it notifies their directory nodes.
    pub fn drop_unused_resources(&mut self, out: &mut Vec<Effect>) {
        if !self.is_running() {
            return;
        }
        let (me, members) = (self.me, &self.members);
        let used: std::collections::BTreeSet<_> = self.locks.values().map(|lkb| &lkb.name).collect();
        self.rsbs.retain(|name, rsb| {
            let hash = name_hash(name);
            let directory = directory_node(hash, members);
            match rsb.master {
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
            return recovering.deferred.push((from, message));
        }
        match message.kind {
            MessageKind::Lookup => self.receive_lookup(from, &message, out),
            MessageKind::Request => self.receive_request(from, &message, out),
            MessageKind::Convert | MessageKind::Unlock | MessageKind::Cancel => {
                self.receive_lock_operation(from, &message, out);
            }
            MessageKind::LookupReply => {
                self.receive_lookup_reply(message.lock.id.get(), message.lock.node.get() as NodeId, out);
            }
            MessageKind::Remove => {
                if self.rsbs.get(&message.extra).is_some_and(|rsb| rsb.is_at(from)) {
                    self.rsbs.remove(&message.extra);
                }
            }
            // Orphans are purged on their own node, so there is nothing to do for a remote purge.
            MessageKind::Purge => {}
            _ => self.receive_reply(from, &message, out),
        }
    }

    /// Processes a POSIX lock message. Messages from non-members are ignored.
    pub fn receive_plock(&mut self, from: NodeId, message: PlockMessage, out: &mut Vec<Effect>) {
        if self.members.contains(&from) {
            self.plocks.receive(from, message, out);
            self.advance(out);
        }
    }

    /// Starts a POSIX lock operation for `client`. The completion carries the client's request id `number`.
    pub fn request_plock(
        &mut self,
        client: ClientId,
        number: u64,
        op: PlockOp,
        range: &FileRange,
        out: &mut Vec<Effect>,
    ) {
        self.plocks.request(client, number, op, range, out);
    }

    /// Cancels a client's waiting POSIX lock request.
    pub fn cancel_plock(&mut self, client: ClientId, number: u64, out: &mut Vec<Effect>) {
        self.plocks.cancel(client, number, out);
    }

    /// Releases all POSIX locks and requests of a client that has disconnected.
    pub fn release_plocks(&mut self, client: ClientId, out: &mut Vec<Effect>) {
        self.plocks.release_client(client, out);
    }

    /// The POSIX locks that this node knows, for `dlm_tool plocks`.
    pub fn plock_status(&self) -> Vec<PlockStatus> {
        self.plocks.status()
    }

    /// Routes a new local request to its master, looking the master up first if it is unknown.
    pub(super) fn send_to_master(&mut self, number: u32, out: &mut Vec<Effect>) {
        let name = &self.locks[&number].name;
        let directory = directory_node(name_hash(name), &self.members);
        let start = match directory == self.me {
            true => Master::At(self.me),
            false => Master::LookupPending { first: number, others: Vec::new() },
        };
        let rsb = self.rsbs.entry(name.clone());
        let rsb = rsb.or_insert_with(|| Rsb { master: start, queues: LockQueues::default() });
        match &mut rsb.master {
            Master::At(master) if *master == self.me => self.request_locally(number, out),
            Master::At(master) => {
                let master = *master;
                self.send_operation_to(master, number, MessageKind::Request, out);
            }
            Master::LookupPending { first, .. } if *first == number => {
                self.send_operation_to(directory, number, MessageKind::Lookup, out);
            }
            Master::LookupPending { others, .. } => others.push(number),
        }
    }

    /// Handles the directory's reply to a lookup. The master may be this node.
    fn receive_lookup_reply(&mut self, number: u32, master: NodeId, out: &mut Vec<Effect>) {
        let Some(lkb) =
            self.locks.get_mut(&number).filter(|lkb| lkb.awaiting_reply == Some(MessageKind::Lookup))
        else {
            return;
        };
        lkb.awaiting_reply = None;
        if master == self.me {
            self.confirm_master(number, master, out);
        } else if self.members.contains(&master) {
            self.send_operation_to(master, number, MessageKind::Request, out);
        }
    }

    /// Records the confirmed master of a lock's resource, and sends the requests that waited for the lookup.
    fn confirm_master(&mut self, number: u32, master: NodeId, out: &mut Vec<Effect>) {
        let Some(rsb) = self.rsbs.get_mut(&self.locks[&number].name) else { return };
        let Master::LookupPending { first, others } = &mut rsb.master else { return };
        let (first, others) = (*first, std::mem::take(others));
        rsb.master = Master::At(master);
        let is_first_due = master == self.me;
        for waiting in is_first_due.then_some(first).into_iter().chain(others) {
            self.send_to_master(waiting, out);
        }
    }

    /// Handles a new local request on a resource that this node masters.
    fn request_locally(&mut self, number: u32, out: &mut Vec<Effect>) {
        let lkb = self.locks.get_mut(&number).expect("the lock exists");
        // A reply from a node that is not the master may already have ended the request.
        let Some(mode) = lkb.process_copy.as_ref().and_then(|lock| lock.requested) else { return };
        let lock = lkb.process_copy.take().expect("the lock has a pending request");
        let resource = &mut self.rsbs.get_mut(&lkb.name).expect("this node masters the resource").queues;
        let mut pending_callbacks = Vec::new();
        let result = resource.request(lock.id, mode, lock.flags, lock.wants_bast, &mut pending_callbacks);
        let cancel_pending = std::mem::take(&mut lkb.cancel_pending) && result == LockResult::Queued;
        self.complete(number, result, out);
        self.send_callbacks(pending_callbacks, out);
        if cancel_pending {
            self.apply_locally(number, |resource, id, callbacks| resource.cancel(id, callbacks), out);
        }
    }

    /// Applies an operation to a local lock on a resource that this node masters, and delivers the callbacks.
    fn apply_locally(
        &mut self,
        number: u32,
        operation: impl FnOnce(&mut LockQueues, LockId, &mut Vec<Callback>) -> LockResult,
        out: &mut Vec<Effect>,
    ) {
        let (id, mut callbacks) = ((self.me, number), Vec::new());
        let result = operation(self.queues_mut(number), id, &mut callbacks);
        self.complete(number, result, out);
        self.send_callbacks(callbacks, out);
    }

    pub(super) fn queues_mut(&mut self, number: u32) -> &mut LockQueues {
        &mut self.rsbs.get_mut(&self.locks[&number].name).expect("this node masters the resource").queues
    }

    /// Answers a master lookup as the directory node. The requester becomes the master if there is none.
    fn receive_lookup(&mut self, from: NodeId, message: &Message, out: &mut Vec<Effect>) {
        let rsb = self.rsbs.entry(message.extra.clone()).or_insert_with(|| Rsb::at(from));
        match rsb.master {
            Master::At(master) if master == self.me => self.receive_request(from, message, out),
            Master::At(master) => {
                let node = (master as i32).into();
                let lock = LockState { node, id: message.lock.id, ..LockState::default() };
                let message = Message { kind: MessageKind::LookupReply, lock, extra: Vec::new() };
                out.push(Effect::Send { to: from, message });
            }
            // A directory node never looks up its own resources.
            Master::LookupPending { .. } => {}
        }
    }

    /// Handles another node's request for a new lock. Replies with `EBADR` if this node is not the master.
    fn receive_request(&mut self, from: NodeId, message: &Message, out: &mut Vec<Effect>) {
        let Message { lock, extra: name, .. } = message;
        let kind = MessageKind::RequestReply;
        let rsb = self.rsbs.get_mut(name).filter(|rsb| rsb.is_at(self.me));
        let (Some(rsb), Some(mode)) = (rsb, mode(lock.requested.get())) else {
            let (remote_id, result) = (lock.id, NOT_THE_MASTER.into());
            let lock = LockState { node: (from as i32).into(), remote_id, result, ..LockState::default() };
            let message = Message { kind, lock, extra: Vec::new() };
            return out.push(Effect::Send { to: from, message });
        };
        let (flags, mut callbacks) = (Flags(lock.flags.get()), Vec::new());
        let number = self.last_lock_id + 1;
        let id = (from, number);
        let outcome = rsb.queues.request(id, mode, flags, lock.asts.get() & 2 != 0, &mut callbacks);
        let (remote_id, pid) = (lock.id.get(), lock.pid.get());
        let (has_lvb, external_flags) = (flags.has(Flags::VALBLK), lock.internal_flags.get() & 0xffff);
        let lkb = Lkb { remote_id, pid, has_lvb, external_flags, ..Lkb::new(name, from) };
        let refused = Lock::new(id, mode, flags, false);
        let state = rsb.queues.lock(id).unwrap_or(&refused);
        out.push(reply_message(from, kind, number, &lkb, state, outcome));
        if outcome != LockResult::Busy {
            self.last_lock_id = number;
            self.locks.insert(number, lkb);
        }
        self.send_callbacks(callbacks, out);
    }

    /// Handles another node's conversion, unlock or cancel as the master.
    fn receive_lock_operation(&mut self, from: NodeId, message: &Message, out: &mut Vec<Effect>) {
        let Message { kind, lock, extra } = message;
        let number = lock.remote_id.get();
        let id = (from, number);
        let Some(lkb) = self.locks.get_mut(&number).filter(|lkb| lkb.owner == from) else { return };
        lkb.has_lvb |= *kind == MessageKind::Convert && lock.flags.get() & Flags::VALBLK.0 != 0;
        lkb.external_flags = lock.internal_flags.get() & 0xffff;
        let lkb = lkb.clone();
        let Some(before) = self.queues_mut(number).lock(id).cloned() else { return };
        let (flags, mut callbacks) = (Flags(lock.flags.get()), Vec::new());
        let lvb = extra[..].try_into().unwrap_or(before.lvb);
        let resource = self.queues_mut(number);
        let (reply, result) = match kind {
            MessageKind::Convert => {
                let Some(mode) = mode(lock.requested.get()) else { return };
                let result = resource.convert(id, mode, flags, lvb, &mut callbacks);
                let is_weaker = before.granted.is_some_and(|granted| mode.is_down_conversion_from(granted));
                (Some(MessageKind::ConvertReply).filter(|_| !is_weaker), result)
            }
            MessageKind::Unlock => {
                (Some(MessageKind::UnlockReply), resource.unlock(id, flags, lvb, &mut callbacks))
            }
            _ => (Some(MessageKind::CancelReply), resource.cancel(id, &mut callbacks)),
        };
        if let Some(kind) = reply {
            let mut state = resource.lock(id).cloned().unwrap_or_else(|| before.into_unlocked(flags));
            if matches!(result, LockResult::Busy | LockResult::Deadlock) {
                // The reply to a refused conversion still carries the requested mode.
                state.requested = mode(lock.requested.get());
            }
            out.push(reply_message(from, kind, number, &lkb, &state, result));
        }
        if self.queues_mut(number).lock(id).is_none() {
            self.locks.remove(&number);
        }
        self.send_callbacks(callbacks, out);
    }

    /// Handles the master's reply, grant or blocking AST for a local lock.
    fn receive_reply(&mut self, from: NodeId, message: &Message, out: &mut Vec<Effect>) {
        let Message { kind, lock, extra } = message;
        let kind = *kind;
        let number = lock.remote_id.get();
        let Some(lkb) = self.locks.get_mut(&number).filter(|lkb| lkb.owner == self.me) else { return };
        let Some(process_copy) = &mut lkb.process_copy else { return };
        let is_awaited = match kind {
            MessageKind::RequestReply => {
                matches!(lkb.awaiting_reply, Some(MessageKind::Lookup | MessageKind::Request))
            }
            // A cancel may have been sent since the conversion.
            MessageKind::ConvertReply => {
                matches!(lkb.awaiting_reply, Some(MessageKind::Convert | MessageKind::Cancel))
            }
            MessageKind::UnlockReply => lkb.awaiting_reply == Some(MessageKind::Unlock),
            MessageKind::CancelReply => lkb.awaiting_reply == Some(MessageKind::Cancel),
            _ => lkb.remote_id != 0 && lkb.master == from,
        };
        if !is_awaited {
            return;
        }
        lkb.needs_resend = false;
        if kind == MessageKind::Bast {
            return out.extend(mode(lock.bast_mode.get()).map(|mode| Effect::Blocking(number, mode)));
        }
        let is_unsolicited = kind == MessageKind::Grant
            || (kind, lkb.awaiting_reply) == (MessageKind::ConvertReply, Some(MessageKind::Cancel));
        if !is_unsolicited {
            lkb.awaiting_reply = None;
        }
        if kind == MessageKind::RequestReply && lock.result == NOT_THE_MASTER {
            return self.retry_lookup(number, from, out);
        }
        let Some((outcome, _)) = RESULTS.into_iter().find(|(_, result)| lock.result == *result) else {
            return;
        };
        match outcome {
            LockResult::Granted | LockResult::Queued if kind != MessageKind::CancelReply => {
                (lkb.remote_id, process_copy.granted) = (lock.id.get(), mode(lock.granted.get()));
                process_copy.requested = mode(lock.requested.get());
                process_copy.lvb = extra[..].try_into().unwrap_or(process_copy.lvb);
                process_copy.lvb_sequence = lock.lvb_sequence.get();
                let has_flag = |flag| lock.status_flags.get() & flag != 0;
                process_copy.is_demoted = has_flag(DEMOTED);
                process_copy.is_lvb_invalid = has_flag(VALNOTVALID);
                process_copy.is_alt_mode = has_flag(ALTMODE);
            }
            LockResult::Busy | LockResult::Deadlock | LockResult::Cancelled => process_copy.requested = None,
            _ => {}
        }
        let cancel_pending = std::mem::take(&mut lkb.cancel_pending) && outcome == LockResult::Queued;
        if kind == MessageKind::RequestReply {
            self.confirm_master(number, from, out);
        }
        if cancel_pending {
            self.send_operation(number, MessageKind::Cancel, out);
        }
        if kind != MessageKind::CancelReply || outcome == LockResult::Cancelled {
            self.complete(number, outcome, out);
        } else {
            out.push(Effect::Completion(number, LockResult::NoOp));
        }
    }

    /// Finds the master again after the presumed master replied that it has dropped the resource.
    fn retry_lookup(&mut self, number: u32, from: NodeId, out: &mut Vec<Effect>) {
        let name = self.locks[&number].name.clone();
        if directory_node(name_hash(&name), &self.members) == self.me {
            // That node's `Remove` arrived before this reply. If the directory lists it again, it has looked
            // the name up since and is about to become the master.
            return self.send_to_master(number, out);
        }
        let mut retries = vec![number];
        match self.rsbs.get_mut(&name).map(|rsb| &mut rsb.master) {
            Some(Master::LookupPending { first, others }) if *first == number => retries.append(others),
            Some(Master::At(master)) if *master == from => {}
            // Another lock has already discovered the stale master.
            _ => return self.send_to_master(number, out),
        }
        self.rsbs.remove(&name);
        retries.into_iter().for_each(|number| self.send_to_master(number, out));
    }

    /// Emits the completion AST for a local lock unless it is still queued, and frees a lock that has no mode
    /// left.
    pub(super) fn complete(&mut self, number: u32, result: LockResult, out: &mut Vec<Effect>) {
        if !matches!(result, LockResult::Queued | LockResult::NoOp) && self.locks[&number].owner == self.me {
            out.push(Effect::Completion(number, result));
        }
        let lkb = &self.locks[&number];
        let is_gone = match self.state(number, lkb) {
            Some(lock) => lock.granted.is_none() && lock.requested.is_none(),
            None => true,
        };
        if is_gone || result == LockResult::Unlocked {
            self.locks.remove(&number);
        }
    }

    /// Delivers grants and blocking ASTs: as effects for local locks, and as messages for remote ones.
    pub(super) fn send_callbacks(&self, callbacks: Vec<Callback>, out: &mut Vec<Effect>) {
        for callback in callbacks {
            let (Callback::Granted(id) | Callback::Blocking(id, _)) = callback;
            let lkb = &self.locks[&id.1];
            let lock = self.state(id.1, lkb).expect("a callback refers to an existing lock");
            out.push(match callback {
                Callback::Granted(_) if id.0 == self.me => Effect::Completion(id.1, LockResult::Granted),
                Callback::Blocking(_, mode) if id.0 == self.me => Effect::Blocking(id.1, mode),
                Callback::Granted(_) => {
                    reply_message(id.0, MessageKind::Grant, id.1, lkb, lock, LockResult::Granted)
                }
                Callback::Blocking(_, mode) => {
                    let lock = LockState { bast_mode: (mode as i32).into(), ..message(id.1, lkb, lock) };
                    let message = Message { kind: MessageKind::Bast, lock, extra: Vec::new() };
                    Effect::Send { to: id.0, message }
                }
            });
        }
    }

    /// Sends a conversion, unlock or cancel to the lock's master.
    fn send_operation(&mut self, number: u32, kind: MessageKind, out: &mut Vec<Effect>) {
        self.send_operation_to(self.locks[&number].master, number, kind, out);
    }

    fn send_operation_to(&mut self, to: NodeId, number: u32, kind: MessageKind, out: &mut Vec<Effect>) {
        let lkb = self.locks.get_mut(&number).expect("the lock exists");
        (lkb.awaiting_reply, lkb.master) = (Some(kind), to);
        let lock = lkb.process_copy.as_ref().expect("the lock has a remote master");
        let is_new = matches!(kind, MessageKind::Lookup | MessageKind::Request);
        let has_lvb = lkb.has_lvb && kind != MessageKind::Cancel;
        let extra = match (is_new, has_lvb) {
            (true, _) => lkb.name.clone(),
            (false, true) => lock.lvb.to_vec(),
            (false, false) => Vec::new(),
        };
        let node = if kind == MessageKind::Lookup { -1 } else { to as i32 };
        let queue = if is_new { 0 } else { 2 };
        let lock = LockState { node: node.into(), queue: queue.into(), ..message(number, lkb, lock) };
        out.push(Effect::Send { to, message: Message { kind, lock, extra } });
    }

    /// Looks up a local lock that is granted and has no operation in progress.
    fn idle_lock(&mut self, number: u32) -> Result<&mut Lkb, LockError> {
        if !self.is_running() {
            return Err(LockError::Recovering);
        }
        let lock = self.lock(number).ok_or(LockError::Unknown(number))?;
        let is_idle = lock.requested.is_none();
        let lkb = self.locks.get_mut(&number).expect("the lock exists");
        if is_idle && lkb.awaiting_reply.is_none() { Ok(lkb) } else { Err(LockError::Busy(number)) }
    }

    fn state<'a>(&'a self, number: u32, lkb: &'a Lkb) -> Option<&'a Lock> {
        lkb.process_copy.as_ref().or_else(|| self.rsbs.get(&lkb.name)?.queues.lock((lkb.owner, number)))
    }

    pub(super) fn allocate_lock_id(&mut self) -> u32 {
        self.last_lock_id += 1;
        self.last_lock_id
    }
}

impl Lkb {
    pub(super) fn new(name: &[u8], owner: NodeId) -> Self {
        Self {
            name: name.to_vec(),
            owner,
            pid: 0,
            remote_id: 0,
            process_copy: None,
            master: 0,
            awaiting_reply: None,
            has_lvb: false,
            external_flags: 0,
            cancel_pending: false,
            needs_resend: false,
        }
    }
}

/// Rebuilds another node's lock from the record that it sent to this node as the new master.
pub(super) fn lock_from_record(id: LockId, record: &RcomLock, lvb: &[u8]) -> Lock {
    let flags = Flags(record.flags.get());
    let wanted = mode(record.requested.into());
    Lock {
        granted: mode(record.granted.into()),
        requested: wanted,
        lvb: lvb.try_into().unwrap_or_default(),
        lvb_sequence: record.lvb_sequence.get(),
        // An owner that knows its value block to be invalid does not send it.
        is_lvb_invalid: lvb.is_empty(),
        ..Lock::new(id, Mode::Nl, flags, record.asts & 2 != 0)
    }
}

/// Builds the master's reply or grant message to a lock's owner.
fn reply_message(
    to: NodeId,
    kind: MessageKind,
    number: u32,
    lkb: &Lkb,
    lock: &Lock,
    outcome: LockResult,
) -> Effect {
    let result = RESULTS.into_iter().find(|(known, _)| *known == outcome).map_or(0, |(_, result)| result);
    let has_lvb = lkb.has_lvb && !matches!(kind, MessageKind::UnlockReply | MessageKind::CancelReply);
    let extra = if has_lvb { lock.lvb.to_vec() } else { Vec::new() };
    let lock = LockState { result: result.into(), ..message(number, lkb, lock) };
    Effect::Send { to, message: Message { kind, lock, extra } }
}

/// Converts a lock to its wire form, for either direction between owner and master.
pub(super) fn message(number: u32, lkb: &Lkb, lock: &Lock) -> LockState {
    let is_copy = lkb.process_copy.is_none();
    let number_of = |mode: Option<Mode>| mode.map_or(-1, |mode| mode as i32).into();
    let flags = [(lock.is_demoted, DEMOTED), (lock.is_lvb_invalid, VALNOTVALID), (lock.is_alt_mode, ALTMODE)];
    let queue = match (lock.granted, lock.requested) {
        (None, None) => 0,
        (None, Some(_)) => 1,
        (Some(_), None) => 2,
        (Some(_), Some(_)) => 3,
    };
    LockState {
        node: (lkb.owner as i32).into(),
        pid: lkb.pid.into(),
        id: number.into(),
        remote_id: lkb.remote_id.into(),
        flags: lock.flags.0.into(),
        status_flags: flags.into_iter().filter(|(holds, _)| *holds).map(|(_, flag)| flag).sum::<u32>().into(),
        internal_flags: (lkb.external_flags | if is_copy { MASTER_COPY } else { 0 }).into(),
        lvb_sequence: lock.lvb_sequence.into(),
        hash: name_hash(&lkb.name).into(),
        queue: queue.into(),
        granted: number_of(lock.granted),
        requested: number_of(lock.requested),
        asts: if lock.wants_bast { 3 } else { 1 }.into(),
        ..LockState::default()
    }
}

/// Converts a mode from its wire form, in which −1 means none.
fn mode(number: i32) -> Option<Mode> {
    Mode::ALL.get(usize::try_from(number).ok()?).copied()
}
