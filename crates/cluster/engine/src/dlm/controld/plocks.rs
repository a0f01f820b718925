//! This node's part in a lockspace's POSIX locks: getting the table when it joins, and its clients' requests.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use cluster_api::dlm::admin::PlockStatus;
use cluster_api::dlm::{FileRange, PlockOp, PlockResult};
use cluster_format::NodeId;
use cluster_format::controld::{PlockOperation, PlockRequest, PlocksData};
use cluster_format::dlm::Plock;

use super::plock_table::{Outcome, PlockTable, Ticket};
use crate::dlm::ClientId;
use crate::dlm::file_locks::{busy, plock_of};
use crate::dlm::manager::PlockCall;

/// The highest offset that a lock can cover (`OFFSET_MAX`).
const OFFSET_MAX: u64 = i64::MAX as u64;

/// The most operations that are saved during a transfer. After more, the node joins again.
const SAVED_MAX: usize = 1 << 20;

/// How far this node is in getting the table from an older member.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Transfer {
    /// The lockspace has not started. The table that will be sent includes the operations until then.
    NotBegun,
    /// The member `source` sends the table, and later operations are saved.
    Receiving {
        source: NodeId,
        messages: u32,
    },
    Complete,
    /// The table will not arrive whole, so the node has to leave and join again.
    Failed,
}

#[derive(Debug)]
enum Saved {
    Request(PlockRequest),
    Purge(NodeId),
}

#[derive(Debug)]
struct Pending {
    client: ClientId,
    /// The client's id for the request, or `None` if it expects no completion.
    number: Option<u64>,
    request: PlockRequest,
    is_cancelled: bool,
}

/// Invariant: this node sends requests only when the transfer is complete, and Corosync delivers them in
/// the order of `in_flight`.
#[derive(Debug)]
pub(super) struct Plocks {
    me: NodeId,
    table: PlockTable,
    transfer: Transfer,
    saved: Vec<Saved>,
    /// The members that keep locks to themselves. While there is one, the table cannot be trusted.
    owning_nodes: BTreeSet<NodeId>,
    pending: BTreeMap<Ticket, Pending>,
    last_ticket: Ticket,
    in_flight: VecDeque<Ticket>,
    /// The files and lock owners with which each client holds locks.
    holders: BTreeSet<(ClientId, u64, u64)>,
    outbox: Vec<PlockRequest>,
    completions: Vec<(ClientId, u64, PlockResult)>,
}

impl Plocks {
    pub(super) fn new(me: NodeId) -> Self {
        Self {
            me,
            table: PlockTable::default(),
            transfer: Transfer::NotBegun,
            saved: Vec::new(),
            owning_nodes: BTreeSet::new(),
            pending: BTreeMap::new(),
            last_ticket: 0,
            in_flight: VecDeque::new(),
            holders: BTreeSet::new(),
            outbox: Vec::new(),
            completions: Vec::new(),
        }
    }

    pub(super) fn transfer(&self) -> Transfer {
        self.transfer
    }

    /// Call it when the lockspace starts. `dlm_controld` sends the table only if a node `has_joined`, so not
    /// again after the death of the first source.
    pub(super) fn begin_transfer(&mut self, source: Option<NodeId>, has_joined: bool) {
        if matches!(self.transfer, Transfer::NotBegun | Transfer::Receiving { .. }) {
            self.table = PlockTable::default();
            self.saved = Vec::new();
            self.transfer = match source {
                None => Transfer::Complete,
                Some(source) if has_joined => Transfer::Receiving { source, messages: 0 },
                Some(_) => Transfer::Failed,
            };
        }
    }

    pub(super) fn receive_data(&mut self, from: NodeId, data: PlocksData) {
        if let Transfer::Receiving { source, messages } = &mut self.transfer
            && *source == from
        {
            *messages = messages.wrapping_add(1);
            self.table.import(data);
        }
    }

    pub(super) fn finish_transfer(&mut self, from: NodeId, sent: u32) {
        let Transfer::Receiving { source, messages } = self.transfer else { return };
        if source != from {
            return;
        }
        self.transfer = if messages == sent { Transfer::Complete } else { Transfer::Failed };
        for saved in std::mem::take(&mut self.saved) {
            self.apply(saved);
        }
    }

    pub(super) fn export(&self, sequence: u32) -> Vec<PlocksData> {
        self.table.export(sequence)
    }

    /// Returns whether the node was not known to own locks.
    pub(super) fn add_owning_node(&mut self, node: NodeId) -> bool {
        self.owning_nodes.insert(node)
    }

    pub(super) fn receive(&mut self, request: PlockRequest) {
        self.apply(Saved::Request(request));
    }

    pub(super) fn purge(&mut self, node: NodeId) {
        self.owning_nodes.remove(&node);
        self.apply(Saved::Purge(node));
    }

    fn apply(&mut self, event: Saved) {
        let outcomes = match (self.transfer, event) {
            (Transfer::NotBegun | Transfer::Failed, _) => return,
            (Transfer::Receiving { .. }, _) if self.saved.len() == SAVED_MAX => {
                return self.transfer = Transfer::Failed;
            }
            (Transfer::Receiving { .. }, event) => return self.saved.push(event),
            (Transfer::Complete, Saved::Purge(node)) => self.table.purge(node),
            (Transfer::Complete, Saved::Request(request)) => {
                let is_own = request.lock.node == self.me;
                let ticket = if is_own { self.in_flight.pop_front() } else { None };
                self.table.apply(request, ticket)
            }
        };
        outcomes.into_iter().for_each(|(ticket, outcome)| self.finish(ticket, outcome));
    }

    fn finish(&mut self, ticket: Ticket, outcome: Outcome) {
        let Some(pending) = self.pending.remove(&ticket) else { return };
        let Pending { client, number, request: PlockRequest { lock, .. }, is_cancelled } = pending;
        let holder = (client, lock.inode.get(), lock.owner.get());
        if self.table.has_locks_of(&lock) {
            self.holders.insert(holder);
        } else {
            self.holders.remove(&holder);
        }
        let Some(number) = number else { return };
        let result = match outcome {
            Outcome::Done => PlockResult::Done,
            Outcome::Conflict(other) => busy(&other, self.me),
            Outcome::Removed if is_cancelled => PlockResult::Cancelled,
            // Another thread of the owner has cancelled its own request.
            Outcome::Removed => return self.send(pending),
        };
        self.completions.push((client, number, result));
    }

    pub(super) fn submit(&mut self, client: ClientId, call: PlockCall) {
        match call {
            PlockCall::Request { number, op, range } => self.request(client, number, op, range),
            PlockCall::Cancel(number) => self.cancel(client, number),
            PlockCall::Release => self.release(client),
        }
    }

    fn request(&mut self, client: ClientId, number: u64, op: PlockOp, range: FileRange) {
        let range = FileRange { start: range.start.min(OFFSET_MAX), end: range.end.min(OFFSET_MAX), ..range };
        let operation = match op {
            PlockOp::Try => PlockOperation::Try,
            PlockOp::Wait => PlockOperation::Wait,
            PlockOp::Unlock => PlockOperation::Unlock,
            PlockOp::Test => PlockOperation::Test,
        };
        if !self.owning_nodes.is_empty() && op != PlockOp::Unlock {
            let result = PlockResult::Busy { start: 0, end: OFFSET_MAX, is_exclusive: true, pid: 0 };
            return self.completions.push((client, number, result));
        }
        let request = PlockRequest { operation, lock: plock_of(&range, self.me) };
        self.send(Pending { client, number: Some(number), request, is_cancelled: false });
    }

    /// `dlm_controld` 4.2 cannot cancel a request. But a `Close` of an offset that no process can lock removes
    /// the owner's waiting requests, and none of its locks.
    fn cancel(&mut self, client: ClientId, number: u64) {
        let is_meant = |pending: &&mut Pending| {
            (pending.client, pending.number, pending.request.operation)
                == (client, Some(number), PlockOperation::Wait)
        };
        let Some(pending) = self.pending.values_mut().find(is_meant) else { return };
        pending.is_cancelled = true;
        let lock = Plock { start: u64::MAX.into(), end: u64::MAX.into(), ..pending.request.lock };
        self.close(client, lock);
    }

    fn release(&mut self, client: ClientId) {
        let held = self.holders.range((client, 0, 0)..=(client, u64::MAX, u64::MAX));
        let mut owners: BTreeSet<(u64, u64)> = held.map(|(_, file, owner)| (*file, *owner)).collect();
        for pending in self.pending.values_mut().filter(|pending| pending.client == client) {
            pending.number = None;
            owners.insert((pending.request.lock.inode.get(), pending.request.lock.owner.get()));
        }
        for (file, owner) in owners {
            let range = FileRange { file, start: 0, end: OFFSET_MAX, owner, pid: 0, is_exclusive: false };
            self.close(client, plock_of(&range, self.me));
        }
    }

    fn close(&mut self, client: ClientId, lock: Plock) {
        let request = PlockRequest { operation: PlockOperation::Close, lock };
        self.send(Pending { client, number: None, request, is_cancelled: false });
    }

    fn send(&mut self, pending: Pending) {
        self.last_ticket += 1;
        self.outbox.push(pending.request);
        self.in_flight.push_back(self.last_ticket);
        self.pending.insert(self.last_ticket, pending);
    }

    /// The requests to multicast, in order.
    pub(super) fn take_outbox(&mut self) -> Vec<PlockRequest> {
        std::mem::take(&mut self.outbox)
    }

    /// The completed requests, each with its client and the client's id for it.
    pub(super) fn take_completions(&mut self) -> Vec<(ClientId, u64, PlockResult)> {
        std::mem::take(&mut self.completions)
    }

    pub(super) fn status(&self) -> Vec<PlockStatus> {
        self.table.status()
    }
}
