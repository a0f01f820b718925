//! The POSIX locks of a whole lockspace. Every member has a copy, and applies the same operations in the same
//! order.

use std::collections::BTreeMap;

use cluster_api::dlm::admin::PlockStatus;
use cluster_format::NodeId;
use cluster_format::controld::{PLOCKS_PER_MESSAGE, PlockOperation, PlockRequest, PlocksData};
use cluster_format::dlm::Plock;

use crate::dlm::file_locks::{FileLocks, is_same_owner, plock_status};

/// Identifies one of this node's requests.
pub(super) type Ticket = u64;

/// How one of this node's requests has ended.
#[derive(Clone, Copy, Debug)]
pub(super) enum Outcome {
    Done,
    Conflict(Plock),
    /// It was waiting, and a `Close` or a `Cancel` has removed it.
    Removed,
}

/// Invariant: the table grants exactly what `dlm_controld`'s grants, at the same point. Only the way in which
/// an owner's adjacent ranges are split may differ.
#[derive(Debug, Default)]
pub(super) struct PlockTable {
    files: BTreeMap<u64, File>,
}

#[derive(Debug, Default)]
struct File {
    locks: FileLocks,
    waiters: Vec<(Plock, Option<Ticket>)>,
}

impl File {
    /// Makes a single pass, as `dlm_controld` does, although a grant may unblock an earlier waiter.
    fn grant_waiters(&mut self, outcomes: &mut Vec<(Ticket, Outcome)>) {
        self.waiters.retain(|(lock, ticket)| {
            let is_blocked = self.locks.conflict_with(lock).is_some();
            if !is_blocked {
                self.locks.set(lock, true);
                outcomes.extend(ticket.map(|ticket| (ticket, Outcome::Done)));
            }
            is_blocked
        });
    }

    fn is_empty(&self) -> bool {
        self.locks.is_empty() && self.waiters.is_empty()
    }

    /// The granted locks and then the waiting ones, each with whether it waits.
    fn all(&self) -> impl Iterator<Item = (Plock, bool)> {
        self.locks.iter().map(|lock| (*lock, false)).chain(self.waiters.iter().map(|(lock, _)| (*lock, true)))
    }
}

impl PlockTable {
    /// Applies an operation, which has a ticket if it is this node's. Returns the outcomes that it decides.
    pub(super) fn apply(&mut self, request: PlockRequest, ticket: Option<Ticket>) -> Vec<(Ticket, Outcome)> {
        let PlockRequest { operation, lock }: PlockRequest = request;
        let file = self.files.entry(lock.inode.get()).or_default();
        let mut removed: Vec<(Plock, Option<Ticket>)> = Vec::new();
        let outcome = match (operation, file.locks.conflict_with(&lock).copied()) {
            (PlockOperation::Try | PlockOperation::Test, Some(other)) => Some(Outcome::Conflict(other)),
            (PlockOperation::Test, None) => Some(Outcome::Done),
            (PlockOperation::Wait, Some(_)) => {
                file.waiters.push((lock, ticket));
                None
            }
            (PlockOperation::Try | PlockOperation::Wait, None) => {
                file.locks.set(&lock, true);
                Some(Outcome::Done)
            }
            (PlockOperation::Unlock | PlockOperation::Close, _) => {
                file.locks.set(&lock, false);
                if operation == PlockOperation::Close {
                    removed.extend(file.waiters.extract_if(.., |(other, _)| is_same_owner(other, &lock)));
                }
                Some(Outcome::Done)
            }
            (PlockOperation::Cancel, _) => {
                removed.extend(file.waiters.extract_if(.., |(other, _)| *other == lock).next());
                Some(Outcome::Done)
            }
        };
        let mut outcomes: Vec<(Ticket, Outcome)> = ticket.zip(outcome).into_iter().collect();
        outcomes.extend(removed.into_iter().filter_map(|(_, ticket)| Some((ticket?, Outcome::Removed))));
        if !matches!(operation, PlockOperation::Test | PlockOperation::Cancel) {
            file.grant_waiters(&mut outcomes);
        }
        if file.is_empty() {
            self.files.remove(&lock.inode.get());
        }
        outcomes
    }

    /// Removes the locks and requests of a node that is no longer a member.
    pub(super) fn purge(&mut self, node: NodeId) -> Vec<(Ticket, Outcome)> {
        let mut outcomes: Vec<(Ticket, Outcome)> = Vec::new();
        self.files.retain(|_, file| {
            file.locks.remove_node(node);
            file.waiters.retain(|(lock, _)| lock.node != node);
            file.grant_waiters(&mut outcomes);
            !file.is_empty()
        });
        outcomes
    }

    /// Whether the owner of `lock` holds any lock on its file.
    pub(super) fn has_locks_of(&self, lock: &Plock) -> bool {
        let file = self.files.get(&lock.inode.get());
        file.is_some_and(|file| file.locks.iter().any(|other| is_same_owner(other, lock)))
    }

    pub(super) fn export(&self, sequence: u32) -> Vec<PlocksData> {
        let mut messages: Vec<PlocksData> = Vec::new();
        for (&inode, file) in &self.files {
            let all: Vec<(Plock, bool)> = file.all().collect();
            messages.extend(all.chunks(PLOCKS_PER_MESSAGE).enumerate().map(|(index, locks)| PlocksData {
                sequence,
                inode,
                owning_node: 0,
                is_continued: index > 0,
                locks: locks.to_vec(),
            }));
        }
        messages
    }

    pub(super) fn import(&mut self, data: PlocksData) {
        for (lock, is_waiting) in data.locks {
            let file = self.files.entry(data.inode).or_default();
            if is_waiting {
                file.waiters.push((lock, None));
            } else {
                file.locks.set(&lock, true);
            }
        }
    }

    pub(super) fn status(&self) -> Vec<PlockStatus> {
        self.files
            .values()
            .flat_map(File::all)
            .map(|(lock, is_waiting)| plock_status(&lock, is_waiting))
            .collect()
    }
}
