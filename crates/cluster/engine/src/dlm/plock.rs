//! POSIX byte-range locks (plocks): those of local clients, and those on files that this node masters.
//!
//! A file's master is derived from the file number and the member list. During lockspace recovery, each
//! member reclaims its locks at the new masters and then repeats its unanswered requests. No master grants
//! anything until all members have reclaimed, so the locks of departed nodes simply disappear.

use std::collections::{BTreeMap, BTreeSet};

use cluster_api::dlm::admin::PlockStatus;
use cluster_api::dlm::{FileRange, PlockOp, PlockResult};
use cluster_format::NodeId;
use cluster_format::dlm::{Plock, PlockKind, PlockMessage, directory_node, name_hash};
use serde::{Deserialize, Serialize};

use super::file_locks::{FileLocks, busy, plock_of, plock_status};
use super::lockspace::Effect;
use super::manager::ClientId;

/// One node's POSIX lock state in a lockspace, both as a requester and as the master of some files.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub(super) struct Plocks {
    me: NodeId,
    members: Vec<NodeId>,
    /// Since the last membership change, all members have reported their POSIX locks to the new masters.
    is_recovered: bool,
    /// The locks that local clients hold, by client and file.
    #[serde(with = "super::pairs")]
    local: BTreeMap<(ClientId, u64), FileLocks>,
    /// This node's POSIX lock requests that the master has not answered yet, by request id.
    pending: BTreeMap<u64, PendingRequest>,
    last_request_id: u64,
    /// The ids of the `Reclaim` messages, sent during recovery, that the files' new masters have not
    /// confirmed yet.
    unconfirmed: BTreeSet<u64>,
    /// The files that this node masters.
    files: BTreeMap<u64, MasteredFile>,
    /// POSIX lock requests that arrived during lockspace recovery, with their senders.
    deferred: Vec<(NodeId, PlockMessage)>,
}

#[derive(Clone, Debug, Deserialize, Serialize)]
struct PendingRequest {
    client: ClientId,
    /// The client's id for the request, or `None` if the client has disconnected.
    number: Option<u64>,
    is_cancelled: bool,
    message: PlockMessage,
}

#[derive(Clone, Debug, Default, Deserialize, Serialize)]
struct MasteredFile {
    locks: FileLocks,
    waiting: Vec<(NodeId, PlockMessage)>,
}

impl Plocks {
    pub(super) fn new(me: NodeId, members: &[NodeId]) -> Self {
        Self {
            me,
            members: members.to_vec(),
            is_recovered: true,
            local: BTreeMap::new(),
            pending: BTreeMap::new(),
            last_request_id: 0,
            unconfirmed: BTreeSet::new(),
            files: BTreeMap::new(),
            deferred: Vec::new(),
        }
    }

    /// Stops granting POSIX locks until lockspace recovery has completed.
    pub(super) fn stop(&mut self) {
        self.is_recovered = false;
        self.unconfirmed.clear();
    }

    /// Switches POSIX locking to the new member list, and forgets the locks that this node tracked as a
    /// master. All members must have stopped locking.
    pub(super) fn start(&mut self, members: &[NodeId]) {
        self.members = members.to_vec();
        self.files = BTreeMap::new();
        assert!(!self.is_recovered, "plocks are stopped before they are started");
    }

    /// Reports every local POSIX lock to its file's new master. All messages from before the membership
    /// change must have arrived.
    pub(super) fn reclaim_locks(&mut self, out: &mut Vec<Effect>) {
        self.deferred.clear();
        let locks: Vec<Plock> = self.local.values().flat_map(FileLocks::iter).copied().collect();
        for lock in locks {
            self.last_request_id += 1;
            self.unconfirmed.insert(self.last_request_id);
            let message = PlockMessage { kind: PlockKind::Reclaim, id: self.last_request_id, lock };
            self.send(self.master(&lock), message, out);
        }
    }

    /// Whether the new masters have confirmed all POSIX locks that this node reported to them during
    /// recovery.
    pub(super) fn is_reclaimed(&self) -> bool {
        self.unconfirmed.is_empty()
    }

    /// Resumes POSIX locking once all members have reported their locks to the new masters: repeats
    /// unanswered requests and handles deferred ones.
    pub(super) fn resume(&mut self, out: &mut Vec<Effect>) {
        self.is_recovered = true;
        for message in self.pending.values().map(|request| request.message).collect::<Vec<_>>() {
            self.send(self.master(&message.lock), message, out);
        }
        for (from, message) in std::mem::take(&mut self.deferred) {
            self.receive(from, message, out);
        }
    }

    /// Starts a client's request. The completion carries the client's request id `number`.
    pub(super) fn request(
        &mut self,
        client: ClientId,
        number: u64,
        op: PlockOp,
        range: &FileRange,
        out: &mut Vec<Effect>,
    ) {
        let kind = match op {
            PlockOp::Try => PlockKind::Try,
            PlockOp::Wait => PlockKind::Wait,
            PlockOp::Unlock => PlockKind::Unlock,
            PlockOp::Test => PlockKind::Test,
        };
        self.submit(client, Some(number), kind, plock_of(range, self.me), out);
    }

    fn submit(
        &mut self,
        client: ClientId,
        number: Option<u64>,
        kind: PlockKind,
        lock: Plock,
        out: &mut Vec<Effect>,
    ) {
        self.last_request_id += 1;
        let message = PlockMessage { kind, id: self.last_request_id, lock };
        self.pending
            .insert(self.last_request_id, PendingRequest { client, number, is_cancelled: false, message });
        if self.is_recovered {
            self.send(self.master(&lock), message, out);
        }
    }

    /// Cancels a client's waiting request. If the grant wins the race, the request succeeds.
    pub(super) fn cancel(&mut self, client: ClientId, number: u64, out: &mut Vec<Effect>) {
        let is_meant = |request: &&mut PendingRequest| {
            (request.client, request.number, request.message.kind) == (client, Some(number), PlockKind::Wait)
        };
        let Some(request) = self.pending.values_mut().find(is_meant) else { return };
        // If recovery repeats the request, it must not wait again.
        request.message.kind = PlockKind::Try;
        request.is_cancelled = true;
        let message = PlockMessage { kind: PlockKind::Cancel, ..request.message };
        if self.is_recovered {
            self.send(self.master(&message.lock), message, out);
        }
    }

    /// Cancels the requests and releases the locks of a disconnected client.
    pub(super) fn release_client(&mut self, client: ClientId, out: &mut Vec<Effect>) {
        let open = self.pending.values().filter(|request| request.client == client);
        let open: Vec<u64> = open.filter_map(|request| request.number).collect();
        for number in open {
            self.cancel(client, number, out);
        }
        for request in self.pending.values_mut().filter(|request| request.client == client) {
            request.number = None;
        }
        let own = self.local.range((client, 0)..=(client, u64::MAX));
        for lock in own.flat_map(|(_, locks)| locks.iter()).copied().collect::<Vec<_>>() {
            self.submit(client, None, PlockKind::Unlock, lock, out);
        }
    }

    /// Handles a POSIX lock message from a member, which may be this node.
    pub(super) fn receive(&mut self, from: NodeId, message: PlockMessage, out: &mut Vec<Effect>) {
        match message.kind {
            // A reclaim in any other state is left over from an earlier membership.
            PlockKind::Reclaim if !self.is_recovered && self.master(&message.lock) == self.me => {
                self.files.entry(message.lock.inode.get()).or_default().locks.set(&message.lock, true);
                self.send(from, PlockMessage { kind: PlockKind::Done, ..message }, out);
            }
            PlockKind::Reclaim => {}
            PlockKind::Done if self.unconfirmed.remove(&message.id) => {}
            PlockKind::Done | PlockKind::Busy | PlockKind::Cancelled => self.handle_reply(message, out),
            _ if self.is_recovered => self.handle_as_master(from, message, out),
            _ => self.deferred.push((from, message)),
        }
    }

    /// All locks and waiters on the files that this node masters, and the local locks on other files.
    pub(super) fn status(&self) -> Vec<PlockStatus> {
        let of_file = |file: &MasteredFile| {
            let locks = file.locks.iter().map(|lock| plock_status(lock, false));
            locks
                .chain(file.waiting.iter().map(|(_, message)| plock_status(&message.lock, true)))
                .collect::<Vec<_>>()
        };
        let own = self.local.values().flat_map(FileLocks::iter);
        let elsewhere = own.filter(|lock| self.master(lock) != self.me).map(|lock| plock_status(lock, false));
        self.files.values().flat_map(of_file).chain(elsewhere).collect()
    }

    fn master(&self, lock: &Plock) -> NodeId {
        directory_node(name_hash(&lock.inode.get().to_le_bytes()), &self.members)
    }

    fn send(&mut self, to: NodeId, message: PlockMessage, out: &mut Vec<Effect>) {
        if to == self.me {
            self.receive(to, message, out);
        } else {
            out.push(Effect::SendPlock { to, message });
        }
    }

    /// Handles a request as the file's master, then grants any waiters that it unblocks.
    fn handle_as_master(&mut self, from: NodeId, message: PlockMessage, out: &mut Vec<Effect>) {
        let PlockMessage { kind, lock, .. } = message;
        let reply = |kind, lock| PlockMessage { kind, lock, ..message };
        let file = self.files.entry(lock.inode.get()).or_default();
        let reply = match (kind, file.locks.conflict_with(&lock)) {
            (PlockKind::Unlock, _) => {
                file.locks.set(&lock, false);
                Some(reply(PlockKind::Done, lock))
            }
            (PlockKind::Cancel, _) => {
                let before = file.waiting.len();
                file.waiting.retain(|(node, other)| (*node, other.id) != (from, message.id));
                // If it is no longer waiting, the request has already been answered.
                (file.waiting.len() < before).then(|| reply(PlockKind::Cancelled, lock))
            }
            (PlockKind::Wait, Some(_)) => {
                file.waiting.push((from, message));
                None
            }
            (_, Some(other)) => Some(reply(PlockKind::Busy, *other)),
            (PlockKind::Test, None) => Some(reply(PlockKind::Done, lock)),
            (_, None) => {
                file.locks.set(&lock, true);
                Some(reply(PlockKind::Done, lock))
            }
        };
        let mut replies: Vec<_> = reply.map(|reply| (from, reply)).into_iter().collect();
        // Grant waiters in order of arrival.
        while let Some(at) =
            file.waiting.iter().position(|(_, waiter)| file.locks.conflict_with(&waiter.lock).is_none())
        {
            let (node, waiter) = file.waiting.remove(at);
            file.locks.set(&waiter.lock, true);
            replies.push((node, PlockMessage { kind: PlockKind::Done, ..waiter }));
        }
        if file.locks.is_empty() && file.waiting.is_empty() {
            self.files.remove(&lock.inode.get());
        }
        for (node, reply) in replies {
            self.send(node, reply, out);
        }
    }

    fn handle_reply(&mut self, message: PlockMessage, out: &mut Vec<Effect>) {
        let Some(request) = self.pending.remove(&message.id) else { return };
        let PendingRequest { client, number, is_cancelled, message: PlockMessage { kind, lock, .. } } =
            request;
        let is_done = message.kind == PlockKind::Done;
        if is_done && kind != PlockKind::Test {
            let key = (client, lock.inode.get());
            let locks = self.local.entry(key).or_default();
            locks.set(&lock, kind != PlockKind::Unlock);
            if locks.is_empty() {
                self.local.remove(&key);
            }
        }
        let result = match message.kind {
            PlockKind::Done => PlockResult::Done,
            PlockKind::Busy if !is_cancelled => busy(&message.lock, self.me),
            _ => PlockResult::Cancelled,
        };
        match number {
            Some(number) => out.push(Effect::PlockCompletion { client, number, result }),
            // The client has disconnected, so release the lock at once.
            None if is_done && matches!(kind, PlockKind::Try | PlockKind::Wait) => {
                self.submit(client, None, PlockKind::Unlock, lock, out);
            }
            None => {}
        }
    }
}
