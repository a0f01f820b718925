//! The POSIX locks on one file, and their forms in the client protocol.

use cluster_api::dlm::admin::PlockStatus;
use cluster_api::dlm::{FileRange, PlockResult};
use cluster_format::NodeId;
use cluster_format::dlm::Plock;
use serde::{Deserialize, Serialize};

/// The granted locks on one file. No two of them conflict.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub(super) struct FileLocks(Vec<Plock>);

pub(super) fn is_same_owner(one: &Plock, other: &Plock) -> bool {
    (one.node, one.owner) == (other.node, other.owner)
}

fn overlap(one: &Plock, other: &Plock) -> bool {
    one.start <= other.end && other.start <= one.end
}

impl FileLocks {
    pub(super) fn iter(&self) -> impl Iterator<Item = &Plock> {
        self.0.iter()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn remove_node(&mut self, node: NodeId) {
        self.0.retain(|lock| lock.node != node);
    }

    /// A lock of another owner that conflicts with `wanted`.
    pub(super) fn conflict_with(&self, wanted: &Plock) -> Option<&Plock> {
        let excludes = |lock: &&Plock| lock.exclusive == 1 || wanted.exclusive == 1;
        self.0.iter().filter(excludes).find(|lock| overlap(lock, wanted) && !is_same_owner(lock, wanted))
    }

    /// Locks or unlocks the range for its owner, splitting the owner's overlapping locks as POSIX requires.
    pub(super) fn set(&mut self, lock: &Plock, is_locked: bool) {
        let mut parts: Vec<Plock> = is_locked.then_some(*lock).into_iter().collect();
        self.0.retain(|before| {
            let changes = is_same_owner(before, lock) && overlap(before, lock);
            if changes && before.start < lock.start {
                parts.push(Plock { end: (lock.start.get() - 1).into(), ..*before });
            }
            if changes && before.end > lock.end {
                parts.push(Plock { start: (lock.end.get() + 1).into(), ..*before });
            }
            !changes
        });
        parts.into_iter().for_each(|part| self.add(part));
    }

    /// Inserts a lock, merging it with adjacent locks of the same owner, process and type.
    fn add(&mut self, mut lock: Plock) {
        let follows = |one: &Plock, next: &Plock| one.end.get().checked_add(1) == Some(next.start.get());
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

/// The lock that a client of `node` asks for.
pub(super) fn plock_of(range: &FileRange, node: NodeId) -> Plock {
    Plock {
        inode: range.file.into(),
        start: range.start.into(),
        end: range.end.max(range.start).into(),
        owner: range.owner.into(),
        node: node.into(),
        pid: range.pid.into(),
        exclusive: u32::from(range.is_exclusive).into(),
    }
}

/// The result of a request on node `me` that conflicts with `lock`.
pub(super) fn busy(lock: &Plock, me: NodeId) -> PlockResult {
    PlockResult::Busy {
        start: lock.start.get(),
        end: lock.end.get(),
        is_exclusive: lock.exclusive == 1,
        pid: if lock.node == me { lock.pid.get() } else { 0 },
    }
}

pub(super) fn plock_status(lock: &Plock, is_waiting: bool) -> PlockStatus {
    PlockStatus {
        file: lock.inode.get(),
        start: lock.start.get(),
        end: lock.end.get(),
        is_exclusive: lock.exclusive == 1,
        node: lock.node.get(),
        pid: lock.pid.get(),
        owner: lock.owner.get(),
        is_waiting,
    }
}
