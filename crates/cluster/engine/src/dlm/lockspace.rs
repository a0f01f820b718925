//! One node's state of a lockspace: its own locks, the resources that it masters, and its share of the
//! resource directory.

mod directory;
mod master;
mod process_copy;
mod recovery;
mod slots;
mod status;
mod weights;
mod wire;

use std::collections::{BTreeMap, BTreeSet};

use cluster_api::dlm::{FileRange, Flags, LockResult, Lvb, Mode, PlockOp, PlockResult};
use cluster_format::NodeId;
use cluster_format::dlm::{Message, MessageKind, NAME_BYTES_MAX, PlockMessage, Rcom};
use serde::{Deserialize, Serialize};

use super::manager::ClientId;
use super::plock::Plocks;
use super::resource::{Lock, LockQueues};
use recovery::Recovering;
use slots::Slots;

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
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Lockspace {
    me: NodeId,
    members: Vec<NodeId>,
    locks: BTreeMap<u32, Lkb>,
    #[serde(with = "super::pairs")]
    rsbs: BTreeMap<Vec<u8>, Rsb>,
    last_lock_id: u32,
    plocks: Plocks,
    slots: Slots,
    #[serde(skip)]
    recovering: Option<Recovering>,
    /// This node's recovery progress (`DLM_RS_…`).
    recovery_status: u32,
    /// Counts recoveries, so that replies from an earlier one can be ignored.
    recovery_sequence: u64,
    /// The id of the latest recovery request that this node sent.
    last_rcom_id: u64,
    /// All members follow the kernel's rules for a resource that its master has dropped.
    has_kernel_peers: bool,
    /// The local requests that this node has sent as the resource's directory node. Some are answered.
    directory_requests: BTreeSet<u32>,
    /// The resources that the latest scan found unused, and that no request has been for since.
    idle: BTreeSet<Vec<u8>>,
    /// The lowest number of resources since the latest scan.
    retained_rsbs: usize,
    /// The members that are known to divide the directory as this node does.
    unweighted: Vec<NodeId>,
}

/// A lock known to this node (`struct dlm_lkb`): a local lock, or the master copy of another node's lock.
#[derive(Clone, Debug, Deserialize, Serialize)]
struct Lkb {
    name: Vec<u8>,
    owner: NodeId,
    pid: u32,
    /// The lock id on the other node, or 0 if there is none or it is not known yet.
    remote_id: u32,
    /// The state of a local lock whose master is remote or still unknown. The state of any other lock is in
    /// its resource's [`LockQueues`].
    process_copy: Option<Lock>,
    /// The node that this lock's latest message went to: the directory node at first, then the master.
    master: NodeId,
    /// The message that was sent for this lock and has no reply yet.
    awaiting_reply: Option<MessageKind>,
    /// Messages about this lock carry the lock value block.
    has_lvb: bool,
    /// Flags of a remote owner that must be echoed in every reply (the lower half of `m_flags`).
    external_flags: u32,
    /// The request is to be cancelled as soon as the master has queued it.
    cancel_pending: bool,
    /// The request must be sent again after recovery, unless a reply arrives first.
    needs_resend: bool,
}

/// A resource known to this node (`struct dlm_rsb`). It also serves as the directory entry.
#[derive(Clone, Debug, Deserialize, Serialize)]
struct Rsb {
    master: Master,
    /// The resource's lock queues, which are empty unless this node is the master.
    queues: LockQueues,
}

/// The master of a resource, as far as this node knows.
#[derive(Clone, Debug, Deserialize, Serialize)]
enum Master {
    At(NodeId),
    /// The master is being looked up on behalf of the lock with id `first`. The locks in `others` wait for
    /// the result.
    LookupPending {
        first: u32,
        others: Vec<u32>,
    },
}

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
            has_kernel_peers: false,
            directory_requests: BTreeSet::new(),
            idle: BTreeSet::new(),
            retained_rsbs: 0,
            unweighted: Vec::new(),
        }
    }

    /// Switches to the kernel's rules for dropped resources and for the recovery of value blocks.
    pub fn expect_kernel_peers(&mut self) {
        self.has_kernel_peers = true;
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

    /// A counter that increases each time a recovery assigns the members' slot numbers (`ls_generation`).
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
        lock.requested = Some(mode);
        lock.flags = flags;
        lock.lvb = lvb;
        let is_weaker = lock.granted.is_some_and(|granted| mode.is_down_conversion_from(granted));
        self.send_operation(number, MessageKind::Convert, out);
        if is_weaker {
            let lkb = self.locks.get_mut(&number).expect("the lock was just looked up");
            let lock = lkb.process_copy.as_mut().expect("the lock has a remote master");
            lock.granted = Some(mode);
            lock.requested = None;
            lkb.awaiting_reply = None;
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
            lock.flags = lock.flags.union(flags);
            lock.lvb = lvb;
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

    /// Processes a lock message from another member, or queues it during recovery. Invalid messages are
    /// ignored.
    pub fn receive(&mut self, from: NodeId, mut message: Message, out: &mut Vec<Effect>) {
        if !self.members.contains(&from) {
            return;
        }
        if let Some(recovering) = &mut self.recovering {
            return recovering.deferred.push((from, message));
        }
        if message.lock.result == wire::KNOWS_OTHER_MASTER {
            message.lock.result = wire::NOT_THE_MASTER.into();
        }
        match message.kind {
            MessageKind::Lookup => self.receive_lookup(from, &message, out),
            MessageKind::Request => {
                self.recreate_for_directory(from, &message.extra);
                self.receive_request(from, &message, out);
            }
            MessageKind::Convert | MessageKind::Unlock | MessageKind::Cancel => {
                self.receive_lock_operation(from, &message, out);
            }
            MessageKind::LookupReply => {
                self.receive_lookup_reply(message.lock.id.get(), message.lock.node.get() as NodeId, out);
            }
            MessageKind::Remove => self.receive_remove(from, &message.extra),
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

    /// Emits the completion AST for a local lock unless it is still queued, and frees a lock that has no mode
    /// left.
    fn complete(&mut self, number: u32, result: LockResult, out: &mut Vec<Effect>) {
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

    fn allocate_lock_id(&mut self) -> u32 {
        self.last_lock_id = self.next_lock_id();
        self.last_lock_id
    }

    /// IDs wrap around after weeks of heavy use. 0 means no lock.
    fn next_lock_id(&self) -> u32 {
        let mut id = self.last_lock_id.wrapping_add(1);
        while id == 0 || self.locks.contains_key(&id) {
            id = id.wrapping_add(1);
        }
        id
    }
}

impl Lkb {
    fn new(name: &[u8], owner: NodeId) -> Self {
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
